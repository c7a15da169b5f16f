//! The messages of a fleet, and the check of their delivery.
//!
//! 1. Every message has QoS 1, and must be acknowledged.
//! 2. It must reach each session that had subscribed to it before, unless that session is lost with a disk.
//! 3. It reaches a session once, intact and in its publisher's order. Only a flagged redelivery may repeat it.
//! 4. A retained state from before the subscription arrives at most once, but may follow the messages of other topics.
//! 5. No site receives a message of another site, whether live or retained, even if it subscribes to all topics.
//! 6. A broker reports at most one loss for each disk that a hub has lost, because no broker knows how that log ended.
//! 7. A confined site reports no delay before a hub has stopped, because only the events of hubs can reach it.

use super::{HUBS, Measurement, Outcome, Plan, Topics, name};
use crate::{Random, seeded};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

const MAX_VIOLATIONS: usize = 20;

/// The gaps that a broker has counted since its start.
#[derive(Clone, Copy, Debug)]
pub struct Gaps {
    pub all: u64,
    /// Those that reported an unreachable source. The others are losses.
    pub delays: u64,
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
    topics: Topics,
    has_hub_stopped: bool,
    lost_disks: u64,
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

    fn recipients(self, topics: Topics) -> impl Iterator<Item = usize> {
        let is_command = self.publisher < HUBS;
        let hubs = (0..HUBS).filter(move |_| !is_command);
        hubs.chain((is_command || topics.is_prying(self.site)).then_some(self.site))
    }
}

#[derive(Debug, Default)]
struct Client {
    /// Whether its broker runs, and is not suspended.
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
            topics: Topics::of(plan),
            has_hub_stopped: false,
            lost_disks: 0,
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
        self.has_hub_stopped |= client < HUBS && !is_running;
    }

    /// Records that a client is suspended with its broker, or resumes. It keeps its connection.
    pub fn set_suspended(&mut self, client: usize, is_suspended: bool) {
        self.clients[client].is_running = !is_suspended;
    }

    /// The topic filter of a client.
    pub fn subscription(&self, client: usize) -> String {
        self.topics.subscription(client)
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
        self.lost_disks += 1;
    }

    /// Creates the message of an [`Action::Publish`](super::Action::Publish). A device's first one is its retained state.
    pub fn publish(&mut self, publisher: usize, site: usize) -> Publication {
        let number = *self.counts.entry((publisher, site)).and_modify(|count| *count += 1).or_insert(1);
        let id = MessageId { publisher, site, number };
        let is_retained = id.is_state();
        let topic = match publisher == site {
            true => self.topics.topic("up", site, if is_retained { "state" } else { "reading" }),
            false => self.topics.topic("down", site, &name(publisher)),
        };
        let mut payload = format!(r#"{{"number":{number},"data":""#);
        while payload.len() + 2 < self.payload_bytes {
            payload.push(self.random.random_range('0'..='9'));
        }
        payload.push_str(r#""}"#);
        self.sent.insert((topic.clone(), payload.clone()), id);
        self.clients[publisher].unacknowledged += 1;
        for client in id.recipients(self.topics) {
            if self.clients[client].is_subscribed {
                self.clients[client].owed.insert(id);
            }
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

    /// Checks a retained message that a new subscription receives.
    pub fn delivered_retained(&mut self, client: usize, topic: &str, payload: &[u8]) {
        self.identify(client, topic, payload);
    }

    /// Returns the message that a client has received, unless that is a violation.
    fn identify(&mut self, client: usize, topic: &str, payload: &[u8]) -> Option<MessageId> {
        let key = (topic.to_owned(), String::from_utf8_lossy(payload).into_owned());
        let fault = match self.sent.get(&key) {
            Some(&id) if id.recipients(self.topics).any(|recipient| recipient == client) => return Some(id),
            Some(id) if client >= HUBS && id.site != client => "another site's",
            _ => "an unexpected",
        };
        self.complain(client, format!("received {fault} message on {topic}: {}", key.1));
        None
    }

    /// Checks a delivery, other than that of a retained message to a new subscription.
    pub fn delivered(&mut self, client: usize, topic: &str, payload: &[u8], is_redelivery: bool) {
        let Some(id) = self.identify(client, topic, payload) else { return };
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

    /// Checks the gaps of a broker. A driver calls this before the broker stops, and at the end of the run.
    pub fn check_gaps(&mut self, broker: usize, Gaps { all, delays }: Gaps) {
        let may_be_delayed = broker < HUBS || self.topics == Topics::Open || self.has_hub_stopped;
        if all > delays + self.lost_disks {
            self.complain(broker, format!("reported {} false gaps as losses", all - delays - self.lost_disks));
        } else if delays > 0 && !may_be_delayed {
            self.complain(broker, format!("reported {delays} false gaps for sources that cannot reach it"));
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
        self.add_violation(format!("{} {fault}", name(client)));
    }

    pub(super) fn add_violation(&mut self, violation: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(violation);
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
        assert!(violations(&[(0, 0, false)]).contains("unexpected"));
        assert!(violations(&[(3, 0, false)]).contains("another site's"));
    }

    fn closed() -> Ledger {
        Ledger::new(&toml::from_str("fleet = { closed = true, leaves = 2 }").expect("a plan"))
    }

    #[test]
    fn a_site_that_subscribes_to_everything_may_receive_only_its_own_messages() {
        let mut ledger = closed();
        assert_eq!(ledger.subscription(3), "#");
        let (own, foreign) = (ledger.publish(3, 3), ledger.publish(2, 2));
        ledger.delivered(3, &own.topic, own.payload.as_bytes(), false);
        assert!(ledger.is_good());
        ledger.delivered(3, &foreign.topic, foreign.payload.as_bytes(), false);
        ledger.delivered_retained(3, &foreign.topic, foreign.payload.as_bytes());
        assert_eq!(ledger.violations.iter().filter(|it| it.contains("another site's")).count(), 2);
    }

    #[test]
    fn only_a_delay_from_a_source_that_can_reach_the_broker_is_a_true_gap() {
        let (loss, delay) = (Gaps { all: 1, delays: 0 }, Gaps { all: 1, delays: 1 });
        for (broker, gaps, stopped, is_good) in
            [(0, delay, 3, true), (0, loss, 3, false), (2, delay, 3, false), (2, delay, 1, true), (2, loss, 1, false)]
        {
            let mut ledger = closed();
            ledger.set_running(stopped, false);
            ledger.check_gaps(broker, gaps);
            assert_eq!(ledger.is_good(), is_good, "{broker} {gaps:?} {stopped}");
        }
    }

    #[test]
    fn a_lost_disk_explains_one_loss() {
        let mut ledger = closed();
        ledger.lose_session(0);
        for (all, is_good) in [(1, true), (2, false)] {
            ledger.check_gaps(2, Gaps { all, delays: 0 });
            assert_eq!(ledger.is_good(), is_good);
        }
    }
}
