//! Simulated MQTT gateways. They use the core's stored sessions and retained messages as the real gateway does, without
//! MQTT's packets.
//!
//! A gateway has one connection to its broker for each job. This module keeps those connections, and passes the
//! broker's outputs to the [devices], the [wills] and the [check].

mod check;
pub(crate) mod commands;
mod devices;
pub(crate) mod messages;
pub(crate) mod sites;
mod wills;

use super::driver::has_data;
use crate::World;
use check::Survey;
use devices::Device;
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_types::{ClientId, Command, Refusal, RejectionKind, Reply, RequestId, SessionCommand, SessionNotice, Time};
use messages::Sent;
use sites::SiteSettings;
use std::collections::{BTreeMap, BTreeSet};

/// The gateways and devices of a world.
#[derive(Default)]
pub(crate) struct Mqtt {
    gateways: BTreeMap<usize, Gateway>,
    sites: BTreeMap<usize, SiteSettings>,
    devices: BTreeMap<String, Device>,
    connections: BTreeMap<ClientId, Connection>,
    /// The connections that have ended. A reply that has waited for the disk may still name one.
    closed: BTreeSet<ClientId>,
    last_request: u64,
    /// The publications of sessions, by number.
    sent: BTreeMap<usize, Sent>,
    /// The true time of the last retained message, in microseconds. No two have the same.
    last_retained_us: u64,
    survey: Survey,
    /// The brokers that have warned their operator that sessions have lost messages.
    warned: BTreeSet<usize>,
    /// The last time at which a broker sent an event frame.
    pub(crate) last_frame: Time,
    /// The messages that persistent sessions have delivered, without repetitions.
    pub(crate) deliveries: u64,
    /// The part of those that the latency counts.
    pub(crate) timed_deliveries: u64,
}

#[derive(Default)]
struct Gateway {
    started: Time,
    /// The core gateways that its broker's log names as peers.
    peers: BTreeSet<usize>,
}

/// A gateway's connection to its broker.
struct Connection {
    host: usize,
    /// The device whose session it claims or holds. It is empty for the other jobs.
    device: String,
    /// The time and the oracle's moment of its start.
    began: (Time, u64),
    /// The session's home and the time of the opening, once it is open.
    opened: Option<(usize, Time)>,
    requests: BTreeMap<RequestId, Request>,
    /// The sequence numbers that the device has yet to acknowledge.
    unacknowledged: Vec<u64>,
}

/// The purpose of a request.
#[derive(Debug, PartialEq, Eq)]
enum Request {
    Claim,
    Subscribe(String),
    Publish(usize),
    Acknowledge(Vec<u64>),
    Release,
    /// A change over a connection that has been replaced.
    StaleChange,
    /// A claim on a session that is due.
    Maintain,
    PublishWill {
        will: u64,
        number: usize,
    },
    /// A lookup after the receipt for a retained message.
    ReadBack(usize),
    Survey,
    /// A request whose reply needs no check.
    Unchecked,
}

impl Mqtt {
    pub(crate) fn is_used(&self) -> bool {
        !self.gateways.is_empty()
    }

    pub(crate) fn has_gateway(&self, host: usize) -> bool {
        self.gateways.contains_key(&host)
    }

    pub(crate) fn has_device(&self, name: &str) -> bool {
        self.devices.keys().any(|device| self.session_name(device) == name)
    }

    /// Whether a connection is or was that of a gateway.
    pub(crate) fn owns(&self, client: ClientId) -> bool {
        self.connections.contains_key(&client) || self.closed.contains(&client)
    }

    pub(crate) fn note_warning(&mut self, host: usize, warning: &str) {
        if warning.contains("has lost messages") || warning.contains("sessions may lack messages") {
            self.warned.insert(host);
        }
    }

    fn device(&mut self, name: &str) -> &mut Device {
        self.devices.entry(name.to_owned()).or_default()
    }
}

