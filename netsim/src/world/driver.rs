//! Executes the brokers' outputs, as the daemon's driver does.

use crate::oracle::durable::Attempt;
use crate::oracle::reliable::Recipient;
use crate::oracle::replays::REPLAY;

use crate::report::latency::Subscriber;
use crate::wire::{Channel, PACKET_BYTES, Volume};
use crate::world::SimEvent;
use crate::world::network::link::{Connection, End, EndState, Transmission, draw};
use crate::world::storage::DiskRequest;
use crate::{Random, World};
use enroute_broker::output::Output;
use enroute_broker::{Input, Notice, Overflow, TrafficKind};
use enroute_types::{
    ClientId, CloseReason, EventFrame, EventId, Gap, LeafMessage, LinkId, Message, Position, Reply, Time,
};
use rand::RngExt;
use std::time::Duration;

/// Whether a message only renews a lease.
fn is_lease(message: &Message) -> bool {
    matches!(message, Message::Leaf(LeafMessage::Renew { .. } | LeafMessage::Lease { .. }))
}

fn is_lease_renewal(output: &Output) -> bool {
    matches!(output, Output::Send { message, .. } if is_lease(message))
}

/// Whether a reply is a notification or has stored data, and does not just tell the outcome of a request.
pub(super) fn has_data(reply: &Reply) -> bool {
    !matches!(
        reply,
        Reply::InForce { .. }
            | Reply::Partial { .. }
            | Reply::Withdrawn
            | Reply::Published(_)
            | Reply::Refused(_)
            | Reply::Stored
            | Reply::Publisher { .. }
            | Reply::Reloaded { .. }
            | Reply::Home(_)
    )
}

/// Whether an output counts neither as network activity nor towards an injected crash.
pub(super) fn is_administrative(output: &Output) -> bool {
    matches!(output, Output::Reply { reply, .. } if has_data(reply))
        || matches!(
            output,
            Output::Release { .. } | Output::Warning(_) | Output::Dropped { .. } | Output::LostAtShutdown { .. }
        )
}

/// The description of a message that is sent over a connection.
struct Outgoing {
    /// The connection, and the sending side.
    number: u64,
    side: usize,
    channel: Channel,
    /// Whether it only renews a lease.
    idle: bool,
    kind: TrafficKind,
    bytes: u64,
    /// The time at which the broker's CPU has finished with it.
    leaves: Time,
}

/// Draws the number of retransmission rounds for a message at a packet loss rate.
pub fn resent(random: &mut Random, loss: f64, bytes: u64) -> u64 {
    let mut packets = if loss > 0.0 { bytes.div_ceil(PACKET_BYTES) } else { 0 };
    let mut times = 0;
    while packets > 0 {
        packets = (0..packets).filter(|_| random.random_bool(loss)).count() as u64;
        times += u64::from(packets > 0);
    }
    times
}

