//! A broker's core with the clock of its process, which starts at zero as that of a node does.

use enroute_broker::output::Output;
use enroute_broker::{Broker, Input};
use enroute_types::Time;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

/// A running core. Its methods take and return the time of the simulation, and hide those of [`Broker`] that have a time.
pub(crate) struct Process {
    core: Broker,
    started_at: Time,
    /// The time for which its clock has stood still.
    paused: Duration,
}

impl Process {
    /// Starts the core that `create` builds for its first moment.
    pub(crate) fn start(now: Time, create: impl FnOnce(Time) -> Broker) -> Process {
        Process { core: create(Time(0)), started_at: now, paused: Duration::ZERO }
    }

    /// The reading of the machine's monotonic clock at the core's time zero.
    pub(crate) fn boot_clock(&self) -> Duration {
        self.started_at.since(Time(0))
    }

    fn own(&self, now: Time) -> Time {
        Time(0) + (now.since(self.started_at) - self.paused)
    }

    /// Hides a time that has just passed from the core.
    pub(crate) fn pause(&mut self, length: Duration) {
        self.paused += length;
    }

    pub(crate) fn process(&mut self, input: Input, now: Time, outputs: &mut Vec<Output>) {
        self.core.process(input, self.own(now), outputs);
    }

    pub(crate) fn wake_at(&self) -> Option<Time> {
        self.core.wake_at().map(|at| at + self.boot_clock() + self.paused)
    }

    pub(crate) fn set_latest_incarnation(&mut self, latest: u64, now: Time) {
        self.core.set_latest_incarnation(latest, self.own(now));
    }

    pub(crate) fn set_wall_clock(&mut self, unix_time: Duration, now: Time) {
        self.core.set_wall_clock(unix_time, self.own(now));
    }

    pub(crate) fn note_suspend(&mut self, length: Duration, now: Time) {
        self.core.note_suspend(length, self.own(now));
    }
}

impl Deref for Process {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.core
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Broker {
        &mut self.core
    }
}
