//! Keeps a new subscription from receiving a retained message and then older ones of its topic.
//!
//! The broker's map has a message before the log has stored it, and live delivery follows the log. A lookup can
//! therefore overtake live messages. Those with QoS 0 are dropped; the others have been acknowledged.

use super::message;
use super::packet::QoS;
use enroute_filter::Event;
use enroute_types::attribute::MQTT_AT;
use std::collections::HashMap;

/// A lookup can have overtaken others only if its message is this recent, in microseconds. The limit also ends the
/// effect of a publisher's wrong clock.
const WINDOW: u64 = 10_000_000;

/// The recent messages that lookups have brought one client.
#[derive(Debug, Default)]
pub(super) struct Overtaken {
    /// Their times, by topic filter and topic.
    times: HashMap<(String, String), i64>,
    pruned_at: i64,
}

fn topic_and_time(event: &Event) -> Option<(&str, i64)> {
    Some((event.get("topic")?.as_str()?, event.get(MQTT_AT)?.as_i64()?))
}

impl Overtaken {
    /// Notes the result of a subscription's lookup.
    pub(super) fn note(&mut self, subscription: &str, event: &Event, now: i64) {
        if let Some((topic, at)) = topic_and_time(event).filter(|(_, at)| at.abs_diff(now) < WINDOW) {
            self.times.insert((subscription.to_owned(), topic.to_owned()), at.min(now));
        }
    }

    pub(super) fn expire(&mut self, now: impl Fn() -> i64) {
        if !self.times.is_empty() && self.pruned_at.abs_diff(now()) >= WINDOW {
            self.pruned_at = now();
            self.times.retain(|_, at| at.abs_diff(self.pruned_at) < WINDOW);
        }
    }

    /// Returns whether a subscription must not receive a live message.
    pub(super) fn contains(&self, subscription: &str, event: &Event) -> bool {
        let is_older = |(topic, at): (&str, i64)| {
            self.times.get(&(subscription.to_owned(), topic.to_owned())).is_some_and(|sent| at < *sent)
        };
        !self.times.is_empty()
            && message::is_retained(event)
            && message::qos(event) == QoS::AtMostOnce
            && topic_and_time(event).is_some_and(is_older)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_qos_0_messages_of_the_same_subscription_and_topic_are_dropped() {
        let state = |topic: &str, at: i64, qos: i64| {
            let event = Event::builder().attribute("topic", topic).attribute("mqtt.retain", true);
            event.attribute(MQTT_AT, at).attribute("mqtt.qos", qos).build().unwrap()
        };
        let mut overtaken = Overtaken::default();
        overtaken.note("#", &state("a", 5, 0), 6);
        overtaken.note("#", &state("future", i64::MAX, 0), 6);
        assert!(overtaken.contains("#", &state("a", 4, 0)));
        for (subscription, topic, at, qos) in
            [("+", "a", 4, 0), ("#", "future", 4, 0), ("#", "a", 6, 0), ("#", "a", 4, 1)]
        {
            assert!(!overtaken.contains(subscription, &state(topic, at, qos)));
        }
        overtaken.note("#", &state("fast clock", 9, 0), 6);
        assert!(!overtaken.contains("#", &state("fast clock", 7, 0)));
        overtaken.note("#", &state("b", WINDOW as i64, 0), WINDOW as i64);
        overtaken.expire(|| 6 + WINDOW as i64);
        assert!(!overtaken.contains("#", &state("a", 4, 0)));
    }
}
