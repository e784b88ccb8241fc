//! Mutation testing of the checkers: each rule is switched off in turn, and that must be noticed.
//!
//! How soon a checker notices is a matter of luck, so it is measured in several disjoint windows of
//! seeds. In each window, histories run with the rule off until one breaks a promise. The table
//! gives the median number of runs.
//!
//! Invariant: the table also shows which rules no random history needed within the seeds tried. One
//! command generates it, and it depends only on the code.
//!
//! Not here: the rules and their switch (`ringdove_protocol::rules`, with the feature `canaries`).

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use ringdove_protocol::rules::Rule;
use ringdove_protocol::testing::guards::sole_guard;

use crate::{Options, Profile, Violation, clocks, discovery, register, run};

/// Rules of actor ID retirement. They are tested with the profile that retires IDs all the time.
pub const ACTOR_GC: &[Rule] = &[
    Rule::OwnLifeSpared,
    Rule::LifeFence,
    Rule::NoHintsListed,
    Rule::NoStraysListed,
    Rule::CloseCovered,
    Rule::StartOver,
    Rule::Retire,
    Rule::RetireTogether,
    Rule::RingWentBack,
];

/// Rules of replica set changes. They are tested with the profile that changes them all the time.
pub const MOVES: &[Rule] = &[
    Rule::AskAgain,
    Rule::SeatHints,
    Rule::SettledCounts,
    Rule::SeatFirst,
    Rule::Fence,
    Rule::AfterFence,
    Rule::CaughtUpCovers,
    Rule::Enough,
    Rule::EverySet,
    Rule::DropCovered,
];

/// Rules of renewals and expiry: their histories are of the profile in which clients keep changing
/// TTLs.
pub const RENEWALS: &[Rule] = &[
    Rule::QuorumLook,
    Rule::TimeFirst,
    Rule::DeleteFirst,
    Rule::LongestRenewal,
    Rule::ReplaceRenewals,
    Rule::RenewalFollows,
    Rule::RenewalWaits,
    Rule::ContextsApart,
    Rule::RenewalHintStays,
    Rule::RenewalClosed,
    Rule::RenewalBases,
    Rule::OwnCopyAgain,
    Rule::AntiEntropyRenewals,
    Rule::ListHidden,
    Rule::HiddenIsUnseen,
];

/// Rules of local and available requests. They are tested with the profile that has zones.
const ZONES: &[Rule] = &[
    Rule::OwnZoneCounts,
    Rule::ShortIsSaid,
    Rule::ShortStays,
    Rule::ShortIsDurable,
    Rule::AbsenceIsKnown,
];

/// Rules of counters and collections. They are tested with the profile that sends commands.
const TYPES: &[Rule] = &[
    Rule::SurveyFirst,
    Rule::BatchInOrder,
    Rule::ReportSubkeys,
    Rule::AddAgain,
    Rule::SubtotalFloor,
    Rule::FloorStays,
    Rule::VoidSubtotalEnds,
    Rule::InheritOnce,
    Rule::InheritedIsHidden,
    Rule::InheritWaits,
    Rule::FloorVoidsInheritance,
    Rule::CarryDeadline,
    Rule::TtlRecordBegan,
    Rule::TtlRecordEnded,
    Rule::ExpiryAsksMajority,
];

/// Rules of changes of copies, of quorums within zones, and of relays. They are tested with sites.
const SITES: &[Rule] = &[
    Rule::Cover,
    Rule::ZonePull,
    Rule::ClusterPull,
    Rule::ZonesApart,
    Rule::FirstInZone,
    Rule::ZoneCover,
    Rule::MovedCover,
    Rule::LastInZone,
    Rule::KeepCopy,
    Rule::DrainFirst,
    Rule::RelayCountsOnce,
    Rule::RelayIsFenced,
];

