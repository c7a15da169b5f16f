//! The messages of a fleet, and the check of their delivery.
//!
//! 1. Every message has QoS 1, and must be acknowledged.
//! 2. It must reach each session that had subscribed to it before, unless that session is lost with a disk.
//! 3. It reaches a session once, intact and in its publisher's order. Only a flagged redelivery may repeat it.
//! 4. A retained state from before the subscription arrives at most once, but may follow the messages of other topics.

use super::{HUBS, Measurement, Outcome, Plan, name};
use crate::{Random, seeded};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

const MAX_VIOLATIONS: usize = 20;

/// The topic filter of a client.
pub fn subscription(client: usize) -> String {
    if client < HUBS { "up/#".into() } else { format!("down/{}/#", name(client)) }
}

/// An MQTT message.
#[derive(Clone, Debug)]
pub struct Publication {
    pub topic: String,
    /// A JSON object.
    pub payload: String,
    pub is_retained: bool,
}

/// The record of all publications and deliveries.
#[derive(Debug)]
pub struct Ledger {
    random: Random,
    payload_bytes: usize,
    clients: Vec<Client>,
    /// The number of messages so far, by publisher and site.
    counts: BTreeMap<(usize, usize), u32>,
    /// The messages by topic and payload.
    sent: BTreeMap<(String, String), MessageId>,
    deliveries: u64,
    redeliveries: u64,
    violations: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MessageId {
    publisher: usize,
    site: usize,
    number: u32,
}

impl MessageId {
    fn is_state(self) -> bool {
        self.publisher == self.site && self.number == 1
    }

    fn recipients(self) -> std::ops::Range<usize> {
        if self.publisher < HUBS { self.site..self.site + 1 } else { 0..HUBS }
    }
}

#[derive(Debug, Default)]
struct Client {
    is_running: bool,
    is_connected: bool,
    is_subscribed: bool,
    unacknowledged: usize,
    owed: BTreeSet<MessageId>,
    /// The number of the last message from each publisher.
    last: BTreeMap<usize, u32>,
    /// The sites whose retained state has arrived.
    states: BTreeSet<usize>,
}

impl Client {
    fn is_waiting(&self) -> bool {
        self.is_running
            && !(self.is_connected && self.is_subscribed && self.unacknowledged == 0 && self.owed.is_empty())
    }
}

impl Ledger {
    pub fn new(plan: &Plan) -> Ledger {
        Ledger {
            random: seeded(plan.seed, "payloads"),
            payload_bytes: plan.fleet.payload_bytes.into(),
            clients: (0..plan.leaves().end).map(|_| Client::default()).collect(),
            counts: BTreeMap::new(),
            sent: BTreeMap::new(),
            deliveries: 0,
            redeliveries: 0,
            violations: Vec::new(),
        }
    }

    /// Records that a client's broker starts or stops.
    pub fn set_running(&mut self, client: usize, is_running: bool) {
        (self.clients[client].is_running, self.clients[client].is_connected) = (is_running, false);
    }

    /// Records a CONNACK.
    pub fn connected(&mut self, client: usize, is_session_present: bool) {
        self.clients[client].is_connected = true;
        if self.clients[client].is_subscribed != is_session_present {
            self.complain(
                client,
                if is_session_present { "found a session that was lost" } else { "lost its session" },
            );
        }
    }

    /// Records a SUBACK.
    pub fn subscribed(&mut self, client: usize) {
        self.clients[client].is_subscribed = true;
    }

    /// Records that a client's session was lost with its broker's disk.
    pub fn lose_session(&mut self, client: usize) {
        self.clients[client] = Client::default();
    }

