//! The lifecycle of brokers and connections: starts, dials, cuts and crashes.

use crate::World;
use crate::oracle::loss::Cause;
use crate::oracle::requests::belongs_to_request;
use crate::process::Process;
use crate::report::cycles::Part;
use crate::world::SimEvent;
use crate::world::network::impairments::Silence;
use crate::world::network::link::{Connection, End, EndState};
use crate::world::network::signatures::MAC_PUBLIC_KEY;
use crate::world::storage::is_clock_set;
use enroute_broker::{Broker, Identity, Input, Neighbour, is_control};
use enroute_types::{EventFrame, Position, Role, Time};
use rand::Rng;
use std::collections::BTreeSet;
use std::time::Duration;

/// The Unix time in milliseconds at which the simulation starts. Real incarnations are at least the current Unix time.
const EPOCH_MS: u64 = 1_700_000_000_000;

/// The largest accepted difference between clocks, in milliseconds.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 60 * 60 * 1_000;

impl World {
    /// Starts all brokers that are down, except for clones.
    pub fn start_all(&mut self) {
        for host in 0..self.hosts.len() {
            if !self.settings.clones.contains_key(&host) {
                self.start(host);
            }
        }
    }

    /// Starts a broker that is down. It connects to its neighbours, and its clients reconnect and subscribe again.
    pub fn start(&mut self, host: usize) {
        if self.postpone_start(host) || self.hosts[host].core.is_some() {
            return;
        }
        self.oracle.disturb();
        if self.hosts[host].generation > 0 {
            self.metrics.incidents.add(self.now, || format!("restart {}", self.hosts[host].name));
            self.metrics.note_repair(self.now);
        }
        self.create(host);
        self.restart_timer(host);
        self.dial_at_start(host);
        self.start_choosing(host);
        self.wake_leaves(host);
        self.connect_clients_soon(host);
        self.resume_gateway(host);
        self.resume_set(host);
        self.resume_readers(host);
        self.connect_workers(host);
    }

    /// The time since 1970 on a broker's machine.
    pub(crate) fn wall_clock(&self, host: usize) -> Duration {
        Duration::from_micros((EPOCH_MS * 1_000).saturating_add_signed(self.hosts[host].disk.wall_us(self.now)))
    }

