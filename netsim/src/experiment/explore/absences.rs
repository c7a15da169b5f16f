//! Brokers that sleep, retire and are replaced in schedules.

use super::schedule::{ScheduleBuilder, broker_of};
use crate::scenario::Step;
use crate::{Random, Traffic, pick, seeded};
use enroute_types::Mode;
use rand::RngExt;

/// The name of the copy of a data directory that has no events.
const BLANK: &str = "blank";
/// Longer than the time after which a source is given up.
const LONG_ABSENCE_MS: u32 = 40_000;

/// The state for drawing absences. It has its own generators, so it does not change the schedule's other draws.
pub(super) struct Absences {
    random: Random,
    traffic: Traffic,
    is_enabled: bool,
    /// False in schedules with MQTT, whose oracle does not know that a retirement frees the names of sessions.
    may_retire: bool,
}

impl Absences {
    pub(super) fn new(seed: u64) -> Absences {
        let mut random = seeded(seed, "explored absences");
        let is_enabled = random.random_bool(0.4);
        Absences {
            random,
            traffic: super::schedule::traffic(seed, "explored last events"),
            is_enabled,
            may_retire: false,
        }
    }
}

impl ScheduleBuilder {
    fn has_absences(&self) -> bool {
        self.absences.is_enabled && self.fault_percent > 0
    }

    /// Allows retirements, and copies the data directories with which replacements start.
    pub(super) fn prepare_replacements(&mut self) {
        if self.has_absences() {
            self.absences.may_retire = true;
            let copy = |broker: &String| Step::Backup { broker: broker.clone(), name: BLANK.into(), plain: true };
            self.steps.extend(self.brokers.iter().map(copy));
        }
    }

    /// Occasionally lets the broker of a client publish and then leave.
    pub(super) fn leave(&mut self) {
        if !self.has_absences() || !self.absences.random.random_ratio(1, 60) {
            return;
        }
        let Absences { random, traffic, may_retire, .. } = &mut self.absences;
        let Some((publisher, client)) = pick(random, &self.clients).zip(pick(random, &self.clients)) else { return };
        let broker = broker_of(&publisher);
        for mode in [Mode::Reliable, Mode::Durable].into_iter().filter(|_| random.random_bool(0.7)) {
            let (client, event) = (Some(publisher.clone()), Some(traffic.event().to_json()));
            self.steps.push(Step::Publish { client, event, mode, count: 1, gap_us: 20_000 });
        }
        let [is_calm, has_replay] = [0.4, 0.5].map(|it| random.random_bool(it));
        let [is_retired, is_replaced] = [0.4, 0.2].map(|it| random.random_bool(it) && *may_retire);
        let ms = [100, 4_000, LONG_ABSENCE_MS][random.random_range(0..3)];
        let filter = Some(traffic.broad_filter().to_string());
        if is_calm {
            self.steps.push(Step::HealAll);
            self.settle_between();
            let retired_by = is_retired.then_some(client);
            return self.steps.push(Step::Sleep { broker, ms: LONG_ABSENCE_MS, retired_by });
        }
        self.steps.push(Step::Stop { broker: broker.clone() });
        if has_replay {
            self.steps.push(Step::SubscribeSince { client: client.clone(), filter, since_ms: 1_000_000 });
        }
        self.wait(ms.into());
        if is_retired || is_replaced {
            self.steps.push(Step::Retire { client, broker: broker.clone(), force: true });
        }
        if is_replaced {
            self.steps.push(Step::Restore { broker: broker.clone(), name: BLANK.into() });
        }
        self.steps.push(Step::Restart { broker });
    }
}
