//! Topics and subjects that contain attribute values, such as `orders/{{customer}}`.

use crate::message::Addressing;
use enroute_client::{Event, ValueRef};

/// Within the default limit of a NATS server for the line that starts a message, with room for its reply subject.
const MAX_SUBJECT_BYTES: usize = 1024;
const MAX_TOPIC_BYTES: usize = 65_535;

pub(crate) struct Template {
    addressing: Addressing,
    parts: Vec<Part>,
}

enum Part {
    Text(String),
    /// `{NAME}`, whose value can have several levels.
    Value(String),
    /// `{{NAME}}`, whose value must stay within one level.
    Level(String),
}

/// Returns `None` if the braces do not enclose names.
fn parts(mut text: &str) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    while !text.is_empty() {
        let ((content, rest), part): (_, fn(String) -> Part) = match text.as_bytes() {
            [b'{', b'{', ..] => (text[2..].split_once("}}")?, Part::Level),
            [b'{', ..] => (text[1..].split_once('}')?, Part::Value),
            _ => (text.split_at(text.find('{').unwrap_or(text.len())), Part::Text),
        };
        if content.is_empty() || content.contains(['{', '}']) {
            return None;
        }
        parts.push(part(content.to_owned()));
        text = rest;
    }
    Some(parts)
}

impl Template {
    pub(crate) fn parse(text: &str, addressing: Addressing) -> Result<Template, String> {
        let Some(parts) = parts(text) else {
            return Err(format!("the {} {text:?} must have each attribute name in braces", addressing.attribute()));
        };
        let template = Template { addressing, parts };
        template.fill(|_| Ok("x".into()))?;
        Ok(template)
    }

    /// Returns whether all events have the same address.
    pub(crate) fn is_constant(&self) -> bool {
        matches!(self.parts[..], [Part::Text(_)])
    }

    /// The error is the reason why the event has no valid address.
    pub(crate) fn render(&self, event: &Event) -> Result<String, String> {
        let missing =
            |name: &str| format!("the event has no attribute '{name}' for its {}", self.addressing.attribute());
        self.fill(|name| attribute_text(event, name).ok_or_else(|| missing(name)))
    }

    fn fill(&self, value_of: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
        let mut address = String::new();
        for part in &self.parts {
            address += &match part {
                Part::Text(text) => text.clone(),
                Part::Value(name) => value_of(name)?,
                Part::Level(name) => Some(value_of(name)?)
                    .filter(|value| !value.is_empty() && !value.contains(self.addressing.separator()))
                    .ok_or_else(|| {
                        format!("the attribute '{name}' is not one level of a {}", self.addressing.attribute())
                    })?,
            };
        }
        // A server closes the connection for an invalid address, which would block all later events too.
        let is_valid = match self.addressing {
            Addressing::Topic => is_mqtt_text(&address) && !address.contains(['+', '#']),
            Addressing::Subject => is_subject(&address) && address.split('.').all(|it| it != "*" && it != ">"),
            // An export to Kafka has one topic, and no template.
            Addressing::Kafka => false,
        };
        // Both systems have their administration under `$`, which an event's values must not reach.
        if !is_valid || address.starts_with('$') && !matches!(self.parts[0], Part::Text(_)) {
            let start: String = address.chars().take(80).collect();
            return Err(format!("{start:?} is not a valid {} to publish to", self.addressing.attribute()));
        }
        Ok(address)
    }
}

/// Returns the value of an attribute, without quotes.
pub(crate) fn attribute_text(event: &Event, name: &str) -> Option<String> {
    event.read_key(name, |value| match value {
        ValueRef::String(text) => text.to_owned(),
        value => serde_json::to_string(&value).unwrap_or_default().trim_matches('"').to_owned(),
    })
}

/// Returns whether a text is not empty and follows section 1.5.4 of MQTT 5.
pub(crate) fn is_mqtt_text(text: &str) -> bool {
    let is_noncharacter = |c: char| ('\u{fdd0}'..='\u{fdef}').contains(&c) || u32::from(c) & 0xfffe == 0xfffe;
    (1..=MAX_TOPIC_BYTES).contains(&text.len()) && !text.contains(|c: char| c.is_control() || is_noncharacter(c))
}

/// Returns whether a text is a NATS subject, with or without wildcards.
pub(crate) fn is_subject(text: &str) -> bool {
    let is_token = |token: &str| !token.is_empty() && !token.contains(|c: char| c.is_control() || c.is_whitespace());
    text.len() <= MAX_SUBJECT_BYTES && text.split('.').all(is_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn double_braces_confine_a_value_to_one_level() {
        for (addressing, text, value, expected) in [
            (Addressing::Topic, "cmd/{to}/set", "a/b", Some("cmd/a/b/set")),
            (Addressing::Topic, "cmd/{{to}}/set", "a/b", None),
            (Addressing::Topic, "cmd/{{to}}/set", "", None),
            (Addressing::Topic, "{{to}}/{to}{{to}}", "a.b", Some("a.b/a.ba.b")),
            (Addressing::Topic, "{{to}}/set", "$SYS", None),
            (Addressing::Subject, "cmd.{{to}}", "a.b", None),
            (Addressing::Subject, "cmd.{{to}}", "a/b", Some("cmd.a/b")),
        ] {
            let event = Event::builder().attribute("to", value).build().unwrap();
            let address = Template::parse(text, addressing).unwrap().render(&event);
            assert_eq!(address.ok().as_deref(), expected, "{text} with {value}");
        }
        for text in ["", "{", "a}", "{}", "{{}}", "{{a}", "{a}}", "{{{a}}}"] {
            assert!(Template::parse(text, Addressing::Topic).is_err(), "{text}");
        }
    }
}
