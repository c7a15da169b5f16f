//! The parts of an ordinary schedule that are drawn independently of its actions: regions, limits on the filters of
//! other brokers and on the memory of readers, a pool of workers, and a last clean stop with events in flight.

use super::{FILTERS, Feature, SETTLE, client};
use crate::experiment::explore::slow_links::one_of;
use crate::scenario::Step;
use crate::{Random, pick};
use enroute_broker::Mode;
use rand::RngExt;
use std::collections::BTreeMap;

/// The shares of the schedules that have each part.
const REGION_SHARE: f64 = 0.2;
const FILTER_LIMIT_SHARE: f64 = 0.2;
const READER_LIMIT_SHARE: f64 = 0.25;
const WORKER_SHARE: f64 = 0.3;
const LAST_STOP_SHARE: f64 = 0.5;

/// See the [module documentation](self).
pub(super) struct Additions {
    pub(super) random: Random,
    pub(super) core: Vec<String>,
    /// The core brokers and the leaves.
    pub(super) brokers: Vec<String>,
    pub(super) features: Vec<Feature>,
}

impl Additions {
    /// Adds the parts to a complete schedule. `has_retirement` says whether a broker is gone at its end.
    pub(super) fn apply(mut self, steps: &mut Vec<Step>, has_retirement: bool) {
        let is_current = !self.features.contains(&Feature::LegacyBrokers);
        let candidates = if self.random.random_bool(0.5) { &self.core } else { &self.brokers };
        let broker = pick(&mut self.random, candidates).expect("a network has a broker");
        if self.random.random_bool(WORKER_SHARE) && is_current {
            self.add_workers(steps, &broker);
        }
        if self.random.random_bool(LAST_STOP_SHARE) && is_current && !has_retirement {
            self.add_last_stop(steps, &broker);
        }
        if self.random.random_bool(FILTER_LIMIT_SHARE) {
            self.limit_filters(steps);
        }
        let has_regions = self.random.random_bool(REGION_SHARE) && is_current && self.core.len() > 1;
        if self.random.random_bool(READER_LIMIT_SHARE) {
            self.limit_readers(steps);
        }
        if has_regions {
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
        }
    }

    fn add_workers(&mut self, steps: &mut Vec<Step>, broker: &str) {
        let start = steps.iter().position(|step| matches!(step, Step::Wait { .. })).unwrap_or_default();
        let filter = one_of(&mut self.random, &FILTERS).into();
        steps.insert(start, Step::StartWorkers { broker: broker.into(), name: "jobs".into(), filter, key: None });
    }

    /// Stops a broker of the repaired network just after a burst. It may start again while the events are in flight.
    fn add_last_stop(&mut self, steps: &mut Vec<Step>, broker: &str) {
        let Some(end) = steps.iter().position(|step| matches!(step, Step::CheckReaders {})) else {
            return;
        };
        let padding = "x".repeat(one_of(&mut self.random, &[0, 200, 1_000]));
        let publish = |mode, count| Step::Publish {
            client: Some(client(broker, 0).name),
            event: Some(format!(r#"{{"topic":"t/1","padding":"{padding}"}}"#)),
            mode,
            count,
            gap_us: 0,
        };
        let mode = one_of(&mut self.random, &[Mode::Reliable, Mode::Durable]);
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
        steps.splice(end..end, last);
    }

    /// Gives a core broker so little room for the filters of other brokers that it summarises them.
    fn limit_filters(&mut self, steps: &mut Vec<Step>) {
        let Some(broker) = pick(&mut self.random, &self.core) else { return };
        let remote_filter_bytes = Some(one_of(&mut self.random, &[500, 2_000, 8_000]));
        configure_limits(steps, broker, remote_filter_bytes, None);
    }

    /// Gives the readers of the brokers room for only a few events together, so that they often wait for it.
    fn limit_readers(&mut self, steps: &mut Vec<Step>) {
        let reader_bytes = Some(one_of(&mut self.random, &[1_000, 8_000]));
        for broker in &self.brokers {
            configure_limits(steps, broker.clone(), None, reader_bytes);
        }
    }
}

/// Starts a broker with these limits, unless the schedule configures it already.
fn configure_limits(
    steps: &mut Vec<Step>,
    broker: String,
    remote_filter_bytes: Option<usize>,
    reader_bytes: Option<usize>,
) {
    let is_configured = |step: &Step| matches!(step, Step::Configure { broker: it, .. } if *it == broker);
    if !steps.iter().any(is_configured) {
        let step = Step::Configure {
            broker,
            keep_unwanted_local: false,
            metered: false,
            legacy: false,
            tombstone_bytes: None,
            remote_filter_bytes,
            key_bytes: None,
            reader_bytes,
        };
        steps.insert(0, step);
    }
}