impl World {
    /// Executes one output of a broker.
    pub(crate) fn perform(&mut self, host: usize, output: Output) {
        if !is_lease_renewal(&output) && !is_administrative(&output) {
            self.scheduler.last_activity = self.now;
        }
        if self.guests.is_addressed(&output) {
            return self.guests.outputs.push_back((host, output));
        }
        if let (Some(usage), Output::DeliverDurably { client, delivery, .. }) = (&mut self.oracle.link_usage, &output) {
            let replaying = self.clients.of(*client).filter(|_| delivery.subscriptions[..] == [REPLAY.into()]);
            usage.count_delivery((host, replaying), delivery, self.now);
        }
        if let Output::Gap { client, gap } = output {
            self.check_gap_has_cause(host, client, gap);
            self.check_gap_against_sleeper(host, client, gap);
        }
        self.time_recovery(host, &output);
        self.time_consumption(host, &output);
        match output {
            Output::Reply { client, .. }
            | Output::Deliver { client, .. }
            | Output::DeliverDurably { client, .. }
            | Output::Gap { client, .. }
            | Output::CaughtUp { client, .. }
            | Output::TakenOver { client, .. }
                if self.readers.owns(client) =>
            {
                self.later(Duration::ZERO, Box::new(move |world| world.on_reader_output(client, output)));
            }
            Output::Reply { client, .. }
            | Output::DeliverDurably { client, .. }
            | Output::Gap { client, .. }
            | Output::CaughtUp { client, .. }
                if self.workers.owns(client) =>
            {
                self.later(Duration::ZERO, Box::new(move |world| world.on_worker_output(client, output)));
            }
            Output::Reply { reply: Reply::SourceComplete(_), .. } => {}
            Output::Reply { client, .. } | Output::DeliverDurably { client, .. } if self.mqtt.owns(client) => {
                // A gateway reacts after the broker's other outputs.
                self.later(Duration::ZERO, Box::new(move |world| world.on_gateway_output(output)));
            }
            Output::Reply { client, .. } | Output::DeliverDurably { client, .. } | Output::Gap { client, .. }
                if self.filter_sets.owns(client) =>
            {
                self.later(Duration::ZERO, Box::new(move |world| world.on_set_output(host, client, output)));
            }
            Output::Send { link, message } => {
                let message = self.signed(host, message);
                if let Some(message) = self.intercept(host, message) {
                    self.send(host, link, message);
                }
            }
            Output::Forward { link, frame } => self.forward(host, link, frame),
            Output::Deliver { client, delivery } => match self.clients.of(client) {
                Some(number) => {
                    let at = self.charge_output(host);
                    self.metrics.count_delivery(Subscriber::Client(number), Some(number), &delivery, at);
                    let to = Recipient { client: number, host, connection: client.0 };
                    self.oracle.delivered(to, &delivery, self.now);
                    if let Some(workload) = &mut self.workload {
                        workload.delivered(delivery.id, host);
                    }
                    self.on_request_delivered(client, &delivery);
                    self.clients[number].queue.push(self.now);
                }
                None => self.complain(format!("an event was delivered to the closed connection {client:?}")),
            },
            Output::DeliverDurably { client, at, delivery, durable, .. }
                if delivery.subscriptions[..] == [REPLAY.into()] =>
            {
                self.audit_replayed(client, delivery.id);
                self.on_replayed(client, at, &delivery, durable);
            }
            Output::DeliverDurably { client, at, delivery, tries, .. } => {
                match delivery.subscriptions.first().filter(|name| self.oracle.groups.is_group(name)) {
                    Some(group) => self.on_group_delivery(client, &group.clone(), at, &delivery),
                    None => self.on_durable_delivery(client, Attempt { at, tries }, &delivery),
                }
            }
            Output::Rewound { client, id, event, subscriptions, .. } => self.on_rewound(
                host,
                client,
                enroute_types::Delivery { id, event: event.as_bytes().clone(), subscriptions },
            ),
            Output::Token(token) => self.take_later(host, token),
            Output::Answer { client, to, event } => self.on_response(client, to, event),
            Output::TakenOver { client, name } => self.on_taken_over(client, &name),
            Output::Append { at, entry } => {
                self.note_append(host, at, &entry);
                self.audit_entry(host, at, &entry);
                self.note_loss_report(host, &entry);
                self.note_session_append(host, at, &entry);
                self.submit_to_disk(host, DiskRequest::Append { at, entry, moment: self.oracle.history.moment() });
            }
            Output::Checkpoint(checkpoint) => self.submit_to_disk(host, DiskRequest::Checkpoint(checkpoint.to_bytes())),
            Output::Fetch { read, after, bytes, filter } => {
                self.submit_to_disk(host, DiskRequest::Fetch { read, after, bytes, filter })
            }
            Output::CaughtUp { client, .. } => self.on_caught_up(client),
            Output::Gap { client, gap } => {
                let replaying = self.clients.of(client).filter(|&it| self.oracle.replays.has(it));
                let mut restored = self.hosts.iter().filter(|it| it.id == gap.until.origin && it.was_restored);
                let is_reread_by_leaf = self.net.is_leaf(host) && gap.after.incarnation == 0;
                if restored.any(|it| it.has_outrun_trails || is_reread_by_leaf) {
                    self.oracle.durable.allow_repeats(client.0, gap, &self.oracle.reliable);
                }
                for gap in self.bounded(gap) {
                    self.oracle.reliable.gap(client.0, gap, self.oracle.history.moment());
                    self.oracle.durable.gap(client.0, gap);
                    if let Some(replaying) = replaying {
                        self.oracle.replays.gap(replaying, gap);
                    }
                }
                // A replay or a rewind that finds a source offline is not a loss for the operator.
                let has_postponed = self.has_postponed(client, gap.after.origin);
                if replaying.is_none() && !has_postponed || !gap.is_unreachable() {
                    self.check_gap_is_counted(host, client);
                }
            }
            Output::Reply { client, request, reply } if has_data(&reply) => self.on_data(client, request, &reply),
            Output::Reply { client, request, reply } => self.on_reply(client, request, reply),
            Output::CloseLink { link, reason } => self.close(host, link, reason),
            Output::StoreIncarnation(incarnation)
                if self.hosts[host].core.as_ref().is_some_and(|core| core.incarnation() < incarnation) =>
            {
                self.hosts[host].reserved_incarnation = incarnation;
            }
            Output::StoreIncarnation(incarnation) => {
                let left = self.hosts[host].incarnation;
                // A leaf jumps above its own lost runs, and loses nothing by that.
                if !self.net.is_leaf(host) {
                    self.hosts[host].superseded.insert(left);
                }
                self.hosts[host].used_incarnations.insert(incarnation);
                self.hosts[host].incarnation = self.hosts[host].incarnation.max(incarnation);
            }
            Output::IdentityInUse if self.shares_identity(host) => {
                self.oracle.in_use += 1;
                self.crash(host);
            }
            Output::Notice(Notice::Impersonated { .. })
                if self.shares_identity(host) || self.hosts[host].has_regressed => {}
            Output::IdentityInUse | Output::Notice(Notice::Impersonated { .. } | Notice::Unreadable { .. })
                if self.oracle.forged => {}
            Output::IdentityInUse => {
                self.complain(format!("broker {} reports that its identity is in use", self.hosts[host].name));
            }
            Output::Notice(notice) => {
                self.complain(format!("broker {} logged a warning: {notice}", self.hosts[host].name));
            }
            Output::Release { upto } => self.release(host, upto),
            Output::Warning(warning) => {
                self.mqtt.note_warning(host, &warning);
                self.oracle.uploads.note_warning(host, &warning);
            }
            // These appear only in the trace.
            Output::Dropped { .. } | Output::LostAtShutdown { .. } => {}
            output => self.complain(format!("the simulator does not know the output {output:?}")),
        }
    }

