//! MQTT-style topics: levels separated by slashes, each of which becomes an attribute.

use super::MAX_LEVELS;
use super::payload::{self, Converted};
use crate::topic::TopicError;
use bytes::Bytes;
use enroute_filter::topic::{LevelTest, level_name, level_tests};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test, Value, ValueRef};
use enroute_types::Mode;
use enroute_types::attribute::MQTT_QOS;
use std::sync::LazyLock;

/// The warning for an event that [lacks its levels](lacks_levels). Each client adds its own remedy.
pub const NO_LEVELS: &str =
    "the event has a `topic` without its levels `topic.l1`, `topic.l2`, …, so no subscriber to that topic receives it";

/// The test of [`LevelTest::NotReserved`].
static NOT_RESERVED: LazyLock<Test> = LazyLock::new(|| {
    let filter = Filter::parse("NOT a PREFIX '$'").expect("the filter is valid");
    filter.conjunctions()[0].constraints()[0].test().clone()
});

/// The attribute names of the levels, and of one more.
pub static LEVEL_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..=MAX_LEVELS).map(level_name).collect());

/// Returns the attributes for a topic: `topic` itself, and one per level.
///
/// # Errors
/// The topic has a wildcard or too many levels.
pub fn attributes(topic: &str) -> Result<Vec<(String, Value)>, TopicError> {
    let mut attributes = Vec::new();
    push_attributes(topic, &mut attributes)?;
    Ok(attributes.into_iter().map(|(name, value)| (name.to_owned(), value.to_value())).collect())
}

/// As [`attributes`], without copying names or levels.
///
/// # Errors
/// As [`attributes`].
#[inline]
pub fn push_attributes<'a>(topic: &'a str, attributes: &mut Vec<(&str, ValueRef<'a>)>) -> Result<(), TopicError> {
    if has_wildcard_or_nul(topic) {
        return Err(TopicError::Wildcard(topic.to_owned()));
    }
    attributes.push(("topic", ValueRef::String(topic)));
    let mut names = LEVEL_NAMES[..MAX_LEVELS].iter();
    for level in topic.split('/') {
        attributes.push((names.next().ok_or(TopicError::TooDeep)?, ValueRef::String(level)));
    }
    Ok(())
}

/// Returns whether a topic has a character that only a topic filter may have, or that neither may have.
#[inline]
pub fn has_wildcard_or_nul(topic: &str) -> bool {
    topic.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0))
}

/// Whether an event has a `topic` and exactly the levels of that topic.
///
/// Permissions and subscriptions may test either form. If the two differed, access to one topic would reach another.
pub fn is_consistent(event: &Event) -> bool {
    let Some(topic) = event.get("topic").and_then(ValueRef::as_str) else { return false };
    let mut names = LEVEL_NAMES.iter();
    let mut next_level = || names.next().map(|name| event.get(name));
    topic.split('/').all(|level| next_level() == Some(Some(ValueRef::String(level)))) && next_level() == Some(None)
}

/// Whether an event has both a `topic` and levels, and they disagree.
pub fn is_contradictory(event: &Event) -> bool {
    event.get("topic.l1").is_some() && event.get("topic").is_some() && !is_consistent(event)
}

/// Whether an event has a `topic` that looks like one of MQTT, but no levels. A single word is an ordinary attribute.
pub fn lacks_levels(event: &Event) -> bool {
    event.get("topic").and_then(ValueRef::as_str).is_some_and(|topic| topic.contains('/'))
        && event.get("topic.l1").is_none()
}

/// Returns the attributes of a message that a native client publishes in this mode.
///
/// # Errors
/// MQTT does not permit the topic, or it has too many levels.
pub fn envelope(topic: &str, mode: Mode) -> Result<Vec<(String, Value)>, TopicError> {
    check_length(topic)?;
    let mut attributes = attributes(topic)?;
    if mode == Mode::Durable {
        attributes.push((MQTT_QOS.to_owned(), Value::from(1_i64)));
    }
    Ok(attributes)
}

/// Builds the event of such a message.
///
/// # Errors
/// As [`envelope`], or the payload is too large.
pub fn message(topic: &str, body: Bytes, mode: Mode) -> Result<Converted, TopicError> {
    Ok(payload::event(envelope(topic, mode)?, body)?)
}

pub(crate) fn check_length(topic: &str) -> Result<(), TopicError> {
    if (1..=usize::from(u16::MAX)).contains(&topic.len()) { Ok(()) } else { Err(TopicError::Length) }
}

