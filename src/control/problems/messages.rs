//! The texts of problems: the fact, its effect and the remedy, each at most 20 words.
//!
//! Invariant: a command in backticks runs as printed. `find_problems` detects the problems.

use std::time::Duration;

use ringdove_protocol::shell::{self, Command};
use ringdove_protocol::wire::gossip::DiskState;

use super::kinds::{Problem, Rejoin, RetirementBlocker, Stall};
use crate::gossip::two_rings;
use crate::ring_analysis::member_names::{counted, doctor_at, listed};

const ALL_MEMBERS_NEEDED: &str =
    "Bring back the members that do not answer, or remove them from the ring.";

/// A problem in words. Each part is one or two sentences, or empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Words {
    pub fact: String,
    pub effect: String,
    pub remedy: String,
}

impl Words {
    /// The fact alone.
    fn fact(fact: impl Into<String>) -> Self {
        Words { fact: fact.into(), ..Words::default() }
    }

    fn effect(self, effect: impl Into<String>) -> Self {
        Words { effect: effect.into(), ..self }
    }

    fn remedy(self, remedy: impl Into<String>) -> Self {
        Words { remedy: remedy.into(), ..self }
    }

    /// The fact and its effect.
    pub fn what(&self) -> String {
        joined(&[&self.fact, &self.effect])
    }

    /// The fact, its effect and the remedy.
    pub fn all(&self) -> String {
        joined(&[&self.fact, &self.effect, &self.remedy])
    }
}

fn joined(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// `is` or `are`, for a list of names.
fn are(names: &[String]) -> &'static str {
    if names.len() == 1 { "is" } else { "are" }
}

/// How to protect a cluster that runs. Without the line `plain`, the first nodes that have the
/// secret would be cut off.
pub const SECURE: &str = "`(ringdove secret new; echo plain) > cluster.secret`. Then restart node by node with a copy as `--secret-file`.";

fn lack(names: &[String]) -> &'static str {
    if names.len() == 1 { "does not have" } else { "do not have" }
}