/// The rules of serial operations.
pub(crate) const SERIAL: &[Rule] = &[
    Rule::SerialHigher,
    Rule::SerialOver,
    Rule::SerialAdopt,
    Rule::SerialOpen,
    Rule::SerialConfirm,
    Rule::SerialNoGap,
    Rule::SerialOnce,
    Rule::SerialNewEpoch,
    Rule::SerialClaimEpoch,
    Rule::SweepMarks,
    Rule::NoProposalsListed,
];

/// Rules that matter where features meet. They are tested with the profile that has all of them.
pub(crate) const ALL_FEATURES: &[Rule] = &[
    Rule::ListAsksAgain,
    Rule::ListNamesTtl,
    Rule::ExpiryNeedsMajority,
    Rule::EndedTtlStays,
    Rule::TtlAgain,
    Rule::SerialWholeTurn,
];

/// The rules of the preferred coordinator.
const ROUTING: &[Rule] =
    &[Rule::OneCoordinator, Rule::KeyQueue, Rule::OverwriteOnce, Rule::RouteInOrder];

/// The rules that keep answers exact while a key has several coordinators, or its replicas differ.
const RACES: &[Rule] = &[Rule::RivalsAreTold, Rule::ReadsStay, Rule::RetryOnce];

/// The rules of confirmations.
const CONFIRMATIONS: &[Rule] =
    &[Rule::ConfirmAfterArrival, Rule::ConfirmAfterDeadline, Rule::SenderHasNoMore];

/// The rules of writes that find nothing to do, and of nodes that have been away.
const OUTAGES: &[Rule] =
    &[Rule::ConfirmNoOp, Rule::ConfirmDurably, Rule::NoBlindRemoval, Rule::NewActorAfterRollback];

/// The rules of the index on the disk. They are tested with a small cache.
pub(crate) const INDEX: &[Rule] = &[
    Rule::IndexChecked,
    Rule::IndexRebuilt,
    Rule::ManifestLink,
    Rule::ManifestSynced,
    Rule::EvictSaved,
    Rule::RemovalHidesRow,
    Rule::RunTombstones,
    Rule::ResetHidesRows,
    Rule::OldDotsScanned,
    Rule::NamesEndTogether,
    Rule::NameOfAnyEntry,
    Rule::NamesHaveNoSlot,
];

/// The rules of history.
const HISTORY: &[Rule] = &[
    Rule::HybridClock,
    Rule::ClockBound,
    Rule::DeleteMarkers,
    Rule::PastByContexts,
    Rule::SnapshotWaits,
    Rule::PruneFromReplacement,
    Rule::PruneStable,
    Rule::PruneByNewestRing,
    Rule::MarkerLast,
    Rule::MarkerWaits,
    Rule::AdoptValues,
    Rule::CloseValues,
    Rule::RevertSpares,
    Rule::RevertSkipsLeases,
];

/// The rules of serial and tagged buckets.
const TRANSACTIONS: &[Rule] = &[
    Rule::PlainIsSerial,
    Rule::ExpiryInTurn,
    Rule::EndedForAll,
    Rule::IntentLocks,
    Rule::PrimaryFirst,
    Rule::PrepareKnown,
    Rule::ReadsValidate,
    Rule::WaitDie,
    Rule::FinishOwn,
    Rule::RecordKept,
    Rule::CommitInDoubt,
    Rule::AskPrimary,
    Rule::SweepIntents,
];

/// The rules that need whole nodes, each with the last digit of the seeds that have its trouble.
const WHOLE: &[(Rule, u64)] = &[
    (Rule::AvoidStalled, 0),
    (Rule::SlowIsNotDown, 4),
    (Rule::RecoverSlowly, 0),
    (Rule::CheckLanes, 3),
    (Rule::HearingOutranksRumour, 1),
    (Rule::HandOver, 2),
    (Rule::HandBack, 2),
];

/// The rules of replacing machines.
const REPLACEMENTS: &[Rule] =
    &[Rule::ReadyWithData, Rule::ReadyWithoutPlan, Rule::SucceededHasNoVote, Rule::PlanForReturned];

/// The rules that hide a slow node.
const SLOW: &[Rule] =
    &[Rule::RankByLatency, Rule::HedgeForwards, Rule::YieldKeys, Rule::YieldByHandover];