    /// Creates a broker from its machine's stored state.
    pub(crate) fn create(&mut self, host: usize) {
        self.finish_stop(host);
        self.workers.disconnect(host);
        self.trace(host, &"starts");
        let milliseconds = EPOCH_MS.saturating_add_signed(self.hosts[host].disk.wall_us(self.now) / 1_000);
        self.invalidate_links();
        let start_nonce = match self.hosts[host].is_replicated {
            true => enroute_types::replicated_start_nonce(self.random.next_u64() as u16),
            false => enroute_types::start_nonce(self.random.next_u64() as u16),
        };
        if let Some(&original) = self.settings.clones.get(&host) {
            self.hosts[host].incarnation = self.hosts[host].incarnation.max(self.hosts[original].incarnation);
            if self.hosts[host].generation == 0 {
                (self.hosts[host].has_clone, self.hosts[original].has_clone) = (true, true);
                self.copy_disk([original, host]);
            }
        }
        let wall_clock = self.wall_clock(host);
        let has_set_clock = is_clock_set(self.hosts[host].disk.wall_us(self.now));
        let broker = &mut self.hosts[host];
        broker.generation += 1;
        broker.leaves_until = None;
        broker.dials = 0;
        broker.dropped_copies = 0;
        self.oracle.down.remove(&broker.id);
        self.oracle.replays.clock_jumps.append(&mut broker.clock_jumps);
        let known = broker.incarnation.max(std::mem::take(&mut broker.reserved_incarnation));
        // A node whose clock is behind takes a random step, and a replica takes the next number.
        let step = if broker.is_replicated { 1 } else { 2 + start_nonce % 999 };
        broker.incarnation = if milliseconds > known { milliseconds } else { known + step };
        broker.run.random = broker.disk.draw_run();
        broker.run.is_clock_behind = milliseconds < broker.incarnation || !has_set_clock;
        broker.run.is_downtime_unknown = !broker.is_replicated && broker.disk.is_downtime_unknown(self.now);
        broker.run.is_restored = broker.disk.log.has_unreported_tail();
        broker.superseded.extend(broker.regressed.take());
        if broker.used_incarnations.last() >= Some(&broker.incarnation) {
            broker.has_regressed = true;
            broker.regressed = Some(broker.incarnation);
            // A broker that cannot see that its clock is behind ends the gap of a lost tail at this start.
            let start = Position { incarnation: broker.incarnation, number: 0 };
            if broker.run.is_restored && !broker.run.is_clock_behind {
                broker.disk.losses.reassign_after(start, Cause::AboveGap(start));
            }
        }
        broker.used_incarnations.insert(broker.incarnation);
        broker.start_nonce = start_nonce;
        let identity = Identity {
            id: broker.id,
            peer_id: broker.peer_id.clone(),
            incarnation: broker.incarnation,
            start_nonce,
            addresses: vec![format!("/memory/{}", broker.name)],
            invitation: None,
            letter_key: self.settings.signed.then_some(MAC_PUBLIC_KEY),
        };
        let config = self.config_of(host, self.now.since(Time(0)));
        let mut core = Process::start(self.now, |now| match &self.shared {
            Some(shared) => Broker::with_filters(identity, config, now, Box::new(shared.place())),
            None => Broker::new(identity, config, now),
        });
        if has_set_clock {
            core.set_latest_incarnation(milliseconds + MAX_CLOCK_SKEW_MS, self.now);
        }
        core.set_wall_clock(wall_clock, self.now);
        // A full node shares events between their recipients, and a small one does not.
        if host.is_multiple_of(2) {
            core.use_fan_out();
        }
        self.hosts[host].core = Some(core);
        self.recover(host);
        self.send_restrictions(host);
        self.send_peer_costs(host);
    }

    fn dial_at_start(&mut self, host: usize) {
        self.hosts[host].untried.clear();
        for edge in self.net.edges_at[host].clone() {
            for side in 0..2 {
                let (own, other) = (self.net.edges[edge].hosts[side], self.net.edges[edge].hosts[1 - side]);
                if !self.net.edges[edge].dials[side] {
                    continue;
                }
                if self.net.edges[edge].uplink {
                    if own == host {
                        self.hosts[host].untried.insert(edge);
                    }
                } else if own == host {
                    let at = self.after([0, 5_000]);
                    self.schedule(at, SimEvent::Dial { edge, side, generation: self.hosts[host].generation });
                    if own != other {
                        self.hosts[host].untried.insert(edge);
                    }
                } else if other == host && self.hosts[own].core.is_some() {
                    let at = self.after(self.settings.link.redial_us);
                    self.schedule(at, SimEvent::Dial { edge, side, generation: self.hosts[own].generation });
                }
            }
        }
        if self.hosts[host].untried.is_empty() {
            self.feed(host, Input::PeersTried);
        }
    }

    /// Records that one of a broker's initial dials has succeeded or failed.
    pub(crate) fn tried(&mut self, host: usize, edge: usize) {
        if self.hosts[host].untried.remove(&edge) && self.hosts[host].untried.is_empty() {
            self.feed(host, Input::PeersTried);
        }
    }

    pub(crate) fn on_dial(&mut self, edge: usize, side: usize, generation: u64) {
        let host = self.net.edges[edge].hosts[side];
        if self.hosts[host].generation != generation || self.hosts[host].core.is_none() {
            return;
        }
        // A broker with a link does not dial. If it learns of the other end's dial only after its own, both connections
        // open.
        if self.net.connections_over(edge).any(|(_, connection)| match connection.ends[side].state {
            EndState::Up => true,
            EndState::Opening => connection.dialler == side,
            EndState::Closed | EndState::Gone => false,
        }) {
            return;
        }
        if !self.can_dial(edge, side) || self.is_peer_dial_refused(edge, side) {
            self.tried(host, edge);
            return;
        }
        self.open(edge, side);
    }

