//! The round-trip estimates from which timeouts are derived.
//!
//! An estimate rises to a longer sample immediately and falls slowly, because a timeout that is too short repeats
//! traffic on a link that is already congested. Link [costs](crate::cost_of) use the minimum instead.

use crate::{LinkId, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The limit of every estimate, so that a neighbour cannot stretch timeouts at will.
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_secs(30);

/// Lengthens a timeout so that it allows for two exchanges, each of which may take twice the estimated round trip.
pub(crate) fn stretch(timeout: Duration, round_trip: Duration) -> Duration {
    timeout.max((4 * round_trip).min(MAX_ROUND_TRIP))
}

/// The estimates for the open links of all roles.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    links: BTreeMap<LinkId, (Role, Duration)>,
    /// The estimates of the links to leaves, and those of all other links, in ascending order.
    downstream: BTreeSet<(Duration, LinkId)>,
    upstream: BTreeSet<(Duration, LinkId)>,
    /// The round trip to the most distant core broker, according to the link costs.
    pub(crate) farthest_route: Duration,
}

impl RoundTrips {
    pub(crate) fn add_link(&mut self, link: LinkId, neighbour: Role) {
        self.links.insert(link, (neighbour, Duration::ZERO));
    }

    pub(crate) fn count_links(&self) -> usize {
        self.links.len()
    }

    pub(crate) fn remove_link(&mut self, link: LinkId) {
        if let Some((role, estimate)) = self.links.remove(&link) {
            self.sorted(role).remove(&(estimate, link));
        }
    }

    /// Adds a sample. One for a closed link is ignored.
    pub(crate) fn measure(&mut self, link: LinkId, sample: Duration) {
        let Some(&(role, old)) = self.links.get(&link) else { return };
        let sample = sample.min(MAX_ROUND_TRIP);
        let new = sample.max((old + sample) / 2);
        self.links.insert(link, (role, new));
        self.sorted(role).remove(&(old, link));
        self.sorted(role).insert((new, link));
    }

    fn sorted(&mut self, role: Role) -> &mut BTreeSet<(Duration, LinkId)> {
        if role == Role::Leaf { &mut self.downstream } else { &mut self.upstream }
    }

    /// The estimate for one link, or zero before its first sample.
    pub(crate) fn of_link(&self, link: LinkId) -> Duration {
        self.links.get(&link).map_or(Duration::ZERO, |&(_, estimate)| estimate)
    }

    /// The estimate for the most distant core broker. At a leaf, it is that of the uplink.
    pub(crate) fn across_core(&self) -> Duration {
        longest(&self.upstream).max(self.farthest_route)
    }

    /// As [`RoundTrips::across_core`], plus the slowest link to a leaf.
    pub(crate) fn longest(&self) -> Duration {
        (self.across_core() + longest(&self.downstream)).min(MAX_ROUND_TRIP)
    }
}

fn longest(sorted: &BTreeSet<(Duration, LinkId)>) -> Duration {
    sorted.last().map_or(Duration::ZERO, |&(estimate, _)| estimate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_rises_immediately_falls_slowly_and_ends_with_its_link() {
        let (mut round_trips, core, leaf) = (RoundTrips::default(), LinkId(1), LinkId(2));
        round_trips.add_link(core, Role::Core);
        round_trips.add_link(leaf, Role::Leaf);
        for (sample, estimate) in [(1, 1), (9, 9), (1, 5), (1, 3), (1_000, 30), (0, 15)] {
            round_trips.measure(core, Duration::from_secs(sample));
            assert_eq!(round_trips.of_link(core).as_secs(), estimate);
        }
        round_trips.measure(leaf, Duration::from_secs(2));
        assert_eq!((round_trips.across_core().as_secs(), round_trips.longest().as_secs()), (15, 17));
        round_trips.remove_link(core);
        round_trips.measure(core, Duration::from_secs(7));
        assert_eq!((round_trips.across_core().as_secs(), round_trips.longest().as_secs()), (0, 2));
    }
}
