//! Crashes a broker after each single output, except during log recovery. Its remaining messages, writes and deliveries
//! are lost.

use enroute_netsim::{Run, Scenario};
use enroute_testkit::size;

/// Durable and reliable events, with a durable subscription in the core and one at a leaf.
const STREAMS: &str = r#"
    topology = { shape = "line", brokers = 2 }
    settled = true
    leaf = [{ name = "shed", uplinks = ["b00", "b01"] }]
    client = [
        { name = "meter", broker = "b00" },
        { name = "display", broker = "b01", subscribe = { high = "level > 5" } },
        { name = "archive", broker = "b01" },
        { name = "copy", broker = "shed" },
    ]
    step = [
        { do = "subscribe-durably", client = "archive", name = "levels", filter = "level > 5" },
        { do = "subscribe-durably", client = "copy", name = "levels", filter = "level > 5" },
        { do = "settle" },
        { do = "publish", client = "meter", event = '{"level": 7}', mode = "durable", count = 3, gap_us = 4_000 },
        { do = "publish", client = "meter", event = '{"level": 8}', mode = "reliable", count = 3, gap_us = 2_000 },
        { do = "publish", client = "copy", event = '{"level": 9}', mode = "durable", count = 2, gap_us = 4_000 },
        { do = "acknowledge", client = "archive", name = "levels", but = 1 },
        { do = "publish", client = "meter", event = '{"level": 6}', mode = "durable" },
        { do = "settle" },
    ]
"#;

/// Clients that share a durable subscription.
const SHARED: &str = r#"
    topology = { shape = "line", brokers = 2 }
    settled = true
    client = [
        { name = "shop", broker = "b00" },
        { name = "ann", broker = "b01" },
        { name = "ben", broker = "b01" },
    ]
    step = [
        { do = "subscribe-durably", client = "ann", name = "orders", filter = "item > 0", shared = true },
        { do = "subscribe-durably", client = "ben", name = "orders", filter = "item > 0", shared = true },
        { do = "settle" },
        { do = "publish", client = "shop", event = '{"item": 1}', mode = "durable", count = 8, gap_us = 3_000 },
        { do = "disconnect", client = "ann" },
        { do = "publish", client = "shop", event = '{"item": 2}', mode = "durable", count = 4, gap_us = 3_000 },
        { do = "connect", client = "ann" },
        { do = "settle" },
    ]
"#;

/// A group whose members join and leave, and requests to it.
const GROUP: &str = r#"
    topology = { shape = "line", brokers = 3 }
    settled = true
    client = [
        { name = "camera", broker = "b00" },
        { name = "ann", broker = "b01" },
        { name = "ben", broker = "b02" },
    ]
    step = [
        { do = "join", client = "ann", group = "resize", filter = "size > 0" },
        { do = "join", client = "ben", group = "resize", filter = "size > 0" },
        { do = "settle" },
        { do = "publish", client = "camera", event = '{"size": 1}', mode = "reliable", count = 6, gap_us = 2_000 },
        { do = "request", client = "camera", event = '{"size": 2}' },
        { do = "leave", client = "ann", group = "resize" },
        { do = "publish", client = "camera", event = '{"size": 3}', count = 4, gap_us = 2_000 },
        { do = "settle" },
    ]
"#;

/// Runs a scenario with a crash after the first broker output, then after the second, and so on. Each seed has
/// different delays and leaves a different part of the pending write.
fn crash_at_each(text: &str) {
    let scenario = Scenario::parse(text).expect("a scenario");
    for seed in 1..=size(1, 10) {
        let crashes = (1..).take_while(|&number| {
            let mut run = Run::new(scenario.clone(), seed).expect("a good scenario");
            run.world_mut().crash_after_output(number);
            let report = run.run().expect("a good scenario");
            assert!(report.is_good(), "seed {seed}, crash after output {number}: {report}");
            !report.incidents.is_empty()
        });
        assert!(crashes.count() > 50, "too little was done");
    }
}

#[test]
fn streams_outlive_a_crash_at_any_moment() {
    crash_at_each(STREAMS);
}

#[test]
fn shared_subscriptions_outlive_a_crash_at_any_moment() {
    crash_at_each(SHARED);
}

#[test]
fn groups_outlive_a_crash_at_any_moment() {
    crash_at_each(GROUP);
}
