//! Topics and subjects that contain attribute values, such as `orders/{customer}`.

use crate::message::Addressing;
use enroute_client::{Event, ValueRef};

/// Within the default limit of a NATS server for the line that starts a message, with room for its reply subject.
const MAX_SUBJECT_BYTES: usize = 1024;
const MAX_TOPIC_BYTES: usize = 65_535;

pub(crate) struct Template {
    addressing: Addressing,
    /// Literal texts at even indexes, and attribute names at odd ones.
    parts: Vec<String>,
}

impl Template {
    pub(crate) fn parse(text: &str, addressing: Addressing) -> Result<Template, String> {
        let parts: Vec<String> = text.split(['{', '}']).map(str::to_owned).collect();
        let braces: String = text.matches(['{', '}']).collect();
        if braces != "{}".repeat(parts.len() / 2) || parts.iter().skip(1).step_by(2).any(String::is_empty) {
            return Err(format!("the {} {text:?} must have each attribute name in braces", addressing.attribute()));
        }
        let template = Template { addressing, parts };
        template.fill(|_| Ok("x".into()))?;
        Ok(template)
    }

    /// Returns whether all events have the same address.
    pub(crate) fn is_constant(&self) -> bool {
        self.parts.len() == 1
    }

    /// The error is the reason why the event has no valid address.
    pub(crate) fn render(&self, event: &Event) -> Result<String, String> {
        self.fill(|name| match event.expanded().get(name) {
            Some(ValueRef::String(text)) => Ok(text.to_owned()),
            Some(value) => Ok(serde_json::to_string(&value).unwrap_or_default().trim_matches('"').to_owned()),
            None => Err(format!("the event has no attribute '{name}' for its {}", self.addressing.attribute())),
        })
    }

    fn fill(&self, value_of: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
        let mut address = String::new();
        for (index, part) in self.parts.iter().enumerate() {
            address += &if index % 2 == 0 { part.clone() } else { value_of(part)? };
        }
        // A server closes the connection for an invalid address, which would block all later events too.
        let is_valid = match self.addressing {
            Addressing::Topic => is_mqtt_text(&address) && !address.contains(['+', '#']),
            Addressing::Subject => is_subject(&address) && address.split('.').all(|it| it != "*" && it != ">"),
        };
        // Both systems have their administration under `$`, which an event's values must not reach.
        if !is_valid || address.starts_with('$') && self.parts[0].is_empty() {
            let start: String = address.chars().take(80).collect();
            return Err(format!("{start:?} is not a valid {} to publish to", self.addressing.attribute()));
        }
        Ok(address)
    }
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
