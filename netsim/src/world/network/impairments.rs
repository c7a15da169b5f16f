//! Temporary impairments of a link: extra delay, less bandwidth, stalls and flapping.

use super::round_trip::round_trip;
use crate::World;
use crate::report::cycles::Part;
use crate::wire::Channel;
use crate::world::SimEvent;
use enroute_types::Time;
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
    /// The start of the stalls that last until then without a pause.
    stalled_since: Time,
    /// Set during a stall that outlasts the heartbeat timeout. The link then counts as cut.
    pub(crate) silence: Option<Silence>,
    /// Counts the starts and stops of flapping, so that a superseded `Flap` is ignored.
    flapping: u64,
}

/// The faults of a silent link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// It works again when the stall ends.
    Stalled,
    /// It has also been cut.
    Cut,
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
        self.note_end_of_delay(link);
        let impairments = &mut self.net.edges[link].impairments;
        (impairments.delay, impairments.bandwidth) = (delay, bandwidth);
        self.net.slowest = self.net.slowest.max(delay[0]).max(delay[1]);
        self.trace_link(link, &("slow", delay, bandwidth));
        self.note_incident(link, "slow");
        self.update_wires(link);
    }

    /// Blocks a link for a while without closing it. If the scenario has heartbeats, the brokers give up a link that is
    /// blocked for too long.
    pub fn stall(&mut self, link: usize, span: Duration) {
        let (until, impairments) = (self.now + span, &mut self.net.edges[link].impairments);
        if impairments.stalled_until < self.now {
            impairments.stalled_since = self.now;
        }
        impairments.stalled_until = impairments.stalled_until.max(until);
        let Impairments { stalled_since, stalled_until, .. } = *impairments;
        self.trace_link(link, &("stalled", span));
        self.note_incident(link, "stall");
        let timeout = |side| self.keep_alive_at(link, side).timeout(round_trip(&self.net.edges[link]));
        let noticed = [0, 1].map(|side| (stalled_since + timeout(side)).min(stalled_until));
        if self.net.transport.has_heartbeats() && noticed != [stalled_until; 2] {
            return self.silence(link, noticed);
        }
        let longest_answer = stalled_until.since(stalled_since) + self.net.propagation_time();
        if self.net.transport.has_heartbeats() && longest_answer >= self.settings.config.publish_wait {
            // A publisher may stop waiting for the subscriptions behind this link, as its receipt then says.
            self.oracle.disturb();
        }
        self.update_wires(link);
        self.net.stalled_until = self.net.stalled_until.max(until);
        self.schedule(until + self.net.propagation_time(), SimEvent::LinkTrusted);
    }

    /// Treats a stall as a cut that the ends notice at these times, and that is repaired when the stall ends.
    fn silence(&mut self, link: usize, noticed: [Time; 2]) {
        let edge = &mut self.net.edges[link];
        let was_cut = std::mem::replace(&mut edge.cut, true);
        edge.impairments.silence.get_or_insert(if was_cut { Silence::Cut } else { Silence::Stalled });
        let until = edge.impairments.stalled_until;
        if !was_cut {
            self.metrics.note_outage(Part::Link(link), self.now);
        }
        self.oracle.disturb();
        self.note_cuts();
        self.break_link(link, Some(noticed));
        self.scheduler.planned_until = self.scheduler.planned_until.max(until);
        self.schedule(until, SimEvent::SilenceEnds { edge: link });
    }

    pub(crate) fn on_silence_ends(&mut self, link: usize) {
        let impairments = &mut self.net.edges[link].impairments;
        if impairments.stalled_until <= self.now && impairments.silence.take() == Some(Silence::Stalled) {
            self.repair(link);
        }
    }

    fn is_cut_by_step(&self, link: usize) -> bool {
        self.net.edges[link].cut && self.net.edges[link].impairments.silence != Some(Silence::Stalled)
    }

    /// Cuts and heals a link `times` times while the simulation continues.
    pub fn flap(&mut self, link: usize, times: u32, down: Duration, up: Duration) {
        if self.is_cut_by_step(link) || times == 0 {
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
        if self.is_cut_by_step(edge) {
            self.repair(edge);
            if flap.left > 0 {
                self.plan_flap(self.now + flap.up, edge, flap);
            }
        } else {
            self.cut(edge);
            self.plan_flap(self.now + flap.down, edge, Flap { left: flap.left - 1, ..flap });
        }
    }

    /// No network has to converge before the faults of its scenario have ended.
    fn plan_flap(&mut self, at: enroute_types::Time, edge: usize, flap: Flap) {
        self.scheduler.planned_until = self.scheduler.planned_until.max(at);
        self.schedule(at, SimEvent::Flap { edge, flap });
    }

    /// Records a fault or repair of a link for the report.
    pub(crate) fn note_incident(&mut self, link: usize, what: &str) {
        let name = |host: usize| &self.hosts[host].name;
        let [from, to] = self.net.edges[link].hosts;
        self.metrics.incidents.add(self.now, || format!("{what} {} - {}", name(from), name(to)));
    }

    fn note_end_of_delay(&mut self, link: usize) {
        let edge = &self.net.edges[link];
        if !edge.uplink && edge.impairments.delay_of(Channel::Control) > 0 {
            self.net.delayed_until = Some(self.now);
        }
    }

    /// Ends a link's slowness and flapping. A stall continues until its end.
    pub(crate) fn lift_impairments(&mut self, link: usize) {
        self.note_end_of_delay(link);
        let impairments = &mut self.net.edges[link].impairments;
        impairments.flapping += 1;
        if (std::mem::take(&mut impairments.delay), impairments.bandwidth.take()) != ([0; 2], None) {
            self.update_wires(link);
        }
    }
}
