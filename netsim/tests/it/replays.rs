//! Shrunk schedules in which a replay was incomplete or repeated events.

use crate::run_file;

#[test]
fn a_replay_waits_for_the_events_that_a_leaf_holds_back() {
    run_file("testdata", "replay-leaf-without-lease.toml");
    run_file("testdata", "replay-resumed-leaf-without-lease.toml");
}

#[test]
fn a_replay_repeats_nothing_when_its_source_goes_back() {
    run_file("testdata", "replay-source-goes-back.toml");
    run_file("testdata", "replay-source-goes-back-and-restarts.toml");
}

#[test]
fn a_replay_that_is_ahead_of_its_broker_learns_of_a_restore() {
    run_file("testdata", "replay-ahead-of-restored-source.toml");
}

#[test]
fn an_offline_leaf_reports_its_core_broker_for_unknown_sources() {
    run_file("testdata", "replay-at-offline-leaf.toml");
    run_file("testdata", "backfill-at-offline-leaf.toml");
}

#[test]
fn a_backfill_at_a_leaf_may_wait_for_a_source_that_has_lost_its_log() {
    run_file("testdata", "backfill-awaits-emptied-source.toml");
}

#[test]
fn readers_follow_a_source_that_goes_back() {
    run_file("testdata", "backfill-then-source-goes-back.toml");
    run_file("testdata", "reliable-source-goes-back.toml");
    run_file("testdata", "source-goes-back-restarts-and-jumps.toml");
}

#[test]
fn a_replay_that_skips_most_of_the_log_is_complete() {
    run_file("testdata", "replay-skips.toml");
}

#[test]
fn a_backfill_does_not_block_the_filter_change_of_another_subscription() {
    run_file("testdata", "filter-change-during-other-backfill.toml");
}
