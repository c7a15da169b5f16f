//! A gateway's work on the sessions that are due: it claims each, and publishes its will.

use super::Request;
use super::messages::{message, stored_number};
use crate::World;
use enroute_filter::Event;
use enroute_types::{ClientId, Command, OpenMode, SessionChange, SessionCommand, SessionEntry, SessionState, Time};
use std::sync::Arc;
use std::time::Duration;

/// The key of a will in its session, and the topic of its message.
const WILL: &str = "will";
/// The time for which a restarted core broker holds its wills back for a former peer.
const FORMER_PEER_WAIT: Duration = Duration::from_secs(300);

/// The change that stores the will of a connection.
pub(super) fn with_will(client: ClientId) -> SessionChange {
    let mut change = SessionChange::default();
    change.alarm = Some(Some(Duration::ZERO));
    change.put.push((WILL.into(), SessionEntry::value(client.0.to_string())));
    change
}

impl World {
    pub(super) fn on_sessions_due(&mut self, watcher: ClientId, host: usize, names: &[Arc<str>]) {
        for name in names {
            if let Some(client) = self.open_connection(host, name) {
                self.claim_session(client, Request::Maintain, OpenMode::Maintain, SessionChange::default());
            }
        }
        self.submit(watcher, Request::Unchecked, Command::WatchSessions);
    }

    pub(super) fn publish_will(&mut self, client: ClientId, state: &SessionState) {
        let connection = &self.mqtt.connections[&client];
        let (host, name) = (connection.host, connection.device.clone());
        let live = self.known_connection(&name, host, connection.began.0);
        let Some(will) = stored_number(&state.entries, WILL) else {
            return self.complain(format!("device {name} has no will, but its session is due"));
        };
        let checked = self.mqtt.device(&name).wills.due(will, live);
        self.report(format_args!("device {name}"), checked);
        // The first publication of a session widens its broker's scope.
        self.oracle.disturb();
        let content = message(Event::builder(), WILL).expect("the topic is short");
        let (number, change) = self.publishing(&name, host, &content);
        self.submit_to_session(client, Request::PublishWill { will, number }, SessionCommand::Delete(change));
    }

    /// A device's open connection, if a broker that has claimed the session since `claimed` must know of it.
    fn known_connection(&self, name: &str, host: usize, claimed: Time) -> Option<u64> {
        let client = self.mqtt.devices.get(name)?.connection.filter(|_| !self.oracle.retained.has_wrong_clock)?;
        let ((other, opened), gateway) = (self.mqtt.connections.get(&client)?.opened?, &self.mqtt.gateways[&host]);
        let is_reachable = opened < claimed && self.net.paths.joined(host, other, claimed, self.now);
        let is_awaited = opened < gateway.started
            && gateway.peers.contains(&other)
            && self.now.since(gateway.started) < FORMER_PEER_WAIT;
        (is_reachable || is_awaited).then_some(client.0)
    }
}
