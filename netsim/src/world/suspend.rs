//! A suspended machine. Its broker keeps its memory and loses its connections. Unless the machine is paused with its
//! clocks, the broker sees the time jump when it wakes.
//!
//! Its clients go on, like those on other machines. Their requests wait until it wakes.

use super::SimEvent;
use super::storage::is_clock_set;
use crate::report::cycles::Part;
use crate::{Order, SuspendKind, World};
use enroute_types::Time;
use std::time::Duration;

/// The state of a suspended machine.
pub(crate) struct Suspension {
    kind: SuspendKind,
    since: Time,
    until: Time,
    /// The inputs of its broker and the events of its driver, in order.
    waiting: Vec<Order>,
}

impl World {
    /// Suspends the machine of a running broker for a while. The simulation goes on meanwhile.
    pub(crate) fn suspend(&mut self, host: usize, span: Duration, kind: SuspendKind) {
        if self.hosts[host].core.is_none() || self.is_suspended(host) {
            return;
        }
        self.oracle.disturb();
        self.trace(host, &"is suspended");
        self.metrics.incidents.add(self.now, || format!("suspend {}", self.hosts[host].name));
        let until = self.now + span;
        self.metrics.note_outage(Part::Broker(host), self.now);
        self.hosts[host].suspension = Some(Suspension { kind, since: self.now, until, waiting: Vec::new() });
        self.break_links_of(host);
        let wake = move |world: &mut World| {
            if world.hosts[host].suspension.as_ref().is_some_and(|it| it.until == until) {
                world.wake_machine(host);
            }
        };
        self.scheduler.defer(until, Box::new(wake));
    }

    /// Lets time pass in an instant. The running brokers take it for a suspend that their links survive.
    pub(crate) fn skip(&mut self, span: Duration) {
        for number in Vec::from_iter(self.net.connections.keys().copied()) {
            self.drive_wire(number, |wire, now, sink| wire.skip(span, now, sink));
        }
        self.now = self.now + span;
        let awake = self.hosts.iter_mut().filter(|host| host.suspension.is_none());
        for core in awake.filter_map(|host| host.core.as_mut()) {
            core.note_suspend(span, self.now);
        }
    }

    pub(crate) fn is_suspended(&self, host: usize) -> bool {
        self.hosts[host].suspension.is_some()
    }

    /// Gives a running broker the time of its machine's wall clock. A suspended one gets it when it wakes.
    pub(super) fn show_wall_clock(&mut self, host: usize) {
        let wall_clock = self.wall_clock(host);
        let machine = &mut self.hosts[host];
        if let Some(core) = machine.core.as_mut().filter(|_| machine.suspension.is_none()) {
            core.set_wall_clock(wall_clock, self.now);
        }
    }

    /// The time from which a machine is running again.
    pub(crate) fn awake_at(&self, host: usize) -> Time {
        self.hosts[host].suspension.as_ref().map_or(self.now, |it| it.until)
    }

    /// Ends a machine's suspension, if it has one. Any other fault of the machine does that first.
    pub(crate) fn wake_machine(&mut self, host: usize) {
        let Some(Suspension { kind, since, waiting, .. }) = self.hosts[host].suspension.take() else { return };
        self.oracle.disturb();
        self.trace(host, &"wakes");
        self.metrics.note_repair(self.now);
        self.hosts[host].woke_at = self.now;
        let length = self.now.since(since);
        let machine = &mut self.hosts[host];
        match (kind, &mut machine.core) {
            (SuspendKind::Suspend, Some(core)) => core.note_suspend(length, self.now),
            (SuspendKind::Pause, Some(core)) => {
                if !machine.first_links.contains_key(&machine.incarnation) {
                    let is_clock_useless =
                        machine.disk.clock_offset_us > 0 || !is_clock_set(machine.disk.wall_us(self.now));
                    let pauses = if is_clock_useless { &mut machine.hidden_pauses } else { &mut machine.first_pauses };
                    pauses.push([since, self.now]);
                }
                core.pause(length);
                machine.disk.pause(length);
                self.oracle.retained.has_wrong_clock = true;
            }
            _ => {}
        }
        self.show_wall_clock(host);
        for order in waiting {
            order(self);
        }
        self.redial_links_of(host);
    }

    /// Notes the first link of a run. A slow clock of a core broker hides the earlier pauses, which nothing else shows.
    pub(crate) fn note_first_link(&mut self, host: usize) {
        let is_slow = |other: usize| !self.net.is_leaf(other) && self.hosts[other].disk.clock_offset_us < 0;
        let has_paused = !self.hosts[host].first_pauses.is_empty();
        let has_slow_peer = has_paused && (0..self.hosts.len()).any(|other| other != host && is_slow(other));
        let machine = &mut self.hosts[host];
        machine.first_links.insert(machine.incarnation, self.now);
        let pauses = std::mem::take(&mut machine.first_pauses);
        machine.hidden_pauses.extend(pauses.into_iter().filter(|_| has_slow_peer));
    }

    /// Carries out an order now, or when a suspended machine wakes.
    pub(super) fn when_awake(&mut self, host: usize, order: impl FnOnce(&mut World) + Send + 'static) {
        match &mut self.hosts[host].suspension {
            Some(suspension) => suspension.waiting.push(Box::new(order)),
            None => order(self),
        }
    }

    /// Holds back an event of a suspended machine's driver, and returns whether it did.
    pub(super) fn hold_back(&mut self, event: SimEvent, at: Time) -> bool {
        let host = match event {
            SimEvent::Wake { host, .. }
            | SimEvent::DialUplink { host, .. }
            | SimEvent::Disk { host, .. }
            | SimEvent::Retention { host, .. } => Some(host),
            SimEvent::Down { connection, side } | SimEvent::Probe { connection, side } => {
                self.net.connections.get(&connection).map(|it| self.net.edges[it.edge].hosts[side])
            }
            _ => None,
        };
        let Some(host) = host.filter(|host| self.is_suspended(*host)) else { return false };
        self.when_awake(host, move |world| match event {
            // The machine needs its usual time to notice that a link is dead.
            SimEvent::Down { .. } => {
                let detected_at = world.after(world.settings.link.detection_us);
                world.schedule(detected_at, event);
            }
            _ => world.handle(event, at),
        });
        true
    }
}
