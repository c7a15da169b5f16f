//! Races: tightly timed sequences of actions that are harmless when they happen far apart.

use super::schedule::{ScheduleBuilder, broker_of};
use crate::pick;
use crate::scenario::Step;
use rand::RngExt;

impl ScheduleBuilder {
    /// Adds a random race. A schedule without faults uses only the first three.
    pub(super) fn race(&mut self) {
        let kinds = if self.fault_percent > 0 { 9 } else { 3 };
        match self.random.random_range(0..kinds) {
            0 => self.burst(),
            1 => self.dials_from_both_ends(),
            2 => self.stale_scope(),
            3 => self.expiring_scope(),
            4 => self.edge_of_grace(),
            5 => self.restart_while_propagating(),
            6 => self.failover(),
            7 => self.start_with_a_cut(),
            _ => self.forgotten_broker(),
        }
    }

    fn clients_of(&self, broker: &str) -> Vec<String> {
        self.clients.iter().filter(|client| broker_of(client) == broker).cloned().collect()
    }

    /// A random broker with clients, optionally only from the core.
    fn populated(&mut self, core_only: bool) -> Option<String> {
        let brokers = if core_only { &self.brokers[..self.core] } else { &self.brokers[..] };
        let populated = brokers.iter().filter(|broker| !self.clients_of(broker).is_empty());
        let populated: Vec<String> = populated.cloned().collect();
        pick(&mut self.random, &populated)
    }

    fn core_broker(&mut self) -> Option<String> {
        pick(&mut self.random, &self.brokers[..self.core])
    }

    fn core_link(&mut self) -> Option<[String; 2]> {
        let links = self.core_links();
        pick(&mut self.random, &links)
    }

    /// The links between core brokers.
    fn core_links(&self) -> Vec<[String; 2]> {
        let core = &self.brokers[..self.core];
        self.links.iter().filter(|link| link.iter().all(|end| core.contains(end))).cloned().collect()
    }

    /// Changes subscriptions `times` times, at most `most_ms` apart.
    fn churn(&mut self, clients: &[String], times: usize, most_ms: u64) {
        for _ in 0..times {
            let Some(client) = pick(&mut self.random, clients) else { return };
            let name = self.name();
            if self.random.random_bool(0.7) {
                let filter = Some(self.traffic.filter().to_string());
                self.steps.push(Step::Subscribe { client, name, filter, wait: false });
            } else {
                self.steps.push(Step::Unsubscribe { client, name });
            }
            self.wait_up_to(most_ms);
        }
    }

    fn publish_some(&mut self, times: usize, most_ms: u64) {
        for _ in 0..times {
            let Some(client) = pick(&mut self.random, &self.publishers) else { return };
            self.publish(client);
            self.wait_up_to(most_ms);
        }
    }

    /// Makes more changes at one broker than may be in flight to another, so that some are batched.
    fn burst(&mut self) {
        let Some(broker) = self.populated(false) else { return };
        let clients = self.clients_of(&broker);
        let times = self.random.random_range(10..25);
        self.churn(&clients, times, 1);
    }

    /// Makes both ends of a busy link dial again at the same time.
    fn dials_from_both_ends(&mut self) {
        let Some(link) = self.core_link() else { return };
        self.publish_some(2, 1);
        let [from, to] = link.clone();
        self.steps.push(Step::DialAgain { link });
        self.steps.push(Step::DialAgain { link: [to, from] });
        self.publish_some(6, 10);
    }

    /// Reconnects a broker's clients after its scope has expired. They advertise and publish in quick succession, so
    /// other brokers know only an earlier scope.
    fn stale_scope(&mut self) {
        let Some(broker) = self.populated(false) else { return };
        let own = self.clients_of(&broker);
        self.steps.extend(own.iter().map(|client| Step::Disconnect { client: client.clone() }));
        self.wait(self.narrowing_ms + 100);
        self.steps.extend(own.iter().map(|client| Step::Connect { client: client.clone() }));
        for _ in 0..self.random.random_range(6..12) {
            let Some(client) = pick(&mut self.random, &own) else { return };
            if self.random.random_bool(0.5) {
                let name = self.name();
                let filter = Some(self.traffic.filter().to_string());
                self.steps.push(Step::Advertise { client: client.clone(), name, filter });
            }
            self.publish(client);
            self.wait_up_to(12);
        }
    }

    /// Disconnects a broker's clients and reconnects them just as its scope expires, while other clients change their
    /// subscriptions.
    fn expiring_scope(&mut self) {
        let Some(broker) = self.populated(false) else { return };
        let own = self.clients_of(&broker);
        self.steps.extend(own.iter().map(|client| Step::Disconnect { client: client.clone() }));
        let others: Vec<String> = self.clients.iter().filter(|client| !own.contains(client)).cloned().collect();
        let (rounds, back) = (20, self.random.random_range(5..15));
        self.wait(self.narrowing_ms - 30);
        for round in 0..rounds {
            if round == back {
                self.steps.extend(own.iter().map(|client| Step::Connect { client: client.clone() }));
                for client in &own {
                    self.publish(client.clone());
                }
            }
            self.churn(&others, 2, 3);
        }
    }

