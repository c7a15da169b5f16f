//! The settings that [`NodeConfig`] has no field for.

use crate::config::links::{Compression, Signatures};
use crate::config::validator::Validator;
use crate::config::{LinkProfile, parse, units};
use crate::invitation::{Invitation, read_invitation};
use crate::{ClientIds, MemoryLimit, NodeConfig, NodeError, RetentionPolicy};
use bytes::Bytes;
use enroute_broker::RetainedConfig;
use enroute_transport::{TransportOptions, parse_peer_id};
use libp2p::PeerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const MAX_NAME_CHARS: usize = 64;
const DEFAULT_LOG_DAYS: u32 = 7;
const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of a node that [`NodeConfig`] has no field for. Both are read from the same file.
///
/// `NodeConfig` is exhaustive, so a new field would break programs that construct it. All new settings go here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The broker's display name for its neighbours and clients, of at most 64 characters. Default: the host name.
    pub name: Option<String>,
    /// Whether a slow subscriber may choose backpressure, which blocks publishers for some seconds. Otherwise its
    /// oldest events are dropped. A file calls it `allow_block`. Default: true.
    #[serde(rename = "allow_block")]
    pub allow_push_back: bool,
    /// The size limit of the log of durable events, in bytes. A file calls it `retention_size`. Default: 4 GiB.
    #[serde(rename = "retention_size", deserialize_with = "units::size")]
    pub log_bytes: u64,
    /// The age limit of the durable events that wait for nobody. Time in which the broker is stopped does not count.
    /// Default: [`Settings::retention_age`], or else `log_days`.
    #[serde(deserialize_with = "units::optional_duration", serialize_with = "units::write_optional_duration")]
    pub history_age: Option<Duration>,
    /// The age at which all durable events are erased, even those that wait for a consumer or an upload. Default: none.
    #[serde(deserialize_with = "units::optional_duration", serialize_with = "units::write_optional_duration")]
    pub retention_age: Option<Duration>,
    /// The age limit in days of the history if neither age is set. A file cannot set this. Default: 7.
    // Another value is still written, so that reading it back fails instead of changing the limit.
    #[serde(skip_deserializing, skip_serializing_if = "is_default_log_days")]
    pub log_days: u32,
    /// The treatment of unacknowledged events at a retention limit: `evict` deletes them and reports a gap, `refuse`
    /// keeps them and refuses publishers while the log is too large. Default: `evict`.
    pub retention_policy: RetentionPolicy,
    /// Whether a broker without a working data directory tells its neighbours at its start that it will have reliable
    /// events. It then accepts the first one while it is cut off, and its crash is always a gap. A broker with an MQTT
    /// gateway does that in any case. Default: false.
    pub declare_reliable: bool,
    /// Whether a leaf broker keeps the durable events that no subscriber wants in its own log, instead of sending them
    /// to its parent. A later replay fetches them from there. Default: false.
    pub keep_unwanted_local: bool,
    /// Whether a leaf broker accepts the events and subscriptions that its invitation does not permit, and keeps those
    /// events at its site. Otherwise it refuses them. Default: false.
    pub keep_forbidden_local: bool,
    /// Whether `team:NAME` and `events_per_second` in access rules apply to leaf brokers, as they do to clients.
    /// Default: false.
    pub leaf_teams_and_rates: bool,
    /// The retained MQTT messages that a leaf broker copies. Default: `all`.
    pub retained: RetainedMessages,
    /// The brokers with which a leaf broker shares its MQTT client ids and their sessions. Default: `network`.
    pub client_ids: ClientIds,
    /// Whether a core broker keeps a copy of the durable events of all leaves in its log. Default: false.
    pub archive: bool,
    /// Whether a hub of a closed network publishes the states of its sites, and passes signed orders on to them. Both are
    /// retained messages below `$fleet/`. Default: false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub site_reports: bool,
    /// A PEM file with the certificates to trust for `wss://` addresses. Default: the system's certificates.
    pub ca_file: Option<PathBuf>,
    /// The most topics with a retained MQTT message or a tombstone. Default: 1,000,000.
    pub max_retained_messages: usize,
    /// The most bytes of retained MQTT messages and tombstones. Default: 256 MiB.
    #[serde(deserialize_with = "units::size")]
    pub max_retained_size: usize,
    /// Whether an MQTT gateway will use this node. The node then reads the retained messages that only its log has,
    /// before retention can delete them. A file cannot set this. Default: false.
    #[serde(skip)]
    pub expects_mqtt: bool,
    /// Whether a gateway with users will use this node. [`Settings::open_network`] then does not suffice for a listener
    /// beyond loopback, at which clients would need no token. A file cannot set this. Default: false.
    #[serde(skip)]
    pub has_gateway_users: bool,
    /// Has no effect: routing records always need their signatures.
    pub signatures: Signatures,
    /// When the events on links to other brokers are compressed. Default: `auto`, or `on` with the `metered`
    /// [profile](Settings::link_profile).
    pub compression: Option<Compression>,
    /// The public key of the closed network. Brokers without an invitation to it are admitted only if
    /// [`NodeConfig::allow`] lists them. Default: the network of the `invitation`.
    pub network: Option<String>,
    /// The invitation that this broker presents to others. Default: the one in the data directory, if there is one. See
    /// [`Settings::restore_membership`].
    pub invitation: Option<String>,
    /// Further network keys whose invitations and revocations are accepted, for a key rotation. Default: none.
    #[serde(deserialize_with = "parse::peer_ids")]
    pub trusted_networks: Vec<PeerId>,
    /// Whether clients that connect over the network must present an invitation. It does not apply to clients in the
    /// same process, such as the gateway's users. Default: as at the last start with this data directory, else false.
    /// A closed broker without access rules listens beyond loopback only if this is set, or stored as true.
    pub require_client_invitation: Option<bool>,
    /// Whether anybody may connect at a listener beyond loopback. It discards the network, invitation and allow-list
    /// that the data directory holds. Default: false.
    pub open_network: bool,
    /// The defaults for this broker's links: `standard` or `metered`. Default: `standard`.
    pub link_profile: LinkProfile,
    /// The longest time for which a broker that is stopping sends the backlogs of its links. Default: 30 s.
    #[serde(deserialize_with = "units::optional_duration", serialize_with = "units::write_optional_duration")]
    pub shutdown_timeout: Option<Duration>,
    /// The memory that the whole process may use, from which the limits on queues and stored state follow. Near it, the
    /// broker slows publishers, refuses new stored state and disconnects stalled clients. Default: no limit.
    pub memory_limit: Option<MemoryLimit>,
    /// The region of a core broker, such as `eu-west`. Brokers link within their region, and one link carries the traffic
    /// between two regions. The name has at most 63 ASCII letters, digits, `-`, `_` and `.`. Default: none.
    pub region: Option<String>,
    /// Fixed routing costs from 1 to 10,000 for the links to some of [`NodeConfig::peers`], by address. Routes treat such
    /// a link as if its round trip took at least that many milliseconds. Default: none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub peer_costs: BTreeMap<String, u32>,
    /// Whether the broker has to recover without an operator. It then repairs a damaged log when it starts, reports each
    /// loss as a gap, and stops with a [failure](crate::Node::failure) if it cannot write the log. Default: false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unattended: bool,
}

