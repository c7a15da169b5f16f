//! Durable subscriptions and disk faults in schedules.

use super::schedule::{ScheduleBuilder, broker_of};
use crate::pick;
use crate::scenario::Step;
use rand::RngExt;

/// The names of exclusive subscriptions, which the clients of a broker take over from each other.
const NAMES: [&str; 2] = ["g", "h"];
/// The name of the shared subscription.
const SHARED: &str = "j";

impl ScheduleBuilder {
    /// Occasionally attaches a client to the shared subscription. The client or its broker may fail soon afterwards.
    pub(super) fn consume_shared(&mut self) {
        if self.durable == 0 || self.clients.is_empty() || !self.tasks.random_ratio(1, 8) {
            return;
        }
        let client = self.clients[self.tasks.random_range(0..self.clients.len())].clone();
        let broker = broker_of(&client);
        let place = (broker.clone(), SHARED);
        if !self.durable_filters.contains_key(&place) || self.tasks.random_ratio(1, 16) {
            let filter = self.shared_traffic.filter().to_string();
            self.durable_filters.insert(place.clone(), filter);
        }
        let (name, filter) = (SHARED.to_owned(), self.durable_filters.get(&place).cloned());
        self.steps.push(Step::SubscribeDurably { client: client.clone(), name, filter, shared: true });
        let ms = self.tasks.random_range(0..64);
        match self.tasks.random_range(0..8) {
            0 if self.fault_percent > 0 => {
                self.wait(ms);
                self.bounce(broker, 0);
            }
            1 | 2 => {
                self.wait(ms);
                self.steps.extend([Step::Disconnect { client: client.clone() }, Step::Connect { client }]);
            }
            _ => {}
        }
    }

    /// Occasionally blocks a disk for a while, or fails it. A broker runs without its failed disk until it is
    /// restarted.
    pub(super) fn disk_fault(&mut self) {
        if self.durable == 0 || !self.has_bad_disks || !self.disks.random_ratio(1, 16) {
            return;
        }
        let broker = self.brokers[self.disks.random_range(0..self.brokers.len())].clone();
        if self.disks.random_bool(0.6) {
            let ms = self.disks.random_range(10..4_000);
            return self.steps.push(Step::FillDisk { broker, ms });
        }
        self.steps.push(Step::FailDisk { broker: broker.clone() });
        for _ in 0..self.disks.random_range(0..4) {
            let ms = self.disks.random_range(0..64);
            self.wait(ms);
            if let Some(client) = pick(&mut self.random, &self.publishers) {
                self.publish(client);
            }
        }
        self.bounce(broker, 0);
    }

    /// Makes every client look up durable subscriptions at other brokers.
    pub(super) fn look_up_durables(&mut self) {
        let clients = if self.durable_filters.is_empty() { Vec::new() } else { self.clients.clone() };
        for client in clients {
            let look = |name: &str| Step::FindDurable { client: client.clone(), name: name.into() };
            self.steps.extend([NAMES[0], SHARED].map(look));
        }
    }

    /// Occasionally creates, attaches to, acknowledges or deletes a durable subscription.
    pub(super) fn use_durable(&mut self) {
        if self.durable == 0 || !self.durables.random_ratio(1, 8) {
            return;
        }
        let Some(client) = pick(&mut self.durables, &self.clients) else { return };
        let name = NAMES[self.durables.random_range(0..NAMES.len())];
        let place = (broker_of(&client), name);
        let broker = place.0.clone();
        let step = match (self.durables.random_range(0..20), self.durable_filters.get(&place)) {
            (0, Some(_)) => Step::Forget { client, name: name.into() },
            (1..12, Some(_)) => Step::Acknowledge { client, name: name.into(), but: self.durables.random_range(0..3) },
            (12..18, Some(filter)) => {
                Step::SubscribeDurably { client, name: name.into(), filter: Some(filter.clone()), shared: false }
            }
            _ => {
                let filter = self.traffic.filter().to_string();
                self.durable_filters.insert(place, filter.clone());
                Step::SubscribeDurably { client, name: name.into(), filter: Some(filter), shared: false }
            }
        };
        self.steps.push(step);
        if self.fault_percent > 0 && self.durables.random_ratio(1, 8) {
            // Crash while the change is being stored, or just afterwards.
            let ms = self.durables.random_range(0..8);
            self.wait(ms);
            self.bounce(broker, 0);
        }
    }
}