impl Problem {
    /// The problem in words.
    pub(super) fn words(&self) -> Words {
        match self {
            Problem::NoCluster(waiting) | Problem::LockedOut(waiting) => {
                let remedies = waiting.remedies.iter().map(|remedy| format!("{}.", capital(remedy)));
                let remedy = Vec::from_iter(remedies).join(" ");
                Words::fact(format!("This node is in no cluster yet: {}.", waiting.facts))
                    .effect("It serves no requests.")
                    .remedy(if remedy.is_empty() { "Ask again in a few seconds.".to_owned() } else { remedy })
            }
            Problem::Restored { waits, next } => {
                Words::fact(format!("This node is in no cluster yet: {waits}."))
                    .effect("It serves no requests.")
                    .remedy(next)
            }
            Problem::TwoLineages { with, addr } => {
                Words::fact(format!("{with} ({addr}) runs with another history of this cluster."))
                    .effect("Backups and their originals both run, and share no new data.")
                    .remedy("Stop the nodes of one side, and start them with --restored.")
            }
            Problem::Notice(notice) => Words::fact(&notice.fact).effect(&notice.effect).remedy(&notice.remedy),
            Problem::HasLeft(how) => Words::fact(format!("{}.", capital(how))).effect("It serves no requests."),
            Problem::StateNotSaved(why) => Words::fact(format!("This node cannot save its ring state: {why}."))
                .effect("Until it can, it has no vote on ring changes.")
                .remedy("Free space on the disk, or replace it. The node retries every few seconds."),
            Problem::TwoRings { with, epoch } => Words::fact(two_rings(with, *epoch))
                .effect("Ring changes have stopped.")
                .remedy(WRONG_SIDE),
            Problem::Forked { with, fork } if fork.is_forced() => {
                Words::fact(format!("ALARM: an operator forced a new ring without this node; {with} has it."))
                    .effect("This node keeps its old ring and cannot change it.")
                    .remedy(fork.way_back())
            }
            Problem::Forked { with, fork } => Words::fact(format!(
                "ALARM: the ring of {with} (epoch {}) and that of this node (epoch {}) do not follow each other.",
                fork.other.epoch, fork.mine.epoch
            ))
            .effect("Ring changes have stopped.")
            .remedy(WRONG_SIDE),
            Problem::NoQuorum { left, running, has_moved } => {
                Words::fact("No leader: too few members answer to change the ring.")
                    .effect("Reads and writes need no leader.")
                    .remedy(match running.as_slice() {
                        [] if *has_moved => format!(
                            "First look for the members at new addresses. Only if most are gone for good: {}.",
                            force_epoch(left).in_backticks()
                        ),
                        [] => format!(
                            "Mend the network, or start members until most answer. If most are gone for good: {}.",
                            force_epoch(left).in_backticks()
                        ),
                        _ => format!("{} {} running: mend the connection first.", listed(running), are(running)),
                    })
            }
            Problem::QuorumReplaced { gone, left } => Words::fact(format!(
                "No leader: {} rejoined with new node IDs, and too few other members remain to admit them.",
                gone.join(", ")
            ))
            .effect("Reads and writes need no leader.")
            .remedy(format!(
                "Restart {} on the old data directory. If that is lost: {}.",
                gone.join(", "),
                force_epoch(left).in_backticks()
            )),
            Problem::NoLeaderYet => {
                Words::fact("No leader yet: the oldest reachable member is waiting for an older member to return.")
            }
            Problem::Paused => {
                Words::fact("Rebalancing is paused.").remedy("To continue: `ringdove resume`.")
            }
            Problem::PreparesHistory { down } if down.is_empty() => {
                Words::fact("The members are giving a version to each value of a bucket with history.")
                    .effect("The new period can be read when they are done.")
            }
            Problem::PreparesHistory { down } => {
                Words::fact(format!("A bucket's new or longer history waits for {}.", listed(down)))
                    .effect("Versions are kept already, but the new period cannot be read.")
                    .remedy(ALL_MEMBERS_NEEDED)
            }
            Problem::HistoryLacksRoom { full, bucket } => {
                let unset = Command::new("bucket unset").argument(bucket.as_deref().unwrap_or("BUCKET"));
                Words::fact(format!(
                    "A bucket's new history waits: there is no room for its versions on {}.",
                    listed(full)
                ))
                .effect("The remaining space is kept for clients' writes. The past cannot be read yet.")
                .remedy(format!(
                    "Free some space, or add a node. Or turn the history off with `--no-history`, or remove it: {}.",
                    unset.in_backticks()
                ))
            }
            Problem::HistoryNotPruned { down } => {
                Words::fact(format!("The history of the keys on {} is not pruned.", listed(down)))
                    .effect("It grows beyond its period on the other replicas.")
                    .remedy(ALL_MEMBERS_NEEDED)
            }
            _ => match super::member_messages::words(self)
                .or_else(|| super::network_messages::words(self))
                .or_else(|| super::stall_messages::words(self))
                .or_else(|| super::slowness::words(self))
                .or_else(|| super::zone_messages::words(self))
                .or_else(|| super::breakage::words(self))
            {
                Some([fact, effect, remedy]) => Words { fact, effect, remedy },
                None => self.words_on_nodes(),
            },
        }
    }

