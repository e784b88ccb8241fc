//! Tests of shards in a small in-process cluster: golden scripts, and tests that scripts cannot
//! express well.
//!
//! The scripts are in `shard/testscripts`, and each begins with a comment that says what it shows.
//! A script that guards a rule is run a second time with that rule broken. It must then end
//! differently, or it guards nothing.

mod batches;
mod chaos;
mod cluster;
mod commands;
mod cost;
mod crossings;
mod differential;
mod disks;
mod failures;
mod fast_path;
mod feed;
mod join;
mod keys;
mod limits;
mod script;
mod steps;
mod trace;
mod watches;

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use ringdove_protocol::rules::{Rule, without};

use script::ScriptRunner;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("shard/testscripts")
}

fn matches_golden(name: &str) -> bool {
    let path = folder().join(name);
    let golden = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    goldenscript::generate(&mut ScriptRunner::default(), &golden).expect("the script runs")
        == golden
}

/// The script that guards each rule kept in this folder.
const GUARDED: &[(Rule, &str)] = &[
    (Rule::PutContext, "a_put_returns_only_what_its_writer_saw"),
    (Rule::Attempts, "two_attempts_are_two_dots_and_one_value"),
    (Rule::EqualIsTwo, "equal_values_are_two_writes"),
    (Rule::AdoptLast, "a_clock_is_adopted_with_the_last_page"),
    (Rule::AnswerNonce, "a_page_for_an_earlier_process_is_dropped"),
    (Rule::AckAfterSync, "an_acknowledgement_waits_for_the_fsync"),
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
    (Rule::AskAgain, "a_delete_ignores_late_answers_of_an_earlier_replica_set"),
    (Rule::HintAfterAck, "a_hint_stays_until_its_replica_has_it"),
    (Rule::TellReplaced, "a_hint_carries_the_dots_of_hints_that_it_replaced"),
    (Rule::SeatHints, "a_hint_follows_the_replica_set"),
    (Rule::HintIsNoCopy, "a_fallback_keeps_hints_and_no_copy"),
    (Rule::StrictOwners, "a_strict_write_counts_replicas_only"),
    (Rule::CountOnce, "a_node_counts_once"),
    (Rule::RepairPasses, "repair_passes_the_sibling_limit"),
    (Rule::DeleteLog, "anti_entropy_sends_deletes_from_the_delete_log"),
    (Rule::TrimDeletes, "a_deleted_key_leaves_no_live_record"),
    (Rule::Mark, "a_replica_behind_the_mark_gets_the_full_list"),
    (Rule::AdoptBegan, "a_clock_is_adopted_as_it_was_when_the_exchange_began"),
    (Rule::InheritMark, "a_replica_adopts_the_mark_with_the_full_list"),
    (Rule::DamagedClock, "a_damaged_log_claims_nothing_that_it_lost"),
    (Rule::SalvageSeen, "a_damaged_log_keeps_what_it_had_seen"),
    (Rule::TellAgain, "a_salvaged_delete_is_announced_again"),
    (Rule::TellAgain, "a_salvaged_delete_beside_a_value_is_announced_again"),
    (Rule::TellAgain, "a_returning_replica_announces_a_salvaged_delete"),
    (Rule::RepairHasDot, "a_repair_replaces_nothing_without_a_dot"),
    (Rule::RecoverFirst, "a_recovering_replica_counts_for_no_read"),
    (Rule::WholeBatch, "a_restart_reads_whole_batches"),
    (Rule::KeyedIsFull, "nothing_is_appended_to_a_segment_that_has_a_key_file"),
    (Rule::RemoveDurably, "a_segment_goes_when_its_data_are_durable_elsewhere"),
    (Rule::MoveDeletes, "a_delete_reaches_a_replica_after_compaction"),
    (Rule::MoveCancels, "a_key_stays_deleted_while_an_older_segment_has_it"),
    (Rule::ReadsFirst, "a_segment_stays_while_a_read_waits"),
    (Rule::DamageIsSaid, "an_unreadable_value_is_not_reported_as_absent"),
    (Rule::NoStraysListed, "an_actor_is_listed_when_stray_copies_have_gone"),
    (Rule::CloseCovered, "a_replica_folds_an_actor_only_with_all_its_dots"),
    (Rule::OwnLifeSpared, "an_actor_in_use_is_not_listed"),
    (Rule::LifeFence, "a_late_delta_of_a_retired_actor_is_refused"),
    (Rule::NoHintsListed, "an_actor_is_listed_when_its_hints_are_delivered"),
    (Rule::StartOver, "a_stale_slot_with_dots_of_a_retired_actor_is_reset"),
    (Rule::StartOver, "a_backup_from_after_the_fence_is_rebuilt"),
    (Rule::StartOver, "a_new_member_drops_inherited_dots_of_folded_actors"),
    (Rule::Retire, "a_gap_in_the_own_actor_retires_it"),
    (Rule::Retire, "a_dot_lost_with_an_old_copy_retires_its_actor"),
    (Rule::Retire, "a_dot_lost_with_a_hint_retires_its_actor"),
    (Rule::Retire, "a_dot_lost_with_a_member_retires_its_actor"),
    (Rule::Retire, "a_new_replica_that_lacks_its_own_dot_retires_its_actor"),
    (Rule::Retire, "an_actor_that_lost_a_dot_is_not_resumed"),
    (Rule::RetireTogether, "the_shards_of_a_node_retire_together"),
    (Rule::RingWentBack, "a_replica_whose_ring_went_back_is_not_trusted"),
    (Rule::SeatFirst, "a_joining_replica_has_no_vote"),
    (Rule::Fence, "a_replica_refuses_requests_of_an_older_replica_set"),
    (Rule::AfterFence, "a_pull_from_before_the_fence_does_not_count"),
    (Rule::CaughtUpCovers, "a_source_that_lost_data_after_the_round_counts_for_nothing"),
    (Rule::Enough, "a_new_replica_pulls_from_enough_replicas"),
    (Rule::EverySet, "a_new_replica_pulls_from_every_replica_set"),
    (Rule::ZonePull, "a_new_replica_pulls_from_enough_of_its_zone"),
    (Rule::ClusterPull, "a_new_replica_pulls_from_enough_of_all_zones"),
    (Rule::ZonesApart, "a_new_replica_counts_in_its_zone_during_a_cut"),
    (Rule::FirstInZone, "the_first_replica_of_a_zone_waits_for_the_others"),
    (Rule::Cover, "a_smaller_set_is_covered_for_by_a_majority"),
    (Rule::ZoneCover, "a_smaller_zone_is_covered_for_by_its_majority"),
    (Rule::MovedCover, "a_zone_is_covered_for_when_its_replica_moves_away"),
    (Rule::LastInZone, "the_last_replica_of_a_zone_hands_over_its_writes"),
    (Rule::KeepCopy, "an_old_copy_stays_while_the_rest_covers"),
    (Rule::DrainFirst, "a_replica_keeps_its_zone_until_it_has_handed_over"),
    (Rule::RecoverFirst, "a_recovering_replica_counts_in_its_zone_and_in_the_cluster_separately"),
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
    (Rule::QuorumLook, "a_local_read_deletes_only_what_a_majority_has_seen_expire"),
    (Rule::OwnZoneCounts, "a_local_request_counts_only_its_own_zone"),
    (Rule::OwnZoneCounts, "a_local_write_counts_only_fallbacks_of_its_zone"),
    (Rule::RelayCountsOnce, "a_relay_answers_only_for_itself"),
    (Rule::RelayIsFenced, "a_relayed_write_keeps_the_epoch_of_its_coordinator"),
    (Rule::ShortIsSaid, "an_available_request_goes_on_with_the_reachable_replicas"),
    (Rule::ShortIsSaid, "a_local_available_request_turns_to_another_zone_and_then_to_hints"),
    (Rule::ShortStays, "an_overwrite_stays_short_after_a_short_first_round"),
    (Rule::ShortStays, "an_available_renewal_is_short_if_its_read_was"),
    (Rule::ShortStays, "an_available_read_is_short_if_it_cannot_delete_what_it_hides"),
    (Rule::ShortIsDurable, "a_short_write_is_on_a_synced_disk"),
    (Rule::StrictOwners, "a_short_strict_write_is_never_on_hints_alone"),
    (Rule::AbsenceIsKnown, "an_empty_replica_that_catches_up_never_says_not_found"),
    (Rule::AbsenceIsKnown, "hints_say_not_found_only_after_a_delete"),
    (Rule::Floor, "an_available_read_keeps_its_floor"),
    (Rule::DropCovered, "an_old_copy_stays_until_all_replicas_have_it"),
    (Rule::SurveyFirst, "a_command_sees_what_its_coordinator_missed"),
    (Rule::BatchInOrder, "a_batch_is_acknowledged_with_the_writes_before_it"),
    (Rule::BatchInOrder, "a_batched_write_is_acknowledged_with_the_writes_before_it"),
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
    (Rule::EndedTtlStays, "an_increment_of_a_renewed_number_expires"),
    (Rule::KeptTtlFollows, "a_write_that_keeps_the_ttl_gets_the_one_that_it_missed"),
    (Rule::KeptTtlFollows, "a_kept_ttl_follows_although_the_key_has_expired_meanwhile"),
    (Rule::KeptTtlFollows, "a_kept_ttl_that_has_ended_gets_the_longer_one"),
    (Rule::KeptTtlFollows, "a_kept_ttl_follows_although_the_key_seemed_expired"),
    (Rule::KeptTtlFollows, "a_kept_ttl_follows_although_its_write_arrives_in_parts"),
    (Rule::KeptTtlFollows, "a_list_has_a_key_whose_kept_ttl_seems_to_have_ended"),
    (Rule::OneCoordinator, "commands_go_to_the_preferred_replica"),
    (Rule::KeyQueue, "writes_wait_for_an_open_decision"),
    (Rule::KeyQueue, "writes_wait_for_a_command_in_steps"),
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
    (Rule::ConfirmNoOp, "a_repeated_removal_needs_a_quorum"),
    (Rule::NoBlindRemoval, "a_removal_that_finds_nothing_counts_no_fallback"),
    (Rule::AwaitReplicas, "a_node_whose_lanes_reopen_waits_for_the_replicas"),
    (Rule::NewActorAfterRollback, "a_node_that_went_back_with_its_memory_reuses_no_dot"),
    (Rule::EndedForAll, "an_ended_collection_stays_ended_when_the_clock_goes_back"),
    (Rule::ReadsValidate, "a_read_across_slots_that_lost_a_lock_begins_again"),
    (Rule::RecordKept, "a_commit_record_stays_until_every_slot_has_committed"),
    (Rule::CommitInDoubt, "a_repeated_commit_that_finds_nothing_has_an_unknown_outcome"),
];

