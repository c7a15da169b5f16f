//! Scripted operations: restores, damaged logs, retention, producers, replays and filter changes.

use crate::run_clean;
use enroute_netsim::Report;

/// Runs steps after `meter` has published 25 durable events, which `display` and `archive` have received.
fn run(steps: &str) -> Report {
    let text = format!(
        r#"
        topology = {{ shape = "line", brokers = 2 }}
        links = {{ delay_us = [1_000, 1_000] }}
        times = {{ stream_age_ms = 2_000 }}
        client = [
            {{ name = "meter", broker = "b00" }},
            {{ name = "auditor", broker = "b00" }},
            {{ name = "display", broker = "b01", subscribe = {{ all = "level > 0" }} }},
            {{ name = "archive", broker = "b01" }},
            {{ name = "analyst", broker = "b01" }},
        ]
        step = [
            {{ do = "subscribe-durably", client = "archive", name = "levels", filter = "level > 0" }},
            {{ do = "settle" }},
            {},
            {{ do = "settle" }},
            {steps},
            {{ do = "heal-all" }}, {{ do = "restart-all" }}, {{ do = "connect-all" }}, {{ do = "settle" }},
            {},
        ]"#,
        publish(25),
        publish(1),
    );
    run_clean(&text, 1)
}

fn publish(count: u32) -> String {
    let event = r#"event = '{"level": 7}', mode = "durable""#;
    format!(r#"{{ do = "publish", client = "meter", {event}, count = {count}, gap_us = 20_000 }}"#)
}

/// The numbers of required events that a client received, and that it lost with an excuse.
fn outcome(report: &Report, client: &str) -> (u64, u64) {
    let verdict = report.clients.iter().find(|line| line.client == client).expect("a client").verdict;
    (verdict.received, verdict.lost_and_told)
}

const CUT: &str = r#"{ do = "cut", link = ["b00", "b01"] }"#;
const SETTLE: &str = r#"{ do = "settle" }"#;

#[test]
fn a_restored_source_reports_the_events_that_it_has_lost() {
    for plain in [false, true] {
        let backup = format!(r#"{{ do = "backup", broker = "b00", plain = {plain} }}"#);
        let restore = r#"{ do = "restore", broker = "b00" }"#;
        let report = run(&[&backup, &publish(2), SETTLE, CUT, &publish(3), SETTLE, restore].join(","));
        assert_eq!([outcome(&report, "display"), outcome(&report, "archive")], [(28, 3); 2], "{report}");
    }
}

#[test]
fn a_replica_reveals_a_rollback_that_no_other_broker_has_witnessed() {
    let backup = r#"{ do = "backup", broker = "b00", plain = true }"#;
    let restore = r#"{ do = "restore", broker = "b00" }"#;
    for (first, reported) in [(SETTLE, 0), (r#"{ do = "fail-over", broker = "b00" }"#, 3)] {
        let connect = r#"{ do = "restart-all" }, { do = "connect-all" }"#;
        // A longer cut would be reported as a gap in any case.
        let wait = r#"{ do = "wait", ms = 200 }"#;
        let report = run(&[first, connect, SETTLE, CUT, backup, &publish(3), wait, restore].join(","));
        assert_eq!(outcome(&report, "archive"), (26, reported), "{report}");
    }
}

#[test]
fn a_restored_home_fetches_its_events_again() {
    let backup = r#"{ do = "backup", broker = "b01", plain = true }"#;
    let away = r#"{ do = "disconnect", client = "archive" }"#;
    let report = run(&[backup, away, &publish(5), SETTLE, r#"{ do = "restore", broker = "b01" }"#].join(","));
    assert_eq!(outcome(&report, "archive"), (31, 0), "{report}");
}

#[test]
fn a_replay_reports_each_kind_of_damage() {
    for damage in ["truncated", "last-segment-missing", "segment-missing", "segment-corrupt"] {
        let report = run(&format!(
            r#"{{ do = "damage-log", broker = "b00", damage = "{damage}" }}, {{ do = "restart-all" }}, {SETTLE},
               {{ do = "subscribe-since", client = "analyst", filter = "level > 0", since_ms = 3_600_000 }}"#
        ));
        let (received, lost) = outcome(&report, "analyst");
        assert!(received + lost == 26 && (1..=10).contains(&lost), "{damage}: {report}");
    }
}

#[test]
fn a_wrong_clock_hides_no_events() {
    for offset_s in [-3_600, 3_600] {
        let step = format!(
            r#"{{ do = "crash", broker = "b01" }}, {{ do = "set-clock", broker = "b01", offset_s = {offset_s} }}"#
        );
        let report = run(&[step, publish(5)].join(","));
        assert_eq!(outcome(&report, "archive"), (31, 0), "{report}");
    }
}

#[test]
fn retention_evicts_with_a_gap_or_refuses_the_publisher() {
    let run_with = |policy: &str| {
        run(&format!(
            r#"{{ do = "subscribe-durably", client = "auditor", name = "own", filter = "level > 0" }}, {SETTLE},
               {{ do = "disconnect", client = "auditor" }},
               {{ do = "set-retention", broker = "b00", segments = 2, policy = "{policy}" }}, {}, {SETTLE}"#,
            publish(60)
        ))
    };
    let (evicting, refusing) = (run_with("evict"), run_with("refuse"));
    assert!(evicting.refused == 0 && outcome(&evicting, "auditor").1 > 0, "{evicting}");
    assert!(refusing.refused > 0 && outcome(&refusing, "auditor").1 == 0, "{refusing}");
}

#[test]
fn a_producer_resends_without_duplicates_and_resumes_after_a_restore() {
    let produce = r#"{ do = "produce", client = "meter", event = '{"level": 1}', count = 4 }"#;
    let reconnect = r#"{ do = "disconnect", client = "meter" }, { do = "connect", client = "meter" }"#;
    let report = run(&[produce, SETTLE, produce, reconnect].join(","));
    assert_eq!(outcome(&report, "display"), (34, 0), "{report}");

    let (backup, restore) = (r#"{ do = "backup", broker = "b00" }"#, r#"{ do = "restore", broker = "b00" }"#);
    let report = run(&[produce, SETTLE, backup, CUT, produce, SETTLE, restore].join(","));
    assert_eq!(outcome(&report, "display"), (34, 4), "{report}");
}

#[test]
fn a_narrower_filter_is_accepted_only_without_a_backlog() {
    let narrow = r#"{ do = "change-filter", client = "archive", name = "levels", filter = "level > 100" }"#;
    assert_eq!(outcome(&run(narrow), "archive"), (26, 0));
    let acknowledge = r#"{ do = "acknowledge", client = "archive", name = "levels" }"#;
    assert_eq!(outcome(&run(&[acknowledge, SETTLE, narrow].join(",")), "archive"), (25, 0));
}

#[test]
fn a_subscription_from_the_start_gets_earlier_events_and_a_purge_discards_them() {
    let create = r#"{ do = "create-from-start", client = "analyst", name = "past", filter = "level > 0" }"#;
    assert_eq!(outcome(&run(create), "analyst"), (26, 0));

    let (away, purge) =
        (r#"{ do = "disconnect", client = "archive" }"#, r#"{ do = "purge", client = "analyst", name = "levels" }"#);
    assert_eq!(outcome(&run(&[away, &publish(5), SETTLE, purge].join(",")), "archive"), (26, 0));
}

#[test]
fn events_that_a_clone_has_hidden_arrive_after_it_stops() {
    let text = r#"
        topology = { shape = "ring", brokers = 4 }
        clone = [{ name = "copy", of = "b00", links = ["b02"] }]
        client = [
            { name = "original", broker = "b00" },
            { name = "cloned", broker = "copy" },
            { name = "reader", broker = "b02", subscribe = { all = "n > 0" } },
        ]
        step = [
            { do = "publish", client = "original", event = '{"n": 0}', mode = "durable" },
            { do = "settle" },
            { do = "partition", groups = [["b00"]] },
            { do = "restart", broker = "copy" },
            { do = "publish", client = "original", event = '{"n": 1}', mode = "durable", count = 3, gap_us = 500_000 },
            { do = "publish", client = "cloned", event = '{"n": 2}', mode = "durable", count = 3, gap_us = 500_000 },
            { do = "crash", broker = "copy" },
            { do = "heal-all" },
            { do = "settle" },
            { do = "publish", client = "original", event = '{"n": 3}', mode = "durable", count = 2 },
        ]"#;
    let report = run_clean(text, 1);
    assert!(outcome(&report, "reader") == (5, 0), "{report}");
}

#[test]
fn a_corrupt_segment_at_a_leaf_hides_no_earlier_events() {
    let text = r#"
        topology = { brokers = 1 }
        leaf = [{ name = "shed", uplinks = ["b00"] }]
        client = [{ name = "meter", broker = "shed" }, { name = "analyst", broker = "b00" }]
        step = [
            { do = "publish", client = "meter", event = '{"n": 1}', mode = "durable", count = 35, gap_us = 20_000 },
            { do = "damage-log", broker = "shed", damage = "segment-corrupt" },
            { do = "restart-all" },
            { do = "settle" },
            { do = "subscribe-since", client = "analyst", filter = "n > 0", since_ms = 3_600_000 },
        ]"#;
    let report = run_clean(text, 0);
    // One of the ten entries of that segment records the position of the upload.
    assert!(outcome(&report, "analyst") == (26, 9), "{report}");
}

/// The fresh-build check once read the scope of a broker without publishers, `nobody`, as a filter.
#[test]
fn a_source_that_crashed_before_storing_its_only_event_equals_a_fresh_build() {
    let text = r#"
        topology = { shape = "line", brokers = 2 }
        times = { grace_ms = 10_000, narrowing_ms = 20_000 }
        client = [
            { name = "reader", broker = "b01", subscribe = { w = "a = 3" } },
            { name = "writer", broker = "b00" },
        ]
        step = [
            { do = "publish", client = "writer", event = '{"a": 1}', mode = "durable" },
            { do = "crash", broker = "b00" },
            { do = "restart-all" },
            { do = "wait", ms = 45_000 },
            { do = "settle" },
            { do = "check-fresh" },
        ]"#;
    run_clean(text, 400_092);
}

#[test]
fn a_restored_broker_with_a_slow_clock_does_not_reuse_event_ids() {
    crate::run_file("testdata", "restore-twice-with-slow-clock.toml");
}

#[test]
fn the_gap_of_a_broker_with_a_slow_clock_covers_lost_runs_above_its_start() {
    crate::run_file("testdata", "restore-below-lost-incarnation.toml");
}
