//! The step `check-delivery`, which shows that no earlier fault has left a broker deaf to another one.

use crate::World;
use crate::world::restrictions::is_permitted;
use enroute_filter::{Event, Filter};
use enroute_types::Mode;
use std::time::Duration;

/// It suffices for the slowest links.
const SETTLE_TIMEOUT: Duration = Duration::from_hours(1);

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
        for client in clients {
            self.check_has_received(client, first, &event);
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
