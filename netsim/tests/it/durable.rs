//! Logs with limited retention.

use crate::run_clean;

const NETWORK: &str = r#"
    topology = { shape = "line", brokers = 3 }
    log_parts = 2
    times = { stream_age_ms = 2_000 }
    leaf = [{ name = "shed", uplinks = ["b02"] }]
    client = [
        { name = "meter", broker = "b00" },
        { name = "display", broker = "b02", subscribe = { high = "level > 5" } },
        { name = "archive", broker = "b02" },
        { name = "copy", broker = "shed" },
        { name = "worker", broker = "b02" },
    ]
    step = [
        { do = "subscribe-durably", client = "archive", name = "levels", filter = "level > 5" },
        { do = "subscribe-durably", client = "copy", name = "levels", filter = "level > 5" },
        { do = "subscribe-durably", client = "worker", name = "work", filter = "level > 5", shared = true },
        { do = "settle" },
        { do = "publish", client = "meter", event = '{"level": 6}', mode = "durable" },
        { do = "settle" },
        { do = "disconnect", client = "worker" },
        { do = "cut", link = ["b01", "b02"] },
        { do = "publish", client = "meter", event = '{"level": 7}', mode = "durable", count = 100, gap_us = 50_000 },
        { do = "heal-all" },
        { do = "settle" },
        { do = "connect", client = "worker" },
        { do = "settle" },
    ]
"#;

/// Events without a subscriber, so that no delivery follows the gap.
const UNWANTED: &str = r#"
    { do = "publish", client = "meter", event = '{"level": 1}', mode = "durable", count = 40, gap_us = 50_000 },
    { do = "heal-all" }"#;

#[test]
fn a_reader_beyond_retention_is_notified_of_the_gap() {
    for text in [NETWORK, &NETWORK.replace(r#"{ do = "heal-all" }"#, UNWANTED)] {
        let report = run_clean(text, 1);
        for client in &report.clients[1..] {
            let verdict = client.verdict;
            assert!(verdict.received > 0 && verdict.lost_and_told > 0, "{report}");
            assert_eq!(verdict.received + verdict.lost_and_told, 101, "{report}");
        }
    }
}