/// Converts an MQTT topic filter, in which `+` matches one level and a final `#` matches any number.
///
/// # Errors
/// A wildcard is misplaced, or the pattern exceeds a limit.
pub fn filter(pattern: &str) -> Result<Filter, TopicError> {
    let levels = level_tests(pattern).ok_or_else(|| TopicError::Pattern(pattern.to_owned()))?;
    if levels.get(MAX_LEVELS).is_some_and(|level| *level != LevelTest::Absent) {
        return Err(TopicError::TooDeep);
    }
    let tests = levels.into_iter().map(|level| match level {
        LevelTest::Equals(text) => Test::compare(Comparison::Eq, text),
        LevelTest::Present => Test::Present,
        LevelTest::NotReserved => NOT_RESERVED.clone(),
        LevelTest::Absent => Test::Absent,
    });
    let constraints = LEVEL_NAMES.iter().zip(tests).map(|(name, test)| Constraint::new(name.as_str(), test));
    Ok(Filter::any_of(Conjunction::new(constraints), &Limits::default())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reference implementation of section 4.7 of MQTT 5.
    fn matches(pattern: &str, topic: &str) -> bool {
        let (mut pattern, mut topic) = (pattern.split('/').peekable(), topic.split('/').peekable());
        if topic.peek().is_some_and(|first| first.starts_with('$')) && matches!(pattern.peek(), Some(&"+" | &"#")) {
            return false;
        }
        loop {
            match (pattern.next(), topic.next()) {
                (Some("#"), _) | (None, None) => return true,
                (Some("+"), Some(_)) => {}
                (Some(level), Some(text)) if level == text => {}
                _ => return false,
            }
        }
    }

    /// Returns all topics with up to `limit` of these levels.
    fn all(levels: &[&str], limit: usize) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        let mut longest = all.clone();
        for _ in 1..limit {
            longest =
                longest.iter().flat_map(|start| levels.iter().map(move |level| format!("{start}/{level}"))).collect();
            all.extend(longest.iter().cloned());
        }
        all
    }

    #[test]
    fn patterns_match_as_in_mqtt() {
        let topics = all(&["", "a", "b", "$a"], 4);
        let patterns = all(&["", "a", "$a", "+"], 3);
        let open = patterns.iter().map(|start| format!("{start}/#"));
        for pattern in open.chain(patterns.iter().cloned()).chain(["#".to_owned()]) {
            let filter = filter(&pattern).unwrap();
            for topic in &topics {
                let event = payload::event(attributes(topic).unwrap(), Bytes::new()).unwrap().event;
                assert_eq!(filter.matches(&event), matches(&pattern, topic), "{pattern:?} and {topic:?}: {filter}");
            }
        }
    }

    /// Stored sessions and access rules hold the filters that earlier releases have parsed.
    #[test]
    fn a_filter_is_the_one_of_its_text() {
        for (pattern, text) in [
            ("#", "NOT topic.l1 PREFIX '$'"),
            ("+", "topic.l1 IS NOT NULL AND NOT topic.l1 PREFIX '$' AND topic.l2 IS NULL"),
            ("+/1/#", "topic.l1 IS NOT NULL AND topic.l2 = '1' AND NOT topic.l1 PREFIX '$'"),
            ("$a/+/", "topic.l1 = '$a' AND topic.l2 IS NOT NULL AND topic.l3 = '' AND topic.l4 IS NULL"),
        ] {
            assert_eq!(filter(pattern).unwrap(), Filter::parse(text).unwrap(), "{pattern}");
        }
    }

    #[test]
    fn messages_suggest_the_filter_of_a_topic() {
        let warnings = |text: &str| enroute_filter::Explanation::of(text, &Limits::default()).unwrap().warnings;
        for pattern in ["#", "home/#", "home/+/c", "+/c", "+/+/#", "$SYS/#", "/a/+"] {
            let error = Filter::parse(pattern).unwrap_err().message();
            let warning = warnings(&format!("topic = '{pattern}'")).remove(0).message;
            for message in [error, warning] {
                let (_, suggested) = message.rsplit_once(" write ").unwrap();
                assert_eq!(Filter::parse(suggested).unwrap(), filter(pattern).unwrap(), "{message}");
                assert_eq!(warnings(suggested), [], "{message}");
            }
        }
    }

    #[test]
    fn a_topic_and_its_levels_must_agree() {
        for (json, expected) in [
            (r#"{"topic":"a/b","topic.l1":"a","topic.l2":"b"}"#, (true, false)),
            (r#"{"topic":"x/b","topic.l1":"a","topic.l2":"b"}"#, (false, true)),
            (r#"{"topic":"a/b","topic.l1":"a"}"#, (false, true)),
            (r#"{"topic":"a","topic.l1":"a","topic.l2":"b"}"#, (false, true)),
            (r#"{"topic":"1","topic.l1":1}"#, (false, true)),
            (r#"{"topic":"a/b"}"#, (false, false)),
            (r#"{"topic.l1":"a"}"#, (false, false)),
        ] {
            let event = enroute_filter::JsonReader::default().read(json).unwrap();
            assert_eq!((is_consistent(&event), is_contradictory(&event)), expected, "{json}");
        }
    }

    #[test]
    fn invalid_topics_and_patterns_are_rejected() {
        for bad in ["a+", "a/#/b", "#/a", "a#", "a/b+/c"] {
            assert!(filter(bad).is_err() && attributes(bad).is_err(), "{bad}");
        }
        assert!(filter(&"/".repeat(MAX_LEVELS)).is_err() && attributes(&"/".repeat(MAX_LEVELS)).is_err());
        assert!(filter(&"/".repeat(MAX_LEVELS - 1)).is_ok() && attributes(&"/".repeat(MAX_LEVELS - 1)).is_ok());
    }
}