/// The retained MQTT messages that a leaf broker copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetainedMessages {
    /// Those of the whole network, so that all are available during an outage.
    #[default]
    All,
    /// Those that its clients subscribe to. With [`Settings::keep_unwanted_local`], a topic of this leaf that no client
    /// wants also reaches the parent only every ten minutes.
    Wanted,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            name: None,
            allow_push_back: true,
            log_bytes: 4 << 30,
            history_age: None,
            retention_age: None,
            log_days: DEFAULT_LOG_DAYS,
            retention_policy: RetentionPolicy::Evict,
            declare_reliable: false,
            keep_unwanted_local: false,
            keep_forbidden_local: false,
            leaf_teams_and_rates: false,
            retained: RetainedMessages::All,
            client_ids: ClientIds::Network,
            archive: false,
            site_reports: false,
            ca_file: None,
            max_retained_messages: RetainedConfig::default().max_messages,
            max_retained_size: RetainedConfig::default().max_bytes,
            expects_mqtt: false,
            has_gateway_users: false,
            signatures: Signatures::Check,
            compression: None,
            network: None,
            invitation: None,
            trusted_networks: Vec::new(),
            require_client_invitation: None,
            open_network: false,
            link_profile: LinkProfile::Standard,
            shutdown_timeout: None,
            memory_limit: None,
            region: None,
            peer_costs: BTreeMap::new(),
            unattended: false,
        }
    }
}

fn is_default_log_days(days: &u32) -> bool {
    *days == DEFAULT_LOG_DAYS
}

/// The closed network, and this broker's invitation in decoded and binary form.
type Membership = (Option<PeerId>, Option<(Invitation, Bytes)>);

