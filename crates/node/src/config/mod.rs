//! The configuration of a node.

pub(crate) mod file;
pub(crate) mod links;
pub(crate) mod memory_limit;
mod parse;
pub(crate) mod peers;
pub(crate) mod settings;
pub(crate) mod validator;

pub(crate) use enroute_client_core::units;

use crate::{NodeError, Settings};
use enroute_broker::{Budget, MergingConfig};
use enroute_client_core::SlowSubscriber;
use enroute_link::keep_alive::{self, DEFAULT_KEEP_ALIVE_MS, KEEP_ALIVE_MS, KeepAlive, LONG_KEEP_ALIVE};
use enroute_transport::{AddressError, check_address, parse_address};
use enroute_types::Role;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A set of defaults for the kind of network that a broker's links use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LinkProfile {
    /// Detect a failure within seconds.
    #[default]
    Standard,
    /// Send few bytes and tolerate pauses, as a cellular or satellite uplink requires: a keep-alive interval of 60 s,
    /// and compression.
    Metered,
}

impl LinkProfile {
    /// The keep-alive interval of a configuration with this profile, which replaces only the default.
    pub(crate) fn keep_alive_ms(self, config: &NodeConfig) -> u64 {
        match self {
            LinkProfile::Metered => keep_alive::metered_ms(config.keep_alive_ms),
            LinkProfile::Standard => config.keep_alive_ms,
        }
    }
}

/// The policy for a link whose event queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FullLink {
    /// Drop and count new events, so that a slow link does not affect other links and clients.
    Drop,
    /// Apply backpressure to the publishers and neighbours that send the events, which also slows their other traffic.
    /// A file calls it `block`.
    #[serde(rename = "block")]
    PushBack,
}