/// The scripts share two threads, because in unoptimised code one would take longer than all other
/// tests together.
#[test]
fn every_script_matches_its_golden_output() {
    let files = std::fs::read_dir(folder()).expect("the folder is there");
    let paths: Vec<_> = files.map(|file| file.expect("readable").path()).collect();
    assert!(paths.len() >= GUARDED.len());
    std::thread::scope(|scope| {
        for half in paths.chunks(paths.len().div_ceil(2)) {
            scope.spawn(|| half.iter().for_each(|path| play(path)));
        }
    });
}

fn play(path: &Path) {
    let text = std::fs::read_to_string(path).expect("readable");
    assert!(text.starts_with("# "), "{}: begins with what it shows", path.display());
    // Set UPDATE_GOLDENFILES=1 to write the new output into the script, then review the diff.
    goldenscript::run(&mut ScriptRunner::default(), path).expect("the script runs");
}

#[test]
#[ignore = "checks the tests, by breaking rules"]
fn every_rule_is_needed_by_its_script() {
    for &(rule, name) in GUARDED {
        assert!(matches_golden(name), "{name}");
        // A broken rule may leave a log that does not open, which ends the script with a panic.
        let broken = || catch_unwind(|| matches_golden(name)).unwrap_or(false);
        assert!(!without(rule, broken), "{name} ends the same without {rule:?}");
    }
}
