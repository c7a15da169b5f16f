//! Checks the recovery from a fault while publishing continues, from `measure-recovery` to `check-recovery`.
//!
//! 1. After a deadline, no delivery is late. Publishing has to outlast that deadline, because any backlog drains once it stops.
//! 2. No delivery is late at a broker that the fault has not affected.
//! 3. A limited link carries at most two copies of an event for the brokers that were cut off together, and one for
//!    each other broker that delivers it. The rule applies to the sum over all events.
//!
//! These rules judge the first delivery of an event at each broker. If they **cover replays**, rule 1 judges the delivery
//! to each reader, and rule 2 those to plain subscribers. In rule 3, all replays and leaves of a core broker then share
//! one further copy. An uplink carries two copies for each leaf beyond it, or three for a nested leaf or below an archive.

use crate::World;
use enroute_broker::event_of;
use enroute_broker::output::Output;
use enroute_filter::{Event, Limits};
use enroute_types::{EventFrame, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// One copy serves the live readers, and one those that are behind.
const SHARED_COPIES: usize = 2;

/// See [`Step::MeasureRecovery`](crate::Step::MeasureRecovery).
#[derive(Debug, Default)]
pub(crate) struct RecoveryRules {
    pub(crate) within: Duration,
    pub(crate) late: Duration,
    pub(crate) together: BTreeSet<usize>,
    pub(crate) unaffected: BTreeSet<usize>,
    pub(crate) exempt: BTreeSet<usize>,
    pub(crate) covers_replays: bool,
}

/// The measurements since a `measure-recovery` step.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    rules: RecoveryRules,
    started_at: Time,
    last_publication: Time,
    /// The time of the last late delivery, and its broker.
    last_late: Option<(Time, usize)>,
    /// The longest latency at an unaffected broker, and that broker.
    longest_unaffected: Option<(Duration, usize)>,
    /// The brokers that have delivered each publication.
    receivers: BTreeMap<usize, BTreeSet<usize>>,
    /// The events that have crossed each limited link.
    copies: BTreeMap<usize, usize>,
}

impl RecoveryRules {
    /// The copies of one event that the cursors of some brokers may take.
    fn copies_for_cursors(&self, receivers: &BTreeSet<usize>) -> usize {
        let sharing = receivers.intersection(&self.together).count();
        sharing.min(SHARED_COPIES) + receivers.len() - sharing
    }
}

impl World {
    pub(crate) fn measure_recovery(&mut self, rules: RecoveryRules) {
        self.end_recovery();
        self.oracle.recovery = Some(Recovery { rules, started_at: self.now, ..Recovery::default() });
    }

    /// Measures a delivery.
    pub(crate) fn time_recovery(&mut self, host: usize, output: &Output) {
        let Some(recovery) = &mut self.oracle.recovery else { return };
        let (Output::Deliver { delivery, .. } | Output::DeliverDurably { delivery, .. }) = output else { return };
        let Ok(event) = Event::from_bytes(delivery.event.clone(), &Limits::default()) else { return };
        let Some((number, published)) = self.metrics.latency.publication(&event) else { return };
        recovery.last_publication = recovery.last_publication.max(published);
        let is_first = recovery.receivers.entry(number).or_default().insert(host);
        if !is_first && !recovery.rules.covers_replays {
            return;
        }
        let latency = self.now.since(published);
        let may_catch_up = recovery.rules.covers_replays && matches!(output, Output::DeliverDurably { .. });
        if recovery.rules.unaffected.contains(&host) && !may_catch_up {
            recovery.longest_unaffected = recovery.longest_unaffected.max(Some((latency, host)));
        } else if latency > recovery.rules.late && !recovery.rules.exempt.contains(&host) {
            recovery.last_late = Some((self.now, host));
        }
    }

    pub(crate) fn count_recovery_copy(&mut self, link: usize, frame: &EventFrame) {
        let edge = &self.net.edges[link];
        // Only a `slow` step can limit a single uplink.
        if let Some(recovery) = &mut self.oracle.recovery
            && (edge.bandwidth.is_some() || recovery.rules.covers_replays && edge.impairments.bandwidth.is_some())
            && event_of(&frame.event, &Limits::default()).is_some()
        {
            *recovery.copies.entry(link).or_default() += 1;
        }
    }

    /// Stops measuring, and checks the rules.
    pub(crate) fn check_recovery(&mut self) {
        let Some(recovery) = self.oracle.recovery.take() else {
            return self.complain("`check-recovery` needs an earlier `measure-recovery` step".into());
        };
        self.check_lag(&recovery);
        if let Some((latency, host)) = recovery.longest_unaffected {
            self.note_figure("milliseconds of delay at unaffected brokers", latency);
            if latency > recovery.rules.late {
                let name = &self.hosts[host].name;
                self.complain(format!("the fault of another broker delayed an event by {latency:.1?} at {name}"));
            }
        }
        let rules = &recovery.rules;
        for (&link, &copies) in recovery.copies.iter().filter(|_| rules.covers_replays || !rules.together.is_empty()) {
            let allowed =
                recovery.receivers.values().map(|receivers| self.allowed_copies(link, receivers, rules)).sum();
            if copies > allowed {
                let name = self.link_name(link);
                self.complain(format!(
                    "a catch-up was not shared: {copies} events crossed {name}, which needed {allowed}"
                ));
            }
        }
    }

    /// The copies of one event that may cross a link, by rule 3.
    fn allowed_copies(&self, link: usize, receivers: &BTreeSet<usize>, rules: &RecoveryRules) -> usize {
        if !rules.covers_replays {
            return rules.copies_for_cursors(receivers);
        }
        let edge = &self.net.edges[link];
        let chains = receivers.iter().map(|host| self.net.chain(*host));
        if !edge.uplink {
            let cores = BTreeSet::from_iter(chains.filter_map(|chain| chain.last().copied()));
            return rules.copies_for_cursors(&cores) + cores.len();
        }
        let for_leaf = |chain: Vec<usize>| {
            let needs_further_copy = chain.len() > 2 || chain.iter().any(|host| self.hosts[*host].has_archive);
            SHARED_COPIES + usize::from(needs_further_copy)
        };
        // The event may also travel up the link.
        chains.filter(|chain| chain.contains(&edge.hosts[0])).map(for_leaf).sum::<usize>().max(SHARED_COPIES)
    }

    /// Checks a measurement that no `check-recovery` step has ended.
    pub(crate) fn end_recovery(&mut self) {
        if self.oracle.recovery.is_some() {
            self.check_recovery();
        }
    }

    fn check_lag(&mut self, recovery: &Recovery) {
        let within = recovery.rules.within;
        if recovery.last_publication.since(recovery.started_at) <= within {
            self.complain("the recovery is unproven, because no event was published after its deadline".into());
        }
        let Some((at, host)) = recovery.last_late else { return };
        let took = at.since(recovery.started_at);
        self.note_figure("milliseconds until the lag was normal", took);
        if took > within {
            let name = &self.hosts[host].name;
            self.complain(format!(
                "the lag did not return to normal within {within:?}: {name} was late after {took:.1?}"
            ));
        }
    }

    fn note_figure(&mut self, name: &'static str, span: Duration) {
        *self.oracle.history.exercised.entry(name).or_default() += span.as_millis() as u64;
    }
}