/// The names of the settings in a file.
const NAMES: &[&str] = &[
    "name",
    "allow_block",
    "retention_size",
    "history_age",
    "retention_age",
    "retention_policy",
    "declare_reliable",
    "keep_unwanted_local",
    "keep_forbidden_local",
    "leaf_teams_and_rates",
    "retained",
    "client_ids",
    "archive",
    "site_reports",
    "ca_file",
    "max_retained_messages",
    "max_retained_size",
    "signatures",
    "compression",
    "network",
    "invitation",
    "trusted_networks",
    "require_client_invitation",
    "open_network",
    "link_profile",
    "shutdown_timeout",
    "memory_limit",
    "region",
    "peer_costs",
    "unattended",
];

/// The names that a file may no longer use, each with the present name and the unit that its number had.
const RENAMED: [(&str, &str, &str); 4] = [
    ("allow_push_back", "allow_block", ""),
    ("log_bytes", "retention_size", " B"),
    ("log_days", "history_age", "d"),
    ("keep_alive_ms", "keep_alive", "ms"),
];

impl Settings {
    /// Refuses the settings of a site at a broker that is not a leaf.
    ///
    /// # Errors
    /// [`NodeError::Config`]
    #[doc(hidden)]
    pub fn check_site(&self, config: &NodeConfig) -> Result<(), NodeError> {
        let setting = match (self.retained, self.client_ids) {
            _ if !config.leaf.is_empty() => return Ok(()),
            (RetainedMessages::Wanted, _) => "retained = \"wanted\"",
            (_, ClientIds::Site) => "client_ids = \"site\"",
            _ if self.keep_forbidden_local => "keep_forbidden_local",
            _ => return Ok(()),
        };
        Err(NodeError::Config(format!("{setting} applies only to a leaf broker: set `leaf`, or remove it")))
    }

    /// Parses a node's settings. [`NodeBuilder::config_file`](crate::NodeBuilder::config_file) reads a file of the program.
    ///
    /// # Errors
    /// As [`NodeConfig::from_toml`].
    pub fn from_toml(text: &str) -> Result<(NodeConfig, Settings), NodeError> {
        let failed = |error: toml::de::Error| NodeError::Config(error.to_string());
        let table = DeTable::parse(text).map_err(failed)?;
        check_names(table.get_ref())?;
        let settings = table.get_ref().iter().filter(|(name, _)| NAMES.contains(&name.get_ref().as_ref()));
        let places: Vec<Range<usize>> = settings.map(|(name, value)| place_of(name.span(), value)).collect();
        // Each part is parsed with the other blanked out, so that errors keep their line numbers.
        let config = toml::from_str(&blank(text, |at| places.iter().any(|place| place.contains(&at))));
        let mut config: NodeConfig = config.map_err(|error| NodeError::Config(with_suggestion(&error)))?;
        let settings: Settings =
            toml::from_str(&blank(text, |at| !places.iter().any(|place| place.contains(&at)))).map_err(failed)?;
        let keep_alive_ms = settings.link_profile.keep_alive_ms(&config);
        if table.get_ref().contains_key("keep_alive") && keep_alive_ms != config.keep_alive_ms {
            let text = "link_profile is \"metered\", which replaces a keep_alive of 1s: remove `keep_alive`, or choose \
                        another value";
            return Err(NodeError::Config(text.into()));
        }
        config.keep_alive_ms = keep_alive_ms;
        Validator { config: &config, settings: &settings, is_replicated: false }.check_file()?;
        Ok((config, settings))
    }

