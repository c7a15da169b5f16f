//! The one outage of a schedule that outlasts the brokers' timeouts. The schedule waits for most of it, and continues
//! shortly before its end, so that restarts and new readers meet a source that has been away for long.

use super::{ACTIONS, Draft, Feature, SETTLE, client, one_of};
use crate::scenario::Step;
use crate::{LeafPlan, Random, ReaderKind, Topology, pick};
use rand::RngExt;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// The lengths, each with the share of the schedules that have it. A simulated day costs as much as a whole schedule.
const LENGTHS_MS: [(u64, f64); 5] =
    [(15 * MINUTE_MS, 0.3), (2 * DAY_MS, 0.05), (8 * DAY_MS, 0.05), (130_000, 0.15), (6 * MINUTE_MS, 0.15)];
/// The `history_age` of `enroute fleet init`, without which a source would be lost after seven days. The sessions of
/// the simulator never expire.
const FLEET_RETENTION_MS: u64 = 60 * DAY_MS;
/// The share of the long outages that end in a retirement.
const RETIREMENT_SHARE: f64 = 0.25;
/// Every other fault has ended after this time.
const RECOVERY_MS: u64 = 2 * MINUTE_MS;

#[derive(Clone)]
pub(super) struct LongOutage {
    broker: String,
    is_core: bool,
    length_ms: u64,
    /// The number of the action that it precedes.
    action: usize,
    /// Whether the broker stays cut off until it crashes for good and is retired.
    pub(super) is_final: bool,
}

impl LongOutage {
    /// Draws the outage of a schedule, and removes the features that do not suit it.
    pub(super) fn draw(
        core: &Topology,
        leaves: &[LeafPlan],
        features: &mut Vec<Feature>,
        random: &mut Random,
    ) -> Option<LongOutage> {
        let mut drawn: f64 = random.random();
        let (length_ms, _) = LENGTHS_MS.into_iter().find(|(_, share)| {
            drawn -= share;
            drawn < 0.0
        })?;
        let brokers: Vec<&String> = core.names.iter().chain(leaves.iter().map(|leaf| &leaf.name)).collect();
        // The core is a line or a ring, and its first broker retires the others.
        let ends = core.names[1..].last().into_iter().chain(leaves.iter().map(|leaf| &leaf.name));
        let dispensable: Vec<_> = ends.filter(|it| leaves.iter().all(|leaf| leaf.uplinks != [(*it).clone()])).collect();
        let retired = pick(random, &dispensable).filter(|_| random.random_bool(RETIREMENT_SHARE));
        if retired.is_some() {
            // Their oracles need all brokers.
            let unsuited = [Feature::Sets, Feature::Sessions, Feature::Retained];
            features.retain(|it| !unsuited.contains(it));
        }
        let (broker, action) =
            (retired.or_else(|| pick(random, &brokers))?.clone(), random.random_range(4..ACTIONS - 4));
        Some(LongOutage {
            is_core: core.names.contains(&broker),
            broker,
            length_ms,
            action,
            is_final: retired.is_some(),
        })
    }

    pub(super) fn lasts_days(&self) -> bool {
        self.length_ms > DAY_MS
    }
}

impl Draft {
    /// Gives a broker the retention that the outage needs.
    pub(super) fn plan_retention(&mut self, broker: &str) {
        if self.long_outage.as_ref().is_some_and(|it| it.length_ms > 7 * DAY_MS) {
            let (age_ms, policy) = (Some(FLEET_RETENTION_MS), Default::default());
            self.push(Step::SetRetention {
                broker: broker.into(),
                segments: None,
                bytes: None,
                disk_segments: None,
                age_ms,
                backlog_bytes: None,
                policy,
            });
        }
    }