    /// Creates the message of an [`Action::Publish`](super::Action::Publish). A device's first one is its retained state.
    pub fn publish(&mut self, publisher: usize, site: usize) -> Publication {
        let number = *self.counts.entry((publisher, site)).and_modify(|count| *count += 1).or_insert(1);
        let id = MessageId { publisher, site, number };
        let is_retained = id.is_state();
        let topic = match publisher == site {
            true => format!("up/{}/{}", name(site), if is_retained { "state" } else { "reading" }),
            false => format!("down/{}/{}", name(site), name(publisher)),
        };
        let mut payload = format!(r#"{{"number":{number},"data":""#);
        while payload.len() + 2 < self.payload_bytes {
            payload.push(self.random.random_range('0'..='9'));
        }
        payload.push_str(r#""}"#);
        self.sent.insert((topic.clone(), payload.clone()), id);
        self.clients[publisher].unacknowledged += 1;
        for client in self.clients[id.recipients()].iter_mut().filter(|client| client.is_subscribed) {
            client.owed.insert(id);
        }
        Publication { topic, payload, is_retained }
    }

    /// Records a PUBACK.
    pub fn acknowledged(&mut self, client: usize) {
        match self.clients[client].unacknowledged.checked_sub(1) {
            Some(left) => self.clients[client].unacknowledged = left,
            None => self.complain(client, "received a surplus acknowledgement"),
        }
    }

    /// Checks a delivery, other than that of a retained message to a new subscription.
    pub fn delivered(&mut self, client: usize, topic: &str, payload: &[u8], is_redelivery: bool) {
        let key = (topic.to_owned(), String::from_utf8_lossy(payload).into_owned());
        let Some(&id) = self.sent.get(&key).filter(|id| id.recipients().contains(&client)) else {
            return self.complain(client, format!("received an unexpected message on {topic}: {}", key.1));
        };
        let was_owed = self.clients[client].owed.remove(&id);
        let is_new_state = id.is_state() && self.clients[client].states.insert(id.site);
        let last = self.clients[client].last.entry(id.publisher).or_default();
        if id.number > *last || is_new_state && !was_owed {
            *last = id.number.max(*last);
            self.deliveries += 1;
        } else if is_redelivery && !was_owed {
            self.redeliveries += 1;
        } else {
            let fault = if was_owed { "out of order" } else { "twice" };
            self.complain(client, format!("received message {} on {topic} {fault}", id.number));
        }
    }

    /// Whether the clients of all running brokers have subscribed, and have their acknowledgements and messages.
    pub fn is_drained(&self) -> bool {
        !self.clients.iter().any(Client::is_waiting)
    }

    /// Records everything that is outstanding as a violation.
    pub fn time_out(&mut self) {
        for number in 0..self.clients.len() {
            let client = &self.clients[number];
            let fault = match client.owed.first() {
                _ if !client.is_waiting() => continue,
                _ if !(client.is_connected && client.is_subscribed) => "could not connect and subscribe".into(),
                Some(id) => {
                    format!(
                        "lacks {} messages, such as number {} from {}",
                        client.owed.len(),
                        id.number,
                        name(id.publisher)
                    )
                }
                None => format!("lacks {} acknowledgements", client.unacknowledged),
            };
            self.complain(number, fault);
        }
    }

    /// Records a violation by a client or its broker.
    pub fn complain(&mut self, client: usize, fault: impl std::fmt::Display) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(format!("{} {fault}", name(client)));
        }
    }

    /// Whether there is no violation. A run ends at the first one.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }

    /// The result of a run with these phases.
    pub fn outcome(&self, phases: Vec<Measurement>) -> Outcome {
        let &Ledger { deliveries, redeliveries, .. } = self;
        Outcome { phases, publications: self.sent.len(), deliveries, redeliveries, violations: self.violations.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The violations after two commands for the first site, and deliveries of a client, a command and a DUP flag.
    fn violations(deliveries: &[(usize, usize, bool)]) -> String {
        let mut ledger = Ledger::new(&toml::from_str("[fleet]").expect("a plan"));
        ledger.set_running(2, true);
        ledger.connected(2, false);
        ledger.subscribed(2);
        let sent = [ledger.publish(0, 2), ledger.publish(0, 2)];
        for &(client, number, is_redelivery) in deliveries {
            ledger.delivered(client, &sent[number].topic, sent[number].payload.as_bytes(), is_redelivery);
        }
        ledger.time_out();
        ledger.violations.concat()
    }

    #[test]
    fn only_a_state_from_before_the_subscription_may_be_late_and_never_doubled() {
        let mut ledger = Ledger::new(&toml::from_str("[fleet]").expect("a plan"));
        ledger.subscribed(1);
        let state = ledger.publish(2, 2);
        ledger.subscribed(0);
        let reading = ledger.publish(2, 2);
        for (client, sent, violations) in
            [(0, &reading, 0), (0, &state, 0), (0, &state, 1), (1, &reading, 1), (1, &state, 2)]
        {
            ledger.delivered(client, &sent.topic, sent.payload.as_bytes(), false);
            assert_eq!(ledger.violations.len(), violations);
        }
    }

    #[test]
    fn lost_doubled_reordered_and_misdirected_messages_are_violations() {
        assert_eq!(violations(&[(2, 0, false), (2, 1, false), (2, 1, true)]), "");
        assert!(violations(&[(2, 1, false)]).contains("lacks 1 messages"));
        assert!(violations(&[(2, 0, false), (2, 1, false), (2, 1, false)]).contains("twice"));
        assert!(violations(&[(2, 1, false), (2, 0, true)]).contains("out of order"));
        assert!(violations(&[(3, 0, false)]).contains("unexpected"));
    }
}
