//! What a node can be told besides its [`NodeConfig`].

use crate::admission::{Invitation, read_invitation};
use crate::{NodeConfig, NodeError, RetentionPolicy, Signatures};
use bytes::Bytes;
use enroute_transport::parse_peer_id;
use libp2p::PeerId;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use toml::de::DeTable;

/// Two parts of the log.
const LEAST_LOG: u64 = 128 << 20;
/// Characters that a broker's name may have.
const NAME: usize = 64;

/// Settings of a node besides those of its [`NodeConfig`], in the same file. That one has the fields of its first release and no others,
/// so that whoever has written all of them down can still build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// What people call the broker, told to its neighbours and clients: 64 characters at most. Default: the name of its host.
    pub name: Option<String>,
    /// Whether a subscriber that is slow may ask for publishers to be held up, which they are for some seconds. Otherwise its oldest
    /// events are dropped. Default: true.
    pub allow_push_back: bool,
    /// Bytes of the data directory that the log of durable events may take; beyond, the oldest go, 64 MiB at a time. Default: 4 GiB.
    pub log_bytes: u64,
    /// Days that durable events are kept, if there is room. Only those count on which the broker runs. Default: 7.
    pub log_days: u32,
    /// The treatment of unacknowledged events at a retention limit: `evict` deletes them and reports a gap, `refuse`
    /// keeps them and refuses publishers while the log is too large. Default: `evict`.
    pub retention_policy: RetentionPolicy,
    /// What is asked of what other brokers pass on of each other: `check` refuses what is wrongly signed and believes what is not
    /// signed, as old brokers sign nothing; `require` believes only what is signed. Default: `check`.
    pub signatures: Signatures,
    /// The network to which brokers are invited, by its public key. Others are let in only if [`NodeConfig::allow`] names them. Default: that of
    /// the `invitation`.
    pub network: Option<String>,
    /// What this broker shows others to be let in. Default: nothing.
    pub invitation: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            name: None,
            allow_push_back: true,
            log_bytes: 4 << 30,
            log_days: 7,
            retention_policy: RetentionPolicy::Evict,
            signatures: Signatures::Check,
            network: None,
            invitation: None,
        }
    }
}

/// A closed network, and the invitation to it with what shows it to others.
type Membership = (Option<PeerId>, Option<(Invitation, Bytes)>);

/// The names of the fields.
const NAMES: [&str; 8] =
    ["name", "allow_push_back", "log_bytes", "log_days", "retention_policy", "signatures", "network", "invitation"];

impl Settings {
    /// Reads a configuration file whole.
    ///
    /// # Errors
    /// As [`NodeConfig::from_toml`].
    pub fn from_toml(text: &str) -> Result<(NodeConfig, Settings), NodeError> {
        let failed = |error: toml::de::Error| NodeError::Config(error.to_string());
        let table = DeTable::parse(text).map_err(failed)?;
        let is_setting = |name: &str| NAMES.contains(&name);
        let settings = table.get_ref().iter().filter(|(name, _)| is_setting(name.get_ref()));
        let places: Vec<Range<usize>> = settings.map(|(name, value)| name.span().start..value.span().end).collect();
        // Each part is read where it stands, so that errors show the line.
        let config = toml::from_str(&blank(text, |at| places.iter().any(|place| place.contains(&at))));
        let config: NodeConfig = config.map_err(|error| {
            let names: String = NAMES.iter().map(|name| format!("`{name}`, ")).collect();
            let text = error.to_string();
            NodeError::Config(match error.message().starts_with("unknown field") {
                true => text.replace("expected one of ", &format!("expected one of {names}")),
                false => text,
            })
        })?;
        let settings: Settings =
            toml::from_str(&blank(text, |at| !places.iter().any(|place| place.contains(&at)))).map_err(failed)?;
        config.check()?;
        settings.check()?;
        Ok((config, settings))
    }