/// The rules of watches and of the feed.
const WATCHES: &[Rule] = &[Rule::WatchReadsAgain, Rule::WatchWakes, Rule::FeedResets];

/// Rules that random histories hardly ever need. They get only a third of the runs.
const RARELY_NEEDED: &[Rule] = &[
    Rule::ConfirmDurably,
    Rule::NoBlindRemoval,
    Rule::Attempts,
    Rule::EqualIsTwo,
    Rule::AnswerNonce,
    Rule::CountOnce,
    Rule::RepairPasses,
    Rule::InheritMark,
    Rule::AdoptBegan,
    Rule::DamagedClock,
    Rule::SalvageSeen,
    Rule::TellAgain,
    Rule::AskAgain,
    Rule::FirstInZone,
    Rule::KeepCopy,
    Rule::RelayIsFenced,
    Rule::ShortStays,
    Rule::ShortIsDurable,
    Rule::AbsenceIsKnown,
    Rule::SerialConfirm,
    Rule::SerialNoGap,
    Rule::SerialClaimEpoch,
    Rule::NoProposalsListed,
    Rule::KeptTtlFollows,
    Rule::OverwriteOnce,
    Rule::RouteInOrder,
    Rule::ManifestLink,
    Rule::ManifestSynced,
    Rule::RunTombstones,
    Rule::ResetHidesRows,
    Rule::NamesHaveNoSlot,
];

/// Histories of the ring register are short, so its rules get this many times as many runs.
const REGISTER_TIMES: u64 = 20;

/// How many windows of seeds a rule is tried in.
pub const WINDOWS: u64 = 5;
/// The distance between the first seeds of two windows.
pub(crate) const WINDOW_SEEDS: u64 = 100_000;
/// The markers around the table in a Markdown file.
const BEGINS: &str = "<!-- canaries: made by the command, not by hand -->\n";
const ENDS: &str = "<!-- /canaries -->";

/// The first failure of a run with one rule switched off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caught {
    /// The seed of the failing run.
    pub seed: u64,
    /// The checker that reported the first violation.
    pub checker: &'static str,
    /// The checker's description of the violation.
    pub what: String,
}

/// The first of these seeds that shows that `rule` is broken.
pub fn catch(rule: Rule, seeds: Range<u64>) -> Option<Caught> {
    seeds.into_iter().find_map(|seed| {
        let violation = violations(rule, seed, Some(rule)).into_iter().next()?;
        Some(Caught { seed, checker: violation.checker, what: violation.what })
    })
}

/// Runs a seed of the histories that `rule` is tested with, and returns the broken promises.
pub(crate) fn violations(rule: Rule, seed: u64, broken: Option<Rule>) -> Vec<Violation> {
    if register::RULES.contains(&rule) {
        return register::run(seed, broken).1;
    }
    if rule == Rule::CopyFollowsDelay {
        return crate::copies::run(seed, broken).1;
    }
    if clocks::RULES.contains(&rule) {
        let failed = clocks::run_seeds(seed..seed + 1, broken).1;
        return Vec::from_iter(failed.map(|(_, violation)| violation));
    }
    if discovery::RULES.contains(&rule) {
        return discovery::run(seed, broken).1;
    }
    if let Some((_, digit)) = WHOLE.iter().find(|(other, _)| *other == rule) {
        let options = Options { broken, profile: Profile::Whole, ..Options::default() };
        return run(seed * 10 + digit, options).violations;
    }
    let profile = match seed % 2 {
        _ if ACTOR_GC.contains(&rule) => Profile::Closings,
        _ if MOVES.contains(&rule) => Profile::Ring,
        _ if RENEWALS.contains(&rule) => Profile::Renewals,
        _ if TYPES.contains(&rule)
            || matches!(rule, Rule::OldDotsScanned | Rule::NameOfAnyEntry) =>
        {
            Profile::Types
        }
        _ if SERIAL.contains(&rule) => Profile::Serial,
        _ if ALL_FEATURES.contains(&rule) || rule == Rule::NamesEndTogether => Profile::All,
        _ if ROUTING.contains(&rule) => Profile::Routed,
        _ if CONFIRMATIONS.contains(&rule) => Profile::Batched,
        _ if RACES.contains(&rule) => Profile::Races,
        _ if WATCHES.contains(&rule) => Profile::Watches,
        _ if OUTAGES.contains(&rule) => Profile::Outages,
        _ if SLOW.contains(&rule) => Profile::Slow,
        _ if REPLACEMENTS.contains(&rule) => Profile::Replacements,
        _ if HISTORY.contains(&rule) => Profile::History,
        _ if TRANSACTIONS.contains(&rule) => Profile::Transactions,
        _ if ZONES.contains(&rule) => Profile::Zones,
        _ if SITES.contains(&rule) => Profile::Sites,
        0 => Profile::Still,
        // Half of the runs have disks that go back in time.
        _ => Profile::Restores,
    };
    // The checkers of replica sets can assert less once a disk is rolled back.
    let disks_stay = MOVES.contains(&rule) || SITES.contains(&rule);
    let small_cache = INDEX.contains(&rule);
    run(seed, Options { broken, profile, disks_stay, small_cache, ..Options::default() }).violations
}