    /// Opens a second connection over a link, as a broker does that has not noticed the first. This is not a fault, so
    /// it must lose nothing.
    pub fn dial_again(&mut self, link: usize, side: usize) {
        // A leaf's uplink never dials it.
        let side = if self.net.edges[link].uplink { 0 } else { side };
        if self.can_connect(link) {
            self.open(link, side);
        }
    }

    /// Whether a link is intact, and both its brokers run.
    pub(crate) fn can_connect(&self, edge: usize) -> bool {
        let runs = |&host: &usize| self.hosts[host].is_serving() && !self.is_suspended(host);
        !self.net.edges[edge].cut && self.net.edges[edge].hosts.iter().all(runs)
    }

    /// Like [`World::can_connect`], but the dialler may be leaving, if its events wait for its first dial.
    pub(crate) fn can_dial(&self, edge: usize, side: usize) -> bool {
        let [own, other] = [side, 1 - side].map(|side| self.net.edges[edge].hosts[side]);
        let is_last_dial = self.hosts[own].core.as_ref().is_some_and(|core| core.needs_first_dial());
        let may_dial = self.hosts[own].is_serving() || is_last_dial;
        let are_awake = !self.is_suspended(own) && !self.is_suspended(other);
        may_dial && self.hosts[other].is_serving() && are_awake && !self.net.edges[edge].cut
    }

    /// Like [`World::dial_again`], with the index of the dialling broker.
    pub(crate) fn dial_again_from(&mut self, link: usize, from: usize) {
        self.dial_again(link, usize::from(self.net.edges[link].hosts[0] != from));
    }

    /// Opens a connection, whose ends come up at different times.
    pub(crate) fn open(&mut self, edge: usize, side: usize) {
        let host = self.net.edges[edge].hosts[side];
        if let Some(usage) = &mut self.oracle.link_usage {
            usage.count_connection(edge);
        }
        self.hosts[host].dials += 1;
        let dial = self.hosts[host].dials;
        let delay = self.net.edges[edge].delay;
        // The listener's end is up when it has replied, and the dialler's when that reply arrives.
        let answered = self.after([delay, 2 * delay]);
        let comes = answered + Duration::from_micros(delay);
        let ends = [0, 1].map(|end| End::new(if end == side { comes } else { answered }));
        if let Some(usage) = &mut self.metrics.usage {
            usage.note_connection(edge, self.now);
        }
        let wire = self.new_wire(edge, side, comes);
        let number = self.net.next_connection;
        for (side, end) in ends.iter().enumerate() {
            self.schedule(end.up_at, SimEvent::Up { connection: number, side });
        }
        let told = self.net.edges[edge].hosts.map(|host| self.hosts[host].incarnation);
        self.net.add_connection(Connection { edge, dialler: side, dial, told, broken: None, ends, wire });
    }

    pub(crate) fn on_up(&mut self, number: u64, side: usize) {
        self.invalidate_links();
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        if connection.broken.is_some() || connection.ends[side].state != EndState::Opening {
            return;
        }
        connection.ends[side].state = EndState::Up;
        let edge = connection.edge;
        self.net.note_change(edge);
        let hosts = self.net.edges[edge].hosts;
        let machine = &self.hosts[hosts[side]];
        if hosts[0] != hosts[1] && !machine.first_links.contains_key(&machine.incarnation) {
            self.note_first_link(hosts[side]);
        }
        let neighbour = self.neighbour(&self.net.connections[&number], side);
        if !self.net.edges[edge].uplink {
            self.note_link(number, side, [hosts[side], hosts[1 - side]]);
        }
        self.feed(hosts[side], Input::LinkUp { link: Connection::link(number, side), neighbour });
        match self.net.edges[edge].uplink {
            false => self.tried(hosts[side], edge),
            true if side == 0 => self.on_uplink_up(hosts[0]),
            true => self.send_leaf_restriction(hosts, Connection::link(number, side)),
        }
        self.schedule(self.now + self.net.propagation_time(), SimEvent::LinkTrusted);
        self.note_linked_delays();
        self.on_probe(number, side);
    }

