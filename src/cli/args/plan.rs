//! Arguments of the commands that change the ring: `plan`, `apply`, `pause`, `resume`, `abort`,
//! `force-epoch`; and `doctor`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::{positive_duration, switch};
use crate::cli::units::{rate_argument, size_argument};
use crate::render::COPY_RATE;

const PLAN_EXAMPLES: &str = "\
Examples:
  ringdove plan join --nodes 2 --zone cellar
  ringdove plan leave n3 n4
  ringdove plan replace n3               by a new node that does not run yet
  ringdove plan replace n3 n6            by n6, a member
  ringdove plan weight n1=2 n2=3
  ringdove plan copies east=3 west=3
  ringdove plan --data 120000000000 zone n1 attic

A plan shows each member's share before and after, the data that moves, and the risk meanwhile.
Nothing is changed until `ringdove apply`. Nodes need no `apply` to join: start one with the address
of a member as its seed.";

/// The arguments of `plan`.
#[derive(Debug, Clone, Args)]
#[command(after_help = PLAN_EXAMPLES)]
pub(crate) struct PlanArgs {
    /// Size of one copy of all data, in bytes or like 1GiB; its size now, if this is not given
    #[arg(long, value_name = "BYTES", env = "RINGDOVE_PLAN_DATA", hide_env = true, global = true, value_parser = size_argument)]
    pub data: Option<u64>,
    /// Bytes per second that a member copies or sends, or a rate like 200Mbps
    #[arg(
        long,
        value_name = "BYTES",
        env = "RINGDOVE_PLAN_RATE",
        hide_env = true,
        global = true,
        default_value_t = COPY_RATE,
        value_parser = rate_argument
    )]
    pub rate: u64,
    /// The change to plan
    #[command(subcommand)]
    pub change: PlanChange,
}

/// A change that can be planned.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum PlanChange {
    /// Nodes join
    #[command(after_help = "Example:\n  ringdove plan join --nodes 2 --zone cellar")]
    Join {
        /// Number of nodes
        #[arg(long, value_name = "N", env = "RINGDOVE_PLAN_NODES", hide_env = true, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
        nodes: u16,
        /// Their zone
        #[arg(
            long,
            value_name = "ZONE",
            env = "RINGDOVE_PLAN_ZONE",
            hide_env = true,
            default_value = "",
            hide_default_value = true
        )]
        zone: String,
        /// Their share of the data, relative to other members
        #[arg(long, value_name = "N", env = "RINGDOVE_PLAN_WEIGHT", hide_env = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        weight: u32,
    },
    /// Members leave
    #[command(after_help = "Example:\n  ringdove plan leave n3 n4")]
    Leave(LeaveArgs),
    /// Replace a member, which may be down, by a new node or another member
    #[command(after_help = "Examples:\n  ringdove plan replace n3\n  ringdove plan replace n3 n6")]
    Replace {
        /// Name or ID of the member to replace
        #[arg(value_name = "OLD")]
        member: String,
        /// Name or ID of the member that replaces it; a new node, if this is not given
        #[arg(value_name = "NEW")]
        with: Option<String>,
        /// Zone of the new node; that of the old one, if this is not given
        #[arg(long, value_name = "ZONE", env = "RINGDOVE_PLAN_ZONE", hide_env = true)]
        zone: Option<String>,
        /// Its disk is lost: do not wait for data that only it had
        #[arg(long)]
        lost: bool,
    },
    /// Change members' shares of the data
    #[command(
        after_help = "Examples:\n  ringdove plan weight n1 2\n  ringdove plan weight n1=2 n2=3"
    )]
    Weight(WeightArgs),
    /// Change members' zones
    #[command(
        after_help = "Examples:\n  ringdove plan zone n1 attic\n  ringdove plan zone n1=attic n2=cellar"
    )]
    Zone(ZoneArgs),
    /// Change the number of copies, in all or for each zone
    #[command(
        after_help = "Examples:\n  ringdove plan copies 5\n  ringdove plan copies east=3 west=3"
    )]
    Copies(CopiesArgs),
    /// Rebalance across current members
    #[command(after_help = "Example:\n  ringdove plan rebalance")]
    Rebalance,
}

/// Members to remove.
#[derive(Debug, Clone, Args)]
pub(crate) struct LeaveArgs {
    /// Names or IDs
    #[arg(value_name = "NODE", required = true)]
    pub members: Vec<String>,
    /// Their disks are lost: do not wait for data that only they had
    #[arg(long)]
    pub lost: bool,
}

/// Members and their shares.
#[derive(Debug, Clone, Args)]
pub(crate) struct WeightArgs {
    /// Name or ID of a member, and its share relative to others; `NODE N` for just one
    #[arg(value_name = "NODE=N", required = true)]
    pub weights: Vec<String>,
}