    /// The texts of problems about secrets, other clusters, copies and nodes that are not members.
    fn words_on_nodes(&self) -> Words {
        match self {
            Problem::Open { addr } => {
                Words::fact(format!("Anyone who reaches {addr} can read and change everything."))
                    .remedy(format!("To end that: {SECURE}"))
            }
            Problem::HalfOpen { lagging } if lagging.is_empty() => {
                Words::fact("Nodes and clients without a secret are still let in.")
                    .remedy("All members have it: give clients their tokens, then take the line `plain` out of the file on each node.")
            }
            Problem::HalfOpen { lagging } => {
                Words::fact("Nodes and clients without a secret are still let in.")
                    .effect(format!("{} {} it yet.", lagging.join(", "), lack(lagging)))
                    .remedy("Start them with the same --secret-file.")
            }
            Problem::HalfOpenElsewhere { names } => Words::fact(format!(
                "{} still {} in nodes and clients without a secret.",
                names.join(", "),
                if names.len() == 1 { "lets" } else { "let" }
            ))
            .remedy("Take the line `plain` out of the secret file there, too."),
            Problem::TwoSecrets { lagging } if lagging.is_empty() => {
                Words::fact("All members have the newest secret.")
                    .effect("The old one and its tokens are still accepted.")
                    .remedy("Give clients new tokens and the output of `ringdove secret certificate`. Then remove the old secret on each node.")
            }
            Problem::TwoSecrets { lagging } => {
                Words::fact(format!("{} {} the newest secret yet.", lagging.join(", "), lack(lagging)))
                    .remedy("Put its line on top of the file on those nodes. They read it within seconds.")
            }
            Problem::SecretOrder { names } => Words::fact(format!(
                "The secret files of this node and of {} have different secrets on top.",
                listed(names)
            ))
            .effect("Each side takes its own for the newest.")
            .remedy("Give all nodes the same file, with the newest secret in its first line."),
            Problem::TwoSecretsElsewhere { names } => Words::fact(format!(
                "{} still {} an old secret and its tokens.",
                names.join(", "),
                if names.len() == 1 { "accepts" } else { "accept" }
            ))
            .remedy("Remove the old line from the secret file there, too."),
            Problem::Loopback { addr } => {
                Words::fact(format!("Other machines cannot reach this node: its address {addr} is a loopback address."))
                    .remedy("Restart it with --listen or --advertise, and an IP address that the seeds can reach.")
            }
            Problem::ForeignHeartbeats { from } => {
                Words::fact(format!("A node of another cluster, at {from}, contacts this one. It is ignored."))
                    .remedy("Start every node with seeds of its own cluster only.")
            }
            Problem::CopyOfMe { at } => {
                Words::fact(format!("The node at {at} runs on a copy of this node's data directory."))
                    .effect("The two share no new data.")
                    .remedy(JOIN)
            }
            Problem::CopyOfMember { name, from } => {
                Words::fact(format!("A second process, at {from}, uses the node ID of {name}."))
                    .effect("It runs on a copy of the data directory, and is ignored.")
                    .remedy("Restart the second process: it rejoins with a new node ID.")
            }
            Problem::RollbackWaits { at } => {
                Words::fact("Restored members wait, because others have joined since their backups.")
                    .effect("Only a part of the keys would go back.")
                    .remedy(format!("For the choices: {}.", doctor_at(*at)))
            }
            Problem::NotAMember { node } => {
                Words::fact(format!("{node} is not a member, but sends heartbeats. It is ignored."))
                    .remedy("If it was removed, stop it, or start it with --restored to rejoin.")
            }
            _ => self.words_on_members(),
        }
    }