/// The configuration of a node. Further settings are in [`Settings`].
///
/// In a TOML file every field is optional, and sizes may have a unit, as in `"64 MiB"`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The addresses on which brokers and clients are accepted, such as `0.0.0.0:7440` or `/ip4/0.0.0.0/tcp/7440`.
    /// Default: none, so the node only dials.
    #[serde(deserialize_with = "parse::listen")]
    pub listen: Vec<Multiaddr>,
    /// Further addresses to announce to other brokers, such as a forwarded port or a DNS name. Default: none.
    #[serde(deserialize_with = "parse::addresses")]
    pub announce: Vec<Multiaddr>,
    /// The brokers to keep a link to. One is enough to join its network. An address that ends in `/p2p/ID` accepts
    /// only that peer. Default: none.
    #[serde(deserialize_with = "parse::addresses")]
    pub peers: Vec<Multiaddr>,
    /// Whether the broker manages its links itself: it opens links to other brokers of the network, closes spare ones
    /// that are not configured, and refuses new ones at `max_links`. Otherwise it has links only to `peers` and to
    /// brokers that dial it. A leaf broker ignores this. Default: true.
    pub mesh: bool,
    /// The number of links to core brokers that the broker tries to reach. Default: 3.
    pub min_links: usize,
    /// The limit of links to core brokers. Configured links and links that are the only path may exceed it. Links to
    /// other regions, and those of brokers that cannot choose another, do not count. Default: 8.
    pub max_links: usize,
    /// Makes this a leaf broker, and lists its possible parents, which are core or leaf brokers. It connects to the
    /// first that accepts it, and fails over to the next. Default: none, which makes a core broker.
    #[serde(deserialize_with = "parse::addresses")]
    pub leaf: Vec<Multiaddr>,
    /// The directory for the broker's key and all other persistent state. Default: none, so each start has a new key.
    pub data_dir: Option<PathBuf>,
    /// The allow-list: the peer ids of the brokers that may join, in addition to those that `peers` or `leaf` names.
    /// Default: empty, which admits any broker unless [`Settings::restore_membership`] finds a stored list.
    #[serde(deserialize_with = "parse::peer_ids")]
    pub allow: Vec<PeerId>,
    /// The heartbeat interval of an idle link, in milliseconds. A link that is silent for three intervals is closed.
    /// A leaf's longer interval also applies at its parent's end. A file calls it `keep_alive`, with a unit.
    /// Default: 1000.
    #[serde(
        rename = "keep_alive",
        deserialize_with = "units::milliseconds",
        serialize_with = "parse::write_milliseconds"
    )]
    pub keep_alive_ms: u64,
    /// The size limit of a link's queue of control messages. An overflow resets the link. Default: 64 MiB.
    #[serde(deserialize_with = "units::size")]
    pub link_control_bytes: usize,
    /// The most events in a link's queue. Default: 65,536.
    pub link_queue_events: usize,
    /// The size limit of a link's event queue. Default: 64 MiB.
    #[serde(deserialize_with = "units::size")]
    pub link_queue_bytes: usize,
    /// The policy for a full link queue: `drop`, or `block` for at most a second at a time. Default: `drop`.
    pub full_link: FullLink,
    /// The most events in the offline buffer of a leaf broker, which drops the oldest when it is full. Default: 65,536.
    pub kept_events: usize,
    /// The size limit of the offline buffer. Default: 16 MiB.
    #[serde(deserialize_with = "units::size")]
    pub kept_bytes: usize,
    /// Whether filters that differ in one attribute are announced to other brokers as one equivalent filter. Default:
    /// false.
    pub merge: bool,
    /// The number of announced filters above which the broker also merges filters inexactly. It then receives some
    /// events that no subscriber wants. Default: no inexact merging.
    pub merge_filters: Option<usize>,
    /// The highest false-positive rate of inexact merging, from 0 to 1, as a share of the events that this broker sees.
    /// The broker announces more filters rather than exceed it. Default: 0.01.
    pub merge_false_interest: f64,
    /// The most events in a client's queue. Default: 65,536.
    pub client_queue_events: usize,
    /// The size limit of a client's queue. Default: 64 MiB.
    #[serde(deserialize_with = "units::size")]
    pub client_queue_bytes: usize,
    /// The policy for a full client queue, unless the client chooses another: `drop_oldest`, `drop_newest`,
    /// `disconnect` or `block`. Default: `drop_oldest`.
    #[serde(with = "parse::SlowSubscriberNames")]
    pub slow_subscriber: SlowSubscriber,
}

impl Default for NodeConfig {
    fn default() -> NodeConfig {
        NodeConfig {
            listen: Vec::new(),
            announce: Vec::new(),
            peers: Vec::new(),
            mesh: true,
            min_links: 3,
            max_links: 8,
            leaf: Vec::new(),
            data_dir: None,
            allow: Vec::new(),
            keep_alive_ms: DEFAULT_KEEP_ALIVE_MS,
            link_control_bytes: 64 << 20,
            link_queue_events: 65_536,
            link_queue_bytes: 64 << 20,
            full_link: FullLink::Drop,
            kept_events: 65_536,
            kept_bytes: 16 << 20,
            merge: false,
            merge_filters: None,
            merge_false_interest: 0.01,
            client_queue_events: 65_536,
            client_queue_bytes: 64 << 20,
            slow_subscriber: SlowSubscriber::DropOldest,
        }
    }
}

impl NodeConfig {
    /// Parses a configuration file. Use [`Settings::from_toml`] to get its other settings too.
    ///
    /// # Errors
    /// [`NodeError::Config`] with the location of an unknown field, a wrong type or a value out of range.
    pub fn from_toml(text: &str) -> Result<NodeConfig, NodeError> {
        Settings::from_toml(text).map(|(config, _)| config)
    }

