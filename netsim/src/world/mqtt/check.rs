//! The rules that hold once sessions and retained messages have converged. Their timers and retries take minutes, so
//! a `settle` step does not wait for them.
//!
//! Besides the rules of the oracles, each connected device holds the only session of its name, with an empty queue, and
//! the brokers fall silent.

use super::Request;
use super::devices::Device;
use super::messages::{map_of, topics_of};
use crate::World;
use crate::oracle::backlogs::Owner;
use crate::oracle::loss::Cause;
use crate::oracle::reliable::ReliableEvent;
use crate::oracle::retained::Map;
use crate::oracle::{Checked, require};
use enroute_filter::Filter;
use enroute_types::{ClientId, Command, Reply, RetainedQuery, SessionInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time limit for convergence. It exceeds the wait for a former peer and the longest retry together.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(900);
/// Each leaf with `keep_unwanted_local` on its way may hold back a retained message for this long.
const WITHHELD_DELAY: Duration = Duration::from_secs(600);
/// This exceeds the longest delay of an announcement.
const SILENCE: Duration = Duration::from_secs(65);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The brokers' own accounts of their state.
#[derive(Default)]
pub(super) struct Survey {
    /// All sessions, each with its home.
    sessions: Vec<(usize, SessionInfo)>,
    maps: BTreeMap<usize, Map>,
}

impl World {
    /// Waits until all rules hold, and reports those that do not at the time limit.
    pub(crate) fn check_mqtt(&mut self) {
        self.oracle.disturb();
        self.run_for(self.restore_detection_time().unwrap_or_default());
        self.expire_keep_alives();
        let withholding = self.hosts.iter().filter(|host| host.profile.keep_unwanted_local).count() as u32;
        let deadline = self.now + CONVERGENCE_TIMEOUT + WITHHELD_DELAY * withholding;
        let mut violations = vec!["the brokers keep sending although nothing changes".to_owned()];
        while self.now < deadline && !violations.is_empty() {
            self.reconnect_devices();
            self.run_for(POLL_INTERVAL);
            if self.now.since(self.mqtt.last_frame) > SILENCE {
                self.survey();
                violations = self.mqtt_violations();
            }
        }
        let parts = self.net.graph_with_leaves().parts();
        let is_working = self.hosts.iter().all(|host| host.core.is_some() && !host.disk.has_failed());
        if !is_working || parts.iter().any(|part| *part != parts[0]) {
            return self.complain("check-mqtt needs a connected network of working brokers".to_owned());
        }
        if violations.is_empty() {
            self.note_mqtt_converged();
        }
        for violation in violations {
            self.complain(violation);
        }
    }

    /// Asks every broker for its sessions and its map.
    fn survey(&mut self) {
        self.mqtt.survey = Survey::default();
        for host in 0..self.hosts.len() {
            if let Some(client) = self.open_connection(host, "") {
                self.submit(client, Request::Survey, Command::ListSessions { after: None });
            }
        }
        self.run_for(POLL_INTERVAL);
    }

    /// Records one page, and asks for the next.
    pub(super) fn on_survey_reply(&mut self, client: ClientId, host: usize, reply: Reply) {
        let mut query = RetainedQuery::new(Filter::always(), None);
        let next = match reply {
            Reply::SessionPage(page) => {
                self.mqtt.survey.sessions.extend(page.sessions.into_iter().map(|session| (host, session)));
                page.next.map_or(Command::FindRetained(query), |it| Command::ListSessions { after: Some(it) })
            }
            Reply::Retained(page) => {
                self.mqtt.survey.maps.entry(host).or_default().extend(map_of(&page));
                let Some(from) = page.next else { return self.close_connection(client) };
                query.from = from;
                Command::FindRetained(query)
            }
            _ => return self.complain(format!("an unexpected reply to a survey: {reply:?}")),
        };
        self.submit(client, Request::Survey, next);
    }

    fn mqtt_violations(&self) -> Vec<String> {
        let (mut violations, maps) = (Vec::new(), &self.mqtt.survey.maps);
        let is_logged = |number| {
            self.oracle.reliable.get(number).is_some_and(|it| it.id.is_some() && self.log(it.host).lost(it).is_none())
        };
        for (host, machine) in self.hosts.iter().enumerate() {
            let checked = match maps.get(&host).zip(maps.values().next()) {
                Some((map, first)) => self.oracle.retained.check(map, first, is_logged),
                None => require(!self.mqtt.has_gateway(host), "does not serve retained messages"),
            };
            violations.extend(checked.err().map(|what| format!("{} {what}: {maps:?}", machine.name)));
        }
        for (name, device) in &self.mqtt.devices {
            violations.extend(self.check_device(name, device).err().map(|what| format!("device {name} {what}")));
            let owed = self.oracle.reliable.acknowledged().filter(|_| device.host.is_some());
            for (number, event) in owed.filter(|(number, event)| device.session.lacks(*number, event)) {
                let checked = self.check_loss(event, &device.session.homes);
                violations.extend(checked.err().map(|what| format!("device {name} {what}: publication {number}")));
            }
        }
        violations
    }

    fn check_device(&self, name: &str, device: &Device) -> Checked {
        let sessions = self.mqtt.survey.sessions.iter().filter(|(home, _)| self.mqtt.may_be_home(name, *home));
        let sessions: Vec<_> =
            sessions.map(|(_, session)| session).filter(|it| *it.name == *self.mqtt.session_name(name)).collect();
        require(sessions.len() <= 1, "has several sessions")?;
        let Some(host) = device.host else {
            let is_owed = device.wills.owed.is_some() && !self.oracle.retained.has_wrong_clock;
            require(!is_owed, "is gone, but its will was not published")?;
            return require(!device.is_clean || sessions.is_empty(), "has left a clean session");
        };
        require(self.abandoned_by(name).all(|client| self.is_stalled(client)), "has several connections")?;
        let is_open = device.connection.is_some_and(|client| self.is_session_open(client));
        let held = sessions.first().filter(|it| is_open && it.holder == Some(self.hosts[host].id));
        require(held.ok_or("does not hold its session")?.backlog == 0, "has messages that stay in its queue")
    }

    /// Checks that a log has lost a message, and that a home has warned of that if it can know.
    fn check_loss(&self, event: &ReliableEvent, homes: &BTreeSet<usize>) -> Checked {
        let source = self.log(event.host);
        let is_superseded = event.id.is_some_and(|id| source.superseded.contains(&id.incarnation));
        let is_lost_at_home = homes.iter().any(|home| self.log(*home).has_discarded(&event.event, &Owner::Sessions));
        let cause = source.lost(event);
        // The only home has queued its own event at once, so that event is not history.
        let is_kept = source.has_budget && cause == Some(Cause::Released) && homes.iter().eq([&event.host]);
        require(cause.is_some() && !is_kept || is_superseded || is_lost_at_home, "missed an acknowledged message")?;
        let is_hidden = cause.and_then(Cause::concealment).is_some();
        require(is_hidden || !self.mqtt.warned.is_disjoint(homes), "lost a message without a warning")
    }

    fn note_mqtt_converged(&mut self) {
        let (publications, moment) = (self.oracle.publications(), self.oracle.history.moment());
        for (host, map) in &self.mqtt.survey.maps {
            self.oracle.retained.converge(*host, map, publications, moment);
            self.oracle.history.count("retained_maps_compared");
            if self.mqtt.settings(*host).wanted_retained {
                self.oracle.history.count("retained_maps_fetched_on_demand");
            }
        }
        let cores: BTreeSet<usize> = self.mqtt.gateways.keys().copied().filter(|it| !self.net.is_leaf(*it)).collect();
        for (_, gateway) in self.mqtt.gateways.iter_mut().filter(|(host, _)| cores.contains(host)) {
            gateway.peers.clone_from(&cores);
        }
        for device in self.mqtt.devices.values_mut().filter(|it| it.host.is_some() && !it.is_clean) {
            let is_current = |(host, generation): &(usize, u64)| self.hosts[*host].generation == *generation;
            let visited = std::mem::take(&mut device.visited).into_iter().filter(is_current);
            let visited: Vec<usize> = visited.filter(|_| !device.session.is_diverged).map(|(host, _)| host).collect();
            device.session.converge(publications);
            device.session.known_at.extend(cores.iter().chain(&visited));
        }
    }

    /// Gives a fresh build the maps and the sessions' subscriptions that the brokers report.
    pub(crate) fn repeat_mqtt(&mut self, fresh: &mut World) {
        if !self.mqtt.is_used() {
            return;
        }
        self.survey();
        for host in self.mqtt.survey.maps.keys() {
            fresh.start_gateway_with(*host, self.mqtt.settings(*host));
        }
        for (home, session) in &self.mqtt.survey.sessions {
            let topics = topics_of(&session.entries).into_iter().collect();
            fresh.connect_device(&format!("{} at {home}", session.name), *home, false, topics);
        }
    }
}
