//! Filters in encoding 5 under faults: in plain and durable subscriptions, a group, a set and a replay.

use crate::run_clean;

/// Each filter matches the event `WANTED`, and not `OTHER`. In a converged network, the oracle also requires that an
/// event crosses only the links that lead to a match.
const SCENARIO: &str = r#"
topology = { shape = "ring", brokers = 4 }
links = { delay_us = [1_000, 10_000], jitter_us = 1_000 }
leaf = [{ name = "shop", uplinks = ["b00", "b01"] }, { name = "depot", uplinks = ["b02", "b03"] }]
client = [
    { name = "shop", broker = "shop" },
    { name = "office", broker = "b00" },
    { name = "plain", broker = "b02", subscribe = { all = "FILTER" } },
    { name = "stored", broker = "depot" },
    { name = "worker", broker = "b03" },
    { name = "late", broker = "b03" },
]
step = [
    { do = "connect-all" },
    { do = "settle" },
    { do = "publish", client = "shop", event = 'WANTED' },
    { do = "publish", client = "shop", event = 'OTHER' },
    { do = "settle" },
    { do = "expect", client = "plain", received = 1 },
    { do = "subscribe-durably", client = "stored", name = "orders", filter = "FILTER" },
    { do = "join", client = "worker", group = "packers", filter = "FILTER" },
    { do = "edit-set", broker = "b03", name = "rule", filter = "FILTER" },
    { do = "settle" },
    { do = "cut", link = ["depot", "b02"] },
    { do = "crash", broker = "b01" },
    { do = "publish", client = "office", event = 'WANTED', mode = "durable", count = 5, gap_us = 50_000 },
    { do = "crash", broker = "depot" },
    { do = "crash", broker = "b03" },
    { do = "publish", client = "shop", event = 'OTHER', mode = "durable", count = 5, gap_us = 50_000 },
    { do = "publish", client = "shop", event = 'WANTED', mode = "durable", count = 5, gap_us = 50_000 },
    { do = "heal-all" },
    { do = "restart-all" },
    { do = "connect-all" },
    { do = "settle" },
    { do = "subscribe-since", client = "late", filter = "FILTER", since_ms = 3_600_000 },
    { do = "publish", client = "shop", event = 'OTHER' },
    { do = "settle" },
    { do = "check-sets" },
    { do = "expect", client = "stored", received = 10 },
]
"#;

fn play(filter: &str) {
    assert_eq!(crate::filter(filter).encoding(), 5);
    let scenario = SCENARIO
        .replace("WANTED", r#"{"price": "21.5", "code": "n/a", "sizes": ["x", "7"], "e3": 2}"#)
        .replace("OTHER", r#"{"price": "3", "code": "12", "sizes": ["1"], "e3": 1}"#)
        .replace("FILTER", filter);
    run_clean(&scenario, 1);
}

#[test]
fn casts_survive_faults() {
    play("NOT CAST(price AS DOUBLE) <= 20");
    play("CAST(code AS INTEGER) IS NULL AND ANY(s IN sizes WHERE CAST(s AS INTEGER) = 7)");
}

#[test]
fn nested_filters_survive_faults() {
    let exceptions = Vec::from_iter((0..9).map(|it| format!("(e{it} <> 1 OR e{it} IS NULL)"))).join(" AND ");
    play(&format!("(code = '12' OR CAST(price AS DOUBLE) > 20) AND {exceptions}"));
}
