//! Operations in schedules: producers, replays, administration, retention, backups, restores, damaged logs and clock
//! steps.

use super::schedule::{ScheduleBuilder, broker_of};
use crate::scenario::Step;
use crate::{Damage, Random, SeekTarget, Traffic, pick, seeded};
use enroute_broker::RetentionPolicy;
use rand::RngExt;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;

/// The names of the durable subscriptions with an ordering key, and of those that start with the oldest event.
const KEYED: &str = "k";
const BACKFILLED: &str = "p";

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Produce,
    Replay,
    ChangeFilter,
    Purge,
    Seek,
    Backfill,
    OrderingKey,
    Retention,
    /// A log is full under the policy `refuse` for a while.
    FullLog,
    Restore,
    /// A copy of the data directory runs for a while, and then the original runs again.
    Clone,
    Damage,
    Clock,
}

/// Each kind with its weight.
const KINDS: [(Kind, usize); 13] = [
    (Kind::Produce, 8),
    (Kind::Replay, 2),
    (Kind::ChangeFilter, 3),
    (Kind::Purge, 1),
    (Kind::Backfill, 2),
    (Kind::OrderingKey, 3),
    (Kind::Retention, 1),
    (Kind::FullLog, 1),
    (Kind::Restore, 2),
    (Kind::Clone, 1),
    (Kind::Damage, 1),
    (Kind::Clock, 1),
    (Kind::Seek, 2),
];

/// The state for drawing operations. It has its own generators, so it does not change the schedule's other draws.
pub(super) struct Operations {
    random: Random,
    traffic: Traffic,
    /// The kinds of this schedule, each repeated by its weight. A schedule with few kinds shows their rarer effects.
    kinds: Vec<Kind>,
    backed_up: BTreeSet<String>,
}

impl Operations {
    pub(super) fn new(seed: u64) -> Operations {
        let mut random = seeded(seed, "explored operations");
        let share = [0.0, 0.3, 0.6, 1.0][random.random_range(0..4)];
        let drawn = KINDS.into_iter().filter(|_| random.random_bool(share));
        let kinds = drawn.flat_map(|(kind, weight)| std::iter::repeat_n(kind, weight)).collect();
        let traffic = super::schedule::traffic(seed, "explored operated events");
        Operations { random, traffic, kinds, backed_up: BTreeSet::new() }
    }

    fn one_of<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.random.random_range(0..N)]
    }
}

impl ScheduleBuilder {
    /// Occasionally adds an operation to a schedule with durable events.
    pub(super) fn operate(&mut self) {
        let operations = &mut self.operations;
        if self.durable == 0 || !operations.random.random_ratio(operations.kinds.len() as u32, 100) {
            return;
        }
        let kind = pick(&mut operations.random, &operations.kinds);
        // Only brokers with clients have anything in their logs.
        let Some((kind, client)) = kind.zip(pick(&mut operations.random, &self.clients)) else { return };
        let broker = broker_of(&client);
        match kind {
            Kind::Produce => self.produce(client),
            Kind::Replay => {
                let filter = Some(operations.traffic.broad_filter().to_string());
                let since_ms = operations.one_of([0, 2_000, 20_000, 1_000_000]);
                self.steps.push(Step::SubscribeSince { client, filter, since_ms });
            }
            Kind::ChangeFilter => self.change_filter(client),
            Kind::Purge => {
                let name = operations.one_of(["g", "h", "j", KEYED, BACKFILLED]).to_owned();
                self.steps.push(Step::Purge { client, name });
            }
            Kind::Seek => {
                let name = operations.one_of(["g", "h", "j", KEYED, BACKFILLED]).to_owned();
                let event = SeekTarget::Event(operations.random.random_range(0..20));
                let to = operations.one_of([SeekTarget::Start, SeekTarget::End, event]);
                self.steps.push(Step::Seek { client, name, to });
            }
            Kind::Backfill => {
                let filter = Some(operations.traffic.broad_filter().to_string());
                self.steps.push(Step::CreateFromStart { client, name: BACKFILLED.into(), filter });
            }
            Kind::OrderingKey => {
                self.steps.push(Step::ConsumeByKey {
                    client,
                    name: KEYED.into(),
                    filter: Some("a IS NOT NULL".into()),
                    key: "a".into(),
                });
            }
            Kind::Retention => {
                let segments = NonZeroUsize::new(operations.one_of([0, 2, 2, 4]));
                let age_ms = operations.one_of([None, None, Some(3_000)]);
                // Under `refuse`, a log that exceeds only its age limit keeps working.
                let may_refuse = segments.is_none() && operations.random.random_bool(0.5);
                let policy = if may_refuse { RetentionPolicy::Refuse } else { RetentionPolicy::Evict };
                self.steps.push(Step::SetRetention {
                    broker,
                    segments,
                    bytes: None,
                    disk_segments: None,
                    age_ms,
                    backlog_bytes: None,
                    policy,
                });
            }
            Kind::FullLog => {
                self.fill_log(&client);
            }
            _ if self.fault_percent == 0 => {}
            Kind::Restore if operations.backed_up.contains(&broker) && operations.random.random_bool(0.7) => {
                self.stop_for(Step::Restore { broker: broker.clone(), name: String::new() }, &client);
            }
            Kind::Restore => {
                let plain = operations.random.random_bool(0.5);
                operations.backed_up.insert(broker.clone());
                self.steps.push(Step::Backup { broker: broker.clone(), name: String::new(), plain });
                if operations.random.random_bool(0.5) {
                    self.stop_for(Step::Restore { broker, name: String::new() }, &client);
                }
            }
            Kind::Clone => self.run_clone(&client),
            Kind::Damage => {
                use Damage::{LastSegmentMissing, SegmentCorrupt, SegmentMissing, Truncated};
                let damage = operations.one_of([Truncated, LastSegmentMissing, SegmentMissing, SegmentCorrupt]);
                self.stop_for(Step::DamageLog { broker, damage }, &client);
            }
            Kind::Clock => {
                let offset_s = operations.one_of([-3_600, -30, 0, 30, 3_600]);
                self.stop_for(Step::SetClock { broker, offset_s }, &client);
            }
        }
    }