/// Members and their zones.
#[derive(Debug, Clone, Args)]
pub(crate) struct ZoneArgs {
    /// Name or ID of a member, and its zone; `NODE ZONE` for just one
    #[arg(value_name = "NODE=ZONE", required = true)]
    pub zones: Vec<String>,
}

/// A replication factor.
#[derive(Debug, Clone, Args)]
pub(crate) struct CopiesArgs {
    /// Copies of each key: one number, or one for each zone that should hold data; at most 9 in all
    #[arg(value_name = "N|ZONE=N", required = true)]
    pub copies: Vec<String>,
}

const APPLY_COPIES_EXAMPLES: &str = "\
Examples:
  ringdove apply copies 5                 five copies, in as many zones as possible
  ringdove apply copies east=3 west=3     three copies in each of two zones
  ringdove apply copies east=3            members of other zones hand their data over

Replicas are added or removed one at a time, while reads and writes continue. No repair is needed
afterwards. Until the change is complete, `ringdove abort` returns to the previous copies.";

const APPLY_EXAMPLES: &str = "\
Examples:
  ringdove apply leave n3                     moves the data of n3 to other members, then removes it
  ringdove apply --wait 10m leave n3 n4       shows progress until that is done
  ringdove apply --plan 3f9ac201-07d4 leave n3  only if the plan still holds
  ringdove apply replace n3 n6                n6, a member, replaces n3, which may be down
  ringdove apply leave --lost n3              the disk of n3 is lost: do not wait for its data
  ringdove apply weight n1=2 n2=3             both at once, so that data moves only once
  ringdove apply copies east=3 west=3         three copies of each key in each of two zones
  ringdove apply joins manual                 new members get no data until `apply rebalance`

A quorum of the members (a majority, or half including the oldest) decides on the whole change, or
on nothing. Then data moves, one replica of a partition at a time, while reads and writes continue;
crashes do no harm. `ringdove status` shows progress, `doctor` shows problems, and `pause`, `resume`
and `abort` control it.";

/// The arguments of `apply`.
#[derive(Debug, Clone, Args)]
#[command(after_help = APPLY_EXAMPLES)]
pub(crate) struct ApplyArgs {
    /// Apply only if this plan, as `plan` printed it, still holds
    #[arg(long, value_name = "PLAN", global = true, default_value = "", hide_default_value = true)]
    pub plan: String,
    /// Show progress until no data moves, at most this long; exit with 8 if some still does
    #[arg(
        long,
        value_name = "TIME",
        global = true,
        value_parser = positive_duration
    )]
    pub wait: Option<Duration>,
    /// Do not ask before the copies are lowered to fewer than three
    #[arg(long, global = true)]
    pub yes: bool,
    /// The change to make
    #[command(subcommand)]
    pub change: ApplyChange,
}

/// A change that can be made.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ApplyChange {
    /// Remove members, whether they answer or not
    #[command(after_help = "Example:\n  ringdove apply leave n3 n4")]
    Leave(LeaveArgs),
    /// Replace a member, which may be down, by another member
    #[command(after_help = "Example:\n  ringdove apply replace n3 n6")]
    Replace {
        /// Name or ID of the member to replace
        #[arg(value_name = "OLD")]
        member: String,
        /// Name or ID of the member that replaces it
        #[arg(value_name = "NEW")]
        with: String,
        /// Its disk is lost: do not wait for data that only it had
        #[arg(long)]
        lost: bool,
    },
    /// Change members' shares of the data
    #[command(
        after_help = "Examples:\n  ringdove apply weight n1 2\n  ringdove apply weight n1=2 n2=3"
    )]
    Weight(WeightArgs),
    /// Change members' zones
    #[command(
        after_help = "Examples:\n  ringdove apply zone n1 attic\n  ringdove apply zone n1=attic n2=cellar"
    )]
    Zone(ZoneArgs),
    /// Change the number of copies, in all or for each zone
    #[command(after_help = APPLY_COPIES_EXAMPLES)]
    Copies(CopiesArgs),
    /// Rebalance across current members
    #[command(after_help = "Example:\n  ringdove apply rebalance")]
    Rebalance,
    /// Whether new members get data at once, or after `apply rebalance`
    #[command(after_help = "Example:\n  ringdove apply joins manual")]
    Joins {
        /// `automatic`: at once; `manual`: after `apply rebalance`
        #[arg(value_enum, value_name = "automatic|manual", hide_possible_values = true)]
        how: Joins,
    },
}

/// When new members get data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Joins {
    /// At once.
    Automatic,
    /// When an operator rebalances.
    Manual,
}