    /// The texts of problems about single members.
    fn words_on_members(&self) -> Words {
        match self {
            Problem::OtherSecret { name, addr } => {
                Words::fact(format!("{name} ({addr}) runs, but has another secret than this node, or none."))
                    .effect("Neither hears the other.")
                    .remedy("Give both the same secret file. A node that was started without one must be restarted.")
            }
            Problem::Down { name, addr, back } => {
                Words::fact(format!("{name} ({addr}) is down or cut off.")).remedy(back.words())
            }
            Problem::Stopped { name, addr, back } => {
                Words::fact(format!("{name} ({addr}) is down: it was stopped."))
                    .remedy(back.words())
            }
            Problem::LinkDown { name, addr, is_relayed: false } => {
                Words::fact(format!("{name} ({addr}) is unreachable from this node."))
                    .effect("No other member confirms that it answers, so this node may be cut off.")
                    .remedy(format!("Check the network between this node and {addr}, and the --advertise of both."))
            }
            Problem::LinkDown { name, addr, is_relayed: true } => Words::fact(format!(
                "{name} ({addr}) is unreachable from this node, but not from others."
            ))
            .effect("Data for it goes through other members.")
            .remedy(format!("Check the network between this node and {addr}.")),
            Problem::Unreachable { name, addr } => {
                Words::fact(format!("{name} ({addr}) is unreachable."))
                    .effect("Whether it is down is known in a few seconds.")
            }
            Problem::NoDataConnection { name, addr } => Words::fact(format!(
                "{name} ({addr}) answers heartbeats, but its data connections are not open."
            ))
            .remedy(format!("If this lasts, check that TCP passes to {addr}.")),
            Problem::LeavingDown { name } => Words::fact(format!("{name} is down and leaving."))
                .effect("It is removed once its partitions have other replicas."),
            Problem::AwaitsAdmission { name, addr } => Words::fact(format!(
                "{name} ({addr}) runs under a new node ID, and waits to be admitted."
            ))
            .effect("That takes a majority of the members, in which it does not count."),
            Problem::Replaced { name } => {
                Words::fact(format!("{name} rejoined with a new node ID."))
                    .effect("Its old ID is removed once its partitions have other replicas.")
            }
            Problem::EarlierDirectory { name, addr } => {
                Words::fact(format!("{name} ({addr}) runs on a data directory that it had before it was replaced."))
                    .effect("It hands that data over, and then rejoins by itself.")
            }
            Problem::VotesLost { name, way } => votes_lost(name, way),
            Problem::CannotLead { name, addr } => {
                Words::fact(format!("{name} reports that it cannot lead."))
                    .effect("It reaches too few members, or its disk fails. Another member leads.")
                    .remedy(format!("For the reason: {}.", doctor_at(*addr)))
            }
            Problem::ReadOnly { name, disks } => read_only(name, *disks),
            Problem::ExpiryBacklog { name, seconds } => expiry_backlog(name, *seconds),
            Problem::KeysFull { name, limit } => keys_full(name, *limit),
            Problem::FillsUp { name, after } => fills_up(name, *after),
            Problem::CatchingUp { name, slots, missed, .. } if missed.is_empty() => Words::fact(
                format!("{name} may lack synced data, and is catching up."),
            )
            .effect(format!("In {} it does not count for quorum reads yet.", self::slots(*slots))),
            Problem::CatchingUp { name, slots, missed, back } => Words::fact(format!(
                "{name} lost synced data and cannot catch up in {}: {} {} down.",
                self::slots(*slots),
                missed.join(", "),
                are(missed)
            ))
            .effect("Until then it does not count for quorum reads there.")
            .remedy(back.words()),
            Problem::MissedWrites { name, slots } => Words::fact(format!(
                "{name} is catching up on writes that it missed."
            ))
            .effect(format!(
                "In {}, reads that only it answers may be out of date.",
                self::slots(*slots)
            )),
            Problem::SameName { name, count } => {
                Words::fact(format!("{count} members are named {name}."))
                    .effect("Commands must name them by ID.")
                    .remedy("Restart each with a different --name.")
            }
            Problem::Staged { name } => Words::fact(format!("{name} has no data yet."))
                .remedy("To give it its share: `ringdove apply rebalance`."),
            Problem::LittleData { name } => {
                Words::fact(format!("{name} has less than its share of the data."))
                    .remedy("To give it the rest: `ringdove apply rebalance`.")
            }
            _ => self.words_on_leaving(),
        }
    }

    /// The texts of problems about members that are leaving or have left.
    fn words_on_leaving(&self) -> Words {
        match self {
            Problem::LeavingNeeded { name, back } => {
                Words::fact(format!("{name} has no data left, but cannot leave."))
                    .effect("Without it, too few members answer to change the ring.")
                    .remedy(back.words())
            }
            Problem::LeavingWithHints { name, down, back } => {
                let fact = Words::fact(format!("{name} has no data left, and leaves once its hints are delivered."));
                if down.is_empty() {
                    fact.remedy("If this lasts, its disk cannot read a hint; see its log. Stop it, and it leaves.")
                } else {
                    fact.effect(format!("They are for {}, which {} down.", down.join(", "), are(down)))
                        .remedy(back.words())
                }
            }
            Problem::LeftWhileDown { name, id, is_rolled_back: true } => {
                Words::fact(format!("{name} joined after the backups to which the cluster was rolled back."))
                    .remedy(format!("Start it with an empty data directory, or forget it: {}.", give_up(id)))
            }
            Problem::LeftWhileDown { name, id, .. } => {
                Words::fact(format!("{name} was removed while it was down; its disk may have the only copy of some writes."))
                    .remedy(format!("Start or restart it with --restored. If its disk is lost: {}.", give_up(id)))
            }
            Problem::RetiredActors { count, kept } => {
                let words = Words::fact(format!("{count} retired actor IDs remain."))
                    .effect("Each makes clocks and contexts a little longer.");
                match kept {
                    RetirementBlocker::Away(name) => {
                        words.remedy(format!("They are kept for {name}, which was removed while it was down."))
                    }
                    RetirementBlocker::Down(back) => words.remedy(back.words()),
                    RetirementBlocker::Unconfirmed(members) if members.is_empty() => words,
                    RetirementBlocker::Unconfirmed(members) => words.remedy(format!(
                        "If this lasts, check {}: a read-only member, or one with undelivered hints, keeps them.",
                        members.join(", ")
                    )),
                }
            }
            _ => self.words_on_partitions(),
        }
    }

