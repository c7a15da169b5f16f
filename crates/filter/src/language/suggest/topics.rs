//! Recognises an MQTT topic or a NATS subject in the place of a filter.

use crate::language::explain::{subject_condition, topic_condition};

/// Completes the sentence "This …" if the whole text is a topic or a subject, with or without wildcards.
pub(in crate::language) fn advice(text: &str) -> Option<String> {
    let is_word = |level: &str| level.chars().all(|it| it.is_alphanumeric() || "_-$@.:".contains(it));
    let has_levels = |separator: char, one: &str, rest: &str| {
        let levels = text.strip_suffix(rest).and_then(|it| it.strip_suffix(separator)).unwrap_or(text);
        text == rest
            || text.contains(separator)
                && (text.contains(char::is_alphabetic) || text.contains(one) || text.ends_with(rest))
                && levels.split(separator).all(|level| level == one || is_word(level))
    };
    // `path:/tmp` is a condition in the style of a search box.
    if text.split('/').next()?.contains(':') {
        None
    } else if has_levels('/', "+", "#") {
        Some(format!(
            "looks like an MQTT topic, but a filter is a condition on attributes: pass it as a topic, as in \
             `enroute sub --topic '{text}'`, or write {}",
            topic_condition(text)?
        ))
    } else if has_levels('.', "*", ">") && !text.split('.').any(str::is_empty) {
        Some(format!(
            "looks like a NATS subject, but a filter is a condition on attributes: if the events have the attribute \
             `subject`, write {}",
            subject_condition(text)
        ))
    } else {
        None
    }
}