/// The results for one rule in all windows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Tried {
    /// How many runs were made in each window, at most.
    limit: u64,
    /// For each window, the runs needed and the checker that noticed. `None` if all runs passed.
    windows: Vec<Option<(u64, &'static str)>>,
}

impl Tried {
    /// The median of the runs needed, if the rule was caught in more than half of the windows.
    fn median(&self) -> Option<u64> {
        let mut runs: Vec<u64> =
            self.windows.iter().map(|found| found.map_or(u64::MAX, |(runs, _)| runs)).collect();
        runs.sort_unstable();
        runs.get(runs.len() / 2).copied().filter(|runs| *runs < u64::MAX)
    }

    /// The checkers that noticed, the most frequent first.
    fn checkers(&self) -> Vec<&'static str> {
        let mut counts: BTreeMap<&'static str, usize> = BTreeMap::new();
        for (_, checker) in self.windows.iter().flatten() {
            *counts.entry(checker).or_default() += 1;
        }
        let mut checkers: Vec<_> = counts.into_iter().collect();
        checkers.sort_by_key(|(checker, count)| (usize::MAX - count, *checker));
        checkers.into_iter().map(|(checker, _)| checker).collect()
    }

    fn row(&self, rule: Rule) -> String {
        let mut by: Vec<String> = self.checkers().into_iter().map(str::to_owned).collect();
        let median = self.median();
        if median.is_none() {
            by.extend(sole_guard(rule).map(|name| format!("script `{name}`")));
        }
        let runs =
            median.map_or_else(|| format!("more than {}", self.limit), |runs| runs.to_string());
        let caught = self.windows.iter().flatten().count();
        let by = if by.is_empty() { "nothing".to_owned() } else { by.join(", ") };
        format!("| {rule:?} | {by} | {runs} | {caught} of {} |\n", self.windows.len())
    }
}

/// How many runs are made for a rule in each window.
pub(crate) fn limit_of(rule: Rule, limit: u64) -> u64 {
    if register::RULES.contains(&rule) {
        limit * REGISTER_TIMES
    } else if RARELY_NEEDED.contains(&rule) {
        limit.div_ceil(3)
    } else {
        limit
    }
}

