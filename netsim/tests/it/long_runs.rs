//! Runs whose sequence numbers pass 2³¹ and 2³².

use crate::run_clean;

/// `FIRST` stands for steps before any event, and `LAST` for a fault after the sequence has passed both limits.
const SCHEDULE: &str = r#"
topology = { shape = "line", brokers = 2 }
leaf = [{ name = "site", uplinks = ["b00"] }, { name = "depot", uplinks = ["b01"] }]
times = { grace_ms = 10_000, stream_age_ms = 2_000 }
client = [
    { name = "meter", broker = "SOURCE" },
    { name = "display", broker = "b01", subscribe = { all = "level > 0" } },
    { name = "store", broker = "b01" },
    { name = "analyst", broker = "b01" },
    { name = "remote-store", broker = "depot" },
    { name = "remote-analyst", broker = "depot" },
]
step = [
    FIRST
    { do = "subscribe-durably", client = "store", name = "levels", filter = "level > 0" },
    { do = "subscribe-durably", client = "remote-store", name = "levels", filter = "level > 0" },
    { do = "subscribe-since", client = "analyst", filter = "level > 0", since_ms = 1_000 },
    { do = "subscribe-since", client = "remote-analyst", filter = "level > 0", since_ms = 1_000 },
    { do = "settle" },
    PUBLISH
    { do = "backup", broker = "SOURCE", plain = true },
    { do = "skip-ids", broker = "SOURCE", count = 2_147_483_618 },
    PUBLISH
    { do = "skip-ids", broker = "SOURCE", count = 2_147_483_628 },
    PUBLISH
    LAST
    { do = "restart-all" }, { do = "connect-all" }, { do = "settle", within_ms = 150_000 },
    PUBLISH
]"#;

const PUBLISH: &str = r#"
{ do = "publish", client = "meter", event = '{"level": 7}', mode = "durable", count = 20 }, { do = "settle" },"#;
const ARCHIVES: &str = r#"
{ do = "set-archive", broker = "b00", enabled = true }, { do = "set-archive", broker = "b01", enabled = true },"#;
/// A restored run begins at a random base.
const RANDOM_BASE: &str = r#"
{ do = "backup", broker = "SOURCE" }, { do = "restore", broker = "SOURCE" }, { do = "restart-all" },"#;

fn each_event_arrives_once(fault: &str) {
    for source in ["b00", "site"] {
        for first in ["", ARCHIVES, RANDOM_BASE] {
            let text = SCHEDULE.replace("FIRST", first).replace("LAST", fault).replace("PUBLISH", PUBLISH);
            let report = run_clean(&text.replace("SOURCE", source), 1);
            assert_eq!(report.total.received, 5 * 80, "{source} {first}: {report}");
        }
    }
}

#[test]
fn readers_continue_after_restarts() {
    each_event_arrives_once(r#"{ do = "crash", broker = "SOURCE" }, { do = "crash", broker = "b01" },"#);
}

#[test]
fn a_restore_from_early_in_the_run_repeats_nothing() {
    each_event_arrives_once(r#"{ do = "restore", broker = "SOURCE" },"#);
}
