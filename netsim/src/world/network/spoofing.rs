//! Spoofing: messages under a broker's name that this broker never sent.

use crate::World;
use crate::world::network::link::{Connection, EndState};
use crate::world::network::signatures::{compute_mac, sign};
use enroute_broker::Input;
use enroute_types::{
    BrokerIncarnation, ControlBatch, Digest, Interest, InterestPart, LinkState, Message, Payload, Routed, RoutedBody,
    Scope, ScopeRecord, Version,
};
use enroute_wire::{seal_link_state, seal_scope};
use std::sync::Arc;

/// A sequence number above any that a broker reaches in one incarnation.
const FORGED_SEQUENCE: u64 = 1 << 40;

impl World {
    /// Makes `liar` spoof the broker `of`. It announces that `of` has no links, publishers or subscribers, and
    /// acknowledges all messages in its name. Each message is sent once unauthenticated and once with the liar's own
    /// signature or MAC.
    pub fn lie(&mut self, liar: usize, of: usize) {
        if !self.settings.signed {
            self.oracle.disturb();
            self.oracle.forged = true;
        }
        self.trace(liar, &"lies");
        let mut links = self.net.ends_of(liar);
        links.retain(|(number, side)| {
            let connection = &self.net.connections[number];
            !self.net.edges[connection.edge].uplink && connection.ends[*side].state == EndState::Up
        });
        let lies: Vec<Message> =
            self.forged_records(liar, of).into_iter().chain(self.forged_messages(liar, of)).collect();
        for (number, side) in links {
            for lie in &lies {
                self.send(liar, Connection::link(number, side), lie.clone());
            }
        }
    }

    fn forged_records(&self, liar: usize, of: usize) -> Vec<Message> {
        let version = Version { incarnation: self.hosts[of].incarnation, sequence: FORGED_SEQUENCE };
        let (links, scope) = self.empty_records(of, version);
        let sign = |words: &[u8]| sign(&self.hosts[liar].peer_id, words);
        let signed = [
            seal_link_state(&links, sign).map(|record| Message::LinkState(record.into())),
            seal_scope(&scope, &self.hosts[of].peer_id, sign).map(|record| Message::Scope(record.into())),
        ];
        let unsigned = [Message::LinkState(links.into()), Message::Scope(scope.into())];
        signed.into_iter().flatten().chain(unsigned).collect()
    }

    fn forged_messages(&self, liar: usize, of: usize) -> Vec<Message> {
        let life =
            |host: usize| BrokerIncarnation { broker: self.hosts[host].id, incarnation: self.hosts[host].incarnation };
        let part = InterestPart {
            version: FORGED_SEQUENCE,
            whole: true,
            added: vec![],
            removed: vec![],
            last: true,
            digest: Digest::default(),
        };
        // Scopes and channels are numbered from 1.
        let nothing = |number| RoutedBody::Data {
            epoch: FORGED_SEQUENCE,
            sequence: number,
            payload: Payload::Interest(Interest::new(number, part.clone())),
        };
        let taken = |epoch| RoutedBody::Ack { epoch, received: u64::MAX };
        let bodies: Vec<RoutedBody> = (1..=3).map(nothing).chain((1..=3).map(taken)).collect();
        let deceived = (0..self.hosts.len()).filter(|&host| host != of && host != liar && !self.net.is_leaf(host));
        let batch = deceived.flat_map(|host| {
            let routed = |body: &RoutedBody| {
                let routed =
                    Routed { source: life(of), destination: life(host), passed: 0, body: body.clone(), mac: None };
                let mac = Some(compute_mac(&routed, self.hosts[liar].id, self.hosts[host].id));
                [Routed { mac, ..routed.clone() }, routed]
            };
            bodies.iter().flat_map(routed).collect::<Vec<_>>()
        });
        batch.map(|routed| Message::Routed(ControlBatch(vec![routed]))).collect()
    }

    /// The records of a broker without links and publishers.
    fn empty_records(&self, of: usize, version: Version) -> (LinkState, ScopeRecord) {
        let (origin, peer_id) = (self.hosts[of].id, self.hosts[of].peer_id.clone());
        let links = LinkState {
            origin,
            peer_id,
            start_nonce: enroute_types::start_nonce(1),
            version,
            starting: false,
            addresses: Vec::new(),
            links: Vec::new(),
            invitation: None,
            letter_key: None,
            seal: None,
        };
        (links, ScopeRecord { origin, version, scope: Scope::Nobody, seal: None })
    }

    /// Sends both ends of a link a forged incarnation of a broker, `later_ms` after its current one, without links and
    /// publishers.
    pub fn forge_life(&mut self, link: usize, of: usize, later_ms: u64) {
        self.oracle.disturb();
        self.oracle.forged = true;
        self.trace_link(link, &"hears a forged record");
        let named = &self.hosts[of];
        let version = Version { incarnation: named.incarnation.saturating_add(later_ms), sequence: 1 };
        let (record, scope) = self.empty_records(of, version);
        let messages = [Message::LinkState(Arc::new(record)), Message::Scope(Arc::new(scope))];
        let open = self.net.connections.iter().filter(|(_, connection)| connection.edge == link);
        let ends =
            open.flat_map(|(&number, connection)| [0, 1].map(|side| (number, side, connection.ends[side].state)));
        let up: Vec<_> = ends.filter(|&(.., state)| state == EndState::Up).collect();
        for (number, side, _) in up {
            for message in messages.clone() {
                let host = self.net.edges[link].hosts[side];
                self.feed(host, Input::Message { link: Connection::link(number, side), message });
            }
        }
    }
}
