//! The properties of sites that are drawn for a complete ordinary schedule: small queues, three levels of leaves with
//! local events, a rule that only a parent knows, a broker without a log, and frequent new subscriptions.

use super::additions::{configuration_of, insert_before_checks};
use super::{SETTLE, TOPICS, client, one_of};
use crate::scenario::Step;
use crate::{BoundPlan, LeafPlan, LinkPlan, Random, ReaderKind, Scenario, pick, seeded};
use enroute_types::Mode;
use rand::RngExt;

/// The shares of the schedules that have each property.
const SMALL_QUEUE_SHARE: f64 = 0.3;
const LOST_STATEMENT_SHARE: f64 = 0.15;
const NESTED_SHARE: f64 = 0.25;
const RULE_SHARE: f64 = 0.15;
const NO_LOG_SHARE: f64 = 0.25;
const NEW_SUBSCRIPTION_SHARE: f64 = 0.3;
/// The share of a site's publishers whose events are local or forbidden.
const RESTRICTED_SHARE: f64 = 0.4;
/// Only the readers of all topics want these. The other oracles do not know of local or forbidden events.
const LOCAL_TOPIC: &str = "t/local";
const FORBIDDEN_TOPIC: &str = "t/forbidden";
/// The number of levels of a nested site, which consists of the first leaves.
const LEVELS: usize = 3;

/// See the [module documentation](self).
pub(super) struct Sites {
    random: Random,
    is_nested: bool,
    /// Whether a broker may lack its log, which rules out the features that need every broker.
    pub(super) may_lack_log: bool,
}

impl Sites {
    /// Draws the shape of the sites, and gives a nested one a single way to the core.
    pub(super) fn draw(seed: u64, core: &[String], leaves: &mut [LeafPlan]) -> Sites {
        let mut random = seeded(seed, "explored ordinary sites");
        let is_nested = random.random_bool(NESTED_SHARE) && leaves.len() >= LEVELS;
        if is_nested {
            let site = Vec::from_iter(leaves[..LEVELS].iter().map(|leaf| leaf.name.clone()));
            for (number, leaf) in leaves.iter_mut().enumerate().skip(1) {
                leaf.uplinks.retain(|uplink| !site.contains(uplink));
                if number < LEVELS {
                    leaf.uplinks = vec![site[number - 1].clone()];
                } else if leaf.uplinks.is_empty() {
                    leaf.uplinks.push(core[0].clone());
                }
            }
        }
        let may_lack_log = random.random_bool(NO_LOG_SHARE);
        Sites { random, is_nested, may_lack_log }
    }

    /// Adds the properties to a schedule. `has_retirement` says whether a broker is gone at its end.
    pub(super) fn apply(mut self, scenario: &mut Scenario, has_retirement: bool) {
        let Some(leaf) = pick(&mut self.random, &scenario.leaf_plans) else { return };
        if self.random.random_bool(SMALL_QUEUE_SHARE) {
            self.limit_queues(scenario);
        }
        if self.random.random_bool(LOST_STATEMENT_SHARE) {
            scenario.links.lost_statements = 0.2;
        }
        if self.is_nested {
            self.add_local_events(scenario, has_retirement);
        }
        if self.random.random_bool(RULE_SHARE) {
            self.add_rule(&mut scenario.steps, &leaf.name);
        }
        if self.random.random_bool(NEW_SUBSCRIPTION_SHARE) {
            self.add_subscriptions(&mut scenario.steps, &leaf.name);
        }
        // The first broker fails over, and retires the others.
        let core = pick(&mut self.random, &scenario.topology.names[1..]).filter(|_| self.random.random_bool(0.5));
        if self.may_lack_log && !has_retirement {
            remove_log(&mut scenario.steps, &core.unwrap_or(leaf.name));
        }
    }

    /// Gives every uplink room for only a few events.
    fn limit_queues(&mut self, scenario: &mut Scenario) {
        let queue = Some(one_of(&mut self.random, &[2_000, 8_000]));
        let bandwidth = scenario.links.bandwidth.or(Some(32_000));
        for leaf in &scenario.leaf_plans {
            let plan = |uplink: &String| LinkPlan { queue, bandwidth, ..[leaf.name.clone(), uplink.clone()].into() };
            scenario.links.each.extend(leaf.uplinks.iter().map(plan));
        }
    }

