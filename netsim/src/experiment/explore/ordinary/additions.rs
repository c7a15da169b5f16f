//! The parts of an ordinary schedule that are drawn independently of its actions: regions or a standby link, limits on
//! the filters of other brokers and on the memory of readers, a pool of workers, and a last clean stop with events in flight.

use super::{FILTERS, SETTLE, client, default_configuration};
use crate::experiment::explore::slow_links::one_of;
use crate::scenario::Step;
use crate::{Random, pick};
use enroute_types::Mode;
use rand::RngExt;
use std::collections::BTreeMap;

/// The shares of the schedules that have each part.
const REGION_SHARE: f64 = 0.2;
const FILTER_LIMIT_SHARE: f64 = 0.2;
const READER_LIMIT_SHARE: f64 = 0.25;
const WORKER_SHARE: f64 = 0.3;
const LAST_STOP_SHARE: f64 = 0.5;
/// The fixed cost of a standby link, which exceeds that of every detour.
const STANDBY_COST: u32 = 5_000;

/// See the [module documentation](self).
pub(super) struct Additions {
    pub(super) random: Random,
    pub(super) core: Vec<String>,
    /// The core brokers and the leaves.
    pub(super) brokers: Vec<String>,
    /// The brokers that may publish.
    pub(super) publishers: Vec<String>,
    pub(super) has_small_logs: bool,
    /// Whether the core is a triangle, of which one link is to be a standby.
    pub(super) has_standby: bool,
}

impl Additions {
    /// Adds the parts to a complete schedule. `has_retirement` says whether a broker is gone at its end.
    /// `last_outage` follows the repair, unless the brokers choose their links.
    pub(super) fn apply(mut self, steps: &mut Vec<Step>, has_retirement: bool, last_outage: Vec<Step>) {
        let is_core = self.random.random_bool(0.5) || self.has_standby;
        let candidates = if is_core { &self.core } else { &self.brokers };
        let broker = pick(&mut self.random, candidates).expect("a network has a broker");
        if self.random.random_bool(WORKER_SHARE) {
            self.add_workers(steps, &broker);
        }
        if (self.random.random_bool(LAST_STOP_SHARE) || self.has_standby) && !has_retirement {
            self.add_last_stop(steps, &broker);
        }
        if self.random.random_bool(FILTER_LIMIT_SHARE) {
            self.limit_filters(steps);
        }
        let has_regions = self.random.random_bool(REGION_SHARE) && self.core.len() > 1;
        if self.random.random_bool(READER_LIMIT_SHARE) {
            self.limit_readers(steps);
        }
        if self.has_standby {
            self.add_standby(steps, &broker);
        }
        if has_regions && !self.has_standby {
            let step = Step::ChooseLinks {
                regions: BTreeMap::new(),
                split: 2,
                between_us: 40_000,
                firewalled: Vec::new(),
                fixed: Vec::new(),
                min_links: 3,
                max_links: 8,
            };
            steps.insert(0, step);
        } else {
            insert_before_checks(steps, last_outage);
        }
    }

    /// Makes a link of the broker that stops last a standby. Either of its ends may have the setting.
    fn add_standby(&mut self, steps: &mut Vec<Step>, broker: &str) {
        let others = Vec::from_iter(self.core.iter().filter(|it| *it != broker).cloned());
        let mut ends = [broker.to_owned(), pick(&mut self.random, &others).expect("the core is a triangle")];
        if self.random.random_bool(0.7) {
            ends.reverse();
        }
        let [end, peer] = ends;
        if let Step::Configure { peer_costs, .. } = configuration_of(steps, end) {
            peer_costs.insert(peer, STANDBY_COST);
        }
    }

