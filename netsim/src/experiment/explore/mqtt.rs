//! Stored sessions, retained messages and idempotency keys in schedules.

use super::schedule::{ScheduleBuilder, broker_of, traffic};
use super::sites::SiteSteps;
use crate::scenario::Step;
use crate::{LeafPlan, Random, Traffic, pick, seeded};
use rand::RngExt;

/// The devices with persistent sessions, and those with clean ones.
const PERSISTENT: [&str; 3] = ["p0", "p1", "p2"];
const CLEAN: [&str; 2] = ["c0", "c1"];
const TOPICS: [&str; 4] = ["t/0", "t/1", "t/2", "will"];
/// The number of idempotency keys. It is small, so that owners share keys and reuse them for other content.
const KEYS: u32 = 12;

/// The generator of these steps. It has its own random generators, so it does not change the schedule's other draws.
pub(super) struct MqttSteps {
    random: Random,
    traffic: Traffic,
    gateways: Vec<String>,
    sites: SiteSteps,
    /// The publications with a key so far.
    keyed: Vec<Step>,
}

impl MqttSteps {
    /// Starts the gateways and connects the devices. Half of the schedules have brokers without a gateway.
    pub(super) fn begin(seed: u64, leaves: &[LeafPlan], draft: &mut ScheduleBuilder) -> MqttSteps {
        let mut random = seeded(seed, "explored mqtt");
        let (share, certain) = ([0.5, 1.0][random.random_range(0..2)], pick(&mut random, &draft.brokers));
        let mut gateways = draft.brokers.clone();
        gateways.retain(|broker| random.random_bool(share) || certain.as_ref() == Some(broker));
        let sites = SiteSteps::begin(seed, &gateways, leaves, &mut draft.steps);
        let mut mqtt =
            MqttSteps { random, traffic: traffic(seed, "explored mqtt events"), gateways, sites, keyed: Vec::new() };
        for device in PERSISTENT.into_iter().chain(CLEAN) {
            mqtt.connect(device, draft);
        }
        if mqtt.random.random_ratio(2, 3) {
            check(draft);
        }
        mqtt
    }

    /// Adds one random action.
    pub(super) fn act(&mut self, draft: &mut ScheduleBuilder) {
        self.sites.act(&mut draft.steps);
        let device = if self.random.random_ratio(2, 3) { self.one_of(&PERSISTENT) } else { self.one_of(&CLEAN) };
        match self.random.random_range(0..100) {
            0..15 => {
                let broker = self.connect(device, draft);
                self.interrupt(broker, draft);
            }
            15..19 => {
                let abrupt = self.random.random_bool(0.6);
                draft.steps.push(Step::DisconnectDevice { device: device.into(), abrupt });
            }
            19..45 => self.publish(device, draft),
            45..60 => self.retain(draft),
            60..72 => self.publish_once(draft),
            72 => check(draft),
            73..76 => draft.wait(3_500),
            _ if draft.fault_percent == 0 => {}
            76 => self.move_during_outage(draft),
            77 => self.split_session(draft),
            _ => {}
        }
    }

    /// Lets the persistent devices fetch their queues, and checks all rules before and after some last changes.
    pub(super) fn end(&mut self, draft: &mut ScheduleBuilder) {
        self.sites.connect_all(&mut draft.steps);
        for device in PERSISTENT {
            self.connect(device, draft);
        }
        check(draft);
        for _ in 0..3 {
            self.retain(draft);
        }
        check(draft);
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    /// Connects a device to a random gateway, and returns that broker.
    fn connect(&mut self, device: &str, draft: &mut ScheduleBuilder) -> String {
        let (broker, clean) = (self.one_of(&self.gateways.clone()), CLEAN.contains(&device));
        let subscribe = TOPICS.into_iter().filter(|_| !clean && self.random.random_bool(0.4)).map(Into::into).collect();
        let step =
            Step::ConnectDevice { device: device.into(), broker: broker.clone(), clean, client_id: None, subscribe };
        draft.steps.push(step);
        broker
    }

    /// Moves a device with a will while its broker is down. That broker then restarts without its links.
    fn move_during_outage(&mut self, draft: &mut ScheduleBuilder) {
        let device = self.one_of(&CLEAN);
        let broker = self.connect(device, draft);
        draft.wait(1_000);
        draft.steps.push(Step::Crash { broker: broker.clone() });
        self.connect(device, draft);
        draft.wait(5_000);
        draft.steps.extend([Step::Partition { groups: vec![vec![broker.clone()]] }, Step::Restart { broker }]);
        draft.wait(5_000);
        draft.steps.push(Step::HealAll);
    }

    /// Gives a new device a session on each side of a partition, and fills the queue of the first.
    fn split_session(&mut self, draft: &mut ScheduleBuilder) {
        let device = format!("s{}", draft.steps.len());
        let broker = self.connect(&device, draft);
        draft.steps.push(Step::Partition { groups: vec![vec![broker]] });
        draft.wait(7_000);
        for _ in 0..4 {
            self.publish(&device, draft);
        }
        self.connect(&device, draft);
        draft.wait(4_000);
        self.publish(&device, draft);
        draft.steps.push(Step::HealAll);
    }

    fn publish(&mut self, device: &str, draft: &mut ScheduleBuilder) {
        let (topic, event) = (self.one_of(&TOPICS).into(), Some(self.traffic.event().to_json()));
        draft.steps.push(Step::PublishFromDevice { device: device.into(), topic, event });
    }

    /// Sometimes crashes a broker while a change is being stored, or just afterwards.
    fn interrupt(&mut self, broker: String, draft: &mut ScheduleBuilder) {
        if draft.fault_percent > 0 && self.random.random_ratio(1, 10) {
            draft.wait(self.one_of(&[0, 2, 8, 40]));
            draft.bounce(broker, 0);
            draft.wait(10);
        }
    }

    fn retain(&mut self, draft: &mut ScheduleBuilder) {
        let Some(client) = pick(&mut self.random, &draft.clients) else { return };
        let (topic, delete) = (format!("t/{}", self.random.random_range(0..8)), self.random.random_ratio(1, 4));
        draft.steps.push(Step::Retain { client: client.clone(), topic, delete, expiry_s: None });
        self.interrupt(broker_of(&client), draft);
    }

    /// Publishes with a key, and then repeats that or an earlier publication.
    fn publish_once(&mut self, draft: &mut ScheduleBuilder) {
        let Some(client) = pick(&mut self.random, &draft.clients) else { return };
        let (key, event) = (format!("k{}", self.random.random_range(0..KEYS)), self.traffic.event().to_json());
        let step = Step::PublishOnce { client: client.clone(), key, event };
        draft.steps.push(step.clone());
        self.interrupt(broker_of(&client), draft);
        let earlier = pick(&mut self.random, &self.keyed).filter(|_| self.random.random_bool(0.6));
        draft.steps.push(earlier.unwrap_or_else(|| step.clone()));
        self.keyed.push(step);
    }
}

/// Repairs the network, and checks the sessions and the retained messages.
fn check(draft: &mut ScheduleBuilder) {
    draft.steps.extend([Step::HealAll, Step::RestartAll, Step::CheckMqtt {}]);
}
