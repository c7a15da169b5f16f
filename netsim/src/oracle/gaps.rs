//! The oracle's rules for gaps, which hold in every scenario.
//!
//! 1. A gap that reports a source as unreachable needs an outage between that source and the reader.
//! 2. Any other gap needs a cause within its range: a damaged entry, a [deletion](super::deletions), a reliable or a
//!    forbidden event, the end of a run with a reliable stream, or a retirement. A clone or a faulty disk explains any
//!    gap. A delay becomes a loss when its source is no longer expected, or when a plain subscriber reconnects.
//! 3. A gap excuses no event that follows one which was published after the gap and has arrived. The gap of an
//!    unreachable source also ends when the network converges with a path to that source.

use super::deletions::Deletion;
use super::reliable::{ReliableEvent, ReliableOracle};
use crate::World;
use enroute_types::{BrokerId, ClientId, Gap, Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The least time for which a broker expects an absent source.
const EXPECTED_TIME: Duration = Duration::from_hours(7 * 24);

/// The gaps that one connection has received.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedGaps(Vec<ReportedGap>);

#[derive(Clone, Copy, Debug)]
struct ReportedGap {
    gap: Gap,
    moment: u64,
    /// The moment of the last publication that it may excuse, for reliable and for durable events.
    ends: [u64; 2],
}

impl ReportedGaps {
    pub(crate) fn add(&mut self, gap: Gap, moment: u64) {
        self.0.push(ReportedGap { gap, moment, ends: [u64::MAX; 2] });
    }

    /// Notes the arrival of an event, which may show that its source is being read again.
    pub(crate) fn note_delivery(&mut self, source: BrokerId, event: &ReliableEvent) {
        for reported in self.0.iter_mut().filter(|it| it.gap.until.origin == source && it.moment < event.asked) {
            let end = &mut reported.ends[usize::from(event.is_durable)];
            *end = event.asked.min(*end);
        }
    }

    /// Ends the gaps of the unreachable sources that a converged network can reach again.
    pub(crate) fn note_convergence(&mut self, is_reachable: impl Fn(BrokerId) -> bool, moment: u64) {
        for reported in self.0.iter_mut().filter(|it| it.gap.is_unreachable() && is_reachable(it.gap.until.origin)) {
            reported.ends = reported.ends.map(|end| end.min(moment));
        }
    }

    /// The gaps that had not ended when an event was published.
    pub(crate) fn open_for(&self, event: &ReliableEvent) -> impl Iterator<Item = Gap> {
        self.0.iter().filter(|it| event.is_older(it.ends[usize::from(event.is_durable)])).map(|it| it.gap)
    }
}

/// The causes of gaps that the logs and the paths do not show.
#[derive(Debug, Default)]
pub(crate) struct GapCauses {
    /// For each broker, the last convergence at which it had no subscription that could store a gap for later.
    horizons: Vec<Time>,
    /// The brokers whose retirement was requested, each with its incarnation at the last request.
    pub(crate) retired: BTreeMap<usize, u64>,
    /// The broker that each of them was retired at, and its last incarnation in which that may not have seen it return.
    pub(crate) retired_at: BTreeMap<usize, (usize, u64)>,
    /// The last position that retention has tried to delete at each broker.
    pub(crate) over_limit: BTreeMap<usize, Position>,
    pub(super) deletions: Vec<Deletion>,
    /// The brokers that have had the policy `refuse`, under which a full log drops best-effort events.
    pub(crate) refusing: BTreeSet<usize>,
    /// The brokers that have begun a reliable stream for an event that they have then refused.
    pub(crate) declared: BTreeSet<usize>,
}

fn includes_end_of_run(gap: Gap) -> bool {
    gap.after.incarnation < gap.until.incarnation || gap.until.sequence == u64::MAX
}

impl ReliableOracle {
    /// Whether a gap includes an event of a broker that a rule has forbidden.
    fn has_forbidden_events(&self, host: usize, gap: Gap) -> bool {
        self.publications.values().any(|it| it.host == host && it.is_forbidden && (it.id.is_none() || it.is_in(&gap)))
    }

    /// Whether a gap includes a reliable event of a broker, or the end of a run that has a reliable stream. Each run
    /// after the first such event has one.
    fn has_volatile_events(&self, host: usize, gap: Gap) -> bool {
        let includes_end = includes_end_of_run(gap);
        let mut volatile = self.publications.values().filter(|it| it.host == host && !it.is_durable);
        volatile
            .any(|it| it.is_in(&gap) || it.id.is_none_or(|id| includes_end && id.incarnation <= gap.until.incarnation))
    }
}

impl World {
    /// Notes a convergence, after which earlier outages explain only the gaps that are stored.
    pub(crate) fn advance_gap_horizons(&mut self) {
        self.oracle.absences.note_convergence(self.now);
        self.note_returns_from_retirement();
        let homes: BTreeSet<usize> = self.oracle.durable.subscriptions().map(|((home, _), ..)| *home).collect();
        let horizons = &mut self.oracle.gap_causes.horizons;
        horizons.resize(self.hosts.len(), Time(0));
        for (host, horizon) in horizons.iter_mut().enumerate() {
            if !homes.contains(&host)
                && !self.filter_sets.is_used()
                && !self.readers.has_stored(host)
                && !self.workers.is_used()
            {
                *horizon = self.now;
            }
        }
        // The checks of readers look back to their first events, and those of deletions to the time of each.
        if !self.readers.is_used() && self.oracle.gap_causes.deletions.is_empty() {
            self.net.paths.forget_before(horizons.iter().min().copied().unwrap_or(self.now));
        }
    }

    /// Ends each retirement whose broker is connected to the one that has accepted it.
    fn note_returns_from_retirement(&mut self) {
        for (&source, (witness, last_run)) in &mut self.oracle.gap_causes.retired_at {
            if *last_run == u64::MAX && self.net.paths.joined(source, *witness, self.now, self.now) {
                *last_run = self.hosts[source].incarnation;
            }
        }
    }

    /// Checks rules 1 and 2.
    pub(crate) fn check_gap_has_cause(&mut self, host: usize, client: ClientId, gap: Gap) {
        let source = self.hosts.iter().position(|it| it.id == gap.until.origin);
        self.oracle.history.count("gaps_checked");
        if !source.is_some_and(|source| self.has_cause(host, client, source, gap)) {
            let kind = if gap.is_unreachable() { "delay" } else { "loss" };
            self.complain(format!("broker {} reports a {kind} without a cause: {gap}", self.hosts[host].name));
        }
    }

    fn has_cause(&self, host: usize, client: ClientId, source: usize, gap: Gap) -> bool {
        let causes = &self.oracle.gap_causes;
        let is_faulty = |host: usize| self.hosts[host].disk.has_had_fault || self.hosts[host].has_clone;
        let precedes_retirement = causes.retired.get(&source).is_some_and(|run| gap.after.incarnation <= *run);
        if is_faulty(source) || is_faulty(host) || precedes_retirement {
            return true;
        }
        let since = causes.horizons.get(host).copied().unwrap_or_default();
        let was_apart = |other| since < self.net.stalled_until || !self.net.paths.joined(host, other, since, self.now);
        // A leaf that has lost its path names itself or its core broker in place of the sources.
        let was_offline = || self.net.is_leaf(host) && (0..self.hosts.len()).any(was_apart);
        if gap.is_unreachable() {
            return was_apart(source) || was_offline();
        }
        if gap.is_dismissed() {
            let ages = self.hosts.iter().map(|it| it.disk.retention.max_age.unwrap_or_default());
            let may_be_overdue = self.now.since(Time(0)) >= ages.min().unwrap_or_default().max(EXPECTED_TIME);
            // A retirement that was accepted during a partition can arrive after later runs of the source.
            let may_be_retired = causes.retired_at.get(&source).is_some_and(|(_, run)| gap.after.incarnation <= *run);
            if (may_be_overdue || may_be_retired) && was_apart(source)
                || self.readers.has_orphaned_delay(client, gap.after.origin)
            {
                return true;
            }
        }
        let losses = &self.hosts[source].disk.losses;
        let mut lost = losses.after(gap.after.into()).take_while(|at| *at <= gap.until.into());
        lost.any(|at| losses.is_damaged(at))
            || self.is_explained_by_retention(host, source, gap)
            || (0..self.hosts.len()).any(|hub| self.log(hub).has_lost_archive_of(gap.until.origin))
            || self.oracle.reliable.has_volatile_events(source, gap)
            || self.oracle.reliable.has_forbidden_events(source, gap)
            || causes.declared.contains(&source) && includes_end_of_run(gap)
            || causes.refusing.contains(&host)
            || self.upstream_of(host).iter().any(|&hub| self.log(hub).has_damage_within_archive_of(gap.until.origin))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::Settings;
    use enroute_filter::Event;
    use enroute_types::EventId;

    /// The id of the durable event that was published at a moment.
    pub(crate) fn id(moment: u64) -> EventId {
        EventId { origin: BrokerId::of_peer("a"), incarnation: 1, sequence: moment }
    }

    pub(crate) fn event(moment: u64) -> ReliableEvent {
        ReliableEvent {
            client: 0,
            host: 0,
            is_durable: true,
            event: Event::builder().build().unwrap(),
            asked: moment,
            time: Time(0),
            is_calm: false,
            answered: moment,
            revived: None,
            is_forbidden: false,
            id: Some(id(moment)),
        }
    }

    #[test]
    fn a_gap_ends_when_its_source_is_read_again() {
        let open = |gaps: &ReportedGaps| [5, 15, 25].map(|moment| gaps.open_for(&event(moment)).count());
        let mut gaps = ReportedGaps::default();
        gaps.add(Gap::unreachable(id(1)), 10);
        gaps.note_delivery(id(2).origin, &event(2));
        gaps.note_convergence(|_| false, 11);
        assert_eq!(open(&gaps), [1, 1, 1]);
        gaps.note_convergence(|_| true, 20);
        assert_eq!(open(&gaps), [1, 1, 0]);
        gaps.note_delivery(id(12).origin, &event(12));
        assert_eq!(open(&gaps), [1, 0, 0]);
    }

    #[test]
    fn an_outage_explains_a_delay_but_no_loss() {
        let (brokers, links) = (vec!["a".into(), "b".into()], vec![[0, 1]]);
        let mut world = World::new(Settings { brokers, links, ..Settings::default() });
        let gaps = [Gap::unreachable(id(1)), Gap { after: id(1), until: id(2) }];
        let explained = |world: &World| gaps.map(|gap| world.has_cause(1, ClientId(1), 0, gap));
        world.start_all();
        world.settle_at(0, Some(Duration::from_secs(60)));
        assert_eq!(explained(&world), [false, false]);
        world.crash(0);
        assert_eq!(explained(&world), [true, false]);
    }
}