    /// The texts of problems about partitions and their replicas.
    fn words_on_partitions(&self) -> Words {
        match self {
            Problem::FewReplicas { count, zone, wanted, coming } => {
                let has = counted(*count as u64, "partition has", "partitions have");
                let place =
                    zone.as_ref().map(|zone| format!(" in zone {zone}")).unwrap_or_default();
                let wanted = counted(*wanted as u64, "replica", "replicas");
                let words = Words::fact(format!("{has} fewer than {wanted}{place}."));
                if *coming {
                    words
                } else {
                    words.remedy("To add the missing ones: `ringdove apply rebalance`.")
                }
            }
            Problem::FewWritable { count } => Words::fact(format!(
                "In {} too few replicas take writes for a quorum.",
                partitions(*count)
            ))
            .effect("Their writes fail, except at level `one` or with --available.")
            .remedy("Free space, or replace disks, on the read-only members."),
            Problem::Partitions { count, stall } => {
                stalled(&partitions(*count), *count == 1, stall)
            }
            Problem::OnlyCopy { addr } => Words::fact("This node has the only copy of all data.")
                .effect("If its disk is lost, so is the data.")
                .remedy(match crate::state::unusable(*addr).is_some() {
                    true => "For replicas, restart this node with --advertise and an address that others \
                             can reach, and start two more nodes with that address in --seeds."
                        .to_owned(),
                    false => format!("For replicas, start two more nodes with `--seeds {}`.", shell::addr(*addr)),
                }),
            Problem::OneZone { zone } => {
                Words::fact(format!("All members are in zone {zone}, and so are all replicas."))
                    .remedy("To survive the loss of a zone, add members in others.")
            }
            Problem::SharedZones { count, of, zones, wanted } => {
                let words = Words::fact(format!(
                    "In {count} of {of} partitions, replicas share a zone and can fail together."
                ));
                match zones {
                    Some(zones) => {
                        words.effect(format!("There are {zones} zones for {wanted} replicas."))
                    }
                    None => words.remedy(
                        "To see whether other members could take them: `ringdove plan rebalance`.",
                    ),
                }
            }
            // Each of the other kinds has its words above.
            _ => Words::fact(format!("{}.", self.code())),
        }
    }
}

/// What to do about two rings that cannot both be right.
const WRONG_SIDE: &str = "Compare `ringdove ring` on both. Stop the wrong side, keep its data, and use `force-epoch` on the other.";

/// How a cluster of one joins another cluster and keeps its data.
const JOIN: &str = "To join: stop this node, move its data directory away, start it again, then `ringdove import OLD-DIRECTORY --as-siblings`.";

fn force_epoch(left: &[String]) -> Command {
    Command::new("force-epoch").option("--left", left.join(",")).flags("--others-are-gone")
}

