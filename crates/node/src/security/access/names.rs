//! Ownership of the names of durable subscriptions, groups and producers.

use serde::{Deserialize, Deserializer, de::Error};

/// The start of the name of every persistent MQTT session. The quoted user name follows.
const SESSION_PREFIX: &str = "mqtt \"";

/// A name that a rule claims, or a prefix of names followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamePattern(String);

impl NamePattern {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.0.strip_suffix('*').map_or(self.0 == name, |prefix| name.starts_with(prefix))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl<'de> Deserialize<'de> for NamePattern {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<NamePattern, D::Error> {
        let text = String::deserialize(from)?;
        if text.is_empty() || text.strip_suffix('*').unwrap_or(&text).contains('*') {
            let hint = "write a name, or a prefix with one * at the end, such as \"north-*\"";
            return Err(D::Error::custom(format!("{text:?} is not a valid name pattern: {hint}")));
        }
        Ok(NamePattern(text))
    }
}

/// The prefix that the gateway gives to the names of a user's persistent MQTT sessions.
pub(super) fn session_prefix(user: Option<&str>) -> String {
    format!("mqtt {:?} ", user.unwrap_or_default())
}

/// Whether the name is that of any user's persistent MQTT session.
pub(super) fn is_session(name: &str) -> bool {
    name.starts_with(SESSION_PREFIX) || is_hashed_session(name)
}

/// Whether the name is the digest that the gateway uses for a session whose name is too long. It covers the user's
/// name, and gateway users cannot choose names of this form.
pub(super) fn is_hashed_session(name: &str) -> bool {
    name.strip_prefix("mqtt ").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
