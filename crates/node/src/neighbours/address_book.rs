//! The brokers that this one remembers across restarts. They are stored in the data directory as one address per line,
//! each ending in the peer id.

use crate::neighbours::peers::peer_id_in;
use enroute_types::MAX_ADDRESSES;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(crate) const FILE: &str = "members";
const MAX_MEMBERS: usize = 64;

/// Peers and their addresses, without the peer ids at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressBook(BTreeMap<PeerId, Vec<Multiaddr>>);

impl AddressBook {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PeerId, &[Multiaddr])> {
        self.0.iter().map(|(peer, addresses)| (peer, addresses.as_slice()))
    }

    /// All addresses, each ending in its peer id.
    pub(super) fn addresses(&self) -> impl Iterator<Item = Multiaddr> {
        self.iter().flat_map(|(peer, addresses)| addresses.iter().map(|it| it.clone().with(Protocol::P2p(*peer))))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, peer: &PeerId) -> bool {
        self.0.contains_key(peer)
    }

    pub(crate) fn retain(&mut self, wanted: impl Fn(&PeerId) -> bool) {
        self.0.retain(|peer, _| wanted(peer));
    }

    /// Records the reachable members, which are given in order of preference, with their announced addresses. An
    /// unreachable member stays unless its slot is needed. Returns whether anything changed.
    pub(crate) fn update(&mut self, reachable: Vec<(PeerId, Vec<Multiaddr>)>) -> bool {
        let mut changed = false;
        let within: BTreeSet<PeerId> = reachable.iter().map(|(peer, _)| *peer).collect();
        let away: Vec<PeerId> = self.0.keys().copied().filter(|peer| !within.contains(peer)).collect();
        let mut away = away.into_iter();
        for (peer, addresses) in reachable {
            if !self.0.contains_key(&peer) && self.0.len() >= MAX_MEMBERS {
                let Some(old) = away.next() else { continue };
                self.0.remove(&old);
            }
            if self.0.get(&peer) != Some(&addresses) {
                self.0.insert(peer, addresses);
                changed = true;
            }
        }
        changed
    }

    /// Reads the text of a file. Invalid lines are skipped with a warning.
    pub(super) fn read(file: &str, text: &str) -> AddressBook {
        let (members, bad) = AddressBook::parse(text);
        if bad > 0 {
            tracing::warn!(file, lines = bad, "ignoring lines that are not valid broker addresses");
        }
        members
    }

    /// Returns the members and the number of invalid lines.
    pub(super) fn parse(text: &str) -> (AddressBook, usize) {
        let mut members = AddressBook::default();
        let mut bad = 0;
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let address = line.trim().parse::<Multiaddr>().ok();
            let peer = address.as_ref().and_then(peer_id_in);
            let (Some(peer), Some(address)) = (peer, address.and_then(|address| usable(&address, peer?))) else {
                bad += 1;
                continue;
            };
            let full = members.0.len() >= MAX_MEMBERS && !members.0.contains_key(&peer);
            let addresses = if full { continue } else { members.0.entry(peer).or_default() };
            if addresses.len() < MAX_ADDRESSES && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        (members, bad)
    }

    /// The content of the file.
    pub(crate) fn to_text(&self) -> String {
        self.addresses().map(|address| format!("{address}\n")).collect()
    }
}

/// The dialable addresses among those that a member announces.
pub(crate) fn usable_addresses(announced: &[String], peer: PeerId) -> Vec<Multiaddr> {
    let parsed = announced.iter().filter_map(|address| usable(&address.parse().ok()?, peer));
    parsed.take(MAX_ADDRESSES).collect()
}

/// The range within which an address is meaningful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressScope {
    /// Loopback and link-local addresses.
    Machine,
    /// Private networks.
    Network,
    Global,
}

impl AddressScope {
    pub(crate) fn of(address: &Multiaddr) -> AddressScope {
        let ip = match address.iter().next() {
            Some(Protocol::Ip4(ip)) => IpAddr::from(ip),
            Some(Protocol::Ip6(ip)) => IpAddr::from(ip).to_canonical(),
            _ => return AddressScope::Global,
        };
        let (is_near, is_private) = match ip {
            IpAddr::V4(ip) => {
                // 100.64.0.0/10 is the shared address space of carrier-grade NAT (RFC 6598).
                let is_shared = ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
                (ip.is_loopback() || ip.is_link_local(), ip.is_private() || is_shared)
            }
            IpAddr::V6(ip) => (ip.is_loopback() || ip.is_unicast_link_local(), ip.is_unique_local()),
        };
        match (is_near, is_private) {
            (true, _) => AddressScope::Machine,
            (false, true) => AddressScope::Network,
            (false, false) => AddressScope::Global,
        }
    }
}

/// Whether only the machine itself can connect to an address.
pub(super) fn is_loopback(address: &Multiaddr) -> bool {
    AddressScope::of(address) == AddressScope::Machine
}

