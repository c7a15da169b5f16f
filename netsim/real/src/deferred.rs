//! The changes that `later` and `flap` make while the following steps run.

use crate::network::{Change, Way};
use enroute_netsim::Action;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The future changes, by their time and the order in which they were planned.
#[derive(Default)]
pub(crate) struct Deferred {
    plans: BTreeMap<(Instant, u64), Plan>,
    planned: u64,
}

enum Plan {
    Change(Change),
    /// The start of a step `flap`.
    Flapping(Flap),
    Cut(Flap),
    Repair(Flap),
}

#[derive(Clone, Copy)]
struct Flap {
    link: usize,
    /// The cuts that remain.
    times: u32,
    down: Duration,
    up: Duration,
}

impl Deferred {
    pub(crate) fn is_empty(&self) -> bool {
        self.plans.is_empty()
    }

    pub(crate) fn add(&mut self, at: Instant, change: Change) {
        self.insert(at, Plan::Change(change));
    }

    /// Plans an action, if it is a fault or a repair.
    pub(crate) fn add_action(&mut self, at: Instant, action: Action) {
        match action {
            Action::Flap { times: 0, .. } => {}
            Action::Flap { link, times, down, up } => self.insert(at, Plan::Flapping(Flap { link, times, down, up })),
            action => Change::of_action(action).into_iter().for_each(|change| self.add(at, change)),
        }
    }

    /// Ends the flapping of a link that a step heals.
    pub(crate) fn note(&mut self, change: &Change) {
        if let Change::Heal(way) = change {
            self.stop_flapping(way.link);
        }
    }

    /// Takes the next change with its time, if that is not after `until`.
    pub(crate) fn next(&mut self, until: Option<Instant>) -> Option<(Instant, Change)> {
        let first = self.plans.first_entry().filter(|it| until.is_none_or(|until| it.key().0 <= until))?;
        let ((at, _), plan) = first.remove_entry();
        let change = match plan {
            Plan::Change(change) => {
                self.note(&change);
                change
            }
            Plan::Flapping(flap) | Plan::Cut(flap) => {
                self.stop_flapping(flap.link);
                self.insert(at + flap.down, Plan::Repair(Flap { times: flap.times - 1, ..flap }));
                Change::Cut(Way::both(flap.link))
            }
            Plan::Repair(flap) => {
                if flap.times > 0 {
                    self.insert(at + flap.up, Plan::Cut(flap));
                }
                Change::Heal(Way::both(flap.link))
            }
        };
        Some((at, change))
    }

    fn insert(&mut self, at: Instant, plan: Plan) {
        self.planned += 1;
        self.plans.insert((at, self.planned), plan);
    }

    fn stop_flapping(&mut self, link: usize) {
        self.plans.retain(|_, plan| !matches!(plan, Plan::Cut(flap) | Plan::Repair(flap) if flap.link == link));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the cuts and repairs of a link that flaps twice, and that a step may heal.
    fn changes(healed_at: Option<u64>) -> Vec<(u64, bool)> {
        let start = Instant::now();
        let mut deferred = Deferred::default();
        let flap = Action::Flap { link: 3, times: 2, down: Duration::from_secs(2), up: Duration::from_secs(5) };
        deferred.add_action(start, flap);
        if let Some(seconds) = healed_at {
            deferred.add_action(start + Duration::from_secs(seconds), Action::Heal(3));
        }
        let changes = std::iter::from_fn(|| deferred.next(None));
        changes.map(|(at, change)| ((at - start).as_secs(), matches!(change, Change::Cut(_)))).collect()
    }

    #[test]
    fn a_link_flaps_until_its_last_repair_or_until_a_step_heals_it() {
        assert_eq!(changes(None), [(0, true), (2, false), (7, true), (9, false)]);
        assert_eq!(changes(Some(1)), [(0, true), (1, false)]);
    }
}