    /// For a setting whose field and whose name in a file differ, returns the one that `name` is not.
    pub fn other_name(name: &str) -> Option<&'static str> {
        let both_ways = RENAMED.iter().flat_map(|&(old, new, _)| [(old, new), (new, old)]);
        both_ways.filter(|(one, _)| *one == name).map(|(_, other)| other).next()
    }

    /// The longest time for which a broker that is stopping sends the backlogs of its links.
    pub fn shutdown_timeout(&self) -> Duration {
        self.shutdown_timeout.unwrap_or(DEFAULT_SHUTDOWN_TIMEOUT)
    }

    /// The running time after which retention deletes an event that waits for nobody.
    pub fn max_age(&self) -> Duration {
        let written = self.history_age.into_iter().chain(self.retention_age).min();
        written.unwrap_or(Duration::from_secs(u64::from(self.log_days) * 24 * 60 * 60))
    }

    /// Checks that [`Settings::ca_file`] is usable, as a node does when it starts.
    ///
    /// # Errors
    /// [`NodeError::Config`] if the file is unreadable or has no certificate.
    pub fn check_ca_file(&self) -> Result<(), NodeError> {
        self.transport_options().map(drop)
    }

    pub(crate) fn transport_options(&self) -> Result<TransportOptions, NodeError> {
        let mut options = TransportOptions::default();
        options.ca_file.clone_from(&self.ca_file);
        options.check().map_err(|error| NodeError::Config(error.to_string()))?;
        Ok(options)
    }

    /// The compression that this broker asks for on its links.
    pub fn compression(&self) -> Compression {
        self.compression.unwrap_or(match self.link_profile {
            LinkProfile::Standard => Compression::Auto,
            LinkProfile::Metered => Compression::On,
        })
    }

    /// The closed network that this broker belongs to and its invitation, if it has them.
    pub(crate) fn membership(&self) -> Result<Membership, NodeError> {
        let wrong = |setting: &str, reason: String| NodeError::Config(format!("{setting}: {reason}"));
        let network = self.network.as_deref().map(parse_peer_id).transpose();
        let network = network
            .map_err(|_| wrong("network", "expected the network id that `enroute network init` prints".into()))?;
        let invitation = self.invitation.as_deref().map(read_invitation).transpose();
        let invitation = invitation.map_err(|error| wrong("invitation", error))?;
        match (network, invitation.as_ref().map(|(invitation, _)| invitation.network)) {
            (Some(network), Some(other)) if network != other => {
                Err(wrong("invitation", format!("it is for network {other}, but `network` is {network}")))
            }
            (network, other) => Ok((network.or(other), invitation)),
        }
    }

    /// The name that other brokers and clients receive: trimmed, printable and of limited length.
    pub(crate) fn display_name(&self) -> String {
        let name = self.name.clone().filter(|name| !name.trim().is_empty()).unwrap_or_else(crate::platform::host_name);
        name.trim().chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).take(MAX_NAME_CHARS).collect()
    }
}

/// The text of a setting. The span of a table with a header, or with dotted keys, does not include its entries.
fn place_of(name: Range<usize>, value: &Spanned<DeValue<'_>>) -> Range<usize> {
    let entries = value.get_ref().as_table().into_iter().flatten();
    let end = entries.map(|(name, value)| place_of(name.span(), value).end).fold(value.span().end, usize::max);
    name.start.min(value.span().start)..end
}

/// Refuses the names and values that have been renamed, and a heartbeat interval without a unit.
fn check_names(table: &DeTable<'_>) -> Result<(), NodeError> {
    let renamed = RENAMED.iter().filter_map(|(old, new, unit)| {
        let line = match table.get(*old)?.get_ref() {
            DeValue::Integer(number) if number.radix() == 10 && !unit.is_empty() => {
                format!(": write {new} = \"{number}{unit}\"")
            }
            DeValue::Boolean(value) if unit.is_empty() => format!(": write {new} = {value}"),
            _ => String::new(),
        };
        Some(format!("`{old}` is now called `{new}`{line}"))
    });
    let renamed: Vec<String> = renamed.collect();
    if !renamed.is_empty() {
        return Err(NodeError::Config(renamed.join("; ")));
    }
    for name in ["full_link", "slow_subscriber"] {
        if table.get(name).and_then(|value| value.get_ref().as_str()) == Some("push_back") {
            return Err(NodeError::Config(format!("`push_back` is now called `block`: write {name} = \"block\"")));
        }
    }
    if table.get("keep_alive").is_some_and(|value| value.get_ref().is_integer()) {
        return Err(NodeError::Config("keep_alive has no unit: write a duration such as \"500ms\" or \"2s\"".into()));
    }
    Ok(())
}

/// Replaces the unwanted characters by spaces, and keeps all offsets and line breaks.
fn blank(text: &str, is_unwanted: impl Fn(usize) -> bool) -> String {
    let kept =
        |(at, c): (usize, char)| if c != '\n' && is_unwanted(at) { " ".repeat(c.len_utf8()) } else { c.to_string() };
    text.char_indices().map(kept).collect()
}

/// The text of an error. For an unknown setting, it has the most similar name in place of the list of all.
fn with_suggestion(error: &toml::de::Error) -> String {
    let text = error.to_string();
    let unknown = error.message().strip_prefix("unknown field `").and_then(|rest| rest.rsplit_once("`, expected "));
    let Some((name, listed)) = unknown else { return text };
    let known = listed.split('`').skip(1).step_by(2).chain(NAMES.iter().copied());
    let scored = known.map(|known| (strsim::jaro_winkler(known, &name.to_lowercase()), known));
    let suggestion = match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, known)) if similarity >= MIN_SIMILARITY => format!("; did you mean `{known}`?"),
        _ => String::new(),
    };
    text.replace(error.message(), &format!("unknown field `{name}`{suggestion}"))
}