    /// The running time after which retention deletes an event.
    pub fn max_age(&self) -> std::time::Duration {
        std::time::Duration::from_secs(u64::from(self.log_days) * 24 * 60 * 60)
    }

    fn check(&self) -> Result<(), NodeError> {
        if self.log_bytes < LEAST_LOG {
            let text =
                format!("log_bytes is {}, less than {LEAST_LOG}: the log needs room for two parts", self.log_bytes);
            return Err(NodeError::Config(text));
        }
        if self.log_days < 1 {
            return Err(NodeError::Config("log_days is 0, less than 1".into()));
        }
        self.membership().map(drop)
    }

    /// The network that this broker belongs to, if it is one that invites its members, and its invitation.
    pub(crate) fn membership(&self) -> Result<Membership, NodeError> {
        let wrong = |setting: &str, reason: String| NodeError::Config(format!("{setting}: {reason}"));
        let network = self.network.as_deref().map(parse_peer_id).transpose();
        let network =
            network.map_err(|_| wrong("network", "`enroute network init` shows how a network is written".into()))?;
        let invitation = self.invitation.as_deref().map(read_invitation).transpose();
        let invitation = invitation.map_err(|error| wrong("invitation", error))?;
        match (network, invitation.as_ref().map(|(invitation, _)| invitation.network)) {
            (Some(network), Some(other)) if network != other => {
                Err(wrong("invitation", format!("it is one to the network {other}, and not to {network}")))
            }
            (network, other) => Ok((network.or(other), invitation)),
        }
    }

    /// The name, as others are told it.
    pub(crate) fn told_name(&self) -> String {
        let name = self.name.clone().filter(|name| !name.trim().is_empty()).unwrap_or_else(host_name);
        name.trim().chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).take(NAME).collect()
    }
}

/// The text with spaces in place of all bytes that are not wanted.
fn blank(text: &str, is_unwanted: impl Fn(usize) -> bool) -> String {
    let kept =
        |(at, c): (usize, char)| if c != '\n' && is_unwanted(at) { " ".repeat(c.len_utf8()) } else { c.to_string() };
    text.char_indices().map(kept).collect()
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_both_kinds_of_settings() {
        let text = "keep_alive_ms = 500 # é\nname = 'Zürich'\nallow_push_back = false\nmesh = false\n";
        let (config, settings) = Settings::from_toml(text).unwrap();
        assert_eq!((config.keep_alive_ms, config.mesh), (500, false));
        assert_eq!(settings, Settings { name: Some("Zürich".into()), allow_push_back: false, ..Settings::default() });
        assert_eq!(Settings::from_toml("").unwrap(), (NodeConfig::default(), Settings::default()));
    }

    #[test]
    fn errors_name_the_line() {
        for text in ["mesh = true\n\nname = 5\n", "name = 'hub'\n\nmes = true\n", "name = 'hub'\n\nname = 'hub'\n"] {
            let error = Settings::from_toml(text).unwrap_err().to_string();
            assert!(error.contains("line 3"), "{text}: {error}");
        }
    }

    #[test]
    fn errors_say_what_may_stand_there() {
        let error = |text| Settings::from_toml(text).unwrap_err().to_string();
        assert!(error("mes = true").contains("expected one of `name`, "));
        assert!(error("slow_subscriber = 'drop-oldest'").contains("expected one of `drop_oldest`, "));
    }

    #[test]
    fn names_are_short_and_print_as_one_line() {
        let told = |name: &str| Settings { name: Some(name.into()), ..Settings::default() }.told_name();
        assert_eq!(told(" hub\n"), "hub");
        assert_eq!(told("a\u{1b}[2Jb\nc"), "a\u{fffd}[2Jb\u{fffd}c");
        assert_eq!(told(&"é".repeat(100)), "é".repeat(NAME));
        assert_eq!(told(" "), Settings::default().told_name(), "the host's");
    }
}
