//! MQTT messages and subscriptions in the core's terms. A message is a durable event, which the other oracles check too.

use super::{Request, commands};
use crate::oracle::history::{DELETION, number_of};
use crate::oracle::loss::stores;
use crate::oracle::retained::Map;
use crate::{ScenarioError, World};
use bytes::Bytes;
use enroute_filter::{Event, EventBuilder, Filter, Limits};
use enroute_types::{
    Command, EventId, Mode, Position, RetainedPage, RetainedQuery, SessionChange, SessionCommand, Time,
};
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The key under which a session records its last publication, as a real gateway records a packet id.
pub(super) const LAST_KEY: &str = "last";
/// The key of a subscription is this prefix and its topic.
const TOPIC_PREFIX: &str = "topic:";
const MAX_TOPIC_BYTES: usize = 60;

/// A publication of a session.
pub(super) struct Sent {
    device: String,
    home: usize,
    event: Event,
    /// Its position, once the home has appended it.
    at: Option<Position>,
}

/// Checks that a topic has no wildcard, and needs no quoting in a filter.
pub(crate) fn check_topic(topic: &str) -> Result<(), ScenarioError> {
    let is_level = |it: &str| !it.is_empty() && it.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    if topic.len() <= MAX_TOPIC_BYTES && topic.split('/').all(is_level) {
        return Ok(());
    }
    let rule = "levels of letters, digits, `-` and `_`, separated by `/`";
    Err(ScenarioError::value(format!("a topic must have at most {MAX_TOPIC_BYTES} characters: {rule}")))
}

/// Adds a topic and its levels to an event.
pub(crate) fn message(content: EventBuilder, topic: &str) -> Result<Event, ScenarioError> {
    check_topic(topic)?;
    let levels = topic.split('/').zip(1..);
    let event = levels.fold(content, |event, (text, level)| event.attribute(format!("topic.l{level}"), text));
    event.attribute("topic", topic).build().map_err(|error| ScenarioError::value(error.to_string()))
}

/// The attributes of a retained message with QoS 1. `clock` is the gateway's wall clock.
pub(crate) fn retained(clock: Duration) -> EventBuilder {
    let content = Event::builder().attribute("mqtt.retain", true).attribute("mqtt.at", clock.as_micros() as i64);
    content.attribute("mqtt.qos", 1_i64)
}

/// The command that subscribes a session to a topic.
pub(super) fn subscribing(topic: &str) -> SessionCommand {
    let filter = Filter::parse(&format!("topic = '{topic}'")).expect("a topic needs no quoting");
    commands::subscribe(&format!("{TOPIC_PREFIX}{topic}"), filter)
}

/// The topics that a session subscribes to.
pub(super) fn topics_of(entries: &[(Arc<str>, Bytes)]) -> BTreeSet<String> {
    entries.iter().filter_map(|(key, _)| key.strip_prefix(TOPIC_PREFIX)).map(str::to_owned).collect()
}

pub(super) fn stored_number<T: FromStr>(entries: &[(Arc<str>, Bytes)], key: &str) -> Option<T> {
    str::from_utf8(&entries.iter().find(|(it, _)| **it == *key)?.1).ok()?.parse().ok()
}

pub(super) fn map_of(page: &RetainedPage) -> Map {
    let events = page.events.iter().filter_map(|bytes| Event::from_bytes(bytes.clone(), &Limits::default()).ok());
    events.filter_map(|event| Some((event.get("topic")?.as_str()?.to_owned(), number_of(&event)?))).collect()
}

/// Publications of sessions.
impl World {
    /// Numbers a message, and returns the change that publishes it.
    pub(super) fn publishing(&mut self, device: &str, home: usize, message: &Event) -> (usize, SessionChange) {
        let ((number, event), mut change) = (self.oracle.number_next(message), SessionChange::default());
        change.publish = Some(event.clone());
        self.mqtt.sent.insert(number, Sent { device: device.into(), home, event, at: None });
        (number, change)
    }

