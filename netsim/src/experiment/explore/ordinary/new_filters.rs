//! An outage in the repaired network, during which a filter is created or widened. The source publishes events that only
//! the new filter matches, and unwanted ones just as the outage ends. Its copy of the filters is then outdated, so no
//! reader may accept the position that it computes from them.

use super::{Feature, SETTLE, client, default_configuration, one_of};
use crate::scenario::Step;
use crate::{Random, ReaderKind, pick};
use enroute_types::Mode;
use rand::RngExt;

/// The share of the schedules that have it.
const SHARE: f64 = 0.4;
/// No other part of a schedule subscribes to these topics.
const NEW_TOPIC: &str = "new";
const NEW_FILTER: &str = "topic = 'new'";
const UNWANTED_TOPIC: &str = "unwanted";
/// A source advances its idle readers when half of its cache is new, and the earlier events have left it by this time.
const QUIET_MS: u64 = 16 * 60_000;
/// It outlasts the wait for a confirmation, and that for the acknowledgement of a leaf with a long lease.
const CONFIRMATION_MS: u64 = 14_000;
/// The delay of control messages after a repair, which widens the time in which the source has outdated filters.
const CONTROL_DELAY_MS: u64 = 1_000;

/// See the [module documentation](self).
pub(super) struct NewFilters<'a> {
    pub(super) random: Random,
    pub(super) core: &'a [String],
    /// The core brokers and the leaves.
    pub(super) brokers: &'a [String],
    pub(super) links: &'a [[String; 2]],
    pub(super) features: &'a [Feature],
}

impl NewFilters<'_> {
    /// The steps that follow the repair. Most schedules have none.
    pub(super) fn steps(mut self) -> Vec<Step> {
        let is_stall = self.random.random_bool(0.25);
        let sources = if is_stall { &self.brokers[self.core.len()..] } else { self.core };
        let Some(source) = pick(&mut self.random, sources).filter(|_| self.random.random_bool(SHARE)) else {
            return Vec::new();
        };
        let homes = if self.random.random_bool(0.6) { self.core } else { self.brokers };
        let homes = Vec::from_iter(homes.iter().filter(|it| **it != source).cloned());
        let Some(home) = pick(&mut self.random, &homes) else { return Vec::new() };
        // A core broker keeps its leaves, and a leaf keeps those below it.
        let is_affected = |[a, b]: &&[String; 2]| *a == source || *b == source && self.core.contains(a);
        let links = Vec::from_iter(self.links.iter().filter(is_affected).cloned());
        let (before, change) = self.change(&home);
        let is_reliable = matches!(change, Step::StartReader { kind: ReaderKind::Plain, .. });
        let mode = if is_reliable && self.random.random_bool(0.5) { Mode::Reliable } else { Mode::Durable };
        let publish = |topic: &str, count| Step::Publish {
            client: Some(client(&source, 0).name),
            event: Some(format!(r#"{{"topic":"{topic}"}}"#)),
            mode,
            count,
            gap_us: 0,
        };
        let wait = |ms| Step::Wait { ms, us: 0 };

        let mut steps = Vec::from_iter(before);
        steps.extend(is_stall.then(|| skip_with_a_long_lease(&source)));
        // The source advances its readers during these events, and then not until as many more have followed.
        steps.extend([wait(QUIET_MS), publish(UNWANTED_TOPIC, 17), SETTLE]);
        if is_stall {
            steps.extend(links.iter().map(|link| Step::Stall { link: link.clone(), ms: 3 * CONFIRMATION_MS }));
            // This makes the leaf owe an acknowledgement, so that its parent cancels its lease.
            let (client, filter) = (client(&home, 1).name, Some("topic = 'earlier'".into()));
            steps.push(Step::Subscribe { client, name: "earlier".into(), filter, wait: false });
            steps.extend([
                wait(CONFIRMATION_MS),
                change,
                wait(CONFIRMATION_MS),
                publish(NEW_TOPIC, 3),
                publish("t/1", 1),
            ]);
        } else {
            steps.extend(links.iter().map(|link| Step::Cut { link: link.clone() }));
            steps.extend([
                wait(one_of(&mut self.random, &[0, 5_000])),
                change,
                wait(CONFIRMATION_MS),
                publish(NEW_TOPIC, 3),
            ]);
            let control_us = CONTROL_DELAY_MS * 1_000;
            for link in links {
                steps.extend([
                    Step::Heal { link: link.clone() },
                    Step::Slow { link, control_us, events_us: 0, bandwidth: None },
                ]);
            }
            steps.extend([
                wait(self.random.random_range(3 * CONTROL_DELAY_MS..7 * CONTROL_DELAY_MS)),
                publish(UNWANTED_TOPIC, 30),
            ]);
        }
        steps.extend([wait(2 * CONFIRMATION_MS), Step::HealAll, SETTLE]);
        steps
    }

    /// Draws the step that gives a broker the new filter, and the one that creates the subscription which it widens.
    fn change(&mut self, home: &str) -> (Option<Step>, Step) {
        let broker = home.to_owned();
        let start = |kind| Step::StartReader {
            reader: "new".into(),
            broker: broker.clone(),
            kind,
            filter: NEW_FILTER.into(),
            from_start: false,
        };
        let subscribe = |filter: &str| Step::SubscribeDurably {
            client: client(home, 1).name,
            name: "widened".into(),
            filter: Some(filter.into()),
            shared: false,
        };
        let change = match self.random.random_range(0..6) {
            0 | 1 if self.features.contains(&Feature::Sets) => {
                Step::EditSet { broker, name: "new".into(), filter: Some(NEW_FILTER.into()) }
            }
            1 | 2 if self.features.contains(&Feature::Sessions) => {
                let subscribe = vec![NEW_TOPIC.into()];
                Step::ConnectDevice { device: "new".into(), broker, clean: false, client_id: None, subscribe }
            }
            3 => return (Some(subscribe("topic = 'old'")), subscribe("topic IN ('old', 'new')")),
            4 => start(ReaderKind::Plain),
            _ => start(one_of(&mut self.random, &[ReaderKind::Durable, ReaderKind::Table, ReaderKind::Replay])),
        };
        (None, change)
    }
}

/// Makes a leaf skip unwanted events, and rely on its parent's filters for longer than a stall lasts.
fn skip_with_a_long_lease(leaf: &str) -> Step {
    let mut step = default_configuration(leaf.into());
    if let Step::Configure { keep_unwanted_local, metered, .. } = &mut step {
        *keep_unwanted_local = true;
        *metered = true;
    }
    step
}