    /// Keeps a topic within the nested site, or within its two lower levels. The repaired site publishes it once more,
    /// because only those events are owed to the readers of other brokers.
    fn add_local_events(&mut self, scenario: &mut Scenario, has_retirement: bool) {
        let top = self.random.random_range(0..LEVELS - 1);
        let site = Vec::from_iter(scenario.leaf_plans[top..LEVELS].iter().map(|leaf| leaf.name.clone()));
        let publish = all_but(LOCAL_TOPIC);
        scenario.bounds.push(BoundPlan { broker: site[0].clone(), publish, subscribe: "TRUE".into() });
        let mut readers = Vec::new();
        let mut publications = Vec::new();
        for broker in &site {
            self.restrict_publishers(&mut scenario.steps, broker, LOCAL_TOPIC);
            readers.push(Step::StartReader {
                reader: format!("local-{broker}"),
                broker: broker.clone(),
                kind: one_of(&mut self.random, &[ReaderKind::Plain, ReaderKind::CleanSession]),
                filter: "topic LIKE 't/%'".into(),
                from_start: false,
            });
            publications.push(Step::Publish {
                client: Some(client(broker, 0).name),
                event: Some(format!(r#"{{"topic":"{LOCAL_TOPIC}"}}"#)),
                mode: one_of(&mut self.random, &[Mode::Reliable, Mode::Durable]),
                count: 1,
                gap_us: 0,
            });
        }
        let start = waits(&scenario.steps)[0];
        scenario.steps.splice(start..start, readers);
        if !has_retirement {
            insert_before_checks(&mut scenario.steps, [vec![SETTLE], publications, vec![SETTLE]].concat());
        }
    }

    fn add_rule(&mut self, steps: &mut Vec<Step>, leaf: &str) {
        self.restrict_publishers(steps, leaf, FORBIDDEN_TOPIC);
        configure(steps, leaf, |step| {
            if let Step::Configure { publish_rule, .. } = step {
                *publish_rule = Some(all_but(FORBIDDEN_TOPIC));
            }
        });
    }

    /// Changes the topic of some publishers of a broker.
    fn restrict_publishers(&mut self, steps: &mut [Step], broker: &str, restricted: &str) {
        let publisher = client(broker, 0).name;
        for step in steps {
            if let Step::KeepPublishing { client, topic, .. } = step
                && *client == publisher
                && self.random.random_bool(RESTRICTED_SHARE)
            {
                *topic = restricted.into();
            }
        }
    }

    /// Lets a client of a leaf subscribe in quick succession, with filters of which none covers another.
    fn add_subscriptions(&mut self, steps: &mut Vec<Step>, leaf: &str) {
        let ms = one_of(&mut self.random, &[100, 500, 4_000, 10_000]);
        let mut added = Vec::new();
        for number in 0..one_of(&mut self.random, &[6, 12, 24]) {
            let topic = one_of(&mut self.random, &TOPICS);
            let filter = Some(format!("topic IN ('{topic}', 'own/{number}')"));
            let name = format!("new-{}", number % 8);
            added.push(Step::Subscribe { client: client(leaf, 1).name, name, filter, wait: false });
            added.push(Step::Wait { ms, us: 0 });
        }
        let waits = waits(steps);
        let place = waits[self.random.random_range(0..waits.len().div_ceil(2))];
        steps.splice(place..place, added);
    }
}

/// The filter for all events but those of a topic.
fn all_but(topic: &str) -> String {
    format!("topic IS NULL OR topic <> '{topic}'")
}

/// The indices of the waits, of which each action has one.
fn waits(steps: &[Step]) -> Vec<usize> {
    (0..steps.len()).filter(|place| matches!(steps[*place], Step::Wait { .. })).collect()
}

/// Changes all steps that configure a broker, and makes sure that one precedes its first action.
fn configure(steps: &mut Vec<Step>, name: &str, change: impl Fn(&mut Step)) {
    configuration_of(steps, name.into());
    steps.iter_mut().filter(|step| matches!(step, Step::Configure { broker, .. } if broker == name)).for_each(change);
}

/// Enters a core broker in the roster from its start, as a real one is.
pub(super) fn name_broker(steps: &mut Vec<Step>, name: &str) {
    configure(steps, name, |step| {
        if let Step::Configure { named, .. } = step {
            *named = true;
        }
    });
}

/// Takes the log of a broker, and replaces or removes the steps that need it.
fn remove_log(steps: &mut Vec<Step>, name: &str) {
    configure(steps, name, |step| {
        if let Step::Configure { no_log, .. } = step {
            *no_log = true;
        }
    });
    let clients = [0, 1].map(|number| client(name, number).name);
    let mut plain_readers = Vec::new();
    steps.retain_mut(|step| {
        let is_own = step.brokers() == [name] || step.client().is_some_and(|client| clients.contains(client));
        match step {
            Step::RewindReader { reader } => return !plain_readers.contains(reader),
            _ if !is_own => {}
            Step::Publish { mode, .. } | Step::KeepPublishing { mode, .. } => *mode = Mode::Reliable,
            Step::StartReader { reader, kind, from_start, .. } if kind.is_stored() => {
                *kind = ReaderKind::Plain;
                *from_start = false;
                plain_readers.push(reader.clone());
            }
            // `history_age` is also the time for which a broker expects an absent source.
            Step::SetRetention { segments: None, disk_segments: None, .. } => {}
            // Without a stored incarnation, a clock that goes back would repeat an earlier one.
            Step::SetClock { .. }
            | Step::SetArchive { .. }
            | Step::SetRetention { .. }
            | Step::EditSet { .. }
            | Step::StartWorkers { .. }
            | Step::SubscribeDurably { .. }
            | Step::ConsumeByKey { .. } => return false,
            _ => {}
        }
        true
    });
}
