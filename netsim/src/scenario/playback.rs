//! Publishes the events of a file, at fixed intervals or by their timestamps.

use super::error::ensure;
use crate::ScenarioError;
use enroute_filter::topic::level_name;
use enroute_filter::{Event, Timestamp, ValueRef};
use enroute_types::Mode;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

const LISTED_FIELDS: usize = 12;

/// The parameters of [`crate::Step::Replay`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Playback {
    pub(crate) file: PathBuf,
    pub(crate) by: String,
    pub(crate) clients: BTreeMap<String, String>,
    pub(crate) mode: Mode,
    pub(crate) gap_us: u64,
    pub(crate) limit: Option<usize>,
    pub(crate) skip: usize,
    pub(crate) time: Option<String>,
    pub(crate) speed: Option<f64>,
    pub(crate) topic: Option<String>,
}

/// The key in [`Playback::clients`] for the events without a value.
const NO_VALUE: &str = "";

/// The key in [`Playback::clients`] that `client = "NAME"` stands for.
const EVERY_EVENT: &str = "<every event>";

/// The attribute that takes the room of a message's body, because a simulated payload is the publication's number.
const BODY: &str = "body.json";

/// Reads the clients by value, or the name of the only one.
pub(crate) fn clients<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected the name of a client, or a table with a client for each value of `by`")]
    enum Written {
        One(String),
        ByValue(BTreeMap<String, String>),
    }
    Ok(match Written::deserialize(deserializer)? {
        Written::One(client) => [(EVERY_EVENT.to_owned(), client)].into(),
        Written::ByValue(clients) => clients,
    })
}

impl Playback {
    /// Checks that the step says who publishes.
    pub(crate) fn check(&self) -> Result<(), ScenarioError> {
        if self.speed.is_some() && self.time.is_none() {
            // Existing scenarios may have this, so it is not refused.
            static WARNING: Once = Once::new();
            WARNING.call_once(|| eprintln!("netsim: `replay` ignores `speed` unless `time` names an attribute"));
        }
        let is_consistent = self.by.is_empty() || !self.clients.contains_key(EVERY_EVENT);
        ensure(is_consistent, "`client` and `by` conflict in `replay`; remove `by`, or list `clients` for its values")?;
        let is_clear = !self.by.is_empty() || self.clients.len() == 1 || self.clients.contains_key(NO_VALUE);
        ensure(is_clear, "`replay` needs one `client`, or an attribute `by` that selects one")
    }

    /// The events to publish in their order, with the time until the next one is due.
    ///
    /// # Errors
    /// [`ScenarioError::Events`] if an event has no time, and [`ScenarioError::Value`] for an invalid speed.
    pub(crate) fn events<'a>(&self, events: &'a [(usize, Event)]) -> Result<Vec<(&'a Event, Duration)>, ScenarioError> {
        let chosen = events.iter().skip(self.skip).take(self.limit.unwrap_or(usize::MAX));
        let gap = Duration::from_micros(self.gap_us);
        let Some(attribute) = &self.time else { return Ok(chosen.map(|(_, event)| (event, gap)).collect()) };
        let speed = self.speed.unwrap_or(1.0);
        ensure((1e-9..=1e12).contains(&speed), "speed must be above 0")?;
        let time = |(line, event): &'a (usize, Event)| {
            let missing = || ScenarioError::Events {
                path: self.file.clone(),
                line: *line,
                reason: match event.get(attribute) {
                    None => lacks(event, attribute),
                    value => format!(
                        "'{attribute}' is {:?}, which is not a Unix time and has no known zone; write times like \
                         2026-01-31T10:00:00Z",
                        text_of(value).unwrap_or_default()
                    ),
                },
            };
            Ok((moment(event.get(attribute)).ok_or_else(missing)?, event))
        };
        let mut timed: Vec<(i64, &Event)> = chosen.map(time).collect::<Result<_, ScenarioError>>()?;
        timed.sort_by_key(|&(moment, _)| moment);
        let next = timed.iter().skip(1).chain(timed.last()).map(|&(moment, _)| moment).collect::<Vec<_>>();
        let until = |from: i64, to: i64| Duration::from_micros((to.saturating_sub(from) as f64 / 1e3 / speed) as u64);
        Ok(timed.iter().zip(next).map(|(&(from, event), to)| (event, until(from, to) + gap)).collect())
    }

    /// The name of the client that publishes an event.
    ///
    /// # Errors
    /// [`ScenarioError::UnknownClient`] if there is none for the event's value.
    pub(crate) fn client(&self, event: &Event) -> Result<Cow<'_, str>, ScenarioError> {
        let (by, value) = (&self.by, event.get(&self.by));
        let text = text_of(value).unwrap_or_else(|| NO_VALUE.to_owned());
        if self.clients.is_empty() && text != NO_VALUE {
            return Ok(text.into());
        }
        let client = self.clients.get(&text).or_else(|| match value {
            _ if by.is_empty() => self.clients.values().next(),
            Some(ValueRef::String(_)) => None,
            _ => {
                let equal = self.clients.iter().find(|(key, _)| is_same_number(key, &text));
                equal.map(|(_, client)| client).or_else(|| self.clients.get(NO_VALUE))
            }
        });
        let name = || if value.is_some() { format!("{by} = {text}") } else { format!("{by} IS NULL") };
        client.map(Cow::from).ok_or_else(|| ScenarioError::UnknownClient { name: name() })
    }

    /// The event as it is published. With a topic, it has the attributes and the size of an MQTT message.
    pub(crate) fn message(&self, event: &Event) -> Result<Event, ScenarioError> {
        let Some(pattern) = &self.topic else { return Ok(event.clone()) };
        let failed = |reason: String| ScenarioError::value(format!("{}: {reason}", self.file.display()));
        let topic = topic_of(pattern, event).map_err(failed)?;
        let levels = topic.split('/').enumerate().map(|(index, level)| (level_name(index), level));
        let mut message = event.to_builder();
        for (name, text) in levels.chain([("topic".to_owned(), topic.as_str())]) {
            match event.get(&name) {
                None => message = message.attribute(name, text),
                Some(own) if own.as_str() == Some(text) => {}
                Some(_) => {
                    return Err(failed(format!("the field '{name}' of an event contradicts its topic {topic:?}")));
                }
            }
        }
        // A large document keeps its body.
        if !event.is_wide() {
            message = message.attribute(BODY, event.to_json().as_str());
        }
        message.build().map_err(|error| failed(format!("an event cannot be a message on {topic:?}: {error}")))
    }
}

