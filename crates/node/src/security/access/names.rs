//! Ownership of the names of durable subscriptions, groups and producers.

use enroute_broker::{Refusal, RejectionKind};
use serde::{Deserialize, Deserializer, de::Error};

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

/// The refusal for a client that may not use a filter set.
pub(crate) fn foreign_set(name: &str) -> Refusal {
    RejectionKind::NotOwner.refusal(format_args!(
        "only its owner or an admin may use the filter set {name:?}: add the name to `owns` in this client's rule"
    ))
}
