//! Decides which durable subscriptions of a leaf need the gap for the reliable events that an audit has found.
//!
//! One audit serves all subscriptions, so its finding may concern only plain ones. Those get the gap immediately. The
//! audit of that source then continues with the stored filters. A group of them without a missed event is **cleared**,
//! and any other is divided and checked again. The subscriptions that are not cleared in the end get the gap.

use super::LeafStreams;
use super::findings::{Concerned, Next, send};
use super::wanted::Wanted;
use crate::common::FOREVER;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::envelope::{FeedStart, Missed, Recheck, Reported, Stream};
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Gap, Position, Time};
use enroute_covering::covers;
use enroute_filter::{Conjunction, Filter};

/// The most groups that are divided for one finding. Each half costs a round trip to the source.
const MAX_DIVISIONS: u32 = 32;

/// The check of the stored filters against one finding.
#[derive(Debug)]
pub(crate) struct Clearance {
    pub(crate) gap: Gap,
    /// The latest time at which the missed events were published.
    pub(crate) latest: Time,
    /// The groups that have no result yet. The last one is being checked.
    open: Vec<Vec<Conjunction>>,
    cleared: Vec<Conjunction>,
    has_loss: bool,
    divisions: u32,
}

impl Clearance {
    /// Whether no missed event matches a filter.
    pub(crate) fn clears(&self, filter: &Filter) -> bool {
        filter.conjunctions().iter().all(|conjunction| self.cleared.iter().any(|it| covers(it, conjunction)))
    }

    /// Gives up the open groups, because no answer will follow.
    pub(super) fn abandon(&mut self) {
        self.has_loss |= !self.open.is_empty();
        self.open.clear();
    }

    fn conclude_group(&mut self, outcome: Outcome) {
        let Some(mut group) = self.open.pop() else { return };
        match outcome {
            Outcome::Cleared => self.cleared.extend(group),
            Outcome::Missed if group.len() > 1 && self.divisions < MAX_DIVISIONS => {
                self.divisions += 1;
                let half = group.split_off(group.len() / 2);
                self.open.extend([half, group]);
            }
            Outcome::Missed => self.has_loss = true,
            Outcome::Unknown => {
                self.has_loss = true;
                self.abandon();
            }
        }
    }
}

/// The result of the check of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    Cleared,
    Missed,
    /// The source cannot be searched.
    Unknown,
}

impl LeafStreams {
    /// Begins to check the stored filters against a gap that the plain subscriptions have been given.
    pub(crate) fn begin_clearance(
        &mut self,
        gap: Gap,
        latest: Time,
        Wanted(wanted): &Wanted,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        if wanted.is_empty() {
            return;
        }
        let source = gap.until.origin;
        let all = wanted.iter().map(|(_, it)| Conjunction::clone(it)).collect();
        let mut clearance =
            Clearance { gap, latest, open: vec![all], cleared: Vec::new(), has_loss: false, divisions: 0 };
        if let Some(earlier) = self.audits.clearances.get(&source) {
            // The answer to the earlier question would be taken for that to the next one.
            clearance.gap.after = gap.after.min(earlier.gap.after);
            clearance.abandon();
        }
        self.audits.clearances.insert(source, clearance);
        self.check_next_group(source, pacer, net);
    }

    /// Handles the finding for the group that is being checked.
    pub(crate) fn on_finding_for_group(&mut self, missed: Missed, pacer: &mut Pacer, net: &mut Network) {
        let origin = (missed.source, Stream::Reliable);
        let outcome = match self.received_upto(origin, missed.first, &net.cx) {
            Some(last) => match self.next_after(origin, [last, missed.until]) {
                Next::End => Outcome::Cleared,
                Next::Check => return self.ask_about_group(missed.source, last, pacer, net),
                Next::GiveUp => Outcome::Unknown,
            },
            None if missed.first.is_some() => Outcome::Missed,
            None => Outcome::Unknown,
        };
        self.conclude_group(missed.source, outcome, pacer, net);
    }

    /// Records the result for the group that is being checked, and continues with the next one.
    pub(crate) fn conclude_group(&mut self, source: BrokerId, outcome: Outcome, pacer: &mut Pacer, net: &mut Network) {
        if let Some(clearance) = self.audits.clearances.get_mut(&source) {
            clearance.conclude_group(outcome);
            self.check_next_group(source, pacer, net);
        }
    }

    /// Clears the groups that have had no finding by the end of the audit.
    pub(super) fn clear_open_groups(&mut self, pacer: &mut Pacer, net: &mut Network) {
        for source in Vec::from_iter(self.audits.clearances.keys().copied()) {
            self.conclude_group(source, Outcome::Cleared, pacer, net);
        }
    }

    /// Ends all checks, because their audit has ended.
    pub(crate) fn abandon_clearances(&mut self) {
        self.audits.clearances.values_mut().for_each(Clearance::abandon);
    }

    /// Takes the checks that have ended, and returns those whose gap some subscription needs.
    pub(crate) fn take_uncleared(&mut self) -> Vec<Clearance> {
        let ended = self.audits.clearances.extract_if(.., |_, it| it.open.is_empty());
        ended.map(|(_, it)| it).filter(|it| it.has_loss).collect()
    }

    fn check_next_group(&mut self, source: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        if let Some(after) = self.audits.clearances.get(&source).map(|it| it.gap.after.into()) {
            self.audits.continued.remove(&(source, Stream::Reliable));
            self.ask_about_group(source, after, pacer, net);
        }
    }

    fn ask_about_group(&mut self, source: BrokerId, after: Position, pacer: &mut Pacer, net: &mut Network) {
        let Some(group) = self.audits.clearances.get(&source).and_then(|it| it.open.last()) else { return };
        // The core broker keeps one list of filters for all sources, so each request brings its own.
        let request = Recheck {
            narrow: Some(Reported::default()),
            starts: vec![FeedStart { age: FOREVER, filter: cover(group, MAX_COVER_BYTES) }],
            ..self.recheck((source, Stream::Reliable), after, Concerned::Any, net)
        };
        send(request, Stream::Reliable, pacer, net);
    }
}
