//! Leaves with small logs, and the faults under which the core receives their events without storing them.
//!
//! These steps have their own random generator, so a schedule without them is not changed.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, Random, pick, seeded};
use enroute_broker::RetentionPolicy;
use enroute_types::Mode;
use rand::RngExt;
use std::num::NonZeroUsize;

/// The length of a brief connection.
pub(super) const BRIEF_CONNECTION_MS: u64 = 5_000;
/// The events of a burst, which fill more than two segments.
const BURST_EVENTS: u64 = 24;
/// A leaf whose limit is exceeded is asked to delete within this time.
const RETENTION_CHECK_MS: u64 = 1_200;

/// A limit on a log, in segments.
#[derive(Clone, Copy)]
pub(super) enum Limit {
    /// A size limit under `refuse`.
    Size(usize),
    /// A small disk, under either policy.
    Disk(usize, RetentionPolicy),
    None,
}

impl Limit {
    /// The step that gives a broker this limit.
    pub(super) fn at(self, broker: &str) -> Step {
        let (segments, disk_segments, policy) = match self {
            Limit::Size(segments) => (NonZeroUsize::new(segments), None, RetentionPolicy::Refuse),
            Limit::Disk(segments, policy) => (None, NonZeroUsize::new(segments), policy),
            Limit::None => (None, None, RetentionPolicy::Evict),
        };
        Step::SetRetention {
            broker: broker.into(),
            segments,
            bytes: None,
            disk_segments,
            age_ms: None,
            backlog_bytes: None,
            policy,
        }
    }
}

/// A leaf with a small log.
#[derive(Clone)]
pub(super) struct Site {
    pub(super) leaf: LeafPlan,
    publisher: String,
    /// The event that it publishes, as a line of JSON.
    event: String,
}

impl Site {
    /// The site of a leaf, if that has a client.
    pub(super) fn of(leaf: &LeafPlan, clients: &[ClientPlan], event: &str) -> Option<Site> {
        let publisher = clients.iter().find(|client| client.broker == leaf.name)?.name.clone();
        Some(Site { leaf: leaf.clone(), publisher, event: event.into() })
    }

    pub(super) fn uplinks(&self) -> impl Iterator<Item = [String; 2]> {
        self.leaf.uplinks.iter().map(|uplink| [self.leaf.name.clone(), uplink.clone()])
    }

    fn publish(&self, count: u64) -> Step {
        let client = Some(self.publisher.clone());
        Step::Publish { client, event: Some(self.event.clone()), mode: Mode::Durable, count, gap_us: 20_000 }
    }

    /// Publishes enough to exceed a small limit, and gives the leaf time to delete.
    pub(super) fn burst(&self) -> [Step; 2] {
        [self.publish(BURST_EVENTS), wait(RETENTION_CHECK_MS)]
    }
}

/// A fault during which a site publishes. All but the last two strike a core broker.
#[derive(Clone, Copy)]
pub(super) enum Strain {
    /// Its log is full under `refuse`, if its consumers do not acknowledge. It has no limit afterwards.
    FullLog,
    /// Its disk hangs, and it crashes before the disk continues.
    StalledDisk,
    FailedDisk,
    Absence,
    BriefConnections,
    /// The site returns to an earlier copy of its data directory, and starts with a slow clock.
    Reset,
}

/// The generator of these steps.
pub(super) struct SmallLogs {
    pub(super) random: Random,
}

impl SmallLogs {
    /// The generator of a seed, if that is among the share of the seeds with small logs.
    pub(super) fn draw(seed: u64, purpose: &str, share: f64) -> Option<SmallLogs> {
        let mut random = seeded(seed, purpose);
        random.random_bool(share).then_some(SmallLogs { random })
    }

    pub(super) fn size_limit(&mut self) -> Limit {
        Limit::Size(self.random.random_range(2..=4))
    }

    pub(super) fn disk_limit(&mut self, policies: &[RetentionPolicy]) -> Limit {
        Limit::Disk(self.random.random_range(2..=4), one_of(&mut self.random, policies))
    }

    /// The steps of one of these strains, on a site and one of these core brokers.
    pub(super) fn strain(&mut self, strains: &[Strain], site: &Site, core: &[String]) -> Vec<Step> {
        let hub = pick(&mut self.random, core).expect("a network has a core broker");
        let crash = Step::Crash { broker: hub.clone() };
        let restart = Step::Restart { broker: hub.clone() };
        let mut steps = Vec::new();
        match one_of(&mut self.random, strains) {
            Strain::FullLog => {
                steps.push(Limit::Size(2).at(&hub));
                steps.extend(site.burst());
                steps.extend(site.burst());
                steps.push(Limit::None.at(&hub));
            }
            Strain::StalledDisk => {
                steps.push(Step::FillDisk { broker: hub, ms: 3_000 });
                steps.extend(site.burst());
                steps.extend([crash, site.publish(BURST_EVENTS / 2), wait(RETENTION_CHECK_MS), restart]);
            }
            Strain::FailedDisk => {
                steps.push(Step::FailDisk { broker: hub });
                steps.extend(site.burst());
                steps.extend([crash, restart]);
            }
            Strain::Absence => {
                steps.push(crash);
                steps.extend(site.burst());
                steps.extend([wait(one_of(&mut self.random, &[0, 4_000, 40_000])), restart]);
            }
            Strain::BriefConnections => steps = self.connect_briefly(site),
            Strain::Reset => steps = self.reset(site),
        }
        steps
    }

    /// The site publishes while it is offline, and may restart before each connection.
    fn connect_briefly(&mut self, site: &Site) -> Vec<Step> {
        let broker = &site.leaf.name;
        let restarts = self.random.random_bool(0.5);
        let mut steps = Vec::new();
        for _ in 0..self.random.random_range(2..=3) {
            steps.extend(site.uplinks().map(|link| Step::Cut { link }));
            steps.extend([site.publish(BURST_EVENTS / 2), wait(RETENTION_CHECK_MS)]);
            if restarts {
                steps.extend([Step::Crash { broker: broker.clone() }, Step::Restart { broker: broker.clone() }]);
            }
            steps.extend(site.uplinks().map(|link| Step::Heal { link }));
            steps.push(wait(BRIEF_CONNECTION_MS));
        }
        steps
    }

    fn reset(&mut self, site: &Site) -> Vec<Step> {
        let broker = || site.leaf.name.clone();
        let name = || "reset".to_owned();
        let mut steps = vec![
            Step::Backup { broker: broker(), name: name(), plain: self.random.random_bool(0.5) },
            Step::Crash { broker: broker() },
            Step::Restart { broker: broker() },
            wait(RETENTION_CHECK_MS),
            site.publish(BURST_EVENTS / 2),
            Step::Restore { broker: broker(), name: name() },
            Step::SetClock { broker: broker(), offset_s: -3_600 },
            Step::Restart { broker: broker() },
            wait(RETENTION_CHECK_MS),
        ];
        steps.extend(site.burst());
        steps
    }
}

fn wait(ms: u64) -> Step {
    Step::Wait { ms, us: 0 }
}
