//! A filter that covers more than a thousand others, which it replaces only after a minute, under faults.

use crate::run_clean;

const SCENARIO: &str = r#"
topology = { shape = "ring", brokers = 3 }
links = { delay_us = [1_000, 10_000], jitter_us = 1_000 }
leaf = [{ name = "shop", uplinks = ["b00", "b01"] }]
client = [
    { name = "source", broker = "b02" },
    { name = "alerts", broker = "shop", subscribe = { ALERTS } },
    { name = "operator", broker = "BROKER" },
]
step = [
    { do = "connect-all" },
    PUBLISH,
    { do = "subscribe", client = "operator", name = "wide", filter = "WIDE" },
    { do = "cut", link = ["b00", "b02"] },
    PUBLISH,
    { do = "unsubscribe", client = "operator", name = "wide" },
    PUBLISH,
    { do = "subscribe", client = "operator", name = "wide", filter = "WIDE" },
    { do = "crash", broker = "b02" },
    { do = "heal-all" },
    { do = "restart-all" },
    { do = "connect-all" },
    PUBLISH,
    { do = "check-fresh" },
    { do = "unsubscribe", client = "operator", name = "wide" },
    { do = "cut", link = ["shop", "b00"] },
    PUBLISH,
    { do = "expect", client = "alerts", received = 5 },
    { do = "expect", client = "operator", received = 2 },
]
"#;

const PUBLISH: &str =
    r#"{ do = "settle" }, { do = "publish", client = "source", event = '{"k": 1, "n": 7}' }, { do = "settle" }"#;

#[test]
fn no_event_is_lost_while_a_withdrawal_is_postponed() {
    let alerts = Vec::from_iter((0..1_100).map(|n| format!("a{n} = 'k = 1 AND n = {n}'"))).join(", ");
    let scenario = SCENARIO.replace("ALERTS", &alerts).replace("PUBLISH", PUBLISH);
    for (broker, wide) in [("shop", "k = 1"), ("shop", "TRUE"), ("b00", "k = 1")] {
        run_clean(&scenario.replace("BROKER", broker).replace("WIDE", wide), 1);
    }
}
