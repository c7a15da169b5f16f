//! The identity, configuration and addresses of this broker.

mod own_invitation;

use crate::invitation::SignedInvitation;
use crate::releases::{OWN_RELEASE, PRODUCT};
use crate::{NodeConfig, Settings};
use enroute_broker::WatchId;
use enroute_filter::{Event, Limits};
use enroute_types::software::Software;
use enroute_types::{BrokerId, ClientId, LinkId, Placement, Role};
use enroute_wire::{BROKER_VERSIONS, Hello, ShortText};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use own_invitation::OwnInvitation;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// This broker, as its tasks and its peers know it.
pub(crate) struct LocalBroker {
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) placement: Placement,
    /// The software's name and version, followed by the broker's name.
    pub(crate) software: ShortText,
    pub(crate) broker: BrokerId,
    pub(crate) peer: PeerId,
    pub(crate) start_nonce: u64,
    /// A copy of the core's incarnation, which can increase at run time.
    pub(crate) incarnation: AtomicU64,
    /// The invitation that this broker presents to others.
    pub(crate) invitation: OwnInvitation,
    /// The limits on events and filters, which clients receive in the handshake.
    pub(crate) limits: Limits,
    /// A copy of [`Broker::can_archive`](enroute_broker::Broker::can_archive).
    pub(crate) can_archive: watch::Sender<Option<bool>>,
    addresses: Mutex<Vec<Multiaddr>>,
    numbers: AtomicU64,
}

impl LocalBroker {
    pub(crate) fn new(
        config: NodeConfig,
        settings: Settings,
        limits: Limits,
        peer: PeerId,
        invitation: Option<SignedInvitation>,
        incarnation: u64,
        start_nonce: u64,
    ) -> LocalBroker {
        let product = format!("{PRODUCT} {OWN_RELEASE}");
        LocalBroker {
            software: ShortText::clip(Software::broker(&product, &settings.display_name()).to_string()),
            placement: settings.placement(&config),
            config,
            settings,
            broker: BrokerId::of_peer(&peer.to_string()),
            peer,
            start_nonce,
            incarnation: AtomicU64::new(incarnation),
            invitation: OwnInvitation::new(invitation),
            limits,
            can_archive: watch::Sender::new(None),
            addresses: Mutex::default(),
            numbers: AtomicU64::new(0),
        }
    }

    /// Returns a unique number for a link, a client, a dial or a watch.
    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn next_link(&self) -> LinkId {
        LinkId(self.next_number())
    }

    pub(crate) fn next_client(&self) -> ClientId {
        ClientId(self.next_number())
    }

    /// No client that has connected so far has a higher id than this.
    pub(crate) fn newest_client(&self) -> ClientId {
        ClientId(self.numbers.load(Ordering::Relaxed))
    }

    pub(crate) fn next_watch(&self) -> WatchId {
        WatchId(self.next_number())
    }

    pub(crate) fn next_dial(&self) -> u64 {
        self.next_number()
    }

    /// This broker's hello for a link.
    pub(crate) fn hello(&self, dialled_by: BrokerId, dial: u64, role: Role, spare: bool) -> Hello {
        Hello {
            versions: BROKER_VERSIONS,
            broker: self.broker,
            incarnation: self.incarnation.load(Ordering::Acquire),
            start_nonce: self.start_nonce,
            dialled_by,
            dial,
            software: self.software.clone(),
            role,
            spare,
            keep_alive_ms: u32::try_from(self.config.keep_alive_ms).unwrap_or(u32::MAX),
            invitation: self.invitation.bytes(),
        }
    }

    /// Whether this is a leaf broker.
    pub(crate) fn is_leaf(&self) -> bool {
        !self.config.leaf.is_empty()
    }

    /// Whether this is a hub that publishes the states of its sites, and passes orders on.
    pub(crate) fn controls_sites(&self) -> bool {
        self.settings.site_reports && self.invitation.get().is_some_and(|it| it.is_for_hub())
    }