    /// Begins the outage and waits for most of it, if it precedes this action. Returns whether it does.
    pub(super) fn begin_long_outage(&mut self, action: usize) -> bool {
        let Some(outage) = self.long_outage.clone().filter(|it| it.action == action) else { return false };
        let LongOutage { broker, is_core, length_ms, is_final, .. } = outage;
        let after_ms = length_ms + one_of(&mut self.random, &[1_000, 20_000, 45_000, 200_000]);
        let restart = Step::Later { after_ms, step: Box::new(Step::Restart { broker: broker.clone() }) };
        let links: Vec<_> = self.links.iter().filter(|link| link.contains(&broker)).cloned().collect();
        match self.random.random_range(0..7) {
            _ if is_final => {
                // A run that follows a goodbye and never connects would be an undetectable loss.
                let wait = Step::Wait { ms: RECOVERY_MS, us: 0 };
                self.push(wait.clone());
                if is_core {
                    // Only a listed broker can be retired, and one without a name is listed from its first stop.
                    let stop = Step::Stop { broker: broker.clone() };
                    let pause = Step::Wait { ms: 1_000, us: 0 };
                    self.steps.extend([stop, pause, Step::Restart { broker: broker.clone() }, wait]);
                }
                self.steps.extend(links.into_iter().map(|link| Step::Cut { link }));
            }
            0 => self.steps.extend([Step::Stop { broker: broker.clone() }, restart]),
            1 => self.steps.extend([Step::Crash { broker: broker.clone() }, restart]),
            2 | 3 => self.suspend(&broker, after_ms as u32),
            4 if !is_core && length_ms < DAY_MS && self.uploads.is_none() => {
                self.boot_with_saved_time(&broker, length_ms);
                return true;
            }
            _ => links.into_iter().for_each(|link| self.cut(link, after_ms)),
        }
        self.publish(&broker, 5, 1_000);
        self.push(Step::Wait { ms: length_ms, us: 0 });
        true
    }

    /// Lets a leaf create a durable subscription while it is offline, go down, and boot with the time of its stop. Another
    /// broker publishes at the start of that downtime.
    fn boot_with_saved_time(&mut self, leaf: &str, length_ms: u64) {
        let broker = || leaf.to_owned();
        let uplinks = Vec::from_iter(self.links.iter().filter(|[below, _]| below == leaf).cloned());
        self.push(Step::SetClock { broker: broker(), offset_s: 0 });
        self.steps.extend(uplinks.iter().map(|link| Step::Cut { link: link.clone() }));
        self.push(Step::Wait { ms: 5_000, us: 0 });
        let reader = format!("r{}", self.readers.len());
        let kind = ReaderKind::Durable;
        self.readers.push((reader.clone(), kind));
        let filter = "topic LIKE 't/%'".into();
        self.push(Step::StartReader { reader, broker: broker(), kind, filter, from_start: false });
        self.push(Step::Wait { ms: 15_000, us: 0 });
        let is_clean = self.random.random_bool(0.5);
        self.push(if is_clean { Step::Stop { broker: broker() } } else { Step::Crash { broker: broker() } });
        self.publish(&self.brokers[0].clone(), 5, 1_000);
        self.push(Step::Wait { ms: length_ms, us: 0 });
        self.push(Step::SetClock { broker: broker(), offset_s: -((length_ms / 1_000) as i32) });
        self.push(Step::Restart { broker: broker() });
        self.steps.extend(uplinks.into_iter().map(|link| Step::Heal { link }));
    }

    pub(super) fn is_cut_for_good(&self, link: &[String; 2]) -> bool {
        let is_cut = || self.steps.iter().any(|step| matches!(step, Step::Wait { ms: RECOVERY_MS, .. }));
        self.long_outage.as_ref().is_some_and(|it| it.is_final && link.contains(&it.broker) && is_cut())
    }

    /// Ends all faults, or else retires the broker whose outage is final.
    pub(super) fn repair(&mut self) {
        let Some(LongOutage { broker, .. }) = self.long_outage.clone().filter(|it| it.is_final) else {
            if self.long_outage.is_some() {
                self.push(Step::Wait { ms: 2 * RECOVERY_MS, us: 0 });
            }
            return self.steps.extend([Step::HealAll, Step::RestartAll]);
        };
        let (wait, client) = (Step::Wait { ms: RECOVERY_MS, us: 0 }, client(&self.brokers[0], 0).name);
        let retire = Step::Retire { client, broker: broker.clone(), force: true };
        self.steps.extend([wait, Step::Crash { broker }, Step::HealAll, SETTLE, retire]);
    }
}
