//! `--topic` and `sub --age`.

use crate::support::{Broker, TempDir};
use serde_json::Value;

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap()
}

#[test]
fn a_topic_combines_with_a_filter_and_keeps_its_payload() {
    let broker = Broker::start(&[]);
    let mut warm = broker.subscriber(&["--topic", "home/+/celsius", "value > 20", "--full"]);
    assert!(broker.run(&["pub", "--topic", "$SYS/broker/version"], "1").succeeds().stderr.contains("warning: $SYS"));
    broker.run(&["pub", "--topic", "home/celsius"], "30").succeeds();
    broker.run(&["pub", "--topic", "home/a/celsius"], "19\r\n21.5\r\n{ \"value\": 22 }").succeeds();
    broker.run(&["pub", "--topic", "home/a/celsius", "--format", "csv"], "value,n\n23,1\n").succeeds();
    for payload in ["21.5", r#"{ "value": 22 }"#, r#"{"value":23,"n":1}"#] {
        assert_eq!(json(&warm.line())["payload"], payload);
    }
    let trace = broker.run(&["trace", "--topic", "home/a/celsius", "21.5", "--json"], "").succeeds();
    assert!(trace.json().to_string().contains(r#""wants":true"#), "{trace:?}");
    broker.run(&["trace", "--topic", "home/a/celsius", "-5.5"], "").succeeds();
    // The invalid second pattern ends the command.
    for (pattern, warns) in [("home/*", true), ("orders.>", true), ("$share/g/home", true), ("home/+", false)] {
        let refused = broker.run(&["sub", "--topic", pattern, "--topic", "#/a"], "");
        assert!(refused.stderr.contains("invalid topic filter"), "{refused:?}");
        assert_eq!(refused.stderr.contains("literally"), warns, "{refused:?}");
    }
    let published = broker.run(&["pub"], "{\"topic\":\"news\"}\n{\"topic\":\"van/command\"}").succeeds();
    assert!(published.stderr.contains("line 2: the event has a `topic` without"), "{published:?}");
}

#[test]
fn a_durable_event_has_an_age_for_every_consumer_that_asks() {
    let scratch = TempDir::new("ages");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let subscribe = |more: &[&str]| broker.subscriber(&[&["--topic", "a/#"][..], more].concat());
    let (mut full, mut durable) = (subscribe(&["--full"]), subscribe(&["--age", "--durable=d"]));
    let mut others = ["--full", "--group=g", "--since=1h"].map(|kind| subscribe(&["--age", kind]));
    broker.run(&["pub", "--topic", "a/b", "--durable"], "open").succeeds();
    assert!(json(&durable.line())["age_ms"].is_u64() && !full.line().contains("age_ms"));
    broker.run(&["pub", "--topic", "a/b"], "close").succeeds();
    for subscriber in &mut others {
        let (stored, passing) = (json(&subscriber.line()), json(&subscriber.line()));
        assert!(stored["age_ms"].is_u64() && stored["attributes"]["mqtt.qos"] == 1, "{stored}");
        assert_eq!(passing.get("age_ms"), None);
    }
    let newest = ["sub", "TRUE", "--age", "--since=1h", "--newest-by=topic", "--count=1"];
    assert!(broker.run(&newest, "").succeeds().json()["age_ms"].is_u64());
}