    /// Parses an address for [`NodeConfig::listen`], where `localhost` means the loopback address.
    ///
    /// # Errors
    /// As [`parse_address`].
    pub fn parse_listen(text: &str) -> Result<Multiaddr, AddressError> {
        let address = parse_address(text)?;
        let is_own = |host: &str| host.eq_ignore_ascii_case("localhost");
        let parts = address.iter().map(|part| match part {
            Protocol::Dns(host) | Protocol::Dns4(host) if is_own(&host) => Protocol::Ip4(Ipv4Addr::LOCALHOST),
            Protocol::Dns6(host) if is_own(&host) => Protocol::Ip6(Ipv6Addr::LOCALHOST),
            other => other,
        });
        Ok(parts.collect())
    }

    /// Checks that all values are in range and all addresses are usable.
    ///
    /// # Errors
    /// [`NodeError::Config`] with a hint.
    pub fn check(&self) -> Result<(), NodeError> {
        self.check_addresses()?;
        self.data_dir.as_deref().map_or(Ok(()), check_data_dir)?;
        // A shorter interval would mistake a busy neighbour for a dead one. A longer one would outlast the core's
        // timeouts.
        if !KEEP_ALIVE_MS.contains(&self.keep_alive_ms) {
            return Err(NodeError::Config(format!(
                "keep_alive is {}ms, but must be from 50ms to 60s",
                self.keep_alive_ms
            )));
        }
        if !self.leaf.is_empty() && !self.peers.is_empty() {
            let text = "`leaf` and `peers` are both set, but a leaf broker has no peers: remove one of them";
            return Err(NodeError::Config(text.into()));
        }
        // The core accepts at most 1,000 links.
        if self.min_links < 1 || self.min_links > self.max_links || self.max_links > 1_000 {
            return Err(NodeError::Config(format!(
                "min_links is {} and max_links is {}, but 1 <= min_links <= max_links <= 1000 must hold",
                self.min_links, self.max_links
            )));
        }
        if !(0.0..=1.0).contains(&self.merge_false_interest) {
            let share = self.merge_false_interest;
            return Err(NodeError::Config(format!("merge_false_interest is {share}, but must be from 0 to 1")));
        }
        let bounds = [
            ("merge_filters", self.merge_filters.unwrap_or(1), 1),
            ("link_control_bytes", self.link_control_bytes, 2 << 20),
            ("link_queue_events", self.link_queue_events, 1),
            ("link_queue_bytes", self.link_queue_bytes, 1),
            ("client_queue_events", self.client_queue_events, 1),
            ("client_queue_bytes", self.client_queue_bytes, 1),
        ];
        for (name, value, least) in bounds {
            if value < least {
                return Err(NodeError::Config(format!("{name} is {value}, but must be at least {least}")));
            }
        }
        Ok(())
    }

