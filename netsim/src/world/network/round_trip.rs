//! Round-trip measurements, as the driver makes them.

use crate::World;
use crate::wire::Channel;
use crate::world::SimEvent;
use crate::world::network::link::{Connection, Edge, EndState};
use enroute_broker::{Input, cost_of};
use std::time::Duration;

/// The interval between measurements, as in the daemon.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// The size of a measurement in each direction.
const PING_BYTES: u64 = 64;

/// Gives a link the costs that its ends will measure, if measuring is enabled.
pub(crate) fn measured(measured: bool, edge: Edge) -> Edge {
    if measured { Edge { costs: [cost_of(round_trip(&edge)); 2], ..edge } } else { edge }
}

pub(super) fn round_trip(edge: &Edge) -> Duration {
    let leaves = edge.bandwidth.map_or(0, |bandwidth| PING_BYTES * 1_000_000 / bandwidth.max(1));
    Duration::from_micros(2 * (edge.delay + edge.impairments.delay_of(Channel::Control) + leaves))
}

impl World {
    /// Measures the round trip at one side of a live connection and schedules the next measurement. A link between core
    /// brokers is measured only if the scenario asks for that, because the result would replace its cost.
    pub(crate) fn on_probe(&mut self, number: u64, side: usize) {
        let Some(connection) = self.net.connections.get(&number) else { return };
        let edge = &self.net.edges[connection.edge];
        let is_measured = edge.uplink || self.settings.link.measured;
        if connection.broken.is_some() || connection.ends[side].state != EndState::Up || !is_measured {
            return;
        }
        let (host, took) = (edge.hosts[side], round_trip(edge));
        self.feed(host, Input::RoundTrip { link: Connection::link(number, side), took });
        self.schedule(self.now + PROBE_INTERVAL, SimEvent::Probe { connection: number, side });
    }
}
