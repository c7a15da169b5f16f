//! The failover of a replicated broker. A successor recovers from the committed part of the log, which may be longer
//! than the old leader knows. The old core runs on for a while, and never hears that an entry is stored.
//!
//! For the oracles the old leader has crashed, and its links are broken. Its neighbours do not know that yet, and keep
//! exchanging messages with it. It passes on no frames of other brokers, which is a loss that any link may have. The
//! module [`fencing`](crate::oracle::fencing) has the rules for its outputs.

use crate::World;
use crate::oracle::fencing::Interview;
use crate::process::Process;
use crate::world::SimEvent;
use crate::world::network::link::{Connection, EndState};
use crate::world::storage::segments::Segments;
use enroute_broker::output::Output;
use enroute_broker::{Input, group_event_of, is_control};
use enroute_types::{LinkId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// The course of a failover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    /// The time until the successor starts.
    pub(crate) election: Duration,
    /// The time for which the old leader handles no input, and the time for which it runs after that.
    pub(crate) frozen: Duration,
    pub(crate) runs: Duration,
}

/// A leader that has been replaced and does not know it.
pub(crate) struct Deposed {
    pub(crate) host: usize,
    pub(crate) core: Process,
    /// Its incarnation when it was deposed.
    pub(crate) incarnation: u64,
    /// The requests that test its fencing.
    pub(crate) interviews: Vec<Interview>,
    pub(crate) log: Segments,
    /// The links that still carry its messages.
    links: BTreeSet<LinkId>,
    thaws_at: Time,
    halts_at: Time,
    wake: Option<Time>,
}

/// The id of a link at its other end.
fn far_end(link: LinkId) -> LinkId {
    let (number, side) = Connection::of_link(link);
    Connection::link(number, 1 - side)
}

impl World {
    /// Deposes the leader of a replicated broker, and starts its successor.
    pub(crate) fn fail_over(&mut self, host: usize, failover: Failover) {
        self.wake_machine(host);
        self.later(failover.election, Box::new(move |world| world.start(host)));
        let Some(core) = self.hosts[host].core.take() else { return };
        self.note_failover(host);
        let (number, thaws_at) = (self.scheduler.scheduled, self.now + failover.frozen);
        let halts_at = thaws_at + failover.runs;
        let (incarnation, log) = (core.incarnation(), self.hosts[host].disk.log.clone());
        let (interviews, links) = Default::default();
        let leader = Deposed { host, core, incarnation, interviews, log, links, thaws_at, halts_at, wake: None };
        self.deposed.insert(number, leader);
        for (connection, side) in self.net.ends_of(host) {
            self.keep_link(number, Connection::link(connection, side));
        }
        self.trace(host, &"fails over");
        self.lose_core(host, "fail-over");
        self.net.record_reachability(self.now);
        for at in [thaws_at, thaws_at + failover.runs / 2] {
            self.scheduler.defer(at, Box::new(move |world| world.interview(number)));
        }
        self.scheduler.defer(halts_at, Box::new(move |world| drop(world.deposed.remove(&number))));
    }

    /// Leaves an intact connection to a deposed leader, with the messages in flight on it.
    fn keep_link(&mut self, number: u64, link: LinkId) {
        let (id, side) = Connection::of_link(link);
        let detected_at = self.after(self.settings.link.detection_us);
        let Some(leader) = self.deposed.get_mut(&number) else { return };
        let Some(connection) = self.net.connections.get_mut(&id).filter(|it| it.carries()) else { return };
        connection.broken = Some(self.now);
        leader.links.insert(link);
        let halts_at = leader.halts_at;
        let down_at = if detected_at < leader.thaws_at { detected_at } else { halts_at + detected_at.since(self.now) };
        let [sent, received] = [side, 1 - side].map(|end| connection.ends[end].control.in_flight().cloned().collect());
        let edge = connection.edge;
        self.net.note_change(edge);
        self.drive_wire(id, |wire, now, sink| wire.set_line(None, now, sink));
        self.schedule(down_at, SimEvent::Down { connection: id, side: 1 - side });
        for message in Vec::into_iter(sent) {
            self.send_from_deposed(number, link, Input::Message { link: far_end(link), message });
        }
        for message in Vec::into_iter(received) {
            self.send_to_deposed(far_end(link), |link| Input::Message { link, message });
        }
    }

    /// The delay of a deposed leader's link. Once a cut has lost a message, the link carries no more.
    fn delay_of_kept(&mut self, number: u64, link: LinkId) -> Option<Duration> {
        let edge = &self.net.edges[self.net.connections.get(&Connection::of_link(link).0)?.edge];
        let links = &mut self.deposed.get_mut(&number)?.links;
        if edge.cut {
            links.remove(&link);
        }
        links.contains(&link).then(|| Duration::from_micros(edge.delay))
    }