    /// Heals a partition just as the grace period ends.
    fn edge_of_grace(&mut self) {
        self.partition();
        let clients = self.clients.clone();
        self.churn(&clients, 5, 100);
        self.wait(self.grace_ms - 400);
        self.wait_up_to(self.detection_ms + 300);
        self.steps.push(Step::HealAll);
        for _ in 0..3 {
            if let Some(link) = self.core_link() {
                self.steps.push(Step::Slow { link, control_us: 150_000, events_us: 0, bandwidth: None });
            }
        }
        self.publish_some(5, 100);
    }

    /// Crashes and restarts a broker while its many changes are still propagating.
    fn restart_while_propagating(&mut self) {
        let Some(broker) = self.populated(true) else { return };
        let links = self.core_links();
        let far: Vec<[String; 2]> = links.into_iter().filter(|link| !link.contains(&broker)).collect();
        let slow: Vec<[String; 2]> = far.into_iter().filter(|_| self.random.random_bool(0.4)).collect();
        let control_us = [50_000, 150_000, 400_000][self.random.random_range(0..3)];
        for link in &slow {
            self.steps.push(Step::Slow { link: link.clone(), control_us, events_us: 0, bandwidth: None });
        }
        let clients = self.clients_of(&broker);
        for _ in 0..self.random.random_range(1..4) {
            self.churn(&clients, 8, 2);
            let [down_ms, up_ms] = [[0, 1, 20], [50, 200, 600]].map(|spans| spans[self.random.random_range(0..3)]);
            self.bounce(broker.clone(), down_ms);
            self.wait(up_ms);
        }
        self.churn(&clients, 4, 100);
        self.publish_some(4, 100);
        self.steps.extend(slow.into_iter().map(|link| Step::Heal { link }));
    }

    /// Fails a leaf over while its events are delayed on the way to the new parent.
    fn failover(&mut self) {
        let leaves = self.brokers[self.core..].to_vec();
        let Some(leaf) = pick(&mut self.random, &leaves) else { return self.restart_while_propagating() };
        let mut uplinks: Vec<[String; 2]> = self.links.iter().filter(|link| link[0] == leaf).cloned().collect();
        if uplinks.len() < 2 {
            return self.edge_of_grace();
        }
        let last = uplinks.len() - 1;
        uplinks.swap(0, self.random.random_range(0..=last));
        self.steps.extend(uplinks[1..].iter().map(|link| Step::Cut { link: link.clone() }));
        self.steps.push(Step::Heal { link: uplinks[0].clone() });
        self.wait(2_000);
        let next = self.random.random_range(1..=last);
        let towards: Vec<[String; 2]> =
            self.core_links().into_iter().filter(|link| link.contains(&uplinks[next][1])).collect();
        let events_us = [50_000, 200_000, 600_000][self.random.random_range(0..3)];
        for link in &towards {
            self.steps.push(Step::Slow { link: link.clone(), control_us: 0, events_us, bandwidth: None });
        }
        self.publish_some(8, 5);
        let ms = self.random.random_range(0..40);
        self.wait(ms);
        self.steps.push(Step::Heal { link: uplinks[next].clone() });
        self.steps.push(Step::Cut { link: uplinks[0].clone() });
        self.wait(700);
        self.publish_some(3, 50);
        self.steps.extend(uplinks.into_iter().chain(towards).map(|link| Step::Heal { link }));
    }

    /// Restarts a broker and publishes there, while a link that may carry announcements to it is cut or stalled.
    fn start_with_a_cut(&mut self) {
        let Some(broker) = self.populated(true) else { return };
        let clients = self.clients_of(&broker);
        let spans = [0, 1, 2].map(|_| [0, 5, 30, 120, 400][self.random.random_range(0..5)]);
        self.bounce(broker, spans[0]);
        self.wait(spans[1]);
        let Some(link) = self.core_link() else { return };
        match self.random.random_bool(0.5) {
            true => self.steps.push(Step::Cut { link: link.clone() }),
            false => self.steps.push(Step::Stall { link: link.clone(), ms: 500 }),
        }
        for client in clients {
            self.publish(client);
            self.wait(spans[2]);
        }
        self.publish_some(3, 20);
        self.steps.push(Step::Heal { link });
    }

    /// Keeps a broker down until all others have forgotten it, at different times, while brokers restart and links
    /// flap.
    fn forgotten_broker(&mut self) {
        let (Some(gone), Some(other)) = (self.core_broker(), self.core_broker()) else { return };
        self.steps.push(Step::Crash { broker: gone.clone() });
        self.wait(self.grace_ms - 300);
        if other != gone {
            self.bounce(other, 5);
        }
        for _ in 0..4 {
            if let Some(link) = self.core_link() {
                self.steps.push(Step::Flap { link, times: 4, down_ms: 60, up_ms: 400 });
            }
        }
        self.publish_some(3, 100);
        // Events that an offline leaf buffers would outlast the convergence, so settle only without leaves.
        if self.core == self.brokers.len() {
            self.wait(self.grace_ms + self.detection_ms + 10_000);
            self.settle();
        }
        self.steps.push(Step::Restart { broker: gone });
    }
}
