//! Rejections that name a delay or give up.

use enroute_netsim::{Run, Scenario};
use serde_json::json;

#[test]
fn workers_with_ordering_keys_delay_and_give_up_through_faults() {
    let publish = |key| {
        format!(r#"{{ do = "publish", client = "shop", event = '{{"k":{key}}}', mode = "durable", count = 7 }},"#)
    };
    let work = [1, 2, 3, 4, 5].map(publish).concat() + r#"{ do = "wait", ms = 3000 },"#;
    let faults = [
        r#"{ do = "crash", broker = "b00" }, { do = "restart-all" },"#,
        r#"{ do = "stop", broker = "b00" }, { do = "restart", broker = "b00" },"#,
        r#"{ do = "fail-over", broker = "b00", election_ms = 100, runs_ms = 50 },"#,
        r#"{ do = "suspend", broker = "b00", ms = 2500 },"#,
        r#"{ do = "cut", link = ["b00", "b01"] },"#,
    ];
    let steps = faults.join(&work);
    let scenario = format!(
        r#"topology = {{ shape = "line", brokers = 2 }}
        client = [{{ name = "shop", broker = "b01" }}]
        step = [
            {{ do = "start-workers", broker = "b00", name = "jobs", filter = "k > 0", key = "k" }},
            {{ do = "settle" }}, {work} {steps} {work} {{ do = "heal-all" }}, {{ do = "check-readers" }},
        ]"#
    );
    for seed in 1..=3 {
        let report = Scenario::parse(&scenario).and_then(|it| Run::new(it, seed)?.run()).unwrap();
        assert!(report.is_good(), "{report}");
        for name in ["nacks_delayed", "nacks_given_up", "jobs_checked"] {
            assert!(json!(report)["exercised"][name].is_u64(), "{name}: {report}");
        }
    }
}
