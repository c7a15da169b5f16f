//! Gives the connections of a world their [wires](crate::wire), if the scenario has `links.compression`.

use super::Network;
use super::link::{Connection, Edge};
use crate::wire::{Channel, HANDSHAKE, INVITATION, Line, Sent, Sink, Terms, Wire};
use crate::world::SimEvent;
use crate::{Compression, World, seeded};
use enroute_broker::TrafficKind;
use enroute_link::keep_alive::{DEFAULT_KEEP_ALIVE_MS, KEEP_ALIVE_MS, KeepAlive, metered_ms};
use enroute_types::{Message, Time};
use std::time::Duration;

/// Further core links, and further leaves, share a compression context. So many contexts take 600 MiB.
const MAX_LINKS_WITH_CONTEXTS: usize = 1_000;

/// A real peer id and a real address are so much longer than simulated ones.
const PEER_ID_BYTES: u64 = 50;
const ADDRESS_BYTES: u64 = 15;
/// The sizes of a record's signature with its key, and of a MAC.
const SIGNATURE_BYTES: u64 = 96;
const MAC_BYTES: u64 = 18;

/// The scenario's settings for the brokers' transport.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Transport {
    pub(crate) compression: Option<Compression>,
    pub(crate) keep_alive_ms: Option<u64>,
}

impl Transport {
    /// Whether brokers notice a link that carries nothing.
    pub(crate) fn has_heartbeats(self) -> bool {
        self.compression.is_some() || self.keep_alive_ms.is_some()
    }
}

/// A connection's wire, and the time for which its timer is set.
#[derive(Debug)]
pub(crate) struct TimedWire {
    pub(crate) wire: Wire,
    wake_at: Option<Time>,
}

impl Network {
    /// Whether a link compresses with contexts of its own. In a large fleet, an even sample of the leaves does.
    pub(crate) fn has_own_contexts(&self, edge: usize) -> bool {
        match self.edges[edge] {
            Edge { uplink: true, hosts: [leaf, _], .. } => {
                leaf.is_multiple_of(self.leaves.len().div_ceil(MAX_LINKS_WITH_CONTEXTS))
            }
            _ => edge < MAX_LINKS_WITH_CONTEXTS,
        }
    }
}

impl World {
    /// A broker's own keep-alive interval.
    pub(crate) fn keep_alive_of(&self, host: usize) -> Duration {
        let configured = self.net.transport.keep_alive_ms.unwrap_or(DEFAULT_KEEP_ALIVE_MS);
        let configured = configured.clamp(*KEEP_ALIVE_MS.start(), *KEEP_ALIVE_MS.end());
        Duration::from_millis(if self.hosts[host].profile.metered { metered_ms(configured) } else { configured })
    }

    /// The intervals at one side of a link.
    pub(super) fn keep_alive_at(&self, edge: usize, side: usize) -> KeepAlive {
        let Edge { hosts, uplink, .. } = self.net.edges[edge];
        KeepAlive::new(self.keep_alive_of(hosts[side]), self.keep_alive_of(hosts[1 - side]), uplink && side == 1)
    }

    /// The bytes that a real broker's control message has beyond a simulated one. Real brokers always sign.
    pub(crate) fn omitted_bytes(&self, message: &Message) -> u64 {
        let unless_signed = |bytes| if self.settings.signed { 0 } else { bytes };
        match message {
            Message::LinkState(_) => PEER_ID_BYTES + ADDRESS_BYTES + unless_signed(SIGNATURE_BYTES),
            Message::Scope(_) => PEER_ID_BYTES + unless_signed(SIGNATURE_BYTES),
            Message::Routed(batch) => unless_signed(batch.0.len() as u64 * MAC_BYTES),
            Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::Leaf(_) => 0,
        }
    }

    fn line(&self, edge: usize) -> Line {
        let Edge { delay, bandwidth, loss, impairments, .. } = self.net.edges[edge];
        Line {
            delay_us: impairments.delay.map(|more| delay.saturating_add(more)),
            jitter_us: self.settings.link.jitter_us,
            bandwidth: impairments.bandwidth.or(bandwidth),
            loss,
            stalled_until: impairments.stalled_until,
        }
    }