    /// Measures a delivery to a reader, a durable subscription or a group. A client's replay has no latency.
    fn time_consumption(&mut self, host: usize, output: &Output) {
        let (session, delivery) = match output {
            Output::DeliverDurably { client, delivery, .. } => (*client, delivery),
            Output::Deliver { client, delivery } if self.readers.owns(*client) => (*client, delivery),
            _ => return,
        };
        let client = self.clients.of(session);
        let subscriber = match delivery.subscriptions.first().cloned().unwrap_or_default() {
            name if client.is_some() && *name == *REPLAY => return,
            name if self.oracle.groups.is_group(&name) => Subscriber::Group(name),
            name => Subscriber::Named(host, name),
        };
        if let Some(latency) = self.metrics.count_delivery(subscriber, client, delivery, self.now) {
            self.readers.count_delivery(session, latency);
            self.mqtt.timed_deliveries += u64::from(self.mqtt.owns(session));
        }
    }

    /// Limits the open gap of a restore or a dismissal to the ids that exist now, so that it excuses no later loss.
    fn bounded(&self, gap: Gap) -> Vec<Gap> {
        if gap.until.incarnation != Gap::OPEN_INCARNATION {
            return vec![gap];
        }
        let id = |at: Position| EventId { incarnation: at.incarnation, sequence: at.number, ..gap.until };
        let single = |at: Position| Gap { after: id(Position { number: at.number - 1, ..at }), until: id(at) };
        let copies = self.hosts.iter().filter(|host| host.id == gap.until.origin);
        let earlier = copies
            .flat_map(|host| host.disk.losses.after(gap.after.into()).chain(host.disk.log.entries().map(|it| it.at)));
        // No log has the reliable events.
        let volatile = self.oracle.reliable.publications.values().filter(|it| !it.is_durable);
        let volatile = volatile.filter_map(|it| it.id.filter(|id| id.origin == gap.until.origin));
        earlier.chain(volatile.map(Position::from)).filter(|at| Position::from(gap.after) < *at).map(single).collect()
    }