/// The least Jaro-Winkler similarity of a suggested name.
const MIN_SIMILARITY: f64 = 0.85;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_both_kinds_of_settings() {
        let text = "keep_alive = '500ms' # é\nname = 'Zürich'\nallow_block = false\nmesh = false\n";
        let (config, settings) = Settings::from_toml(text).unwrap();
        assert_eq!((config.keep_alive_ms, config.mesh), (500, false));
        assert_eq!(settings, Settings { name: Some("Zürich".into()), allow_push_back: false, ..Settings::default() });
        assert_eq!(Settings::from_toml("").unwrap(), (NodeConfig::default(), Settings::default()));
    }

    #[test]
    fn a_renamed_setting_is_refused_with_its_present_name() {
        let error = |text: &str| Settings::from_toml(text).unwrap_err().to_string();
        let lines = [
            ("allow_push_back = true", "allow_block = true"),
            ("log_bytes = 50_000_000_000", "retention_size = \"50000000000 B\""),
            ("log_days = 60", "history_age = \"60d\""),
            ("keep_alive_ms = 1500", "keep_alive = \"1500ms\""),
        ];
        let all = error(&lines.map(|(old, _)| old).join("\n"));
        for (old, present) in lines {
            assert!(error(old).ends_with(&format!("write {present}")) && all.contains(present), "{old}: {all}");
            Settings::from_toml(present).unwrap();
        }
        assert!(error("log_days = 'x'").ends_with("`log_days` is now called `history_age`"));
        for name in ["full_link", "slow_subscriber"] {
            assert!(error(&format!("{name} = 'push_back'")).contains(&format!("write {name} = \"block\"")), "{name}");
        }
    }

    #[test]
    fn sizes_and_durations_have_units() {
        let read = |text: &str| Settings::from_toml(text).unwrap();
        let (config, settings) = read("retention_size = '1 GiB'\nretention_age = '48h'\nkeep_alive = '1.5s'");
        assert_eq!((settings.log_bytes, settings.max_age().as_secs(), config.keep_alive_ms), (1 << 30, 172_800, 1_500));
        for name in ["link_control_bytes", "link_queue_bytes", "kept_bytes", "client_queue_bytes"] {
            assert_eq!(read(&format!("{name} = '2 MiB'")), read(&format!("{name} = 2097152")));
        }
        for text in ["retention_age = 7", "retention_age = '7'", "keep_alive = 500"] {
            assert!(Settings::from_toml(text).unwrap_err().to_string().contains("unit"), "{text}");
        }
        for (text, hours) in [("", 168), ("history_age = '9d'", 216), ("history_age = '9d'\nretention_age = '1d'", 24)]
        {
            assert_eq!(read(text).1.max_age(), Duration::from_hours(hours), "{text}");
        }
        let (_, settings) = Settings::from_toml("retention_age = '90m'\nhistory_age = '1h'").unwrap();
        assert_eq!(toml::from_str::<Settings>(&toml::to_string(&settings).unwrap()).unwrap(), settings);
    }

    #[test]
    fn errors_name_the_line() {
        for text in ["mesh = true\n\nname = 5\n", "name = 'hub'\n\nmes = true\n", "name = 'hub'\n\nname = 'hub'\n"] {
            let error = Settings::from_toml(text).unwrap_err().to_string();
            assert!(error.contains("line 3"), "{text}: {error}");
        }
    }

    #[test]
    fn errors_list_the_valid_values() {
        let error = |text| Settings::from_toml(text).unwrap_err().to_string();
        assert!(error("mes = true").trim_end().ends_with("unknown field `mes`; did you mean `mesh`?"));
        assert!(error("Memory-Limit = 1").trim_end().ends_with("did you mean `memory_limit`?"));
        assert!(error("colour = 1").trim_end().ends_with("unknown field `colour`"));
        assert!(error("slow_subscriber = 'drop-oldest'").contains("expected one of `drop_oldest`, "));
    }

    #[test]
    fn names_are_short_and_print_as_one_line() {
        let displayed = |name: &str| Settings { name: Some(name.into()), ..Settings::default() }.display_name();
        assert_eq!(displayed(" hub\n"), "hub");
        assert_eq!(displayed("a\u{1b}[2Jb\nc"), "a\u{fffd}[2Jb\u{fffd}c");
        assert_eq!(displayed(&"é".repeat(100)), "é".repeat(MAX_NAME_CHARS));
        assert_eq!(displayed(" "), Settings::default().display_name(), "the host's");
    }
}