    /// The neighbour at the other end of a connection, as the driver describes it to its broker.
    pub(crate) fn neighbour(&self, connection: &Connection, side: usize) -> Neighbour {
        let &Connection { edge, dialler, dial, told, .. } = connection;
        let hosts = self.net.edges[edge].hosts;
        let other = &self.hosts[hosts[1 - side]];
        Neighbour {
            broker: other.id,
            role: match (self.net.edges[edge].uplink, side) {
                (false, _) => Role::Core,
                (true, 0) => Role::Parent,
                (true, _) => Role::Leaf,
            },
            peer_id: other.peer_id.clone(),
            incarnation: told[1 - side],
            start_nonce: other.start_nonce,
            told_incarnation: told[side],
            dialled_by: self.hosts[hosts[dialler]].id,
            dial,
            cost: self.net.edges[edge].costs[side],
        }
    }

    /// Closes one end of a connection at its broker's request.
    pub(crate) fn close_end(&mut self, number: u64, side: usize, again: bool) {
        self.invalidate_links();
        self.drive_wire(number, |wire, now, sink| wire.finish(side, now, sink));
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        connection.ends[side].state = EndState::Closed;
        let edge = connection.edge;
        self.oracle.absences.note_closed_link(self.net.edges[edge].hosts);
        let delay = Duration::from_micros(self.net.edges[edge].delay);
        if connection.broken.is_none() {
            let end = connection.ends[side].last_arrival().max(connection.ends[1 - side].up_at).max(self.now + delay);
            self.schedule(end, SimEvent::Ended { connection: number, side: 1 - side });
        }
        if again {
            self.redial(edge, side);
        }
        self.net.note_change(edge);
        self.net.record_reachability(self.now);
    }

    pub(crate) fn on_ended(&mut self, number: u64, side: usize) {
        self.invalidate_links();
        self.drive_wire(number, |wire, now, sink| wire.finish(side, now, sink));
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        if connection.broken.is_some() {
            return;
        }
        let edge = connection.edge;
        let (state, duplicate_at) = (connection.ends[side].state, connection.ends[1 - side].duplicate_at);
        if state != EndState::Closed {
            connection.ends[side].state = EndState::Gone;
        }
        if connection.is_over() {
            self.net.remove_connection(number);
        }
        self.net.note_change(edge);
        let host = self.net.edges[edge].hosts[side];
        if state == EndState::Up {
            self.feed(host, Input::LinkDown { link: Connection::link(number, side), unsent: Vec::new() });
            if let Some(closed_at) = duplicate_at {
                self.check_duplicate_close(edge, side, closed_at);
            }
            self.redial(edge, side);
        }
        if state == EndState::Opening {
            self.note_failed_dial(edge, side);
            self.redial(edge, side);
        }
        self.tried(host, edge);
        self.net.record_reachability(self.now);
    }

    /// Schedules a new dial, if this side of the link dials.
    fn redial(&mut self, edge: usize, side: usize) {
        let host = self.net.edges[edge].hosts[side];
        if self.net.edges[edge].uplink {
            if side == 0 {
                self.on_uplink_lost(host);
            }
        } else if self.net.edges[edge].dials[side] && !self.net.edges[edge].is_loop() {
            let at = self.after(self.settings.link.redial_us);
            self.schedule(at, SimEvent::Dial { edge, side, generation: self.hosts[host].generation });
        }
    }

    /// Cuts a link. Messages in flight are lost, each end detects the failure after its own delay, and dials fail until
    /// [`World::heal`].
    pub fn cut(&mut self, link: usize) {
        if let Some(silence) = &mut self.net.edges[link].impairments.silence {
            *silence = Silence::Cut;
        } else if !self.net.edges[link].cut {
            self.oracle.disturb();
            self.trace_link(link, &"cut");
            self.note_incident(link, "cut");
            self.metrics.note_outage(Part::Link(link), self.now);
            self.net.edges[link].cut = true;
            self.note_cuts();
            self.break_link(link, None);
        }
    }

