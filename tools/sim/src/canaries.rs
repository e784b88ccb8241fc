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

use crate::{Options, Profile, Violation, discovery, register, run};

/// Rules that random histories need too rarely. Each has a short script whose result differs
/// without the rule (`shard::tests::every_rule_is_needed_by_its_script`), or for the index a test
/// that fails without it.
pub const SCRIPTED: &[(Rule, &str)] = &[
    (Rule::Attempts, "two_attempts_are_two_dots_and_one_value"),
    (Rule::EqualIsTwo, "equal_values_are_two_writes"),
    (Rule::AnswerNonce, "a_page_for_an_earlier_process_is_dropped"),
    (Rule::SyncOnce, "a_failed_fsync_is_not_retried"),
    (Rule::FailureIsSaid, "a_disk_that_failed_acknowledges_nothing"),
    (Rule::NameUncovered, "an_overwrite_covers_what_its_coordinator_missed"),
    (Rule::NameClosed, "a_replica_names_what_a_value_had_replaced"),
    (Rule::SeenIsLater, "a_value_that_had_seen_an_overwrite_is_not_named"),
    (Rule::AwaitSecond, "an_overwrite_is_answered_when_its_second_write_is_stored"),
    (Rule::CountSecond, "an_overwrite_is_answered_when_its_second_write_is_stored"),
    (Rule::SecondBrings, "two_overwrites_at_once_do_not_remove_each_other"),
    (Rule::SecondHasDot, "an_overwrite_covers_what_its_coordinator_missed"),
    (Rule::SecondCovers, "an_overwrite_covers_what_its_coordinator_missed"),
    (Rule::SecondIsLast, "a_retry_sends_a_second_write_as_it_is"),
    (Rule::LastContext, "an_overwrite_returns_the_context_of_its_last_write"),
    (Rule::LateIsLeft, "a_value_named_after_the_answer_stays"),
    (Rule::TimeIsOver, "a_value_named_after_the_timeout_stays"),
    (Rule::AskAgain, "an_overwrite_asks_again_when_its_replica_set_shrinks"),
    (Rule::SeatHints, "a_hint_follows_the_replica_set"),
    (Rule::RelayCountsOnce, "a_relay_answers_only_for_itself"),
    (Rule::RelayIsFenced, "a_relayed_write_keeps_the_epoch_of_its_coordinator"),
    (Rule::CountOnce, "a_node_counts_once"),
    (Rule::RepairPasses, "repair_passes_the_sibling_limit"),
    (Rule::InheritMark, "a_replica_adopts_the_mark_with_the_full_list"),
    (Rule::AdoptBegan, "a_clock_is_adopted_as_it_was_when_the_exchange_began"),
    (Rule::RepairHasDot, "a_repair_replaces_nothing_without_a_dot"),
    (Rule::RecoverFirst, "a_recovering_replica_counts_for_no_read"),
    (Rule::KeyedIsFull, "nothing_is_appended_to_a_segment_that_has_a_key_file"),
    (Rule::RemoveDurably, "a_segment_goes_when_its_data_are_durable_elsewhere"),
    (Rule::MoveDeletes, "a_delete_reaches_a_replica_after_compaction"),
    (Rule::MoveCancels, "a_key_stays_deleted_while_an_older_segment_has_it"),
    (Rule::ReadsFirst, "a_segment_stays_while_a_read_waits"),
    (Rule::DamageIsSaid, "an_unreadable_value_is_not_reported_as_absent"),
    (Rule::DamagedClock, "a_damaged_log_claims_nothing_that_it_lost"),
    (Rule::SalvageSeen, "a_damaged_log_keeps_what_it_had_seen"),
    (Rule::TellAgain, "a_salvaged_delete_beside_a_value_is_announced_again"),
    (Rule::OwnLifeSpared, "an_actor_in_use_is_not_listed"),
    (Rule::LifeFence, "a_late_delta_of_a_retired_actor_is_refused"),
    (Rule::NoHintsListed, "an_actor_is_listed_when_its_hints_are_delivered"),
    (Rule::NoStraysListed, "an_actor_is_listed_when_stray_copies_have_gone"),
    (Rule::CloseCovered, "a_replica_folds_an_actor_only_with_all_its_dots"),
    (Rule::StartOver, "a_stale_slot_with_dots_of_a_retired_actor_is_reset"),
    (Rule::Retire, "a_gap_in_the_own_actor_retires_it"),
    (Rule::RetireTogether, "the_shards_of_a_node_retire_together"),
    (Rule::RingWentBack, "a_replica_whose_ring_went_back_is_not_trusted"),
    (Rule::SeatFirst, "a_joining_replica_has_no_vote"),
    (Rule::Fence, "a_replica_refuses_requests_of_an_older_replica_set"),
    (Rule::AfterFence, "a_pull_from_before_the_fence_does_not_count"),
    (Rule::Enough, "a_new_replica_pulls_from_enough_replicas"),
    (Rule::EverySet, "a_new_replica_pulls_from_every_replica_set"),
    (Rule::ClusterPull, "a_new_replica_pulls_from_enough_of_all_zones"),
    (Rule::FirstInZone, "the_first_replica_of_a_zone_waits_for_the_others"),
    (Rule::KeepCopy, "an_old_copy_stays_while_the_rest_covers"),
    (Rule::DropCovered, "an_old_copy_stays_until_all_replicas_have_it"),
    (Rule::HiddenIsGone, "a_read_deletes_what_it_hides"),
    (Rule::OthersStay, "a_value_beside_an_expired_one_stays"),
    (Rule::RenewalFollows, "a_renewal_does_not_undo_a_delete_or_a_put"),
    (Rule::RenewalWaits, "a_renewal_waits_for_its_value"),
    (Rule::LongestRenewal, "the_longest_of_concurrent_renewals_counts"),
    (Rule::ContextsApart, "a_put_leaves_the_renewal_of_another_value"),
    (Rule::RenewalHintStays, "a_put_does_not_supersede_the_hint_of_a_renewal"),
    (Rule::RenewalClosed, "a_renewal_that_was_replaced_does_not_count_again"),
    (Rule::RenewalBases, "a_renewal_replaces_none_that_it_was_not_shown"),
    (Rule::OwnCopyAgain, "renewals_through_one_node_are_ordered"),
    (Rule::AntiEntropyRenewals, "anti_entropy_brings_renewals"),
    (Rule::QuorumLook, "a_replica_that_missed_a_renewal_deletes_nothing"),
    (Rule::HiddenIsUnseen, "a_value_that_is_hidden_in_a_split_comes_back"),
    (Rule::TimeFirst, "a_value_is_judged_by_the_time_before_the_replicas_were_asked"),
    (Rule::DeleteFirst, "a_quorum_read_fails_if_it_cannot_delete_what_it_hides"),
    (Rule::ListHidden, "a_list_has_a_key_that_one_replica_hides"),
    (Rule::ReplaceRenewals, "the_longest_of_concurrent_renewals_counts"),
    (Rule::ShortStays, "an_overwrite_stays_short_after_a_short_first_round"),
    (Rule::ShortIsDurable, "a_short_write_is_on_a_synced_disk"),
    (Rule::AbsenceIsKnown, "an_empty_replica_that_catches_up_never_says_not_found"),
    (Rule::SurveyFirst, "a_command_sees_what_its_coordinator_missed"),
    (Rule::BatchInOrder, "a_batch_is_acknowledged_with_the_writes_before_it"),
    (Rule::ReportSubkeys, "a_plain_request_finds_increments_that_its_coordinator_missed"),
    (Rule::AddAgain, "adding_a_member_again_wins_over_its_removal"),
    (Rule::SubtotalFloor, "an_increment_survives_a_delete_alone"),
    (Rule::FloorStays, "an_increment_survives_a_delete_alone"),
    (Rule::VoidSubtotalEnds, "an_increment_after_a_reset_begins_a_new_subtotal"),
    (Rule::InheritOnce, "subtotals_that_two_nodes_inherit_count_once"),
    (Rule::InheritedIsHidden, "subtotals_that_two_nodes_inherit_count_once"),
    (Rule::InheritWaits, "a_subtotal_inherits_only_when_all_replicas_have_it"),
    (Rule::FloorVoidsInheritance, "a_floor_voids_a_later_inheritance"),
    (Rule::CarryDeadline, "a_member_expires_after_its_ttl_record_is_deleted"),
    (Rule::TtlRecordBegan, "a_new_ttl_record_does_not_revive_an_expired_member"),
    (Rule::TtlRecordEnded, "an_ended_ttl_record_spares_a_later_member"),
    (Rule::ExpiryAsksMajority, "a_replica_that_missed_a_ttl_record_deletes_no_member"),
    (Rule::ExpiryNeedsMajority, "a_write_without_a_majority_deletes_nothing_as_expired"),
    (Rule::EndedTtlStays, "a_write_that_raced_with_a_ttl_expires"),
    (Rule::TtlAgain, "a_key_that_outlives_its_ttl_gets_it_again"),
    (Rule::KeptTtlFollows, "a_write_that_keeps_the_ttl_gets_the_one_that_it_missed"),
    (Rule::OneCoordinator, "commands_go_to_the_preferred_replica"),
    (Rule::KeyQueue, "writes_wait_for_an_open_decision"),
    (Rule::OverwriteOnce, "an_overwrite_does_not_undo_a_later_command"),
    (Rule::RouteInOrder, "a_connection_keeps_its_order_when_the_route_changes"),
    (Rule::ListAsksAgain, "a_list_asks_again_after_a_slow_member"),
    (Rule::ListNamesTtl, "a_list_has_a_collection_that_one_replica_hides"),
    (Rule::SerialWholeTurn, "a_serial_read_shows_no_part_of_a_turn"),
    (Rule::SerialAdopt, "a_decision_that_only_its_coordinator_committed_is_adopted"),
    (Rule::SerialOpen, "a_decision_that_only_its_coordinator_committed_is_adopted"),
    (Rule::SerialNewEpoch, "a_lost_majority_votes_again_only_under_a_new_epoch"),
    (Rule::SerialClaimEpoch, "a_claim_is_made_again_under_a_new_epoch"),
    (Rule::NoProposalsListed, "an_actor_is_listed_when_its_decisions_are_committed"),
    (Rule::SerialNoGap, "a_serial_read_shows_no_turn_without_the_one_before"),
    (Rule::SerialConfirm, "a_serial_read_leaves_what_it_saw_with_a_majority"),
    (Rule::ManifestLink, "the_index_of_another_time_or_another_log_is_not_believed"),
    (Rule::ManifestSynced, "a_power_failure_during_a_cut_leaves_a_manifest_that_fits_the_log"),
    (Rule::RunTombstones, "a_removed_key_stays_removed_when_only_the_newer_runs_are_merged"),
    (Rule::ResetHidesRows, "the_rows_of_a_slot_that_was_reset_stay_hidden"),
    (Rule::NamesHaveNoSlot, "the_names_outlast_a_reset_of_the_first_slot"),
    (Rule::OldKeysNamed, "keys_from_before_the_files_get_their_names"),
    (Rule::HybridClock, "a_write_is_not_dated_before_one_that_it_replaces"),
    (Rule::ClockBound, "a_clock_that_is_far_ahead_is_not_followed"),
    (Rule::DeleteMarkers, "the_past_has_a_value_until_its_delete"),
    (Rule::PastByContexts, "the_past_has_the_siblings_of_its_time"),
    (Rule::SnapshotWaits, "a_time_is_read_when_every_clock_has_passed_it"),
    (Rule::PruneFromReplacement, "an_old_value_is_kept_for_a_period_from_its_replacement"),
    (Rule::PruneStable, "a_version_stays_while_a_replica_lacks_its_replacement"),
    (Rule::PruneByNewestRing, "a_node_with_an_old_ring_prunes_nothing"),
    (Rule::MarkerLast, "a_delete_marker_is_pruned_after_its_value"),
    (Rule::MarkerWaits, "a_delete_marker_waits_for_a_write_in_a_hint"),
    (Rule::AdoptValues, "a_new_history_has_the_values_from_before_it"),
    (Rule::CloseValues, "a_value_that_has_gone_without_a_marker_gets_one"),
    (Rule::RevertSpares, "a_revert_spares_a_later_write"),
    (Rule::RevertSkipsLeases, "a_revert_does_not_revive_a_lease"),
    (Rule::ExpiryInTurn, "a_key_of_a_serial_bucket_expires_only_in_a_turn"),
    (Rule::ConfirmAfterDeadline, "a_removal_confirms_its_slot_after_the_deadline"),
    (Rule::SenderHasNoMore, "the_sender_of_a_batched_update_confirms_it_if_their_clocks_agree"),
    (Rule::ConfirmDurably, "a_write_that_finds_nothing_waits_for_the_fsyncs"),
    (Rule::NoBlindRemoval, "a_removal_that_finds_nothing_counts_no_fallback"),
    (Rule::EndedForAll, "an_ended_collection_stays_ended_when_the_clock_goes_back"),
    (Rule::ReadsValidate, "a_read_across_slots_that_lost_a_lock_begins_again"),
    (Rule::RecordKept, "a_commit_record_stays_until_every_slot_has_committed"),
    (Rule::CommitInDoubt, "a_repeated_commit_that_finds_nothing_has_an_unknown_outcome"),
];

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

