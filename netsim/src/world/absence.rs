//! Clean stops, sleep and retirement, and the oracle's rule for them.
//!
//! A broker that falls asleep in a converged network has been read up to its goodbye by all brokers that it can reach.
//! Their clients get no gap for that incarnation while it sleeps, when it is retired, or when it wakes. This does not
//! hold at a leaf whose own path ends with the sleeper.

use crate::World;
use crate::world::Host;
use crate::world::clients::PendingRequest;
use crate::world::network::link::{Connection, EndState};
use enroute_broker::{BrokerId, CommandExt, Gap, InputExt};
use std::collections::BTreeSet;
use std::time::Duration;

/// A broker that has stopped in a converged network.
#[derive(Debug)]
pub(crate) struct Sleeper {
    id: BrokerId,
    incarnation: u64,
    /// The brokers that have read up to its goodbye.
    readers: BTreeSet<usize>,
}

impl World {
    /// Stops a broker cleanly. Its last messages have time to arrive before its links end.
    pub(crate) fn stop(&mut self, host: usize) {
        self.wake_machine(host);
        self.oracle.disturb();
        self.leave_network(host);
        self.feed_ext(host, InputExt::Stopping);
        let Some(core) = self.hosts[host].core.take() else { return };
        self.oracle.replays.goodbyes.insert((self.hosts[host].id, core.incarnation()));
        self.oracle.replays.sleepers.insert(host);
        self.hosts[host].disk.flush(self.now);
        self.lose_memory(host, "stop");
        self.disconnect_clients(host);
        self.stop_gateway(host);
        self.hosts[host].is_stopping = true;
        self.run_for(self.net.propagation_time());
        self.finish_stop(host);
    }

    /// Runs the first phase of a stop, as the node does if other brokers may rely on it.
    fn leave_network(&mut self, host: usize) {
        let mut ends = self.net.ends_of(host);
        ends.retain(|(number, side)| self.net.connections[number].ends[*side].state == EndState::Up);
        let is_uplink = |number: &u64| self.net.edges[self.net.connections[number].edge].uplink;
        if self.hosts[host].profile.legacy || ends.iter().all(|(number, side)| is_uplink(number) && *side == 0) {
            return;
        }
        ends.retain(|(number, side)| is_uplink(number) && *side == 1);
        self.hosts[host].is_leaving = true;
        self.stop_gateway(host);
        self.dismiss_clients(host);
        self.dismiss_readers(host);
        self.feed_ext(host, InputExt::Leaving);
        for (number, side) in ends {
            if self.net.connections.get(&number).is_some_and(|it| it.ends[side].state == EndState::Up) {
                self.drop_link(host, Connection::link(number, side));
            }
        }
        let generation = self.hosts[host].generation;
        let is_leaving =
            |it: &Host| it.generation == generation && it.core.as_ref().is_some_and(|core| !core.has_left());
        while is_leaving(&self.hosts[host]) && self.step() {}
        self.hosts[host].is_leaving = false;
    }

    /// Ends the links of a broker that is stopping.
    pub(crate) fn finish_stop(&mut self, host: usize) {
        if std::mem::take(&mut self.hosts[host].is_stopping) {
            self.oracle.crashed(host, self.hosts[host].id, &BTreeSet::new(), self.now);
            self.lose_links(host);
        }
    }

    /// Stops a broker, lets a client retire it if one is given, and starts it again after a while.
    pub(crate) fn sleep(&mut self, host: usize, span: Duration, retired_by: Option<usize>) {
        let Some(incarnation) = self.hosts[host].core.as_ref().map(|core| core.incarnation()) else { return };
        if self.oracle.calm && self.is_judged() {
            let (parts, below) = (self.net.graph_with_leaves().parts(), self.net.leaves_below(host));
            let readers =
                (0..self.hosts.len()).filter(|it| parts[*it] == parts[host] && *it != host && !below.contains(it));
            self.oracle.sleeper = Some(Sleeper { id: self.hosts[host].id, incarnation, readers: readers.collect() });
        }
        self.stop(host);
        self.run_for(span / 2);
        if let Some(client) = retired_by {
            self.retire(client, host);
        }
        self.run_for(span / 2);
        self.start(host);
        self.run_for(self.settings.config.grace);
        self.oracle.sleeper = None;
    }

    /// Lets a client ask its broker to retire another one, which replays then need not report.
    pub(crate) fn retire(&mut self, client: usize, host: usize) {
        self.oracle.disturb();
        self.oracle.replays.retire(host);
        self.oracle.durable.retire(host, self.oracle.history.moment());
        self.oracle.gap_causes.retired.insert(host);
        let broker = self.hosts[host].id.to_string().into();
        self.ask_ext(client, PendingRequest::Retirement, CommandExt::RetireBroker { broker });
    }

    /// Checks that a gap at a broker is not about the sleeper.
    pub(crate) fn check_gap_against_sleeper(&mut self, host: usize, gap: Gap) {
        let Some(Sleeper { id, incarnation, readers }) = &self.oracle.sleeper else { return };
        // Retention can delete the events that it acknowledges after waking, before it has reconnected.
        let has_later_loss = || {
            self.oracle.reliable.acknowledged().any(|(_, event)| {
                let later = event.id.filter(|id| id.incarnation > *incarnation && event.is_in(&gap));
                later.is_some_and(|id| self.hosts[event.host].disk.losses.has(id.into()))
            })
        };
        if readers.contains(&host)
            && (gap.after.origin, gap.after.incarnation) == (*id, *incarnation)
            && !has_later_loss()
        {
            let reader = &self.hosts[host].name;
            self.complain(format!(
                "broker {reader} reports a gap after {}, although it has read up to the goodbye",
                gap.after
            ));
        }
    }
}