    /// Checks that a broker which reports a gap also counts it. The counters start at 0 after a restart, but a durable
    /// subscription keeps its own counts.
    fn check_gap_is_counted(&mut self, host: usize, session: ClientId) {
        let Some(core) = &mut self.hosts[host].core else { return };
        // A failed log refuses a takeover, so the previous consumer stays attached.
        let has_failed = core.brief_status().durable.failed.is_some();
        let is_taken = |name: &str| has_failed || self.oracle.durable.has_consumer(&(host, name.into()), session.0);
        let is_counted = core.brief_status().counters.gaps > 0
            || core.status_ext().durable.iter().any(|it| it.gaps > 0 && is_taken(&it.name));
        if !is_counted {
            self.complain(format!("broker {} reports a gap without counting it", self.hosts[host].name));
        }
    }

    /// Whether another broker has the same identity.
    fn shares_identity(&self, host: usize) -> bool {
        self.settings.clones.iter().any(|(&clone, &original)| clone == host || original == host)
    }

    /// The connection and side of a link id. Using a link that is not up is a violation.
    fn usable(&mut self, host: usize, link: LinkId) -> Option<(u64, usize)> {
        let (number, side) = Connection::of_link(link);
        let usable = self.net.connections.get(&number).is_some_and(|connection| {
            self.net.edges[connection.edge].hosts[side] == host && connection.ends[side].state == EndState::Up
        });
        if !usable {
            self.complain(format!("broker {} uses link {}, which it does not have", self.hosts[host].name, link.0));
        }
        usable.then_some((number, side))
    }

    pub(crate) fn send(&mut self, host: usize, link: LinkId, message: Message) {
        let Some((number, side)) = self.usable(host, link) else { return };
        if self.oracle.calm && matches!(message, Message::LinkState(_)) {
            // A measured cost has changed, so paths may change too.
            self.oracle.disturb();
        }
        let bytes = enroute_wire::message_size(&message) as u64;
        self.metrics.count_control(self.now, self.net.connections[&number].edge, &message, bytes);
        self.send_to_deposed(link, |link| Input::Message { link, message: message.clone() });
        let (idle, whole) = (is_lease(&message), bytes + self.omitted_bytes(&message));
        let kind = TrafficKind::of_message(&message);
        if let Some(passage) =
            self.drive_wire(number, |wire, now, sink| wire.send_control(side, whole, kind, now, sink))
        {
            let Some(Connection { ends, broken: None, .. }) = self.net.connections.get_mut(&number) else { return };
            let not_before = ends[1 - side].up_at;
            let (at, channel) = (ends[side].control.push(message, passage, not_before), Channel::Control);
            self.schedule(at, SimEvent::Arrival { connection: number, side: 1 - side, channel, idle });
        } else {
            let parcel = Outgoing { number, side, channel: Channel::Control, idle, kind, bytes, leaves: self.now };
            self.pass(parcel, |end, transmission| end.control.send(message, transmission));
        }
        if !idle {
            self.note_control_delay(number, side, bytes);
        }
    }

    fn forward(&mut self, host: usize, link: LinkId, frame: EventFrame) {
        let Some((number, side)) = self.usable(host, link) else { return };
        self.mqtt.last_frame = self.now;
        let bytes = enroute_wire::event_frame_size(&frame) as u64;
        let leaves = self.charge_output(host);
        let edge = self.net.connections[&number].edge;
        let to = self.net.edges[edge].hosts[1 - side];
        if self.net.edges[edge].uplink {
            self.oracle.leaf_link_sent([host, to], side == 0, &frame, self.now);
        } else {
            self.count_region_copy([host, to], &frame);
            self.oracle.forwarded(self.hosts[host].id, [host, to], &frame, self.now);
        }
        if self.net.edges[edge].uplink && self.loses_statement(&frame) {
            self.metrics.links[edge].dropped += 1;
            return self.oracle.disturb();
        }
        if !self.net.is_full(number, side, &frame, bytes, self.now) {
            return self.queue_event(link, frame, leaves);
        }
        let replacements = match self.net.on_overflow(number, side, &frame, self.now) {
            Overflow::Keep => return self.queue_event(link, frame, leaves),
            Overflow::Drop => Vec::new(),
            Overflow::Replace(frames) => frames,
        };
        // A full queue loses events without a fault, so the paths of this period are not checked.
        if self.oracle.calm {
            self.oracle.disturb();
        }
        self.metrics.links[edge].dropped += 1;
        self.lose_event(edge, side, &frame);
        for frame in replacements {
            self.queue_event(link, frame, leaves);
        }
    }