fn give_up(id: &str) -> String {
    Command::new("apply leave").argument(id).flags("--lost").in_backticks()
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

fn partitions(count: u32) -> String {
    counted(count.into(), "partition", "partitions")
}

fn slots(count: u64) -> String {
    counted(count, "slot", "slots")
}

fn votes_lost(name: &str, way: &Rejoin) -> Words {
    let words =
        Words::fact(format!("The disk of {name} is older than it was, so votes may be missing."))
            .effect("It has no vote on ring changes.");
    match way {
        Rejoin::Restart => words
            .remedy(format!("Restart {name}: it rejoins with a new node ID, and keeps its data.")),
        Rejoin::KeepId => {
            words.remedy("If all members were restored at once, start them again with --keep-id.")
        }
        Rejoin::Force(rest) => words.remedy(format!(
            "Stop {name}, run {} on another member, then start {name}.",
            force_epoch(rest).in_backticks()
        )),
    }
}

fn read_only(name: &str, disks: DiskState) -> Words {
    match disks {
        DiskState::Fine => Words::fact(format!("{name} takes writes.")),
        DiskState::Full => Words::fact(format!("{name} is read-only: disk full."))
            .remedy("Free some space there. It takes writes again by itself."),
        DiskState::Failed => Words::fact(format!("{name} is read-only: disk failed."))
            .remedy("Read its log, repair or replace the disk, then restart it. It catches up from the others."),
    }
}

fn keys_full(name: &str, limit: u64) -> Words {
    let all = match limit {
        0 => "all".to_owned(),
        limit => format!("the {:.1} MiB of", limit as f64 / f64::from(1 << 20)),
    };
    Words::fact(format!("{name} takes no new keys: they fill {all} memory for them."))
        .effect("Existing keys can be read, changed and deleted.")
        .remedy("Delete keys, raise `key-memory` in its configuration, or add a node.")
}

fn expiry_backlog(name: &str, seconds: u32) -> Words {
    Words::fact(format!(
        "{name} is still removing keys or versions that expired {seconds} seconds ago."
    ))
    .effect("Reads do not show them, but they take memory and disk space.")
    .remedy("Wait, because it removes keys faster than clients add them.")
}

fn fills_up(name: &str, after: Duration) -> Words {
    let minutes = after.as_secs() / 60;
    let time = match minutes {
        0..120 => counted(minutes, "minute", "minutes"),
        _ => counted(minutes / 60, "hour", "hours"),
    };
    Words::fact(format!("The disk of {name} will be full in about {time} at the present rate."))
        .effect("Then it is read-only.")
        .remedy("Free some space there, or add a node.")
}

fn stalled(partitions: &str, one: bool, stall: &Stall) -> Words {
    let verb = |single: &'static str, many| if one { single } else { many };
    match stall {
        Stall::NewcomerDown { names, started, back } => {
            let step = if *started { "finish" } else { "start" };
            let (names, are) = (names.join(", "), are(names));
            Words::fact(format!(
                "{partitions} cannot {step} rebalancing: {names}, the new replica, {are} down."
            ))
            .remedy(back.words())
        }
        Stall::ReplicasDown { newcomer, needed, down, back } => {
            let newcomer = newcomer.as_deref().unwrap_or("A remaining replica");
            Words::fact(format!(
                "{partitions} cannot finish rebalancing: {} {} down.",
                down.join(", "),
                are(down)
            ))
            .effect(format!(
                "{newcomer} must reach {} to have every acknowledged write.",
                counted(*needed as u64, "replica", "replicas")
            ))
            .remedy(back.words())
        }
        Stall::Blocked { zones, down, back } => {
            let are = are(down);
            let fact =
                format!("{partitions} cannot finish rebalancing: {} {are} down.", listed(down));
            let source = match zones.as_slice() {
                [] => "enough replicas".to_owned(),
                [zone] => format!("zone {zone}"),
                _ => format!("zones {}", listed(zones)),
            };
            Words::fact(fact)
                .effect(format!(
                    "The step waits for {source}, so that no acknowledged write is left behind."
                ))
                .remedy(back.words())
        }
        Stall::NoRoom { name, member } => Words::fact(format!(
            "{partitions} cannot finish rebalancing: the disk of {name} has no room for more."
        ))
        .effect("The space that is left is kept for clients' writes.")
        .remedy(format!(
            "Free some space, or add a node. Or `ringdove abort`, which returns what {name} has received to the members that are up. Or {}.",
            Command::new("apply leave").argument(member).in_backticks()
        )),
        Stall::Paused => Words::fact(format!(
            "{partitions} {} because rebalancing is paused.",
            verb("waits", "wait")
        ))
        .remedy("To continue: `ringdove resume`. To cancel pending changes: `ringdove abort`."),
        Stall::KeptFor { down, back } => {
            let down = down.join(", ");
            Words::fact(format!(
                "{partitions} {} extra copies until {down} has caught up.",
                verb("keeps", "keep")
            ))
            .remedy(back.words())
        }
        Stall::Copies(name) => Words::fact(format!("{name} is copying {partitions}.")),
        Stall::CatchesUp(name) => Words::fact(format!("{name} is catching up in {partitions}.")),
        Stall::Collects => Words::fact(format!(
            "Replicas of {partitions} collect writes that a removed replica may have had."
        )),
        Stall::Turn => {
            Words::fact(format!("{partitions} {} to rebalance.", verb("is waiting", "are waiting")))
        }
        Stall::Deletes { names, down: false } => Words::fact(format!(
            "{} still {} old copies of {partitions}, until all replicas have caught up.",
            names.join(", "),
            if names.len() == 1 { "has" } else { "have" }
        )),
        Stall::Deletes { names, down: true } => Words::fact(format!(
            "{} {} down, with old copies of {partitions} to delete.",
            names.join(", "),
            are(names)
        )),
    }
}