/// Gateways and the faults of their brokers.
impl World {
    /// Gives a broker a gateway for the rest of the run.
    pub(crate) fn start_gateway(&mut self, host: usize) {
        if !self.mqtt.has_gateway(host) {
            self.oracle.disturb();
            self.mqtt.gateways.insert(host, Gateway::default());
            self.resume_gateway(host);
        }
    }

    /// Connects a broker's gateway, if it has one, and the devices that wait for it.
    pub(crate) fn resume_gateway(&mut self, host: usize) {
        let Some(gateway) = self.mqtt.gateways.get_mut(&host) else { return };
        gateway.started = self.now;
        let Some(client) = self.open_connection(host, "") else { return };
        for command in [Command::KeepRetained, Command::WatchSessions] {
            self.submit(client, Request::Unchecked, command);
        }
        self.reconnect_devices();
    }

    /// Ends the connections of a broker that has crashed.
    pub(crate) fn stop_gateway(&mut self, host: usize) {
        let local = self.mqtt.connections.iter().filter(|(_, it)| it.host == host);
        for client in local.map(|(client, _)| *client).collect::<Vec<_>>() {
            self.close_connection(client);
        }
        if self.hosts[host].disk.has_failed() {
            self.lose_gateway_disk(host);
        }
    }

    /// Tells the oracles that a broker's disk lacks changes that the broker has made.
    pub(crate) fn lose_gateway_disk(&mut self, host: usize) {
        self.mqtt.gateways.entry(host).and_modify(|gateway| gateway.peers.clear());
        for device in self.mqtt.devices.values_mut() {
            device.session.lose_disk(host);
            device.wills.lose_disk(host);
        }
    }

    /// Tells the oracles that a broker has lost everything that it stored from a moment on.
    pub(crate) fn roll_back_gateway(&mut self, host: usize, since: u64) {
        self.lose_gateway_disk(host);
        self.oracle.retained.roll_back(host, since);
        for device in self.mqtt.devices.values_mut() {
            device.session.roll_back(host, since, self.oracle.history.moment());
        }
    }

    /// Lets all sessions repeat messages until the network has converged.
    pub(crate) fn let_sessions_diverge(&mut self) {
        for device in self.mqtt.devices.values_mut() {
            device.session.is_diverged = true;
        }
    }
}

/// Connections.
impl World {
    fn open_connection(&mut self, host: usize, device: &str) -> Option<ClientId> {
        self.hosts[host].is_serving().then_some(())?;
        let (client, began) = (self.clients.new_connection(), (self.now, self.oracle.history.moment()));
        let connection = Connection {
            host,
            device: device.into(),
            began,
            opened: Default::default(),
            requests: Default::default(),
            unacknowledged: Default::default(),
        };
        self.mqtt.connections.insert(client, connection);
        self.feed(host, Input::ClientConnected { client });
        Some(client)
    }

    fn close_connection(&mut self, client: ClientId) {
        let Some(connection) = self.mqtt.connections.remove(&client) else { return };
        self.mqtt.closed.insert(client);
        if let Some(device) = self.mqtt.devices.get_mut(&connection.device) {
            device.connection.take_if(|current| *current == client);
            if connection.opened.is_none() {
                // The claim may have created a session.
                device.session.homes.insert(connection.host);
            }
        }
        self.feed(connection.host, Input::ClientDisconnected { client });
    }

    fn submit(&mut self, client: ClientId, purpose: Request, command: Command) {
        let Some(connection) = self.mqtt.connections.get_mut(&client) else { return };
        self.mqtt.last_request += 1;
        let (host, request) = (connection.host, RequestId(self.mqtt.last_request));
        connection.requests.insert(request, purpose);
        self.feed_alone(host, Input::Command { client, request, command });
    }

    fn submit_to_session(&mut self, client: ClientId, purpose: Request, command: SessionCommand) {
        self.submit(client, purpose, commands::in_session(command));
    }

