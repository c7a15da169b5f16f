//! The faults of a run, with the losses and the outage that each caused.

use enroute_types::Time;
use serde::{Deserialize, Serialize};

/// The most incidents to record. Later losses are attributed to the last one.
const MAX_INCIDENTS: usize = 10_000;

/// A fault or a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The time since the start, in microseconds.
    pub at_us: u64,
    /// The action and its target.
    pub what: String,
    /// The lost deliveries of events that were published between this incident and the next. The first incident after a
    /// convergence also counts the events that were in flight.
    pub lost: u64,
    /// The time until the last of those events was published.
    pub outage_us: u64,
    /// The highest latency of an event that was published in that period.
    pub slowest_us: u64,
}

/// All incidents so far.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    pub(crate) list: Vec<Incident>,
    /// The number of incidents at the last convergence.
    settled: usize,
}

impl Incidents {
    pub(crate) fn add(&mut self, now: Time, what: impl FnOnce() -> String) {
        if self.list.len() < MAX_INCIDENTS {
            self.list.push(Incident { at_us: now.0, what: what(), ..Incident::default() });
        }
    }

    /// The last incident before a publication.
    fn before(&mut self, published: Time) -> Option<&mut Incident> {
        let after = self.list.partition_point(|incident| incident.at_us <= published.0);
        self.list[..after].last_mut()
    }

    /// Records a delivery.
    pub(crate) fn delivered(&mut self, published: Time, at: Time) {
        let took = at.since(published).as_micros() as u64;
        if let Some(incident) = self.before(published) {
            incident.slowest_us = incident.slowest_us.max(took);
        }
    }

    /// Records a lost delivery.
    pub(crate) fn lost(&mut self, published: Time) {
        let first = self.settled.min(self.list.len().saturating_sub(1));
        let before = self.list.partition_point(|incident| incident.at_us <= published.0);
        let place = before.saturating_sub(1).max(first);
        if let Some(incident) = self.list.get_mut(place) {
            incident.lost += 1;
            incident.outage_us = incident.outage_us.max(published.0.saturating_sub(incident.at_us));
        }
    }

    /// Records that all publications have been judged.
    pub(crate) fn settled(&mut self) {
        self.settled = self.list.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_belong_to_the_fault_before_them() {
        let mut incidents = Incidents::default();
        incidents.add(Time(100), || "a start".into());
        incidents.settled();
        incidents.add(Time(1_000), || "a cut".into());
        incidents.add(Time(5_000), || "a crash".into());
        // This event was in flight when the link was cut.
        incidents.lost(Time(990));
        incidents.lost(Time(1_700));
        incidents.lost(Time(5_000));
        incidents.delivered(Time(2_000), Time(2_400));
        let found: Vec<_> = incidents.list.iter().map(|it| [it.lost, it.outage_us, it.slowest_us]).collect();
        assert_eq!(found, [[0, 0, 0], [2, 700, 400], [1, 0, 0]]);
    }
}
