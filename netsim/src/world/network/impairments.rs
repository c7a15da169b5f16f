//! Temporary impairments of a link: extra delay, less bandwidth, stalls and flapping.

use crate::World;
use crate::world::SimEvent;
use crate::world::network::link::Channel;
use enroute_broker::Time;
use std::time::Duration;

/// The current impairments of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Impairments {
    /// The extra delay for control messages and for events, in microseconds.
    pub(crate) delay: [u64; 2],
    /// The bytes per second for each channel, in place of the link's bandwidth.
    pub(crate) bandwidth: Option<u64>,
    /// Nothing is sent before this time.
    pub(crate) stalled_until: Time,
    /// Counts the starts and stops of flapping, so that a superseded `Flap` is ignored.
    flapping: u64,
}

impl Impairments {
    /// The extra delay of a channel, in microseconds.
    pub(crate) fn delay_of(&self, channel: Channel) -> u64 {
        match channel {
            Channel::Control => self.delay[0],
            Channel::Events => self.delay[1],
        }
    }
}

/// The remaining cycles of a flapping link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flap {
    number: u64,
    left: u32,
    down: Duration,
    up: Duration,
}

impl World {
    /// Slows a link down. `delay` is added to control messages and to events, in microseconds. `bandwidth` is in bytes
    /// per second.
    pub fn slow(&mut self, link: usize, delay: [u64; 2], bandwidth: Option<u64>) {
        let impairments = &mut self.net.edges[link].impairments;
        (impairments.delay, impairments.bandwidth) = (delay, bandwidth);
        self.net.slowest = self.net.slowest.max(delay[0]).max(delay[1]);
        self.trace_link(link, &("slow", delay, bandwidth));
        self.note_incident(link, "slow");
    }

    /// Blocks a link for a while without closing it.
    pub fn stall(&mut self, link: usize, span: Duration) {
        let until = self.now + span;
        self.net.edges[link].impairments.stalled_until = self.net.edges[link].impairments.stalled_until.max(until);
        self.net.stalled_until = self.net.stalled_until.max(until);
        self.trace_link(link, &("stalled", span));
        self.note_incident(link, "stall");
        self.schedule(until + self.net.propagation_time(), SimEvent::LinkTrusted);
    }

    /// Cuts and heals a link `times` times while the simulation continues.
    pub fn flap(&mut self, link: usize, times: u32, down: Duration, up: Duration) {
        if self.net.edges[link].cut || times == 0 {
            return;
        }
        self.lift_impairments(link);
        let number = self.net.edges[link].impairments.flapping;
        self.on_flap(link, Flap { number, left: times, down, up });
    }

    pub(crate) fn on_flap(&mut self, edge: usize, flap: Flap) {
        if self.net.edges[edge].impairments.flapping != flap.number {
            return;
        }
        if self.net.edges[edge].cut {
            self.repair(edge);
            if flap.left > 0 {
                self.schedule(self.now + flap.up, SimEvent::Flap { edge, flap });
            }
        } else {
            self.cut(edge);
            self.schedule(self.now + flap.down, SimEvent::Flap { edge, flap: Flap { left: flap.left - 1, ..flap } });
        }
    }

    /// Records a fault or repair of a link for the report.
    pub(crate) fn note_incident(&mut self, link: usize, what: &str) {
        let name = |host: usize| &self.hosts[host].name;
        let [from, to] = self.net.edges[link].hosts;
        self.metrics.incidents.add(self.now, || format!("{what} {} - {}", name(from), name(to)));
    }

    /// Ends a link's slowness and flapping. A stall continues until its end.
    pub(crate) fn lift_impairments(&mut self, link: usize) {
        let Impairments { stalled_until, flapping, .. } = self.net.edges[link].impairments;
        self.net.edges[link].impairments =
            Impairments { stalled_until, flapping: flapping + 1, ..Impairments::default() };
    }
}
