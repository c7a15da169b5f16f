//! The clean stop of a `later` step, which takes its course while other steps run.
//!
//! It has the phases of [`World::stop`]. That one runs the simulation until the broker has gone, which would hold up
//! the publishers and let stops of different brokers wait for each other.

use crate::World;

/// A stop that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct BackgroundStop {
    /// The generation of the broker that stops.
    generation: u64,
    phase: Phase,
    /// Whether the broker starts again as soon as it has gone.
    restarts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The core waits until the other brokers no longer rely on it.
    Leaving,
    /// The core has ended, and its links deliver their backlogs.
    Closing,
}

impl World {
    /// Begins to stop a broker cleanly, unless it is down or already stopping.
    pub(crate) fn stop_in_background(&mut self, host: usize) {
        self.continue_background_stops();
        if let Some(stop) = self.background_stops.get_mut(&host) {
            stop.restarts = false;
        } else if self.hosts[host].is_serving() {
            let generation = self.hosts[host].generation;
            self.begin_stop(host, self.as_sleeper(host));
            self.background_stops.insert(host, BackgroundStop { generation, phase: Phase::Leaving, restarts: false });
        }
    }

    /// Takes each broker that has left the network to the next phase.
    pub(super) fn continue_background_stops(&mut self) {
        while let Some((host, generation)) = self.next_to_have_left() {
            // A crash or a failover has ended this stop.
            if self.hosts[host].generation != generation || self.hosts[host].core.is_none() {
                self.background_stops.remove(&host);
                continue;
            }
            self.background_stops.entry(host).and_modify(|stop| stop.phase = Phase::Closing);
            self.say_goodbye(host);
            self.plan(self.net.propagation_time(), Box::new(move |world| world.finish_background_stop(host)));
        }
    }

    fn next_to_have_left(&self) -> Option<(usize, u64)> {
        let leaving = self.background_stops.iter().filter(|(_, stop)| stop.phase == Phase::Leaving);
        let mut brokers = leaving.map(|(&host, stop)| (host, stop.generation));
        brokers.find(|&(host, generation)| !self.is_still_leaving(host, generation))
    }

    fn finish_background_stop(&mut self, host: usize) {
        self.finish_stop(host);
        if self.background_stops.remove(&host).is_some_and(|stop| stop.restarts) {
            self.start(host);
        }
    }

    /// Postpones the start of a broker to the end of its stop, as a service manager does. Returns whether it did.
    pub(crate) fn postpone_start(&mut self, host: usize) -> bool {
        self.continue_background_stops();
        let Some(stop) = self.background_stops.get_mut(&host) else { return false };
        stop.restarts = true;
        true
    }

    pub(crate) fn has_background_stops(&self) -> bool {
        !self.background_stops.is_empty()
    }

    /// Runs until a broker has no stop under way.
    pub(super) fn await_background_stop(&mut self, host: usize) {
        while self.background_stops.contains_key(&host) && self.step() {}
    }
}