/// Strips the peer id from an address. Returns `None` if the address names another peer or cannot be dialled.
fn usable(address: &Multiaddr, peer: PeerId) -> Option<Multiaddr> {
    let mut bare = address.clone();
    if let Some(named) = peer_id_in(address) {
        bare.pop();
        if named != peer {
            return None;
        }
    }
    let host = match bare.iter().next()? {
        Protocol::Ip4(ip) => !ip.is_unspecified(),
        Protocol::Ip6(ip) => !ip.is_unspecified(),
        Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) => true,
        _ => false,
    };
    let port = match bare.iter().nth(1)? {
        Protocol::Tcp(port) | Protocol::Udp(port) => port != 0,
        _ => false,
    };
    (host && port).then_some(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses<'a>(members: &'a AddressBook, peer: &PeerId) -> Option<&'a [Multiaddr]> {
        members.0.get(peer).map(Vec::as_slice)
    }

    fn address(port: u16) -> Multiaddr {
        format!("/ip4/192.0.2.1/tcp/{port}").parse().unwrap()
    }

    fn members(from: u16, count: u16) -> Vec<(PeerId, Vec<Multiaddr>)> {
        (from..from + count).map(|port| (PeerId::random(), vec![address(port), address(port + 1)])).collect()
    }

    #[test]
    fn the_file_round_trips() {
        let mut remembered = AddressBook::default();
        assert!(remembered.update(members(1, 10)));
        assert_eq!(AddressBook::parse(&remembered.to_text()), (remembered, 0));
        assert_eq!(AddressBook::parse(""), (AddressBook::default(), 0));
    }

    #[test]
    fn bad_lines_are_counted_and_left_out() {
        let peer = PeerId::random();
        let good = format!("/ip4/192.0.2.1/tcp/1/p2p/{peer}\n");
        for bad in [
            "nonsense",
            "/ip4/192.0.2.1/tcp/1",
            "/ip4/0.0.0.0/tcp/1/p2p/PEER",
            "/ip4/1.2.3.4/tcp/0/p2p/PEER",
            "/p2p/PEER",
            "/memory/7/p2p/PEER",
            "\u{fffd}\0",
        ] {
            let text = format!("{good}{}\n\n{good}", bad.replace("PEER", &peer.to_string()));
            let (read, count) = AddressBook::parse(&text);
            assert_eq!((addresses(&read, &peer), count), (Some(&[address(1)][..]), 1), "{bad}");
        }
    }

    #[test]
    fn a_full_address_book_evicts_unreachable_members() {
        let mut remembered = AddressBook::default();
        let first = members(1, MAX_MEMBERS as u16);
        remembered.update(first.clone());
        let second = members(1_000, 10);
        remembered.update([first.clone(), second.clone()].concat());
        assert!(first.iter().all(|(peer, announced)| addresses(&remembered, peer) == Some(announced)));
        remembered.update([first[5..].to_vec(), second.clone()].concat());
        assert_eq!(remembered.iter().count(), MAX_MEMBERS);
        assert!(first[5..].iter().all(|(peer, _)| addresses(&remembered, peer).is_some()), "those within reach stay");
        assert!(
            second[..5].iter().all(|(peer, _)| addresses(&remembered, peer).is_some()),
            "the first of the new ones"
        );
        let many: String = members(1, 500).iter().map(|(peer, _)| format!("{}/p2p/{peer}\n", address(9))).collect();
        assert_eq!(AddressBook::parse(&many).0.iter().count(), MAX_MEMBERS);
    }

    #[test]
    fn a_members_new_address_replaces_the_old_one() {
        let mut remembered = AddressBook::default();
        let mut one = members(1, 1);
        remembered.update(one.clone());
        one[0].1 = vec![address(77)];
        remembered.update(one.clone());
        assert_eq!(addresses(&remembered, &one[0].0), Some(&[address(77)][..]));
        remembered.update(Vec::new());
        assert_eq!(addresses(&remembered, &one[0].0), Some(&[address(77)][..]), "an absent member may return");
    }

    #[test]
    fn addresses_are_classified_by_scope() {
        for (host, scope) in [
            ("/ip4/127.0.0.1", AddressScope::Machine),
            ("/ip4/169.254.7.7", AddressScope::Machine),
            ("/ip6/::ffff:127.0.0.1", AddressScope::Machine),
            ("/ip6/fe80::1", AddressScope::Machine),
            ("/ip4/10.0.0.1", AddressScope::Network),
            ("/ip4/100.64.0.1", AddressScope::Network),
            ("/ip6/fd00::1", AddressScope::Network),
            ("/ip4/100.1.0.1", AddressScope::Global),
            ("/ip6/2001:db8::1", AddressScope::Global),
            ("/dns/broker.example.org", AddressScope::Global),
        ] {
            assert_eq!(AddressScope::of(&host.parse().unwrap()), scope, "{host}");
        }
    }

    #[test]
    fn all_addresses_that_a_member_can_announce_are_kept() {
        let peer = PeerId::random();
        let all: Vec<Multiaddr> = (1..=MAX_ADDRESSES as u16).map(address).collect();
        assert_eq!(usable_addresses(&Vec::from_iter(all.iter().map(ToString::to_string)), peer), all);
        let mut remembered = AddressBook::default();
        remembered.update(vec![(peer, all)]);
        assert_eq!(AddressBook::parse(&remembered.to_text()), (remembered, 0));
    }

    #[test]
    fn announced_addresses_are_validated() {
        let peer = PeerId::random();
        let announced = [
            format!("/ip4/192.0.2.1/tcp/1/p2p/{peer}"),
            format!("/ip4/192.0.2.1/tcp/2/p2p/{}", PeerId::random()),
            "/dns4/broker.example.org/tcp/3".into(),
            "nonsense".into(),
            "/ip6/::/tcp/4".into(),
            "/ip4/192.0.2.1/udp/5/quic-v1".into(),
        ];
        let expected = ["/ip4/192.0.2.1/tcp/1", "/dns4/broker.example.org/tcp/3", "/ip4/192.0.2.1/udp/5/quic-v1"];
        assert_eq!(usable_addresses(&announced, peer), expected.map(|address| address.parse().unwrap()));
    }
}