    /// Copies a broker's message to the deposed leader at the other end of its link, if there is one.
    pub(crate) fn send_to_deposed(&mut self, link: LinkId, input: impl FnOnce(LinkId) -> Input) {
        let link = far_end(link);
        let Some((&number, leader)) = self.deposed.iter().find(|(_, it)| it.links.contains(&link)) else { return };
        let thaws_at = leader.thaws_at;
        if let Some(delay) = self.delay_of_kept(number, link) {
            let input = input(link);
            self.scheduler.defer(thaws_at.max(self.now + delay), Box::new(move |it| it.feed_deposed(number, input)));
        }
    }

    fn send_from_deposed(&mut self, number: u64, link: LinkId, input: Input) {
        if let Some(delay) = self.delay_of_kept(number, link) {
            self.later(delay, Box::new(move |world| world.receive_from_deposed(far_end(link), input)));
        }
    }

    fn receive_from_deposed(&mut self, link: LinkId, input: Input) {
        let (id, side) = Connection::of_link(link);
        let Some(connection) = self.net.connections.get(&id).filter(|it| it.ends[side].state == EndState::Up) else {
            return;
        };
        let edge = &self.net.edges[connection.edge];
        let host = edge.hosts[side];
        match input {
            Input::Message { message, .. } => {
                if let Some(message) = self.authenticate(host, message) {
                    self.feed(host, Input::Message { link, message });
                }
            }
            Input::Event { frame, .. } => {
                match edge.uplink {
                    true => self.oracle.leaf_link_arrived(host, &frame, self.now),
                    false => self.oracle.arrived(self.hosts[host].id, &frame, self.now),
                }
                self.feed(host, Input::Event { link, frame });
            }
            _ => self.on_down(id, side),
        }
    }

    pub(crate) fn feed_deposed(&mut self, number: u64, input: Input) {
        let Some(leader) = self.deposed.get(&number) else { return };
        let input = match input {
            Input::Message { link, message } => {
                self.authenticate_at(&leader.core, message).map(|message| Input::Message { link, message })
            }
            input => Some(input),
        };
        if let Some(input) = input {
            self.drive_deposed(number, |core, now, outputs| core.process(input, now, outputs));
        }
    }

    /// Gives a deposed leader an input, unless it has halted, and executes its outputs.
    pub(crate) fn drive_deposed(&mut self, number: u64, handle: impl FnOnce(&mut Process, Time, &mut Vec<Output>)) {
        let Some(leader) = self.deposed.get_mut(&number) else { return };
        let (host, mut outputs) = (leader.host, Vec::new());
        handle(&mut leader.core, self.now, &mut outputs);
        let wake = leader.core.wake_at().map(|at| at.max(self.now + Duration::from_micros(1)));
        let is_sooner = |at: &Time| leader.wake.is_none_or(|wake| wake <= self.now || *at < wake);
        if let Some(at) = wake.filter(|at| *at < leader.halts_at && is_sooner(at)) {
            leader.wake = Some(at);
            self.scheduler.defer(at, Box::new(move |world| world.feed_deposed(number, Input::Timer)));
        }
        self.check_fencing(number, &outputs);
        for output in outputs {
            self.trace(host, &("deposed", &output));
            self.perform_deposed(number, host, output);
        }
    }

    fn perform_deposed(&mut self, number: u64, host: usize, output: Output) {
        match output {
            Output::Send { link, message } => {
                let message = self.signed(host, message);
                self.send_from_deposed(number, link, Input::Message { link: far_end(link), message });
            }
            // The neighbour takes the event of an assignment for unsent, and gives it to the successor.
            Output::Forward { frame, .. } if group_event_of(&frame.event, &self.settings.config.limits).is_some() => {}
            Output::Forward { link, frame } if frame.id.origin == self.hosts[host].id && is_control(&frame.event) => {
                self.send_from_deposed(number, link, Input::Event { link: far_end(link), frame });
            }
            Output::CloseLink { link, .. } => {
                self.send_from_deposed(number, link, Input::LinkDown { link: far_end(link), unsent: Vec::new() });
            }
            Output::Fetch { read, after, bytes, .. } => {
                let Some(fetched) = self.deposed.get(&number).map(|it| it.log.read(after, bytes, None)) else { return };
                let input = Input::Fetched { read, fetched };
                self.later(Duration::from_millis(1), Box::new(move |world| world.feed_deposed(number, input)));
            }
            // No majority stores its writes, and its clients have left for the successor.
            _ => {}
        }
    }
}