    /// Tells the other oracles of a session's message when it reaches its home, which is its source.
    pub(crate) fn note_session_append(&mut self, host: usize, at: Position, entry: &[u8]) {
        let is_stored = |sent: &Sent| sent.at.is_none() && sent.home == host && stores(entry, &sent.event);
        let Some((&number, sent)) = self.mqtt.sent.iter_mut().find(|(_, sent)| is_stored(sent)) else { return };
        sent.at = Some(at);
        // A device counts as one publisher for each home, with a number that no client has.
        let (device, event) = (sent.device.clone(), sent.event.clone());
        let first = self.mqtt.sent.iter().find(|(_, it)| it.device == device && it.home == host);
        let publisher = usize::MAX - first.map_or(number, |(first, _)| *first);
        self.oracle.record_reliable(number, publisher, host, true, self.now, event);
    }

    /// Handles the confirmation of a session's message, which must be in its home's log by now.
    pub(super) fn on_sent(&mut self, number: usize, counter: &'static str) {
        let Sent { home, at, .. } = self.mqtt.sent[&number];
        let Some(at) = at.filter(|at| self.is_logged(home, *at) || self.hosts[home].disk.losses.has(*at)) else {
            return self.complain(format!("publication {number} of a session was confirmed before it was stored"));
        };
        let id = EventId { origin: self.hosts[home].id, incarnation: at.incarnation, sequence: at.number };
        self.oracle.reliable.answered(number, id, self.oracle.history.moment());
        self.oracle.history.count(counter);
    }

    fn is_logged(&self, host: usize, at: Position) -> bool {
        self.hosts[host].disk.log.entries().rev().any(|entry| entry.at == at)
    }

    /// A device's last publication in the log of a home, since its session last diverged.
    pub(super) fn last_logged(&self, device: &str, home: usize) -> Option<usize> {
        let recent = self.mqtt.sent.range(self.mqtt.devices[device].session.first_publication..);
        let mut own = recent.filter(|(_, it)| it.device == device && it.home == home);
        own.rfind(|(_, it)| it.at.is_some_and(|at| self.is_logged(home, at))).map(|(number, _)| *number)
    }
}

/// Retained messages.
impl World {
    /// Publishes a retained message with QoS 1, or deletes that of a topic.
    pub(crate) fn retain(&mut self, client: usize, topic: &str, is_deletion: bool, expiry_s: Option<u32>) {
        if self.clients[client].session.is_none() {
            self.oracle.skipped += 1;
            return;
        }
        let (host, number) = (self.clients[client].host, self.oracle.publications());
        self.mqtt.last_retained_us = self.now.0.max(self.mqtt.last_retained_us + 1);
        let time = self.wall_clock(host) + Time(self.mqtt.last_retained_us).since(self.now);
        let content = retained(time);
        let mut content = if is_deletion { content.attribute(DELETION, number as i64) } else { content };
        if let Some(seconds) = expiry_s {
            content = content.attribute("enroute.ttl", i64::from(seconds));
            let expire = move |world: &mut World| world.oracle.retained.expire(number);
            self.later(Duration::from_secs(seconds.into()), Box::new(expire));
        }
        self.oracle.retained.publish(number, topic, is_deletion, self.mqtt.has_gateway(host));
        self.publish_as(client, &message(content, topic).expect("the script has checked the topic"), Mode::Durable);
    }

    /// Handles the receipt for a publication. If a gateway has retained it, that gateway looks it up.
    pub(crate) fn note_receipt(&mut self, host: usize, number: usize) {
        let Some(topic) = self.oracle.retained.acknowledged(number, host, self.oracle.history.moment()) else { return };
        let query = RetainedQuery::new(Filter::always(), Some(topic));
        let look_up = move |world: &mut World| {
            if let Some(client) = world.open_connection(host, "") {
                world.submit(client, Request::ReadBack(number), Command::FindRetained(query));
            }
        };
        self.later(Duration::ZERO, Box::new(look_up));
    }

    pub(super) fn check_read_back(&mut self, host: usize, number: usize, page: &RetainedPage) {
        let map = map_of(page);
        self.oracle.history.count(if map.is_empty() { "retained_deletions_read" } else { "retained_messages_read" });
        let (name, checked) = (self.hosts[host].name.clone(), self.oracle.retained.check_has(&map, number));
        self.report(format_args!("after its receipt, {name}"), checked);
    }
}
