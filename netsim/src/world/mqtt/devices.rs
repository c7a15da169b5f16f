//! Devices: MQTT clients that move between gateways. A device has either a persistent session, which subscribes and
//! publishes with QoS 2, or a clean one with a will.

use super::messages::{LAST_KEY, stored_number, subscribing, topics_of};
use super::sites::ScopedId;
use super::wills::with_will;
use super::{Request, commands};
use crate::World;
use crate::oracle::sessions::{Opening, Queued, SessionModel};
use crate::oracle::unjudged::Awaited;
use crate::oracle::wills::Wills;
use enroute_filter::Event;
use enroute_types::session_delivery::REDELIVERY;
use enroute_types::{ClientId, Delivery, OpenMode, SessionChange, SessionCommand, SessionEntry, SessionState, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most bytes that precede the announcement of a leaf's sessions on its new path.
const MAX_QUEUED_BYTES: u64 = 32 << 10;

/// The time that a device takes to acknowledge a message, in which a fault causes a redelivery.
const ACK_DELAY: Duration = Duration::from_millis(30);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// One replaced connection in this many ignores all notices, as that of a stalled gateway does.
const STALLED_INTERVAL: u64 = 5;

/// A device, across all its connections.
#[derive(Default)]
pub(super) struct Device {
    pub(super) is_clean: bool,
    pub(super) client_id: Option<ScopedId>,
    /// The broker that it connects to, unless it is offline.
    pub(super) host: Option<usize>,
    pub(super) connection: Option<ClientId>,
    topics: BTreeSet<String>,
    /// The messages that wait for a connection.
    outbox: Vec<Event>,
    /// The brokers at which it has opened its current session, each with its generation then.
    pub(super) visited: BTreeSet<(usize, u64)>,
    pub(super) session: SessionModel,
    pub(super) wills: Wills,
}

/// Steps.
impl World {
    /// Connects a device to a broker. It leaves an open connection silently, and withdraws a pending claim.
    pub(crate) fn connect_device(&mut self, name: &str, host: usize, is_clean: bool, topics: Vec<String>) {
        self.start_gateway(host);
        let device = self.mqtt.device(name);
        (device.host, device.is_clean) = (Some(host), is_clean);
        device.topics.extend(topics);
        if let Some(old) = device.connection.take().filter(|old| !self.is_session_open(*old)) {
            self.close_connection(old);
        }
        self.reconnect_device(name);
    }

    /// Takes a device offline. Unless that is abrupt, it withdraws its will.
    pub(crate) fn disconnect_device(&mut self, name: &str, is_abrupt: bool) {
        self.oracle.disturb();
        let Some(device) = self.mqtt.devices.get_mut(name) else { return };
        device.host = None;
        match device.connection.take() {
            Some(client) if !is_abrupt && self.is_session_open(client) => self.release_session(client),
            Some(client) => self.close_connection(client),
            None => {}
        }
    }

    /// Publishes a message through a device's session, as soon as that is open.
    pub(crate) fn publish_from_device(&mut self, name: &str, message: Event) {
        self.oracle.disturb();
        self.mqtt.device(name).outbox.push(message);
        self.reconnect_device(name);
        self.flush_outbox(name);
    }
}

/// Claims.
impl World {
    pub(super) fn is_session_open(&self, client: ClientId) -> bool {
        self.mqtt.connections.get(&client).is_some_and(|connection| connection.opened.is_some())
    }

    pub(super) fn reconnect_devices(&mut self) {
        for name in self.mqtt.devices.keys().cloned().collect::<Vec<_>>() {
            self.reconnect_device(&name);
        }
    }

    fn reconnect_device(&mut self, name: &str) {
        let Device { host: Some(host), connection: None, is_clean, .. } = *self.mqtt.device(name) else { return };
        self.oracle.disturb();
        let Some(client) = self.open_connection(host, name) else { return };
        let device = self.mqtt.device(name);
        (device.connection, device.wills.owed) = (Some(client), None);
        let (mode, change) = if is_clean { (OpenMode::Clean, with_will(client)) } else { Default::default() };
        self.claim_session(client, Request::Claim, mode, change);
    }

    pub(super) fn claim_session(&mut self, client: ClientId, purpose: Request, mode: OpenMode, change: SessionChange) {
        let Some(connection) = self.mqtt.connections.get(&client) else { return };
        let (name, clock) = (self.mqtt.session_name(&connection.device), self.wall_clock(connection.host));
        self.submit_to_session(client, purpose, commands::open(name, mode, change, clock));
    }

    /// A refused device waits for its next step, so that a partitioned network can converge.
    pub(super) fn on_claim_refused(&mut self, client: ClientId) {
        self.oracle.history.count("sessions_refused");
        let connection = &self.mqtt.connections[&client];
        self.check_site_refusal(&connection.device.clone(), connection.began.0);
        self.close_connection(client);
    }

    pub(super) fn on_device_opened(&mut self, client: ClientId, state: &SessionState) {
        let Some(connection) = self.mqtt.connections.get_mut(&client) else { return };
        let host = connection.host;
        let name = connection.device.clone();
        let began = connection.began.0;
        let home = self.hosts.iter().position(|it| it.id == state.home).unwrap_or(host);
        connection.opened = Some((home, self.now));
        let device = self.mqtt.device(&name);
        if device.is_clean {
            device.wills.owed = Some((client.0, host));
            self.oracle.history.count("sessions_started_clean");
        } else {
            self.check_site_opening(&name, [host, home], began);
            self.check_opening(&name, [host, home], began, state);
        }
        self.test_fencing(&name, home);
        let (device, stored) = (self.mqtt.device(&name), topics_of(&state.entries));
        let missing = device.topics.iter().filter(|it| !stored.contains(*it) || !device.session.is_subscribed(it));
        for topic in missing.cloned().collect::<Vec<_>>() {
            let update = subscribing(&topic);
            self.submit_to_session(client, Request::Subscribe(topic), update);
        }
        self.flush_outbox(&name);
    }

    fn check_opening(&mut self, name: &str, [host, home]: [usize; 2], began: Time, state: &SessionState) {
        let session = &self.mqtt.devices[name].session;
        // A leaf with an uplink relies on its core broker, which may be any.
        let is_asked = |other: &usize| *other == host || self.net.is_leaf(host) && !self.net.is_leaf(*other);
        let has_heard = (0..self.hosts.len()).filter(is_asked).all(|it| session.known_at.contains(&it));
        // The announcement of a leaf that has just returned can wait behind its backlog.
        let queued_us = self.settings.link.bandwidth.map_or(0, |rate| MAX_QUEUED_BYTES * 1_000_000 / rate.max(1));
        let since =
            |home| Time(began.0.saturating_sub(if home != host && self.net.is_leaf(home) { queued_us } else { 0 }));
        // A leaf reaches other homes only through the core, even its own parent.
        let can_ask = |home| {
            (home == host || self.net.reaches_core(host)) && self.net.paths.joined(host, home, since(home), self.now)
        };
        let opening = Opening {
            home,
            is_present: state.is_present,
            must_resume: has_heard || session.home.is_some_and(can_ask),
            topics: topics_of(&state.entries),
            last_recorded: stored_number(&state.entries, LAST_KEY),
            last_logged: self.last_logged(name, home),
            may_precede_log: self.hosts[home].disk.has_had_fault,
        };
        self.oracle.history.count(match (state.is_present, session.home) {
            (true, _) if home == host => "sessions_resumed_at_home",
            (true, _) => "sessions_resumed_elsewhere",
            (false, None) => "sessions_created",
            (false, Some(_)) => "sessions_created_again",
        });
        let device = self.mqtt.device(name);
        device.visited.insert((host, self.hosts[host].generation));
        let checked = device.session.opened(&opening);
        self.report(format_args!("device {name}"), checked);
    }

    /// Sends a change over the replaced connections to a home, which must refuse it.
    fn test_fencing(&mut self, name: &str, home: usize) {
        let has_home = |client: &ClientId| self.mqtt.connections[client].opened.is_some_and(|(it, _)| it == home);
        for client in self.abandoned_by(name).filter(has_home).collect::<Vec<_>>() {
            self.submit_to_session(client, Request::StaleChange, SessionCommand::Update(SessionChange::default()));
        }
    }

    /// The connections of a device other than its current one.
    pub(super) fn abandoned_by(&self, name: &str) -> impl Iterator<Item = ClientId> {
        let open = self.mqtt.connections.iter().filter(move |(_, it)| it.device == name && it.opened.is_some());
        open.map(|(client, _)| *client).filter(|client| self.device_on(*client).is_none())
    }

    /// Ends the connections that offline devices have left silently, as their keep-alive timeouts do.
    pub(super) fn expire_keep_alives(&mut self) {
        let offline = self.mqtt.devices.iter().filter(|(_, device)| device.host.is_none());
        for client in offline.flat_map(|(name, _)| self.abandoned_by(name)).collect::<Vec<_>>() {
            self.close_connection(client);
        }
    }

    pub(super) fn is_stalled(&self, client: ClientId) -> bool {
        client.0.is_multiple_of(STALLED_INTERVAL) && self.device_on(client).is_none()
    }

    /// The device whose current connection this is.
    fn device_on(&self, client: ClientId) -> Option<String> {
        let name = &self.mqtt.connections.get(&client)?.device;
        (self.mqtt.devices.get(name)?.connection == Some(client)).then(|| name.clone())
    }

    pub(super) fn on_device_taken_over(&mut self, client: ClientId) {
        self.oracle.history.count("sessions_taken_over");
        if self.is_session_open(client) && !self.is_stalled(client) {
            self.reconnect_later(client);
            self.release_session(client);
        }
    }

    pub(super) fn on_device_evicted(&mut self, client: ClientId) {
        if !self.is_stalled(client) {
            self.reconnect_later(client);
            self.close_connection(client);
        }
    }

    fn reconnect_later(&mut self, client: ClientId) {
        if let Some(name) = self.device_on(client) {
            self.mqtt.device(&name).connection = None;
            self.later(RECONNECT_DELAY, Box::new(move |world| world.reconnect_device(&name)));
        }
    }

    fn release_session(&mut self, client: ClientId) {
        let name = self.mqtt.connections[&client].device.clone();
        self.mqtt.device(&name).wills.owed.take_if(|(will, _)| *will == client.0);
        let mut change = SessionChange::default();
        change.alarm = Some(None);
        self.submit_to_session(client, Request::Release, SessionCommand::Release(change));
    }
}

/// Messages.
impl World {
    fn flush_outbox(&mut self, name: &str) {
        let Some(client) = self.mqtt.device(name).connection else { return };
        let Some((home, _)) = self.mqtt.connections.get(&client).and_then(|it| it.opened) else { return };
        for message in std::mem::take(&mut self.mqtt.device(name).outbox) {
            let (number, mut change) = self.publishing(name, home, &message);
            change.put.push((LAST_KEY.into(), SessionEntry::value(number.to_string())));
            self.submit_to_session(client, Request::Publish(number), SessionCommand::Update(change));
        }
    }

    pub(super) fn on_device_delivery(&mut self, client: ClientId, sequence: u64, delivery: &Delivery, flags: u8) {
        let Some(name) = self.device_on(client) else { return };
        self.submit_to_session(client, Request::Unchecked, SessionCommand::Credit(1));
        // A message without a sequence number has QoS 0, and no guarantee.
        let Some(connection) = self.mqtt.connections.get_mut(&client).filter(|_| sequence > 0) else { return };
        connection.unacknowledged.push(sequence);
        if connection.unacknowledged.len() == 1 {
            self.later(ACK_DELAY, Box::new(move |world| world.acknowledge_messages(client)));
        }
        let (number, device) = (self.oracle.number(delivery.id, &delivery.event), self.mqtt.device(&name));
        let is_wanted = |event: &Event| event.get("topic")?.as_str().map(|topic| device.topics.contains(topic));
        let event = number.and_then(|it| self.oracle.reliable.get(it)).filter(|it| is_wanted(&it.event) == Some(true));
        let Some((number, event)) = number.zip(event) else {
            return self.complain(format!("device {name} received the unexpected event {}", delivery.id));
        };
        let (publisher, is_redelivery) = (event.revived.is_none().then_some(event.order().0), flags & REDELIVERY != 0);
        self.oracle.history.count(match device.session.is_diverged {
            true => "session_messages_delivered_while_diverged",
            false if is_redelivery => "session_messages_redelivered",
            false => "session_messages_delivered",
        });
        let is_new = !device.session.has_received(number);
        let checked = device.session.delivered(Queued { sequence, number, publisher, is_redelivery });
        self.mqtt.deliveries += u64::from(is_new);
        self.report(format_args!("device {name}"), checked.map_err(|what| format!("{what}: publication {number}")));
    }

    /// The acknowledged messages that the devices have subscribed to, but not received.
    pub(crate) fn awaited_by_devices(&self) -> impl Iterator<Item = Awaited> {
        self.mqtt.devices.values().flat_map(move |device| {
            let has_consumer = device.connection.is_some_and(|client| self.is_session_open(client));
            let acknowledged = self.oracle.reliable.acknowledged();
            let lacking = acknowledged.filter(move |(number, event)| device.session.lacks(*number, event));
            // An offline device is at no broker, so it lacks no path.
            lacking.map(move |(_, it)| Awaited { ends: [it.host, device.host.unwrap_or(it.host)], has_consumer })
        })
    }

    fn acknowledge_messages(&mut self, client: ClientId) {
        let Some(connection) = self.mqtt.connections.get_mut(&client) else { return };
        let sequences = std::mem::take(&mut connection.unacknowledged);
        self.submit_to_session(client, Request::Acknowledge(sequences.clone()), commands::acknowledge(sequences));
    }
}