    /// Repairs a cut link so that it is redialled, and removes its impairments.
    pub fn heal(&mut self, link: usize) {
        self.lift_impairments(link);
        self.repair(link);
    }

    pub(crate) fn repair(&mut self, link: usize) {
        if let Some(silence) = &mut self.net.edges[link].impairments.silence {
            *silence = Silence::Stalled;
            return;
        }
        if !self.net.edges[link].cut {
            return;
        }
        self.oracle.disturb();
        self.trace_link(link, &"healed");
        self.note_incident(link, "heal");
        self.metrics.note_repair(self.now);
        self.net.edges[link].cut = false;
        self.note_cuts();
        self.redial_link(link);
    }

    /// Lets all links of a broker that has become reachable be dialled again.
    pub(crate) fn redial_links_of(&mut self, host: usize) {
        for link in self.net.edges_at[host].clone() {
            self.redial_link(link);
        }
    }

    fn redial_link(&mut self, link: usize) {
        self.net.healed_at = self.now;
        self.wake_leaves(self.net.edges[link].hosts[0]);
        for side in 0..2 {
            if self.hosts[self.net.edges[link].hosts[side]].core.is_some() {
                self.redial(link, side);
            }
        }
    }

    /// Heals all links.
    pub fn heal_all(&mut self) {
        self.net.mesh.iter_mut().for_each(|mesh| mesh.partitions.clear());
        for link in 0..self.net.edges.len() {
            self.heal(link);
        }
    }

    /// Cuts all links between groups. The brokers that are in no group form one more.
    pub fn partition(&mut self, groups: &[Vec<usize>]) {
        self.net.mesh.iter_mut().for_each(|mesh| mesh.partitions.push(groups.to_vec()));
        let group = |host: usize| groups.iter().position(|group| group.contains(&host));
        for link in 0..self.net.edges.len() {
            let [a, b] = self.net.edges[link].hosts;
            if group(a) != group(b) {
                self.cut(link);
            }
        }
    }

    /// Crashes a broker, which loses its memory and its connections.
    pub fn crash(&mut self, host: usize) {
        self.wake_machine(host);
        if self.hosts[host].core.take().is_some() {
            self.trace(host, &"crashes");
            self.lose_core(host, "crash");
        }
    }

    /// Applies the consequences of the end of a broker's core, whose cause is named in the report.
    pub(crate) fn lose_core(&mut self, host: usize, cause: &str) {
        self.lose_memory(host, cause);
        self.lose_links(host);
        self.disconnect_clients(host);
        self.stop_gateway(host);
    }

    pub(crate) fn lose_memory(&mut self, host: usize, cause: &str) {
        self.oracle.disturb();
        self.metrics.incidents.add(self.now, || format!("{cause} {}", self.hosts[host].name));
        self.metrics.note_outage(Part::Broker(host), self.now);
        let waiting = std::mem::take(&mut self.hosts[host].waiting);
        self.hosts[host].ended_at = self.now;
        self.hosts[host].disk.crash();
        self.hosts[host].untried.clear();
        self.workers.disconnect(host);
        self.oracle.absences.note_fault();
        self.oracle.crashed(host, self.hosts[host].id, &waiting, self.now);
        self.oracle.durable.crash(host, self.net.is_leaf(host));
    }

    pub(crate) fn lose_links(&mut self, host: usize) {
        let own = self.net.ends_of(host);
        for &(number, side) in &own {
            self.lose(number, side);
        }
        self.break_ends(&own);
    }

    /// Breaks the connections of a broker that keeps its own ends.
    pub(crate) fn break_links_of(&mut self, host: usize) {
        self.break_ends(&self.net.ends_of(host));
    }

    fn break_ends(&mut self, ends: &[(u64, usize)]) {
        self.break_connections(ends.iter().map(|&(number, _)| number).collect(), None);
    }

    /// Breaks the connections over a link. Their ends notice that at the given times, or at drawn ones.
    pub(super) fn break_link(&mut self, link: usize, noticed: Option<[Time; 2]>) {
        self.break_connections(self.net.connections_over(link).map(|(number, _)| number).collect(), noticed);
    }