    pub(crate) fn on_gateway_output(&mut self, output: Output) {
        match output {
            Output::Reply { client, request, reply } if has_data(&reply) => {
                self.on_gateway_data(client, request, reply)
            }
            Output::Reply { client, request, reply } => self.on_gateway_reply(client, request, reply),
            Output::DeliverDurably { client, at, delivery, tries, .. } => {
                self.on_device_delivery(client, at.number, &delivery, tries);
            }
            _ => self.complain(format!("an unexpected output for a gateway: {output:?}")),
        }
    }

    fn on_gateway_reply(&mut self, client: ClientId, request: RequestId, reply: Reply) {
        let Some(connection) = self.mqtt.connections.get_mut(&client) else { return };
        let host = connection.host;
        let name = connection.device.clone();
        let began = connection.began.1;
        match (connection.requests.remove(&request), reply) {
            (Some(Request::Unchecked), Reply::Stored) => {}
            (Some(Request::Subscribe(topic)), Reply::Stored) => {
                self.mqtt.device(&name).session.subscribed(topic, began, self.oracle.history.moment());
            }
            (Some(Request::Publish(number)), Reply::Stored) => self.on_sent(number, "session_messages_published"),
            (Some(Request::Acknowledge(sequences)), Reply::Stored) => {
                self.mqtt.device(&name).session.acknowledged(sequences);
            }
            (Some(Request::Release), Reply::Stored) => {
                self.mqtt.device(&name).wills.end(client.0, host);
                self.close_connection(client);
            }
            (Some(Request::StaleChange), Reply::Stored) => {
                self.complain(format!("device {name} has changed its session over a replaced connection"));
            }
            (Some(Request::PublishWill { will, number }), Reply::Stored) => {
                self.mqtt.device(&name).wills.end(will, host);
                self.on_sent(number, "wills_published");
                self.close_connection(client);
            }
            // A broker without a map refuses lookups.
            (Some(Request::Survey), Reply::Refused(_)) => self.close_connection(client),
            (Some(purpose), Reply::Refused(refusal)) if is_caused_by_fault(&refusal) => match purpose {
                Request::Claim => self.on_claim_refused(client),
                Request::StaleChange => {
                    self.oracle.history.count("sessions_fenced");
                    self.close_connection(client);
                }
                // If the session has ended too, a notice follows.
                Request::Subscribe(_) | Request::Publish(_) | Request::Acknowledge(_) => {}
                _ => self.close_connection(client),
            },
            (purpose, reply) => self.complain(format!("an unexpected reply to a gateway: {purpose:?}, {reply:?}")),
        }
    }

    fn on_gateway_data(&mut self, client: ClientId, request: RequestId, reply: Reply) {
        let Some(connection) = self.mqtt.connections.get_mut(&client) else { return };
        let host = connection.host;
        match (connection.requests.remove(&request), reply) {
            (Some(Request::Claim), Reply::Session(state)) => self.on_device_opened(client, &state),
            (Some(Request::Maintain), Reply::Session(state)) => self.publish_will(client, &state),
            (Some(Request::ReadBack(number)), Reply::Retained(page)) => {
                self.check_read_back(host, number, &page);
                self.close_connection(client);
            }
            (Some(Request::Survey), reply) => self.on_survey_reply(client, host, reply),
            (None, Reply::SessionNotice(SessionNotice::Due(names))) => self.on_sessions_due(client, host, &names),
            (None, Reply::SessionNotice(SessionNotice::TakenOver { .. })) => self.on_device_taken_over(client),
            (None, Reply::SessionNotice(SessionNotice::Ended { .. })) => self.on_device_evicted(client),
            (purpose, reply) => self.complain(format!("an unexpected reply to a gateway: {purpose:?}, {reply:?}")),
        }
    }
}

/// Whether a fault or a competing claim can cause a refusal.
fn is_caused_by_fault(refusal: &Refusal) -> bool {
    use RejectionKind::{HomeUnreachable, InUse, LogFull};
    matches!(refusal, Refusal::TakenOver { .. } | Refusal::UnknownName { .. } | Refusal::StorageFailed { .. })
        || refusal.rejection().is_some_and(|it| matches!(it.kind, HomeUnreachable | InUse | LogFull))
}