/// Rules of counters and collections. They are tested with the profile that sends commands. Its
/// histories must catch each of them, although each has a script as well.
pub const TYPES: &[Rule] = &[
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

/// The rules of confirmations.
const CONFIRMATIONS: &[Rule] =
    &[Rule::ConfirmAfterArrival, Rule::ConfirmAfterDeadline, Rule::SenderHasNoMore];

/// The rules of writes that find nothing to do, and of nodes that have been away.
const OUTAGES: &[Rule] = &[
    Rule::ConfirmNoOp,
    Rule::ConfirmDurably,
    Rule::NoBlindRemoval,
    Rule::AwaitReplicas,
    Rule::NewActorAfterRollback,
];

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
    Rule::OldKeysNamed,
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
        _ if WATCHES.contains(&rule) => Profile::Watches,
        _ if OUTAGES.contains(&rule) => Profile::Outages,
        _ if rule == Rule::ReadyWithData => Profile::Replacements,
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
            by.extend(script(rule).map(|name| format!("script `{name}`")));
        }
        let runs =
            median.map_or_else(|| format!("more than {}", self.limit), |runs| runs.to_string());
        let caught = self.windows.iter().flatten().count();
        let by = if by.is_empty() { "nothing".to_owned() } else { by.join(", ") };
        format!("| {rule:?} | {by} | {runs} | {caught} of {} |\n", self.windows.len())
    }
}

/// The script that guards a rule.
fn script(rule: Rule) -> Option<&'static str> {
    SCRIPTED.iter().find(|(other, _)| *other == rule).map(|(_, name)| *name)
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
        all &= tried.median().is_some() || script(rule).is_some();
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

    /// Every script named here is run with its rule broken, by the shard's own tests.
    #[test]
    fn scripted_rules_have_their_scripts() {
        let guarded = concat!(
            include_str!("../../../src/core/shard/tests/mod.rs"),
            include_str!("../../../src/core/storage/index/tests.rs")
        );
        for (rule, name) in SCRIPTED {
            let line = format!("(Rule::{rule:?}, \"{name}\")");
            assert!(guarded.contains(&line), "the shard's tests do not say {line}");
        }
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
