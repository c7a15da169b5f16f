//! Clean stops, sleep and retirement, and the oracle's rule for them.
//!
//! A broker that stops in a converged network is read up to its goodbye by all brokers that it can reach. Their clients
//! get no gap for that incarnation while it sleeps, when it is retired, or when it wakes. That includes the events that
//! are in flight at the stop, unless another fault follows before the network has converged again.
//!
//! The rule does not hold at a leaf whose own path ends with the sleeper. Nor does it hold for a broker that may still
//! be catching up, because the sleeper's reliable stream has begun since the convergence. A reader that still waits for
//! memory gets a delay for the events that it lacks. The feed of a leaf that waits for its hub's memory loses the
//! reliable ones, and gets a gap.

use crate::World;
use crate::world::clients::PendingRequest;
use crate::world::network::link::{Connection, EndState};
use enroute_broker::Input;
use enroute_types::{BrokerId, ClientId, Command, EventId, Gap, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node's limit on the first phase of its stop, which is half of the default `shutdown_timeout`.
const MAX_LEAVING_TIME: Duration = Duration::from_secs(15);

/// A broker that has stopped in a converged network.
#[derive(Debug)]
pub(super) struct Sleeper {
    host: usize,
    id: BrokerId,
    incarnation: u64,
    /// The brokers that read up to its goodbye.
    readers: BTreeSet<usize>,
    /// Whether it is still closing its links.
    is_stopping: bool,
    /// Whether the rule holds despite other faults, because nothing was in flight at the start of a `sleep` step.
    outlasts_faults: bool,
}

/// The oracle's record of clean stops.
#[derive(Debug, Default)]
pub(crate) struct Absences {
    /// The time of the last convergence.
    converged_at: Time,
    sleeper: Option<Sleeper>,
    /// The runs that have been read up to their goodbye, as the source, its incarnation and the reader.
    read_runs: BTreeSet<(usize, u64, usize)>,
    /// The ends of the losses that each broker has reported. A stored subscription repeats one for its next consumer.
    reported: BTreeSet<(usize, EventId, EventId)>,
    /// The brokers that have been retired without force.
    pub(crate) dispensed: BTreeSet<usize>,
}

impl Absences {
    /// Notes a crash or a broken link, which may cost events in flight, or a later run of the sleeper.
    pub(crate) fn note_fault(&mut self) {
        self.sleeper.take_if(|it| !it.outlasts_faults);
    }

    /// Notes that a broker has closed a link between two brokers.
    pub(crate) fn note_closed_link(&mut self, ends: [usize; 2]) {
        if !self.sleeper.as_ref().is_some_and(|it| it.is_stopping && ends.contains(&it.host)) {
            self.note_fault();
        }
    }

    pub(crate) fn note_convergence(&mut self, now: Time) {
        self.converged_at = now;
        if let Some(Sleeper { host, incarnation, readers, .. }) = &self.sleeper {
            self.read_runs.extend(readers.iter().map(|reader| (*host, *incarnation, *reader)));
        }
    }

    /// Whether a broker has read a run of another one up to its goodbye.
    pub(crate) fn has_read_run(&self, reader: usize, source: usize, incarnation: u64) -> bool {
        self.read_runs.contains(&(source, incarnation, reader))
    }
}

impl World {
    /// Stops a broker cleanly. As in the node, each link closes behind its own backlog.
    pub(crate) fn stop(&mut self, host: usize) {
        self.await_background_stop(host);
        self.stop_as(host, self.as_sleeper(host));
    }

    fn stop_as(&mut self, host: usize, sleeper: Option<Sleeper>) {
        let generation = self.hosts[host].generation;
        self.begin_stop(host, sleeper);
        while self.is_still_leaving(host, generation) && self.step() {}
        if self.say_goodbye(host) {
            self.run_for(self.net.propagation_time());
            self.finish_stop(host);
        }
    }

    /// Begins a stop, which can go on when the broker is no longer leaving.
    pub(super) fn begin_stop(&mut self, host: usize, sleeper: Option<Sleeper>) {
        self.wake_machine(host);
        if sleeper.is_some() {
            self.oracle.absences.sleeper = sleeper;
        } else {
            self.oracle.absences.note_fault();
        }
        self.oracle.disturb();
        self.leave_network(host);
    }

    /// Whether this generation of a broker is in the first phase of its stop.
    pub(super) fn is_still_leaving(&self, host: usize, generation: u64) -> bool {
        let host = &self.hosts[host];
        let is_in_time = host.leaves_until.is_some_and(|until| self.now < until);
        is_in_time && host.generation == generation && host.core.as_ref().is_some_and(|core| !core.has_left())
    }

    /// Ends a broker's core and closes its links. Returns false if the broker was already down.
    pub(super) fn say_goodbye(&mut self, host: usize) -> bool {
        self.hosts[host].leaves_until = None;
        self.feed_alone(host, Input::Stopping);
        let Some(core) = self.hosts[host].core.take() else { return false };
        self.oracle.replays.goodbyes.insert((self.hosts[host].id, core.incarnation()));
        self.oracle.replays.sleepers.insert(host);
        self.hosts[host].disk.flush(self.now);
        let sleeper = self.oracle.absences.sleeper.take();
        self.lose_memory(host, "stop");
        self.oracle.absences.sleeper = sleeper;
        self.disconnect_clients(host);
        self.stop_gateway(host);
        self.hosts[host].is_stopping = true;
        for (number, side) in self.net.ends_of(host) {
            if self.net.connections[&number].ends[side].state == EndState::Up {
                self.close_end(number, side, false);
            }
        }
        true
    }

    /// The rule for a broker that stops now, if it applies.
    pub(super) fn as_sleeper(&self, host: usize) -> Option<Sleeper> {
        let incarnation = self.hosts[host].core.as_ref().filter(|_| self.oracle.calm)?.incarnation();
        let publications = self.oracle.reliable.publications.values();
        let mut volatile = publications.filter(|it| it.host == host && !it.is_durable);
        let recent = volatile.clone().filter(|it| it.time >= self.oracle.absences.converged_at);
        let bytes: usize = recent.map(|it| it.event.as_bytes().len()).sum();
        let is_short = |hub: usize| {
            !self.net.is_leaf(hub)
                && hub != host
                && self.hosts[hub].profile.reader_bytes.is_some_and(|limit| limit < bytes)
        };
        let may_wait_for_memory =
            |leaf: usize| self.net.is_leaf(leaf) && self.net.chain(leaf).into_iter().any(is_short);
        let first = volatile.find(|it| it.id.is_none_or(|id| id.incarnation == incarnation));
        if first.is_some_and(|it| it.time >= self.oracle.absences.converged_at) {
            return None;
        }
        let parts = self.net.graph_with_leaves().parts();
        let below = self.net.leaves_below(host);
        let readers =
            (0..self.hosts.len()).filter(|it| parts[*it] == parts[host] && *it != host && !below.contains(it));
        Some(Sleeper {
            host,
            id: self.hosts[host].id,
            incarnation,
            readers: readers.filter(|it| !may_wait_for_memory(*it)).collect(),
            is_stopping: true,
            outlasts_faults: false,
        })
    }

    /// Begins the first phase of a stop, as the node does if other brokers may rely on it or events are unsent.
    fn leave_network(&mut self, host: usize) {
        let mut ends = self.net.ends_of(host);
        ends.retain(|(number, side)| self.net.connections[number].ends[*side].state == EndState::Up);
        let is_uplink = |number: &u64| self.net.edges[self.net.connections[number].edge].uplink;
        let has_only_uplink = ends.iter().all(|(number, side)| is_uplink(number) && *side == 0);
        let has_events = self.hosts[host].core.as_ref().is_some_and(|core| core.has_events_to_send());
        if has_only_uplink && !has_events {
            return;
        }
        ends.retain(|(number, side)| is_uplink(number) && *side == 1);
        self.hosts[host].leaves_until = Some(self.now + MAX_LEAVING_TIME);
        self.stop_gateway(host);
        let clients = [self.dismiss_clients(host), self.dismiss_readers(host), self.workers.disconnect(host)].concat();
        self.feed_alone(host, Input::Dismissed(clients.clone()));
        for client in clients {
            self.feed(host, Input::ClientDisconnected { client });
        }
        self.feed_alone(host, Input::Leaving);
        for (number, side) in ends {
            let end = self.net.connections.get_mut(&number).map(|it| &mut it.ends[side]);
            if let Some(end) = end.filter(|end| end.state == EndState::Up) {
                end.has_dismissed_leaf = true;
                self.drop_link(host, Connection::link(number, side));
            }
        }
    }

    /// Ends the links of a broker that is stopping.
    pub(crate) fn finish_stop(&mut self, host: usize) {
        if std::mem::take(&mut self.hosts[host].is_stopping) {
            self.oracle.crashed(host, self.hosts[host].id, &BTreeSet::new(), self.now);
            self.lose_links(host);
            self.oracle.absences.sleeper.iter_mut().for_each(|it| it.is_stopping = false);
        }
    }

    /// Stops a broker, lets a client retire it if one is given, and starts it again after a while.
    pub(crate) fn sleep(&mut self, host: usize, span: Duration, retired_by: Option<usize>) {
        self.await_background_stop(host);
        if self.hosts[host].core.is_none() {
            return;
        }
        let sleeper = self.as_sleeper(host).map(|it| Sleeper { outlasts_faults: self.is_judged(), ..it });
        self.stop_as(host, sleeper);
        self.run_for(span / 2);
        if let Some(client) = retired_by {
            self.retire(client, host);
        }
        self.run_for(span / 2);
        self.start(host);
        self.run_for(self.settings.config.grace);
        self.oracle.absences.sleeper = None;
    }

    /// Lets a client ask its broker to retire another one, which replays then need not report.
    pub(crate) fn retire(&mut self, client: usize, host: usize) {
        self.oracle.disturb();
        self.oracle.replays.retire(host);
        self.oracle.reliable.retired.insert(host, self.oracle.history.moment());
        self.oracle.gap_causes.retired.insert(host, self.hosts[host].incarnation);
        self.oracle.gap_causes.retired_at.insert(host, (self.clients[client].host, u64::MAX));
        let broker = self.hosts[host].id.to_string().into();
        self.ask_alone(client, PendingRequest::Retirement, Command::RetireBroker { broker, force: true });
    }

    /// The same without force. The broker must refuse, unless every reader still gets all durable events.
    pub(crate) fn retire_if_dispensable(&mut self, client: usize, host: usize) {
        self.oracle.disturb();
        let command = Command::RetireBroker { broker: self.hosts[host].id.to_string().into(), force: false };
        self.ask_alone(client, PendingRequest::Dispensing(host), command);
    }

    /// Lets a client wait until the durable events of its leaf are stored, and perhaps for those of the other direction.
    pub(crate) fn wait_uploaded(&mut self, client: usize, timeout_ms: u64, is_sync: bool) {
        let request = PendingRequest::Upload { host: self.clients[client].host, asked: self.oracle.history.moment() };
        let command = if is_sync { Command::Sync { timeout_ms } } else { Command::WaitUploaded { timeout_ms } };
        self.ask_alone(client, request, command);
    }

    /// Checks that a gap at a broker is not about the sleeper.
    pub(crate) fn check_gap_against_sleeper(&mut self, host: usize, client: ClientId, gap: Gap) {
        if !gap.is_unreachable() && !self.oracle.absences.reported.insert((host, gap.after, gap.until)) {
            return;
        }
        let Some(Sleeper { host: source, id, incarnation, readers, .. }) = &self.oracle.absences.sleeper else {
            return;
        };
        // Retention can delete the events that it acknowledges after waking, before it has reconnected.
        let has_later_loss = || {
            self.oracle.reliable.acknowledged().any(|(_, event)| {
                let later = event.id.filter(|id| id.incarnation > *incarnation && event.is_in(&gap));
                later.is_some_and(|id| self.hosts[event.host].disk.losses.has(id.into()))
            })
        };
        // Without an archive, only the source has a client's postponed events.
        let needs_source = self.has_postponed(client, gap.after.origin) && !self.hosts.iter().any(|it| it.has_archive);
        if readers.contains(&host)
            && !(gap.is_unreachable() && needs_source)
            && (gap.after.origin, gap.after.incarnation) == (*id, *incarnation)
            && !has_later_loss()
            && !(gap.is_unreachable()
                && self.is_reader_short_of_memory(client, *source, self.oracle.absences.converged_at))
        {
            let reader = &self.hosts[host].name;
            self.complain(format!(
                "broker {reader} reports a gap after {}, although the source stopped cleanly",
                gap.after
            ));
        }
    }
}
