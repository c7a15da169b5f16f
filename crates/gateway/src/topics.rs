//! MQTT-style topics: levels separated by slashes, each of which becomes an attribute.

use crate::problem::Problem;
use enroute_filter::{Event, Filter, Value, ValueRef};
use std::sync::LazyLock;

pub(crate) use enroute_session::conversion::MAX_LEVELS;

/// The attribute names of the levels, and of one more.
pub(crate) static LEVEL_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..=MAX_LEVELS).map(level_name).collect());

/// Returns the attributes for a topic: `topic` itself, and one per level.
pub(crate) fn attributes(topic: &str) -> Result<Vec<(String, Value)>, Problem> {
    let mut attributes = Vec::new();
    push_attributes(topic, &mut attributes)?;
    Ok(attributes.into_iter().map(|(name, value)| (name.to_owned(), value.to_value())).collect())
}

/// As [`attributes`], without copying names or levels.
pub(crate) fn push_attributes<'a>(topic: &'a str, attributes: &mut Vec<(&str, ValueRef<'a>)>) -> Result<(), Problem> {
    if has_wildcard_or_nul(topic) {
        return Err(Problem::bad("topic", format!("invalid topic {topic:?}: + and # are wildcards")));
    }
    attributes.push(("topic", ValueRef::String(topic)));
    let mut names = LEVEL_NAMES[..MAX_LEVELS].iter();
    for level in topic.split('/') {
        attributes.push((names.next().ok_or_else(too_deep)?, ValueRef::String(level)));
    }
    Ok(())
}

/// Returns whether a topic has a character that only a topic filter may have, or that neither may have.
pub(crate) fn has_wildcard_or_nul(topic: &str) -> bool {
    topic.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0))
}

/// Whether an event has a `topic` and exactly the levels of that topic.
///
/// Permissions and subscriptions may test either form. If the two differed, access to one topic would reach another.
pub(crate) fn is_consistent(event: &Event) -> bool {
    let Some(topic) = event.get("topic").and_then(ValueRef::as_str) else { return false };
    let mut names = LEVEL_NAMES.iter();
    let mut next_level = || names.next().map(|name| event.get(name));
    topic.split('/').all(|level| next_level() == Some(Some(ValueRef::String(level)))) && next_level() == Some(None)
}

/// Whether an event has both a `topic` and levels, and they disagree.
pub(crate) fn is_contradictory(event: &Event) -> bool {
    event.get("topic.l1").is_some() && event.get("topic").is_some() && !is_consistent(event)
}

/// Converts an MQTT topic filter, in which `+` matches one level and a final `#` matches any number.
pub(crate) fn filter(pattern: &str) -> Result<Filter, Problem> {
    let (levels, is_open): (Vec<&str>, bool) = match pattern.strip_suffix('#') {
        Some("") => (Vec::new(), true),
        Some(start) if start.ends_with('/') => (start[..start.len() - 1].split('/').collect(), true),
        Some(_) | None => (pattern.split('/').collect(), false),
    };
    if levels.iter().any(|level| *level != "+" && level.contains(['+', '#'])) {
        let detail = format!("invalid topic filter {pattern:?}: + must be a whole level, and # the last level");
        return Err(Problem::bad("topic", detail).hint("write a/+/c or a/#; in a URL, encode + as %2B and # as %23"));
    }
    if levels.len() > MAX_LEVELS {
        return Err(too_deep());
    }
    let names: Vec<String> = (0..levels.len()).map(|level| format!("l{level}")).collect();
    let mut tests = Vec::new();
    for (level, text) in levels.iter().enumerate() {
        let name = level_name(level);
        tests.push(if *text == "+" { format!("{name} IS NOT NULL") } else { format!("{name} = :l{level}") });
    }
    // Topics that start with $ are reserved, and wildcards do not match them.
    if levels.first().is_none_or(|first| *first == "+") {
        tests.push(format!("NOT {} PREFIX '$'", level_name(0)));
    }
    if !is_open {
        tests.push(format!("{} IS NULL", level_name(levels.len())));
    }
    let values = names.iter().map(String::as_str).zip(levels.iter().map(|level| Value::from(*level)));
    Filter::parse_bound(&tests.join(" AND "), values).map_err(Problem::from)
}

fn level_name(level: usize) -> String {
    format!("topic.l{}", level + 1)
}

fn too_deep() -> Problem {
    Problem::bad("limit_levels", format!("a topic has at most {MAX_LEVELS} levels")).with("limit", MAX_LEVELS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload;
    use axum::body::Bytes;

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
            let (event, _) = enroute_filter::JsonReader::default().read(json).unwrap();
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