/// Returns the table of all rules, and whether each broken rule was noticed. Uses all cores. If
/// `only` is not empty, the lines of all other rules are copied from `page`.
pub fn table(limit: u64, only: &[Rule], page: &str) -> (String, bool) {
    let wanted = |at: &usize| only.is_empty() || only.contains(&Rule::ALL[*at]);
    let rules: Vec<usize> = (0..Rule::ALL.len()).filter(wanted).collect();
    let in_window = |window| rules.iter().map(move |at| (*at, window));
    let jobs: Vec<(usize, u64)> = (0..WINDOWS).flat_map(in_window).collect();
    let (next, done) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let work = || {
        while let Some((at, window)) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let first = window * WINDOW_SEEDS;
            let rule = Rule::ALL[*at];
            let caught = catch(rule, first..first + limit_of(rule, limit));
            let found = caught.map(|caught| (caught.seed - first + 1, caught.checker));
            if let Ok(mut done) = done.lock() {
                done.insert((*at, *window), found);
            }
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, |threads| threads.get());
        (0..threads).for_each(|_| {
            scope.spawn(work);
        });
    });
    let limits = Rule::ALL.into_iter().map(|rule| limit_of(rule, limit));
    let mut tried: Vec<Tried> = limits.map(|limit| Tried { limit, windows: Vec::new() }).collect();
    for ((at, _), found) in done.into_inner().unwrap_or_default() {
        tried[at].windows.push(found);
    }
    let mut text =
        String::from("| rule switched off | caught by | runs needed, median | windows |\n");
    text.push_str("|---|---|---|---|\n");
    let mut all = true;
    for ((at, rule), tried) in Rule::ALL.into_iter().enumerate().zip(&tried) {
        if !rules.contains(&at) {
            let begin = format!("| {rule:?} |");
            let row = page.lines().find(|line| line.starts_with(&begin));
            row.into_iter().for_each(|row| {
                let _ = writeln!(text, "{row}");
            });
            continue;
        }
        text.push_str(&tried.row(rule));
        all &= tried.median().is_some() || sole_guard(rule).is_some();
    }
    let _ = writeln!(
        text,
        "\n{WINDOWS} windows of at most {limit} runs each ({} for a rule hardly met, {} small histories for one of the \
         ring register), beginning at every {WINDOW_SEEDS}th seed.",
        limit.div_ceil(3),
        limit * REGISTER_TIMES
    );
    (text, all)
}

/// Returns `page` with its table replaced by `table`, or `None` if the markers are missing.
pub fn with_table(page: &str, table: &str) -> Option<String> {
    let from = page.find(BEGINS)? + BEGINS.len();
    let to = from + page[from..].find(ENDS)?;
    Some(format!("{}{table}{}", &page[..from], &page[to..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_counts_what_was_not_caught_as_more() {
        let tried = |runs: [u64; 5]| Tried {
            limit: 300,
            windows: runs.map(|runs| (runs > 0).then_some((runs, "lost"))).to_vec(),
        };
        assert_eq!(tried([9, 1, 4, 300, 2]).median(), Some(4));
        assert_eq!(tried([9, 0, 4, 0, 2]).median(), Some(9));
        assert_eq!(tried([9, 0, 4, 0, 0]).median(), None);
        let row = tried([0, 0, 7, 0, 0]).row(Rule::CountOnce);
        let told = "| CountOnce | lost, script `a_node_counts_once` | more than 300 | 1 of 5 |\n";
        assert_eq!(row, told);
    }

    #[test]
    fn a_table_goes_where_the_page_wants_it() {
        let page = format!("before\n{BEGINS}old\n{ENDS}\nafter\n");
        let new = with_table(&page, "new\n").expect("there is a place");
        assert_eq!(new, format!("before\n{BEGINS}new\n{ENDS}\nafter\n"));
        assert_eq!(with_table("nothing here", "new\n"), None);
    }

    #[test]
    fn the_readme_lists_every_rule() {
        let page = include_str!("../README.md");
        let from = page.find(BEGINS).expect("the table's place") + BEGINS.len();
        let table = &page[from..from + page[from..].find(ENDS).expect("the place's end")];
        let rows: Vec<&str> = table.lines().filter(|line| line.starts_with("| ")).skip(1).collect();
        assert_eq!(rows.len(), Rule::ALL.len(), "make the table anew: canaries --write");
        for (rule, row) in Rule::ALL.into_iter().zip(rows) {
            assert!(row.starts_with(&format!("| {rule:?} |")), "{row:?} is not about {rule:?}");
            assert!(!row.contains("| nothing |"), "{row}");
        }
    }
}
