//! Circuits, which connect a broker to a lock or to a session's home.
//!
//! Every broker on a circuit's path remembers its two neighbours on it. If the channel to either ends, that broker ends
//! the circuit towards the other, so both ends learn of a failure anywhere in between. A circuit within one broker
//! works in the same way, through the inbox.

use super::site::stays_at_site;
use super::{Layers, PeerKind, Sessions};
use crate::envelope::session::{CircuitId, Request, Response, SessionMessage, Target};
use crate::overlay::interest::Network;
use crate::{BrokerId, Refusal, RejectionKind};

/// The most circuits through one broker.
const MAX_CIRCUITS: usize = 2_000_000;

/// A broker's neighbours on a circuit. At an end of the circuit, the neighbour is the broker itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circuit {
    towards_opener: BrokerId,
    towards_target: BrokerId,
}

pub(super) fn home_unreachable() -> Refusal {
    RejectionKind::HomeUnreachable.refusal("the broker that stores the session is unreachable")
}

impl Sessions {
    /// Sends a message from an end of a circuit that is at this broker.
    pub(super) fn post(&mut self, message: SessionMessage, net: &Network) {
        self.inbox.push_back((net.cx.identity.id, message));
    }

    pub(super) fn open_circuit(&mut self, target: Target, net: &Network) -> CircuitId {
        self.last_circuit += 1;
        let circuit = CircuitId { opener: net.cx.identity.id, number: net.cx.own_position(self.last_circuit) };
        self.post(SessionMessage::Open(circuit, Box::new(target)), net);
        circuit
    }

    pub(super) fn respond(&mut self, circuit: CircuitId, response: Response, net: &Network) {
        self.post(SessionMessage::Response(circuit, response), net);
    }

    pub(super) fn close(&mut self, circuit: CircuitId, reason: Refusal, net: &Network) {
        self.post(SessionMessage::Close(circuit, Box::new(reason)), net);
    }

    pub(super) fn on_open(&mut self, from: BrokerId, id: CircuitId, target: Target, lower: &mut Layers) {
        let own = lower.net.cx.identity.id;
        let towards = |home, name: &str| {
            let next = if home == own { Some(own) } else { self.next_hop(home).filter(|next| *next != from) };
            next.filter(|next| ![from, *next].iter().any(|peer| self.crosses_site_border(name, *peer, lower.net)))
        };
        let next = match &target {
            Target::Lock(name) if stays_at_site(name, &lower.net.cx) => Some(own),
            Target::Lock(_) => self.peers.responsive(PeerKind::Parent).next().or(Some(own)),
            Target::Session(opening) => towards(opening.home, &opening.name),
            Target::Merge(offer) => towards(offer.home, &offer.name),
        };
        // A circuit that is known here has run in a circle, while routes were changing.
        let Some(next) = next.filter(|_| !self.circuits.contains_key(&id) && self.circuits.len() < MAX_CIRCUITS) else {
            return self.pass_close(from, id, home_unreachable(), lower);
        };
        if matches!(target, Target::Merge(_)) && next != own && !self.peers.is_synced(next) {
            return self.pass_close(from, id, home_unreachable(), lower);
        }
        self.circuits.insert(id, Circuit { towards_opener: from, towards_target: next });
        match target {
            target if next != own => self.peers.send(next, &SessionMessage::Open(id, Box::new(target))),
            Target::Lock(name) => self.on_lock_request(id, name, lower),
            Target::Session(opening) => self.on_opening(id, *opening, lower),
            Target::Merge(offer) => self.on_offer(id, *offer, lower),
        }
    }

    pub(super) fn on_request(&mut self, from: BrokerId, id: CircuitId, request: Request, lower: &mut Layers) {
        let Some(circuit) = self.circuits.get(&id).filter(|it| it.towards_opener == from) else { return };
        match circuit.towards_target {
            next if next == lower.net.cx.identity.id => self.on_holder_request(id, request, lower),
            next => self.peers.send(next, &SessionMessage::Request(id, request)),
        }
    }

    pub(super) fn on_response(&mut self, from: BrokerId, id: CircuitId, response: Response, lower: &mut Layers) {
        let Some(circuit) = self.circuits.get(&id).filter(|it| it.towards_target == from) else { return };
        match circuit.towards_opener {
            next if next != lower.net.cx.identity.id => self.peers.send(next, &SessionMessage::Response(id, response)),
            _ if self.transfers.has_circuit(id) => self.on_transfer_response(id, response, lower),
            _ => self.on_target_response(id, response, lower),
        }
    }

    pub(super) fn on_hang_up(&mut self, from: BrokerId, id: CircuitId, lower: &mut Layers) {
        let Some(&circuit) = self.circuits.get(&id).filter(|it| it.towards_opener == from) else { return };
        self.circuits.remove(&id);
        if circuit.towards_target == lower.net.cx.identity.id {
            self.unlock(id, lower);
            self.on_holder_gone(id, lower);
        } else {
            self.peers.send(circuit.towards_target, &SessionMessage::HangUp(id));
        }
    }

    pub(super) fn on_close(&mut self, from: BrokerId, id: CircuitId, reason: Refusal, lower: &mut Layers) {
        let Some(&circuit) = self.circuits.get(&id).filter(|it| it.towards_target == from) else { return };
        self.circuits.remove(&id);
        self.pass_close(circuit.towards_opener, id, reason, lower);
    }

    fn pass_close(&mut self, to: BrokerId, id: CircuitId, reason: Refusal, lower: &mut Layers) {
        match to == lower.net.cx.identity.id {
            true if self.transfers.has_circuit(id) => self.on_transfer_closed(id, &reason, lower),
            true => self.on_circuit_closed(id, reason, lower.net),
            false => self.peers.send(to, &SessionMessage::Close(id, Box::new(reason))),
        }
    }

    pub(super) fn drop_circuits_through(&mut self, peer: BrokerId, lower: &mut Layers) {
        let through = self.circuits.iter().filter(|(_, it)| it.towards_opener == peer || it.towards_target == peer);
        for id in through.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.on_hang_up(peer, id, lower);
            self.on_close(peer, id, home_unreachable(), lower);
        }
    }
}