    fn produce(&mut self, client: String) {
        let event = Some(self.operations.traffic.event().to_json());
        let count = self.operations.random.random_range(1..=4);
        self.steps.push(Step::Produce { client: client.clone(), event, count });
        if self.operations.random.random_ratio(1, 6) {
            // The connection ends before the receipts arrive, so the producer resends.
            self.steps.extend([Step::Disconnect { client: client.clone() }, Step::Connect { client }]);
        }
    }

    /// A full log holds back its sources, so the network cannot converge until the policy changes again.
    fn fill_log(&mut self, client: &str) {
        let (broker, segments) = (broker_of(client), NonZeroUsize::new(2));
        let limit = |policy| Step::SetRetention {
            broker: broker.clone(),
            segments,
            bytes: None,
            disk_segments: None,
            age_ms: None,
            backlog_bytes: None,
            policy,
        };
        self.steps.push(limit(RetentionPolicy::Refuse));
        for _ in 0..self.operations.random.random_range(2..8) {
            let Some(publisher) = pick(&mut self.operations.random, &self.clients) else { break };
            self.produce(publisher);
            self.produce(client.to_owned());
            let name = self.operations.one_of(["g", "h"]).to_owned();
            self.steps.push(Step::Acknowledge { client: client.to_owned(), name, but: 0 });
            let pause_ms = self.operations.one_of([20, 200, 1_100]);
            self.wait(pause_ms);
        }
        self.steps.push(limit(RetentionPolicy::Evict));
    }

    fn change_filter(&mut self, client: String) {
        let broker = broker_of(&client);
        let existing: Vec<_> = self.durable_filters.iter().filter(|((home, _), _)| *home == broker).collect();
        let Some(((_, name), current)) = pick(&mut self.operations.random, &existing) else { return };
        let drawn = self.operations.traffic.filter();
        let is_wider = self.operations.random.random_ratio(1, 3);
        let filter = Some(if is_wider { format!("({current}) OR ({drawn})") } else { drawn.to_string() });
        self.steps.push(Step::ChangeFilter { client, name: (*name).to_owned(), filter });
    }

    /// Publishes durable events, so that a fault has something to lose. Sometimes a partition holds the later ones
    /// back.
    fn publish_durably(&mut self, client: &str) {
        let count = self.operations.random.random_range(0..6);
        let isolated_from = self.operations.random.random_range(0..12);
        for number in 0..count {
            if number == isolated_from {
                self.steps.push(Step::Partition { groups: vec![vec![broker_of(client)]] });
            }
            let (client, event) = (Some(client.to_owned()), Some(self.operations.traffic.event().to_json()));
            let gap_us = self.operations.one_of([1_000, 30_000, 200_000]);
            self.steps.push(Step::Publish { client, event, mode: enroute_types::Mode::Durable, count: 1, gap_us });
        }
        if isolated_from < count {
            self.steps.push(Step::Crash { broker: broker_of(client) });
            self.steps.push(Step::HealAll);
        }
    }

    /// Stops a client's broker, applies a fault to it, and starts it again.
    fn stop_for(&mut self, fault: Step, client: &str) {
        self.publish_durably(client);
        self.steps.extend([Step::Crash { broker: broker_of(client) }, fault]);
        let downtime_ms = self.operations.one_of([5, 100, 1_000, 15_000, 90_000]);
        self.wait(downtime_ms);
        self.steps.push(Step::Restart { broker: broker_of(client) });
    }

    fn run_clone(&mut self, client: &str) {
        let broker = broker_of(client);
        let copy = |name: &str| Step::Backup { broker: broker.clone(), name: name.into(), plain: true };
        let restore = |name: &str| Step::Restore { broker: broker.clone(), name: name.into() };
        self.steps.push(copy("clone"));
        self.publish_durably(client);
        self.steps.extend([Step::Crash { broker: broker.clone() }, copy("original")]);
        self.stop_for(restore("clone"), client);
        let running_ms = self.operations.one_of([100, 3_000]);
        self.wait(running_ms);
        self.stop_for(restore("original"), client);
    }
}