    fn loses_statement(&mut self, frame: &EventFrame) -> bool {
        let share = self.settings.link.lost_statements;
        share > 0.0 && enroute_broker::is_statement(&frame.event) && self.random.random_bool(share)
    }

    /// Queues a frame that leaves its broker's CPU at some time, whatever the limit of the queue is.
    fn queue_event(&mut self, link: LinkId, frame: EventFrame, leaves: Time) {
        let (number, side) = Connection::of_link(link);
        let edge = self.net.connections[&number].edge;
        let bytes = enroute_wire::event_frame_size(&frame) as u64;
        self.send_to_deposed(link, |link| Input::Event { link, frame: frame.clone() });
        self.metrics.count_frame(self.now, edge, side, &frame, bytes);
        let connection = &self.net.connections[&number];
        if connection.wire.is_some() {
            self.drive_wire(number, |wire, _, _| wire.send_event(side, frame, leaves));
            return;
        }
        let queued_at = leaves.max(self.net.edges[edge].impairments.stalled_until);
        let start = queued_at + connection.ends[side].events.backlog(queued_at);
        self.metrics.count_wait((edge, &self.net.edges[edge]), side, &frame, self.now..start);
        let kind = self.metrics.kind_of(&frame);
        let parcel = Outgoing { number, side, channel: Channel::Events, idle: false, kind, bytes, leaves };
        self.pass(parcel, |end, transmission| end.events.send(frame, transmission));
    }

    /// Queues a message on a connection that has no wire, and schedules its arrival.
    fn pass(&mut self, parcel: Outgoing, send: impl FnOnce(&mut End, Transmission) -> Time) {
        let Outgoing { number, side, channel, idle, kind, bytes, leaves } = parcel;
        let jitter = draw(&mut self.random, [0, self.settings.link.jitter_us]);
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        let edge = &self.net.edges[connection.edge];
        let again = resent(&mut self.random, edge.loss, bytes) * 2 * edge.delay;
        let transmission = Transmission {
            now: leaves.max(edge.impairments.stalled_until),
            bytes,
            bandwidth: edge.impairments.bandwidth.or(edge.bandwidth),
            delay: edge.delay + jitter + again + edge.impairments.delay_of(channel),
            not_before: connection.ends[1 - side].up_at,
        };
        let waits = transmission.now + connection.ends[side].backlog_of(channel, transmission.now);
        self.metrics.count_traffic(
            connection.edge,
            side,
            waits,
            Volume::new(bytes, 0).at(transmission.bandwidth),
            kind,
        );
        let arrival = send(&mut connection.ends[side], transmission);
        if connection.broken.is_none() {
            self.schedule(arrival, SimEvent::Arrival { connection: number, side: 1 - side, channel, idle });
        }
    }

    fn close(&mut self, host: usize, link: LinkId, reason: CloseReason) {
        let Some((number, side)) = self.usable(host, link) else { return };
        *self.metrics.closes.entry(reason.to_string()).or_default() += 1;
        if let CloseReason::Violation(what) = &reason {
            self.complain(format!("broker {} reports a protocol violation: {what}", self.hosts[host].name));
        }
        self.check_link_stays_up(self.net.connections[&number].edge, &reason);
        let again = !matches!(reason, CloseReason::Duplicate | CloseReason::Oneself);
        if let Some(connection) = self.net.connections.get_mut(&number) {
            connection.ends[side].duplicate_at = (reason == CloseReason::Duplicate).then_some(self.now);
        }
        self.close_end(number, side, again);
    }
}
