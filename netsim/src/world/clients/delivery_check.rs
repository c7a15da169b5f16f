//! The step `check-delivery`, which shows that no earlier fault has left a broker deaf to another one.

use crate::World;
use crate::world::restrictions::is_permitted;
use enroute_filter::{Event, Filter};
use enroute_types::Mode;
use std::time::Duration;

/// It suffices for the slowest links.
const SETTLE_TIMEOUT: Duration = Duration::from_hours(1);
const CALL_TIMEOUT_MS: u64 = 300_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl World {
    /// Gives every running broker a new client, which subscribes and then publishes a reliable and a durable event.
    /// Each client must receive the acknowledged events of all brokers that it can reach. No gap excuses one.
    pub(crate) fn check_delivery(&mut self, step: usize) {
        let filter = Filter::parse(&format!("delivery_check = {step}")).expect("the filter is valid");
        let event = Event::builder().attribute("delivery_check", step as i64).build().expect("the event is small");
        let mut clients = Vec::new();
        for host in self.brokers(true) {
            let client = self.add_client(&format!("{}-check-{step}", self.hosts[host].name), host);
            self.subscribe(client, "check", filter.clone());
            clients.push(client);
        }
        self.settle_at(step, Some(SETTLE_TIMEOUT));
        let first = self.oracle.publications();
        for &client in &clients {
            self.publish_as(client, &event, Mode::Reliable);
            if !self.hosts[self.clients[client].host].profile.no_log {
                self.publish_as(client, &event, Mode::Durable);
            }
        }
        self.settle_at(step, Some(SETTLE_TIMEOUT));
        for &client in &clients {
            self.check_has_received(client, first, &event);
        }
        self.check_calls_succeed(&clients, step);
    }

    /// Checks that a client of each leaf can `sync`. Its first call may report a loss.
    fn check_calls_succeed(&mut self, clients: &[usize], step: usize) {
        if self.has_clone() || !self.can_all_store() {
            return;
        }
        let can_call = |host: usize| self.net.is_leaf(host) && !self.hosts[host].profile.no_log;
        let mut callers = Vec::from_iter(clients.iter().copied().filter(|it| can_call(self.clients[*it].host)));
        for _ in 0..2 {
            for &client in &callers {
                self.oracle.uploads.failures.insert(self.clients[client].host, "no reply".into());
                self.wait_uploaded(client, CALL_TIMEOUT_MS, true);
            }
            self.settle_at(step, Some(SETTLE_TIMEOUT));
            callers.retain(|it| self.oracle.uploads.failures.contains_key(&self.clients[*it].host));
        }
        for host in Vec::from_iter(callers.into_iter().map(|client| self.clients[client].host)) {
            let failure = &self.oracle.uploads.failures[&host];
            self.complain(format!("leaf {} cannot sync in a converged network: {failure}", self.hosts[host].name));
        }
    }

    /// Lets a client `sync`, and checks that this succeeds in time.
    pub(crate) fn expect_sync(&mut self, client: usize, timeout_ms: u64) {
        let (host, deadline) = (self.clients[client].host, self.now + Duration::from_millis(timeout_ms));
        self.oracle.uploads.failures.insert(host, "no reply".into());
        self.wait_uploaded(client, timeout_ms, true);
        while self.oracle.uploads.failures.contains_key(&host) && self.now <= deadline {
            self.run_for(POLL_INTERVAL);
        }
        if let Some(failure) = self.oracle.uploads.failures.get(&host) {
            self.complain(format!("leaf {} cannot sync: {failure}", self.hosts[host].name));
        }
    }

    /// Checks that a client has received the publications of an event, from a number on.
    fn check_has_received(&mut self, client: usize, first: usize, event: &Event) {
        let Some(home) = self.home_of(client) else { return };
        let parts = self.net.graph_with_leaves().parts();
        let reliable = &self.oracle.reliable;
        let is_due = |source: usize| {
            let is_joined = parts[source] == parts[home.host] && self.net.reaches_core(source);
            (source == home.host || is_joined) && is_permitted(&self.settings.bounds, [source, home.host], event)
        };
        let mut due = reliable.publications.range(first..).filter(|(_, it)| it.id.is_some() && is_due(it.host));
        let missing = due.find(|(number, _)| !reliable.has_delivered(home.connection, **number));
        if let Some((_, missing)) = missing {
            let [reader, source] = [home.host, missing.host].map(|host| &self.hosts[host].name);
            self.complain(format!("a new subscriber gets no {} event of {source} at {reader}", missing.kind()));
        }
    }
}
