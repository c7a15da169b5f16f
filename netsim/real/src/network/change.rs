//! The faults and repairs that the steps of a scenario and the commands of `netsim do` have in common.

use super::Network;
use crate::RealError;
use crate::process::{Retention, Setting};
use crate::proxy::Slowness;
use enroute_netsim::{Action, Names, Step};
use std::time::Duration;

/// The lowest limits that a broker accepts for its log.
const MIN_LOG_BYTES: u64 = 4 << 20;
const MIN_LOG_AGE_MS: u64 = 1_000;

/// A link, or one of its directions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Way {
    pub(crate) link: usize,
    /// The broker whose data is affected. Default: both.
    pub(crate) from: Option<usize>,
}

impl Way {
    pub(crate) fn both(link: usize) -> Way {
        Way { link, from: None }
    }
}

/// A change of links or brokers. It has no effect where it does not apply.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Cut(Way),
    Heal(Way),
    Slow(Way, Slowness),
    /// Without a duration, it lasts until the next one.
    Stall(Way, Option<Duration>),
    Silence(usize),
    /// The brokers that are in no group form a last one. With `one_way`, only the data for later groups is stopped.
    Partition {
        groups: Vec<Vec<usize>>,
        one_way: bool,
    },
    Crash(usize),
    Stop(usize),
    Restart(usize),
    Freeze(usize),
    Thaw(usize),
    /// Takes effect at the broker's next start.
    Configure(usize, Setting),
}

impl Change {
    pub(crate) fn of_action(action: Action) -> Option<Change> {
        Some(match action {
            Action::Cut(link) => Change::Cut(Way::both(link)),
            Action::Heal(link) => Change::Heal(Way::both(link)),
            Action::Stall(link, time) => Change::Stall(Way::both(link), Some(time)),
            Action::Partition(groups) => Change::Partition { groups, one_way: false },
            Action::Crash(broker) => Change::Crash(broker),
            Action::Restart(broker) => Change::Restart(broker),
            _ => return None,
        })
    }

    /// The change for a valid step that [`Action`] has no variant for.
    pub(crate) fn of_step(step: &Step, names: &Names) -> Option<Change> {
        if let Step::Slow { link, control_us, events_us, bandwidth } = step {
            let delay = Duration::from_micros(*control_us.max(events_us));
            let slowness = Slowness { delay, bandwidth: *bandwidth, loss: None };
            return Some(Change::Slow(Way::both(names.link(link).ok()?), slowness));
        }
        match *step {
            Step::Stop { ref broker, .. } => Some(Change::Stop(names.broker(broker).ok()?)),
            Step::Configure {
                ref broker,
                keep_unwanted_local,
                metered,
                tombstone_bytes: None,
                remote_filter_bytes: None,
                no_log: false,
                publish_rule: None,
                ref peer_costs,
                ..
            } if peer_costs.is_empty() => {
                Some(Change::Configure(names.broker(broker).ok()?, Setting::Uplink { metered, keep_unwanted_local }))
            }
            Step::SetArchive { ref broker, enabled, .. } => {
                Some(Change::Configure(names.broker(broker).ok()?, Setting::Archive(enabled)))
            }
            Step::SetRetention {
                ref broker,
                segments: None,
                disk_segments: None,
                backlog_bytes: None,
                bytes,
                age_ms,
                policy,
                ..
            } if bytes.is_none_or(|it| it.get() >= MIN_LOG_BYTES) && age_ms.is_none_or(|it| it >= MIN_LOG_AGE_MS) => {
                let retention = Retention { bytes, age_ms, policy };
                Some(Change::Configure(names.broker(broker).ok()?, Setting::Retention(retention)))
            }
            _ => None,
        }
    }
}

impl Network {
    /// Makes a change. The other brokers may not have noticed it yet when this returns.
    pub(crate) async fn apply(&mut self, change: &Change) -> Result<(), RealError> {
        match *change {
            Change::Cut(way) => self.links[way.link].cut(way.from),
            Change::Heal(way) => self.links[way.link].heal(way.from),
            Change::Slow(way, slowness) => self.links[way.link].slow(way.from, slowness),
            Change::Stall(way, time) => self.links[way.link].stall(way.from, time),
            Change::Silence(link) => self.silence(link).await,
            Change::Partition { ref groups, one_way } => {
                let group = |broker: &usize| groups.iter().position(|it| it.contains(broker)).unwrap_or(groups.len());
                for link in self.links.iter_mut().filter(|link| group(&link.ends[0]) != group(&link.ends[1])) {
                    link.cut(link.ends.into_iter().min_by_key(group).filter(|_| one_way));
                }
            }
            Change::Crash(broker) => self.kill(broker).await?,
            Change::Stop(broker) => self.stop(broker, &[0, DISCARDED_EVENTS]).await?,
            Change::Restart(broker) => self.start(broker).await?,
            Change::Freeze(broker) => self.freeze(broker, true)?,
            Change::Thaw(broker) => self.freeze(broker, false)?,
            Change::Configure(broker, setting) => self.brokers[broker].plan.profile.set(setting),
        }
        Ok(())
    }
}

/// The exit code of a stopping broker that had no path for some events.
const DISCARDED_EVENTS: i32 = 1;