    /// Whether an event can never leave this broker although its publisher may expect that.
    pub(crate) fn strands(&self, event: &Event) -> bool {
        !self.settings.keep_forbidden_local && self.invitation.forbids(event)
    }

    /// The warning for an event that this broker [strands](LocalBroker::strands).
    pub(crate) fn stranding_warning(&self) -> String {
        let permitted = self.invitation.get().and_then(|it| it.publish).map(|it| it.to_string()).unwrap_or_default();
        format!("the event can never leave this broker, whose invitation lets it publish only events with {permitted}")
    }

    /// Addresses at which the node listens, with its peer id.
    pub(crate) fn addresses(&self) -> Vec<Multiaddr> {
        self.addresses.lock().clone()
    }

    /// Records a listen address, with the peer id appended.
    pub(crate) fn add_address(&self, address: Multiaddr) {
        let address = self.with_own_id(address);
        let mut addresses = self.addresses.lock();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    /// Removes a listen address that ends in the peer id.
    pub(crate) fn remove_address(&self, address: &Multiaddr) {
        self.addresses.lock().retain(|other| other != address);
    }

    /// Appends this node's peer id to an address that has none.
    pub(crate) fn with_own_id(&self, address: Multiaddr) -> Multiaddr {
        address.with_p2p(self.peer).unwrap_or_else(|address| address)
    }

    /// The addresses to announce to other brokers, with the peer id.
    pub(crate) fn announced_addresses(&self) -> Vec<String> {
        let announced = self.config.announce.iter().map(|address| self.with_own_id(address.clone())).collect();
        announceable(announced, self.addresses()).iter().map(ToString::to_string).collect()
    }
}

/// A broker's label for logs and the status: its name and id, or only its id if it sent no name.
pub(crate) fn broker_label(broker: BrokerId, software: &str) -> String {
    match Software::parse_broker(software).name {
        Some(name) if !name.is_empty() => format!("{name} ({broker})"),
        _ => broker.to_string(),
    }
}

/// The configured addresses, followed by the listen addresses that other machines can use. Loopback addresses are
/// announced only if there are no others, for brokers on one machine.
fn announceable(mut announced: Vec<Multiaddr>, listening: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let (on_this_machine, elsewhere): (Vec<_>, Vec<_>) = listening.into_iter().partition(is_loopback);
    let usable = elsewhere.into_iter().filter(|address| !is_link_local(address));
    for address in usable {
        if !announced.contains(&address) {
            announced.push(address);
        }
    }
    if announced.is_empty() { on_this_machine } else { announced }
}

fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        Some(_) | None => false,
    }
}

/// A link-local address can be dialled only together with the name of the dialler's interface.
fn is_link_local(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Ip6(ip)) if ip.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brokers_label_includes_its_name() {
        let broker_label = |software| broker_label(BrokerId(0xab), software);
        assert_eq!(broker_label("enroute-node 0.2.0 on hub on the hill"), "hub on the hill (00000000000000ab)");
        for unnamed in ["enroute-node 0.2.0", "enroute-node 0.2.0 on ", ""] {
            assert_eq!(broker_label(unnamed), "00000000000000ab");
        }
    }

    #[test]
    fn loopback_is_announced_only_as_a_last_resort() {
        let [loopback, loopback6] = ["/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1"];
        let [network, link_local, name] = ["/ip4/192.0.2.1/tcp/1", "/ip6/fe80::1/tcp/1", "/dns4/example.org/tcp/1"];
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<Multiaddr>>();
        for (announced, listening, expected) in [
            (vec![], vec![loopback, loopback6], vec![loopback, loopback6]),
            (vec![], vec![loopback, network, link_local, loopback6], vec![network]),
            (vec![name], vec![loopback, network], vec![name, network]),
            (vec![name], vec![loopback], vec![name]),
            (vec![], vec![loopback, link_local], vec![loopback]),
            (vec![], vec![], vec![]),
        ] {
            assert_eq!(
                announceable(parse(&announced), parse(&listening)),
                parse(&expected),
                "{announced:?} {listening:?}"
            );
        }
    }
}