const PAUSE_EXAMPLES: &str = "\
Examples:
  ringdove pause
  ringdove resume

Copying stops. Only a replica that serves already still catches up, so that
no partition is left without a quorum.";

/// The arguments of `pause`.
#[derive(Debug, Clone, Args)]
#[command(after_help = PAUSE_EXAMPLES)]
pub(crate) struct PauseArgs {}

const COPY_RATE_EXAMPLES: &str = "\
Examples:
  ringdove copy-rate                 shows the limit
  ringdove copy-rate 50MB            each member copies at most 50 MB a second
  ringdove copy-rate 200Mbit
  ringdove copy-rate off             as fast as clients, links and disks allow

The limit holds at once, also for a copy that is running. It covers joins,
replacements, hints and catching up.";

/// The arguments of `copy-rate`.
#[derive(Debug, Clone, Args)]
#[command(after_help = COPY_RATE_EXAMPLES)]
pub(crate) struct CopyRateArgs {
    /// The amount per second, in kB, MB, GB, KiB, MiB, GiB, kbit, Mbit or Gbit; or `off`
    pub rate: Option<String>,
}

const RESUME_EXAMPLES: &str = "\
Examples:
  ringdove resume
  ringdove resume --wait 10m         shows progress until that is done";

/// The arguments of `resume`.
#[derive(Debug, Clone, Args)]
#[command(after_help = RESUME_EXAMPLES)]
pub(crate) struct ResumeArgs {
    /// Show progress until no data moves, at most this long; exit with 8 if some still does
    #[arg(
        long,
        value_name = "TIME",
        value_parser = positive_duration
    )]
    pub wait: Option<Duration>,
}

const ABORT_EXAMPLES: &str = "\
Examples:
  ringdove abort

Data that has moved stays where it is; the rest does not move. Members that were leaving stay.
An unfinished change of copies is reversed.";

/// The arguments of `abort`.
#[derive(Debug, Clone, Args)]
#[command(after_help = ABORT_EXAMPLES)]
pub(crate) struct AbortArgs {}

const FORCE_EXAMPLES: &str = "\
Examples:
  ringdove force-epoch --endpoint n1:7400 --left n1,n2 --others-are-gone

The last resort when a majority of the members is gone for good: then nothing can change the ring.
The members named in --left continue alone. Another one that returns is kept out until it is started
with --restored: then it rejoins, and brings the data that only it had. `doctor` lists such members
until they rejoin, or until `apply leave NAME --lost`.
Never run it on both sides of a network split: that makes two clusters.";

/// The arguments of `force-epoch`.
#[derive(Debug, Clone, Args)]
#[command(after_help = FORCE_EXAMPLES)]
pub(crate) struct ForceArgs {
    /// Names or IDs of all members that are left, with the one that this command asks
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', required = true)]
    pub left: Vec<String>,
    /// Confirm that the other members do not run, and never will again
    #[arg(long)]
    pub others_are_gone: bool,
    /// Go on although most of the remaining clocks differ from the cluster's time, and follow them
    #[arg(long)]
    pub trust_clocks: bool,
}

const DOCTOR_EXAMPLES: &str = "\
Examples:
  ringdove doctor
  ringdove doctor --check            exits with 8 if you must act
  ringdove doctor -o json

It lists every problem, the gravest first: !! you must act, .. passes by itself, -- a note. In JSON,
`code` names the kind of problem.";

/// The arguments of `doctor`.
#[derive(Debug, Clone, Args)]
#[command(after_help = DOCTOR_EXAMPLES)]
pub(crate) struct DoctorArgs {
    /// Exit with 8 if a problem needs you to act
    #[arg(long, env = "RINGDOVE_DOCTOR_CHECK", hide_env = true, value_parser = switch)]
    pub check: bool,
}

const TOP_EXAMPLES: &str = "\
Examples:
  ringdove top
  ringdove top -b carts --limit 30
  watch ringdove top

Rates are estimates for the last 10 to 20 seconds, from a sample of the requests of all fronts. A
request counts as slow from 10 ms on, and is shown for 15 minutes.";

/// The arguments of `top`.
#[derive(Debug, Clone, Args)]
#[command(after_help = TOP_EXAMPLES)]
pub(crate) struct TopArgs {
    /// Only in this bucket
    #[arg(short, long, value_name = "NAME", env = "RINGDOVE_BUCKET", hide_env = true)]
    pub bucket: Option<String>,
    /// Show at most this many of each
    #[arg(long = "limit", value_name = "N", default_value_t = crate::render::DEFAULT_TOP, value_parser = clap::value_parser!(u32).range(1..=128))]
    pub most: u32,
}