/// Replaces each `{FIELD}` in a pattern by the event's value.
fn topic_of(pattern: &str, event: &Event) -> Result<String, String> {
    let mut topic = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once('{') {
        let (field, after) = after.split_once('}').ok_or_else(|| format!("the topic {pattern:?} lacks a `}}`"))?;
        topic += before;
        topic += &text_of(event.get(field)).ok_or_else(|| format!("an event has no field '{field}' for its topic"))?;
        rest = after;
    }
    topic += rest;
    match topic.is_empty() || topic.contains(['+', '#']) {
        true => Err(format!("the topic {topic:?} is empty or has a wildcard")),
        false => Ok(topic),
    }
}

/// Says that an event lacks a field, and lists the first ones that it has.
pub(crate) fn lacks(event: &Event, field: &str) -> String {
    let names = Vec::from_iter(event.attributes().take(LISTED_FIELDS).map(|(name, _)| format!("{name:?}")));
    format!("the event has no field '{field}'; its fields include {}", names.join(", "))
}

/// The value of a field as a name, unless it is a time or absent.
pub(crate) fn text_of(value: Option<ValueRef<'_>>) -> Option<String> {
    match value? {
        ValueRef::String(text) => Some(text.to_owned()),
        ValueRef::Int(number) => Some(number.to_string()),
        ValueRef::Float(number) => Some(number.to_string()),
        ValueRef::Bool(flag) => Some(flag.to_string()),
        ValueRef::Time(_) => None,
    }
}

/// Integers are compared exactly, because long ids may round to the same float.
fn is_same_number(left: &str, right: &str) -> bool {
    match (left.parse::<i64>(), right.parse::<i64>()) {
        (Ok(left), Ok(right)) => left == right,
        _ => left.parse::<f64>().is_ok_and(|left| right.parse::<f64>() == Ok(left)),
    }
}

/// Converts an attribute to nanoseconds since 1970.
fn moment(value: Option<ValueRef<'_>>) -> Option<i64> {
    match value? {
        ValueRef::Time(time) => Some(time.0),
        ValueRef::String(text) => {
            text.parse().ok().or_else(|| Timestamp::from_epoch(text)).map(|time: Timestamp| time.0)
        }
        ValueRef::Int(number) => Timestamp::from_epoch(&number.to_string()).map(|time| time.0),
        ValueRef::Float(number) => Timestamp::from_epoch(&number.to_string()).map(|time| time.0),
        ValueRef::Bool(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_event;

    #[test]
    fn events_are_paced_by_their_timestamps() {
        let lines = [
            r#"{"at":"2013-01-01T06:00:02Z","n":3}"#,
            r#"{"at":"2013-01-01T06:00:00Z","n":1}"#,
            r#"{"at":1357020001,"n":2}"#,
        ];
        let events = [0, 1, 2].map(|place| (place + 1, read_event(lines[place]).expect("an event")));
        let replay = Playback {
            file: "f".into(),
            by: "x".into(),
            clients: BTreeMap::new(),
            mode: Mode::BestEffort,
            gap_us: 0,
            limit: None,
            skip: 0,
            time: Some("at".into()),
            speed: Some(10.0),
            topic: None,
        };
        let found = |replay: &Playback| -> Vec<(Option<i64>, u128)> {
            let number = |event: &Event| match event.get("n") {
                Some(ValueRef::Int(number)) => Some(number),
                _ => None,
            };
            let events = replay.events(&events).expect("times");
            events.into_iter().map(|(event, until)| (number(event), until.as_millis())).collect()
        };
        assert_eq!(found(&replay), [(Some(1), 100), (Some(2), 100), (Some(3), 0)]);
        assert_eq!(found(&Playback { skip: 1, ..replay.clone() }), [(Some(1), 100), (Some(2), 0)]);
        assert_eq!(found(&Playback { time: None, gap_us: 5_000, ..replay.clone() })[0], (Some(3), 5));
        let wrong = Playback { time: Some("n2".into()), ..replay }.events(&events).expect_err("no times").to_string();
        assert!(wrong.contains("line 1") && wrong.contains("n2"), "{wrong}");
    }
}
