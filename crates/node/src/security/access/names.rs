//! Ownership of the names of durable subscriptions, groups and producers.

use enroute_types::{Refusal, RejectionKind};
use enroute_wire::session_name::is_shared_queue_of;
use serde::{Deserialize, Deserializer, de::Error};

/// The name of the fleet's list in `owns`.
pub(super) const FLEET_LIST: &str = "enroute.fleet";

/// A name that a rule claims, or a prefix of names followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamePattern(String);

impl NamePattern {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.0.strip_suffix('*').map_or(self.0 == name, |prefix| name.starts_with(prefix))
    }

    /// Whether a name is that of a queue of an MQTT group that this pattern claims.
    pub(super) fn matches_group_of(&self, queue: &str) -> bool {
        is_shared_queue_of(queue, self.0.strip_suffix('*').unwrap_or(&self.0))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Says how a rule that `owns` these patterns can claim a name, and nothing more.
pub(super) fn how_to_claim(name: &str, owns: &[NamePattern]) -> String {
    // The client chooses the name, and an operator who pastes one of these would grant more than that name.
    if name.is_empty() || name.contains('*') || name == FLEET_LIST {
        return "choose another name, because no entry of `owns` grants only this one".to_owned();
    }
    // A string of JSON is one of TOML, and stays on one line. Only TOML needs an escape for DEL.
    let quoted = serde_json::Value::from(name).to_string().replace('\u{7f}', "\\u007f");
    match owns {
        [] => format!("to grant it, add this line to the client's rule: owns = [{quoted}]"),
        _ => format!("to grant it, add this entry to `owns` in the client's rule: {quoted}"),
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