    /// Creates the wire of the next connection, and counts its handshake.
    pub(crate) fn new_wire(&mut self, edge: usize, dialler: usize, up_at: Time) -> Option<Box<TimedWire>> {
        let is_metered = |host: &usize| self.hosts[*host].profile.metered;
        let compression = match self.net.transport.compression? {
            Compression::Auto if self.net.edges[edge].hosts.iter().any(is_metered) => Compression::On,
            compression => compression,
        };
        let keep_alive = self.keep_alive_at(edge, 1);
        let terms = Terms { compression, has_own_contexts: self.net.has_own_contexts(edge), keep_alive, dialler };
        let mut handshake = HANDSHAKE;
        if self.settings.closed {
            handshake += INVITATION;
        }
        let time = handshake.at(self.line(edge).bandwidth).time;
        for side in 0..2 {
            self.metrics.count_traffic(edge, side, self.now, handshake, TrafficKind::Setup);
            self.metrics.change_usage(|usage| usage.count_handshake_time(edge, side, self.now, time));
        }
        let random = seeded(self.settings.seed, &format!("wire {}", self.net.next_connection));
        Some(Box::new(TimedWire { wire: Wire::new(terms, self.line(edge), up_at, random), wake_at: None }))
    }

    /// Acts on a connection's wire if it has one, sends the events that it writes, and sets its timer.
    pub(crate) fn drive_wire<T>(&mut self, number: u64, act: impl FnOnce(&mut Wire, Time, Sink<'_>) -> T) -> Option<T> {
        self.net.transport.compression?;
        let Connection { edge, broken, ends, wire, .. } = self.net.connections.get_mut(&number)?;
        let (TimedWire { wire, wake_at }, now) = (&mut **wire.as_mut()?, self.now);
        let result = act(wire, now, &mut |side, sent| match sent {
            Sent::Traffic(at, volume, kind) => self.metrics.count_traffic(*edge, side, at, volume, kind),
            Sent::SavedHeartbeat(at, volume) => {
                if let Some(usage) = &mut self.metrics.usage {
                    usage.count_upkeep(*edge, side, at, volume);
                }
            }
            Sent::Event { frame, queued_at, passage } => {
                self.metrics.count_wait((*edge, &self.net.edges[*edge]), side, &frame, queued_at..passage.start);
                let not_before = ends[1 - side].up_at.max(now);
                let at = ends[side].events.push(frame, passage, not_before);
                if broken.is_none() {
                    let (connection, channel) = (number, Channel::Events);
                    self.scheduler.push(at, SimEvent::Arrival { connection, side: 1 - side, channel, idle: false });
                }
            }
        });
        let due = wire.wake_at().map(|at| at.max(now));
        if let Some(at) = due.filter(|at| wake_at.is_none_or(|set| *at < set)) {
            *wake_at = Some(at);
            self.scheduler.push(at, SimEvent::Transmit { connection: number });
        }
        Some(result)
    }

    /// Handles the timer of a connection's wire.
    pub(crate) fn on_transmit(&mut self, number: u64) {
        let timed = self.net.connections.get_mut(&number).and_then(|it| it.wire.as_mut());
        if timed.is_some_and(|it| it.wake_at.take_if(|at| *at <= self.now).is_some()) {
            self.drive_wire(number, Wire::run_until);
        }
    }

    /// Passes a change of a link's impairments to its wires.
    pub(super) fn update_wires(&mut self, edge: usize) {
        let line = self.line(edge);
        let of_edge = self.net.connections_over(edge).filter(|(_, it)| it.wire.is_some());
        for number in Vec::from_iter(of_edge.map(|(number, _)| number)) {
            self.drive_wire(number, |wire, now, sink| wire.set_line(Some(line), now, sink));
        }
    }

    /// Counts the heartbeats of all wires up to now.
    pub(crate) fn catch_up_wires(&mut self) {
        for number in Vec::from_iter(self.net.connections.keys().copied()) {
            self.drive_wire(number, Wire::run_until);
        }
    }
}
