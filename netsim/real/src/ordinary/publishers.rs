//! Publishers. Each repeats an event until it is acknowledged, in a way that must not duplicate it.

use super::context::{Context, Phase, pause};
use super::plan::{BROKERS, Plan, UNWANTED_CLASS};
use super::sessions::Connection;
use crate::mqtt::{DUP, PUBCOMP, PUBLISH_QOS_2, PUBREC, PUBREL, string};
use enroute_netsim::seeded;
use rand::RngExt;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Each broker has one publisher over HTTP and one over MQTT.
pub(super) const PUBLISHERS: usize = 2 * BROKERS.len();

pub(super) async fn publish(cx: Arc<Context>, plan: Plan, publisher: usize) {
    let (broker, name) = (publisher / 2, format!("publisher{publisher}"));
    let mut random = seeded(cx.seed, &name);
    let mut device = Device { cx: &cx, broker, name, connection: None };
    let longest_pause = Duration::from_millis([400, 800, 3_000][random.random_range(0..3)]);
    // Some brokers become sources among the faults.
    let is_late = seeded(cx.seed, &format!("source{broker}")).random_bool(0.3);
    let mut delay = if is_late { plan.duration / 3 } else { Duration::ZERO };
    while !cx.reaches(Phase::Quiet, delay).await {
        let class = random.random_range(0..=UNWANTED_CLASS);
        let topic = format!("{}/{class}", if class == UNWANTED_CLASS { "unwanted" } else { "wanted" });
        let padding: String = (0..if plan.is_slow { 600 } else { 0 }).map(|_| random.random_range('a'..='z')).collect();
        let serial = cx.ledger.lock().publish(publisher, broker, class);
        let event = json!({"serial": serial, "publisher": publisher, "class": class, "padding": padding});
        if publisher.is_multiple_of(2) {
            let key = format!("idempotency-key: {serial}\r\n");
            let response = cx.retry(broker, &format!("POST /v1/topics/{topic}?qos=2"), &key, &event).await;
            cx.ledger.lock().publications[serial].id =
                response["receipts"][0]["id"].as_str().and_then(|it| it.parse().ok());
        } else {
            let id = ((serial % 65_535 + 1) as u16).to_be_bytes();
            device.exchange(PUBLISH_QOS_2, &[&string(&topic), &id, event.to_string().as_bytes()], PUBREC).await;
            device.exchange(PUBREL, &[&id], PUBCOMP).await;
        }
        delay = longest_pause.mul_f64(random.random());
    }
}

struct Device<'a> {
    cx: &'a Context,
    broker: usize,
    name: String,
    connection: Option<Connection>,
}

impl Device<'_> {
    /// Sends a packet on one connection after another, until it is answered.
    async fn exchange(&mut self, mut first: u8, parts: &[&[u8]], answer: u8) {
        loop {
            if let Some(connection) = &mut self.connection {
                if connection.send(first, parts).await.is_some()
                    && connection.read().await.is_some_and(|it| it.0 == answer)
                {
                    return;
                }
                first |= if first == PUBLISH_QOS_2 { DUP } else { 0 };
            }
            pause().await;
            self.connection = Connection::open(self.cx, self.broker, &self.name, false).await;
        }
    }
}