    fn check_addresses(&self) -> Result<(), NodeError> {
        let refuse = |name: &str, reason: String| Err(NodeError::Config(format!("{name}: {reason}")));
        let lists =
            [("listen", &self.listen), ("announce", &self.announce), ("peers", &self.peers), ("leaf", &self.leaf)];
        for (name, address) in lists.iter().flat_map(|(name, list)| list.iter().map(move |address| (*name, address))) {
            check_address(address).or_else(|error| refuse(name, error.to_string()))?;
            let mut parts = address.iter();
            let host = parts.next();
            let port = parts
                .next()
                .and_then(|part| if let Protocol::Tcp(port) | Protocol::Udp(port) = part { Some(port) } else { None });
            match host {
                _ if name == "listen" && address.iter().any(|it| matches!(it, Protocol::Wss(_) | Protocol::Tls)) => {
                    let reason = "a broker does not terminate TLS for wss://: listen on ws://127.0.0.1:7441 behind a \
                                  reverse proxy, and put the proxy's address in `announce`";
                    return refuse(name, reason.into());
                }
                Some(Protocol::Dns(host) | Protocol::Dns4(host) | Protocol::Dns6(host)) if name == "listen" => {
                    let own = if host == "localhost" { "127.0.0.1" } else { "0.0.0.0" };
                    let port = port.unwrap_or_default();
                    let reason = format!("cannot listen on a host name: write {own}:{port} instead of '{address}'");
                    return refuse(name, reason);
                }
                _ if port == Some(0) && name != "listen" => {
                    let reason = format!("'{address}' has port 0, which cannot be dialled; the default port is 7440");
                    return refuse(name, reason);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The core's configuration for merging announced filters.
    pub(crate) fn merging(&self) -> MergingConfig {
        let false_interest = self.merge_false_interest;
        MergingConfig {
            perfect: self.merge,
            imperfect: self.merge_filters.map(|filters| Budget { filters, false_interest }),
        }
    }

    /// The intervals of a link. `wanted_ms` is the neighbour's own interval, or 0 if it sent none.
    pub(crate) fn keep_alive_with(&self, neighbour: Role, wanted_ms: u32) -> KeepAlive {
        let wanted = match wanted_ms {
            0 => self.keep_alive(),
            _ => Duration::from_millis(u64::from(wanted_ms).clamp(*KEEP_ALIVE_MS.start(), *KEEP_ALIVE_MS.end())),
        };
        KeepAlive::new(self.keep_alive(), wanted, neighbour == Role::Leaf)
    }

    /// Whether heartbeats are so rare that any other periodic traffic would cost more than they do.
    pub(crate) fn has_long_keep_alive(&self) -> bool {
        self.keep_alive() >= LONG_KEEP_ALIVE
    }

    /// The interval at which this broker expects heartbeats.
    pub(crate) fn keep_alive(&self) -> Duration {
        Duration::from_millis(self.keep_alive_ms)
    }
}

/// Rejects an empty path, a path through a file, and one that relies on shell expansion, which a file does not get.
fn check_data_dir(path: &Path) -> Result<(), NodeError> {
    let first = path.components().next().map(|part| part.as_os_str().to_string_lossy().into_owned());
    let reason = match first {
        None => "is empty: leave it out for a new identity at each start, or name a directory such as /var/lib/enroute"
            .to_owned(),
        Some(first) if first.starts_with(['~', '$', '%']) => {
            format!(
                "begins with '{first}', which only a shell expands: write the whole path, or ./{first} if that \
                 is the directory's name"
            )
        }
        Some(_) => match path.ancestors().find(|part| part.is_file()) {
            Some(file) => format!("is {}, and {} is a file: name a directory", path.display(), file.display()),
            None => return Ok(()),
        },
    };
    Err(NodeError::Config(format!("data_dir {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_empty_file_is_the_default() {
        assert_eq!(NodeConfig::from_toml("").unwrap(), NodeConfig::default());
    }

    #[test]
    fn the_file_round_trips() {
        let config = NodeConfig {
            listen: vec!["/ip4/127.0.0.1/tcp/7440".parse().unwrap()],
            allow: vec![PeerId::random()],
            data_dir: Some("/var/lib/enroute".into()),
            merge_filters: Some(500),
            slow_subscriber: SlowSubscriber::PushBack,
            ..NodeConfig::default()
        };
        let text = toml::to_string(&config).unwrap();
        assert!(text.contains("slow_subscriber = \"block\""), "{text}");
        assert_eq!(NodeConfig::from_toml(&text).unwrap(), config);
    }

    #[test]
    fn addresses_and_ids_may_be_written_as_people_type_them() {
        let id = "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";
        let text = format!("listen = ['0.0.0.0:7440']\npeers = ['broker:7440/p2p/{id}']\nallow = [' {id} ']");
        let config = NodeConfig::from_toml(&text).unwrap();
        assert_eq!(config.listen[0].to_string(), "/ip4/0.0.0.0/tcp/7440");
        assert_eq!(config.peers[0].to_string(), format!("/dns/broker/tcp/7440/p2p/{id}"));
        assert_eq!(config.allow[0].to_string(), id);
    }

    #[test]
    fn localhost_is_a_valid_listen_address() {
        assert_eq!(
            NodeConfig::from_toml("listen = ['localhost:1', 'LocalHost:2', '/dns6/localhost/tcp/3']").unwrap(),
            NodeConfig::from_toml("listen = ['127.0.0.1:1', '127.0.0.1:2', '[::1]:3']").unwrap()
        );
    }

    #[test]
    fn heartbeats_use_the_shorter_interval_unless_a_leaf_wants_a_longer_one() {
        for (own, role, wanted, intervals) in [
            (1_000, Role::Core, 30_000, [1_000, 1_000]),
            (30_000, Role::Core, 1_000, [30_000, 1_000]),
            (30_000, Role::Core, 0, [30_000, 30_000]),
            (1_000, Role::Core, 1, [1_000, 50]),
            (1_000, Role::Parent, 30_000, [1_000, 1_000]),
            (1_000, Role::Leaf, 30_000, [30_000, 30_000]),
            (1_000, Role::Leaf, u32::MAX, [60_000, 60_000]),
            (30_000, Role::Leaf, 1_000, [30_000, 1_000]),
        ] {
            let config = NodeConfig { keep_alive_ms: own, ..NodeConfig::default() };
            let [expected, heartbeat] = intervals.map(Duration::from_millis);
            assert_eq!(config.keep_alive_with(role, wanted), KeepAlive { expected, heartbeat }, "{own} and {wanted}");
        }
    }

    #[test]
    fn the_metered_profile_lengthens_only_the_default_keep_alive() {
        let keep_alive = |more: &str| NodeConfig::from_toml(&format!("link_profile = 'metered'\n{more}"));
        assert_eq!(keep_alive("").unwrap().keep_alive_ms, 60_000);
        assert_eq!(keep_alive("keep_alive = '20s'").unwrap().keep_alive_ms, 20_000);
        assert!(keep_alive("keep_alive = '1s'").unwrap_err().to_string().contains("remove `keep_alive`"));
    }

    #[test]
    fn a_single_address_needs_no_brackets() {
        let read = |value: &str| {
            let config = NodeConfig::from_toml(&format!("listen = {value}\npeers = {value}")).unwrap();
            (config.listen, config.peers)
        };
        assert_eq!(read("'127.0.0.1:7441'"), read("['127.0.0.1:7441']"));
    }

    #[test]
    fn errors_name_the_field() {
        for (text, word) in [
            ("lisen = []", "lisen"),
            ("listen = ['nonsense']", "listen"),
            ("keep_alive = '1ms'", "keep_alive is 1ms"),
            ("link_queue_events = 0", "link_queue_events"),
            ("slow_subscriber = 'explode'", "slow_subscriber"),
            ("leaf = ['/ip4/192.0.2.1/tcp/1']\npeers = ['/ip4/192.0.2.2/tcp/1']", "leaf"),
            ("full_link = 'explode'", "full_link"),
            ("min_links = 9", "min_links"),
            ("min_links = 0", "min_links"),
            ("max_links = 5000", "max_links"),
            ("announce = ['here']", "announce"),
            ("listen = ['127.0.0.1']", "127.0.0.1:7440"),
            ("listen = ['/ip4/127.0.0.1/udp/7440']", "/ip4/127.0.0.1/tcp/7440"),
            ("listen = ['broker.example.org:7441']", "0.0.0.0:7441"),
            ("peers = ['broker:0']", "port 0"),
            ("allow = ['961c9ac201fbaf8b']", "enroute key"),
            ("data_dir = ''", "/var/lib/enroute"),
            ("data_dir = '~/enroute'", "the whole path"),
            ("data_dir = '$HOME/enroute'", "the whole path"),
            ("merge_filters = 0", "merge_filters"),
            ("merge_false_interest = 1.5", "merge_false_interest"),
            ("merge_false_interest = nan", "merge_false_interest"),
        ] {
            let error = NodeConfig::from_toml(text).unwrap_err().to_string();
            assert!(error.contains(word), "{text}: {error}");
        }
    }
}