    /// Discards the end of a crashed broker, with its messages in flight.
    fn lose(&mut self, number: u64, side: usize) {
        self.invalidate_links();
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        connection.ends[side].state = EndState::Gone;
        connection.ends[side].control.clear();
        let (begun, untouched) = connection.ends[side].events.break_at(Time(0));
        let (edge, queued) = (connection.edge, connection.wire.as_mut().map(|it| it.wire.take_unsent(side)));
        for frame in begun.into_iter().chain(untouched).chain(queued.unwrap_or_default()) {
            self.lose_event(edge, side, &frame);
        }
    }

    /// Reports to the oracle that an event was lost with the link that it was sent on.
    pub(crate) fn lose_event(&mut self, edge: usize, side: usize, frame: &EventFrame) {
        if self.net.edges[edge].uplink {
            let below = self.net.leaves_below(self.net.edges[edge].hosts[0]);
            self.oracle.leaf_link_lost(side == 0, below, frame, self.now);
        } else {
            self.oracle.lost(frame, self.now);
        }
    }

    /// Breaks those of some connections that are intact.
    fn break_connections(&mut self, mut numbers: BTreeSet<u64>, noticed: Option<[Time; 2]>) {
        numbers.retain(|number| self.net.connections.get(number).is_some_and(|it| it.broken.is_none()));
        self.invalidate_links();
        for number in numbers {
            self.oracle.absences.note_fault();
            for side in 0..2 {
                let at = noticed.map_or_else(|| self.after(self.settings.link.detection_us), |at| at[side]);
                self.schedule(at, SimEvent::Down { connection: number, side });
            }
            if let Some(connection) = self.net.connections.get_mut(&number) {
                connection.broken = Some(self.now);
                let edge = connection.edge;
                self.net.note_change(edge);
            }
            self.drive_wire(number, |wire, now, sink| wire.set_line(None, now, sink));
        }
        self.net.record_reachability(self.now);
    }

    pub(crate) fn on_down(&mut self, number: u64, side: usize) {
        self.invalidate_links();
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        let broken = connection.broken.unwrap_or(self.now);
        let edge = connection.edge;
        let host = self.net.edges[edge].hosts[side];
        let state = connection.ends[side].state;
        connection.ends[side].state = EndState::Gone;
        connection.ends[side].control.clear();
        let (mut lost, mut unsent) = connection.ends[side].events.break_at(broken);
        // The transport had accepted some events that never left the machine. A wire knows which.
        let taken = match connection.wire {
            Some(_) => unsent.len(),
            None => crate::world::network::link::draw(&mut self.random, [0, unsent.len() as u64]) as usize,
        };
        unsent.extend(connection.wire.iter_mut().flat_map(|it| it.wire.take_unsent(side)));
        if connection.is_over() {
            self.net.remove_connection(number);
        }
        let kept = if state == EndState::Up { unsent.split_off(taken) } else { Vec::new() };
        lost.append(&mut unsent);
        for frame in &lost {
            self.lose_event(edge, side, frame);
        }
        for frame in &kept {
            match (self.net.edges[edge].uplink, side) {
                (false, _) => self.oracle.returned(self.hosts[host].id, frame, self.now),
                (true, 0) => self.oracle.leaf_link_returned(host, frame, self.now),
                // A parent discards the events for a disconnected leaf.
                (true, _) => self.lose_event(edge, side, frame),
            }
        }
        match state {
            EndState::Up => {
                let waits = |frame: &&EventFrame| !is_control(&frame.event) && !belongs_to_request(frame.id);
                let unsent = kept.iter().filter(waits).map(|frame| frame.id).collect();
                self.feed(host, Input::LinkDown { link: Connection::link(number, side), unsent: kept });
                if self.net.edges[edge].uplink && side == 0 {
                    self.check_kept(host, unsent);
                }
                self.redial(edge, side);
            }
            EndState::Opening => {
                self.note_failed_dial(edge, side);
                self.tried(host, edge);
                self.redial(edge, side);
            }
            EndState::Closed | EndState::Gone => {}
        }
    }
}