    fn add_workers(&mut self, steps: &mut Vec<Step>, broker: &str) {
        // A leaf with a small log waits only for the subscriptions of core brokers that it knows before its first event.
        // Their broker publishes an event for each dead letter.
        let homes = self.core.iter().filter(|it| self.publishers.contains(it));
        let home = homes.max_by_key(|it| *it == broker).map(String::as_str);
        let Some(broker) = (if self.has_small_logs { home } else { Some(broker) }) else { return };
        let is_start = |step: &Step| matches!(step, Step::Wait { .. } | Step::Settle { .. });
        let start = steps.iter().position(is_start).unwrap_or_default();
        let filter = one_of(&mut self.random, &FILTERS).into();
        steps.insert(start, Step::StartWorkers { broker: broker.into(), name: "jobs".into(), filter, key: None });
    }

    /// Stops a broker of the repaired network just after a burst. It may start again while the events are in flight.
    fn add_last_stop(&mut self, steps: &mut Vec<Step>, broker: &str) {
        let publisher = self.publishers.iter().find(|it| *it == broker).or(self.publishers.last()).cloned();
        let Some(publisher) = publisher else { return };
        let padding = "x".repeat(one_of(&mut self.random, &[0, 200, 1_000]));
        let publish = |mode, count| Step::Publish {
            client: Some(client(&publisher, 0).name),
            event: Some(format!(r#"{{"topic":"t/1","padding":"{padding}"}}"#)),
            mode,
            count,
            gap_us: 0,
        };
        let mode = one_of(&mut self.random, &[Mode::Reliable, Mode::Durable]);
        // A reliable event does not wait for a full hub.
        let mode = if self.has_small_logs { Mode::Durable } else { mode };
        let restart = Box::new(Step::Restart { broker: broker.into() });
        let last = [
            publish(mode, 1),
            SETTLE,
            publish(mode, one_of(&mut self.random, &[3, 40])),
            Step::Wait { ms: one_of(&mut self.random, &[20, 200, 1_000]), us: 0 },
            Step::Later { after_ms: one_of(&mut self.random, &[1_000, 3_000, 20_000]), step: restart },
            Step::Stop { broker: broker.into() },
            Step::Wait { ms: 20_000, us: 0 },
            Step::RestartAll,
            SETTLE,
        ];
        insert_before_checks(steps, last);
    }

    /// Gives a core broker so little room for the filters of other brokers that it summarises them.
    fn limit_filters(&mut self, steps: &mut Vec<Step>) {
        let Some(broker) = pick(&mut self.random, &self.core) else { return };
        let limit = one_of(&mut self.random, &[500, 2_000, 8_000]);
        if let Step::Configure { remote_filter_bytes, .. } = configuration_of(steps, broker) {
            *remote_filter_bytes = Some(limit);
        }
    }

    /// Gives the readers of the brokers room for only a few events together, so that they often wait for it.
    fn limit_readers(&mut self, steps: &mut Vec<Step>) {
        let limit = one_of(&mut self.random, &[1_000, 8_000]);
        for broker in &self.brokers {
            if let Step::Configure { reader_bytes, .. } = configuration_of(steps, broker.clone()) {
                *reader_bytes = Some(limit);
            }
        }
    }
}

pub(super) fn insert_before_checks(steps: &mut Vec<Step>, more: impl IntoIterator<Item = Step>) {
    let end = steps.iter().position(|step| matches!(step, Step::CheckReaders {})).unwrap_or(steps.len());
    steps.splice(end..end, more);
}

/// The step that configures a broker at the start. One with the default settings is added if the schedule has none.
pub(super) fn configuration_of(steps: &mut Vec<Step>, broker: String) -> &mut Step {
    let mut start = steps.iter().take_while(|step| !matches!(step, Step::Wait { .. }));
    let place = start.position(|step| matches!(step, Step::Configure { broker: it, .. } if *it == broker));
    let first = usize::from(matches!(steps.first(), Some(Step::ChooseLinks { .. })));
    if place.is_none() {
        steps.insert(first, default_configuration(broker));
    }
    &mut steps[place.unwrap_or(first)]
}
