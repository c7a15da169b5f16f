//! The core broker's side of an audit for a [leaf](super::leaf): one fetch for each source, which ends at the
//! first matching event.
//!
//! 1. An unreachable source is asked when it returns, if this broker has read from it since the outage began.
//!    If it will not serve those events again, or is no longer expected, they are a gap unless the leaf has them.
//! 2. If the outage began before this broker's start, each source that it meets later is asked too. That source is
//!    searched back to the same outage if the leaf has reconnected meanwhile.
//! 3. A gap that this broker has had since the outage began is a gap for the leaf, whatever the source answers.
//! 4. A source that the archive covers is asked only if the archive has a matching event or a gap of it.
//! 5. If this broker was cut off from a source when the outage began, that source's audit starts at the interruption.
//!    That includes an interruption which it noticed only later, and the time until its first catch-up after a restart.
//! 6. A finding waits while this broker catches up with its source, because the leaf may still get that event.
//! 7. A source of durable events that was given up during the outage is a delay for the leaf, and rule 1 applies to it.
//!    It is a gap if the leaf cannot learn of the end of a delay.
//! 8. A reliable run that has ended cannot be searched. It is a gap if it lasted into the outage and the leaf names no
//!    position in its source.
//! 9. No rule reports a gap in events that the leaf could not have received, by the bound of their source.

mod fetch;
mod invariants;
mod narrow;
mod partition;
mod scope;
#[cfg(test)]
mod tests;

pub(crate) use partition::{announce_partition, review_soon};

use super::archive::Archive;
use super::base::Base;
use super::fetch::RESPONSE_SILENCE;
use super::pacing::Pacer;
use super::readers::Cursor;
use super::replay::Finding;
use super::roster::{concerns, gap_filter_on, state_bound};
use super::shared::before;
use super::signals::MIN_TRANSIT_MARGIN;
use super::sources::Sources;
use crate::common::FOREVER;
use crate::common::PeerFilter;
use crate::context::{Context, Timer};
use crate::envelope::RunScope;
use crate::envelope::event_id;
use crate::envelope::{FeedRequest, Missed, Origin, Recheck, Signal, Stream, StreamMessage, has_reserved_constraint};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, Gap, Position, Time};
use fetch::AuditFetch;
use narrow::{Narrow, PlainFilters};
use partition::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// An audit stays open for up to this long after this broker's start, until that has met the known core brokers. If it
/// fails meanwhile, the leaf repeats the request elsewhere.
const DISCOVERY_TIME: Duration = Duration::from_secs(15);

/// The audits that this core broker runs for its leaves.
#[derive(Debug, Default)]
pub(crate) struct Auditor {
    /// The pending fetches, by number.
    fetches: BTreeMap<u64, AuditFetch>,
    /// The first missed event of each fetch to which rule 6 applies.
    findings: BTreeMap<(Origin, u64), Position>,
    /// The latest audit of each attached leaf.
    latest: BTreeMap<(BrokerId, Stream), Progress>,
    /// The gaps for the attached leaves, each with the latest time at which its events were published.
    gaps: Vec<(Stream, Gap, Time)>,
    /// The sources in whose durable streams this broker has had gaps.
    lossy: BTreeSet<BrokerId>,
    /// The sources that a request has named, or that a search of the archive has found, for any audit.
    suspected: BTreeSet<BrokerId>,
    /// The audits that stay open during [`DISCOVERY_TIME`], each under a number of its own.
    held: BTreeMap<u64, Origin>,
    partition: Partition,
    /// The outages of leaves that began before this broker's start.
    early_outages: BTreeMap<BrokerId, EarlyOutage>,
}

#[derive(Clone, Copy, Debug)]
struct EarlyOutage {
    /// The incarnation of the leaf.
    incarnation: u64,
    /// The time by which it precedes the start.
    lead: Duration,
}

#[derive(Debug)]
struct Progress {
    audit: Arc<Audit>,
    id: Position,
    /// The number of its fetches, of its scans of the archive and of its entries in [`Auditor::held`].
    pending: usize,
    /// The covered sources that have to be asked, if the archive is searched.
    suspects: Option<BTreeSet<BrokerId>>,
    plain_filters: Option<Arc<PlainFilters>>,
    /// The time of the first finding in each source, until the leaf asks to continue there.
    found_at: BTreeMap<BrokerId, Time>,
}

/// A leaf's request.
#[derive(Debug)]
struct Audit {
    leaf: BrokerId,
    filter: Arc<PeerFilter>,
    positions: BTreeMap<BrokerId, Position>,
    /// The sources that were asked before this broker had read them to their ends.
    asked_early: Vec<Origin>,
    /// The known sources that are not leaves.
    core_sources: Vec<Origin>,
    /// Whether rule 7 makes a source that is given up a delay.
    reports_delays: bool,
    requested_at: Time,
    /// The age of the outage at that time. It can exceed the range of this broker's clock.
    since: Duration,
    /// If rule 2 has applied to an earlier outage of the leaf, the time by which that precedes this one.
    earlier_outage: Option<Duration>,
}

impl Audit {
    fn start(&self) -> Time {
        before(self.requested_at, self.since)
    }

    fn age(&self, cx: &Context) -> Duration {
        self.since + cx.now.since(self.requested_at)
    }

    /// Whether the leaf could have received an event of a source between two positions.
    fn concerns(&self, source: BrokerId, [after, until]: [Position; 2], journal: &Journal, net: &Network) -> bool {
        let gap = Gap { after: event_id(source, after), until: event_id(source, until) };
        concerns(gap, Some(self.leaf), &self.filter.requested, journal, net)
    }
}

impl Auditor {
    /// Starts an audit, in place of the leaf's previous one.
    pub(crate) fn audit_for_leaf(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        request: &FeedRequest,
        archive: Option<&Archive>,
        base: &mut Base,
        net: &mut Network,
    ) {
        // A leaf on the path may have held this request back, while the filters for its findings overtook it.
        let plain_filters = self.latest.get(&(leaf, stream)).and_then(|it| it.plain_filters.clone());
        // Those filters may also still be on their way, with ages from the time of an earlier finding.
        let found_at = self.latest.get(&(leaf, stream)).map(|it| it.found_at.clone()).unwrap_or_default();
        self.end_audit(leaf, stream, base, net);
        if request.filter.conjunctions().iter().any(has_reserved_constraint) {
            return;
        }
        // A restore may have taken all durable events of this broker, which only the leaf's position reveals.
        let is_named = stream == Stream::Durable && request.after.iter().any(|it| it.0 == net.cx.identity.id);
        let own = Some(net.cx.own_stream(stream)).filter(|own| is_named || base.sources.serves(*own));
        let start = before(net.cx.now, request.since);
        let earlier_outage = self.note_outage(leaf, stream, request, &mut net.cx);
        let cursors = base.readers.cursors();
        // An earlier run may have read from a source, and rule 2 does not apply a second time.
        let was_read_before = |it: &Origin| {
            let is_met_late = earlier_outage.is_some() && cursors[it].start_unless_before(start).is_some();
            (start <= net.cx.started_at || is_met_late)
                && cursors[it].has_caught_up()
                && base.journal.goodbye_of(it.0).is_none()
        };
        let may_have_passed = |it: &Origin| {
            base.readers.is_source_reachable(*it, base.sources, net)
                || cursors[it].is_active_since(start)
                || was_read_before(it)
        };
        let has_recent_gap = |it: &BrokerId| {
            cursors.get(&(*it, stream)).is_none_or(|it| it.lost_since(start).is_some() || it.is_given_up_since(start))
        };
        let lossy = self.lossy.iter().copied().filter(has_recent_gap);
        let suspects: Option<BTreeSet<_>> = archive.map(|_| request.after.iter().map(|it| it.0).chain(lossy).collect());
        self.suspected
            .extend(suspects.iter().flatten().filter(|it| archive.is_some_and(|archive| archive.knows(**it))));
        let candidates: BTreeSet<Origin> = match archive.zip(suspects.as_ref()) {
            Some((archive, suspects)) => {
                archive.direct_sources().chain(suspects.iter().copied()).map(|it| (it, stream)).collect()
            }
            None if stream == Stream::Reliable => base.readers.reliable_streams().collect(),
            None => cursors.keys().copied().filter(|it| it.1 == stream).collect(),
        };
        let is_core = |it: &Origin| !base.journal.roster_record(it.0).is_some_and(|it| it.entry.is_leaf());
        let core_sources = candidates.iter().copied().filter(is_core).collect();
        let others = candidates.into_iter().filter(|it| cursors.contains_key(it) && may_have_passed(it));
        let origins: Vec<Origin> = own.into_iter().chain(others).filter(|origin| origin.0 != leaf).collect();
        let audit = Arc::new(Audit {
            leaf,
            filter: Arc::new(PeerFilter::new(Arc::new(request.filter.clone()))),
            positions: request.after.iter().copied().collect(),
            asked_early: origins
                .iter()
                .copied()
                .filter(|it| base.readers.cursors().get(it).is_some_and(|it| !it.has_caught_up()))
                .collect(),
            core_sources,
            reports_delays: stream == Stream::Durable,
            requested_at: net.cx.now,
            since: request.since.min(FOREVER),
            earlier_outage,
        });
        self.latest.insert(
            (leaf, stream),
            Progress {
                audit: audit.clone(),
                id: request.feed,
                pending: 1 + usize::from(archive.is_some()),
                suspects,
                plain_filters,
                found_at,
            },
        );
        for origin in origins.iter().filter(|it| cursors.get(it).is_some_and(|it| it.is_given_up_since(start))) {
            if audit.concerns(origin.0, [cursors[origin].offset(), Missed::NO_END], base.journal, net) {
                report_delay(&audit, *origin, base.pacer, base.journal, net);
            }
        }
        let register =
            |origin| self.register_audit_fetch(AuditFetch::new(&audit, origin, base.readers, &net.cx), base.readers);
        let numbers: Vec<u64> = origins.into_iter().map(register).collect();
        self.hold_while_starting((leaf, stream), base, net);
        // This broker answers itself immediately, and the audit must not end with that answer.
        for number in numbers {
            self.send_audit_fetch(number, base, net);
        }
    }

    /// Remembers an outage to which rule 2 applies. For a later one, it returns the time by which that precedes it.
    fn note_outage(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        request: &FeedRequest,
        cx: &mut Context,
    ) -> Option<Duration> {
        let since = request.since.min(FOREVER);
        let uptime = cx.now.since(cx.started_at);
        let incarnation = request.feed.incarnation;
        let known = self.early_outages.get(&leaf).filter(|it| it.incarnation == incarnation).map(|it| it.lead);
        if stream == Stream::Reliable {
            return None;
        } else if let Some(lead) = since.checked_sub(uptime) {
            self.partition.note_early_audit(request, cx);
            let has_room = self.early_outages.len() < cx.config.brokers || self.early_outages.contains_key(&leaf);
            if known < Some(lead) && has_room {
                self.early_outages.insert(leaf, EarlyOutage { incarnation, lead });
            }
        }
        (known? + uptime).checked_sub(since)
    }

    fn hold_while_starting(&mut self, (leaf, stream): Origin, base: &mut Base, net: &mut Network) {
        let is_unmet = |origin| base.readers.cursors().get(origin).is_some_and(|it| !it.has_caught_up());
        let may_meet = || self.latest.get(&(leaf, stream)).is_some_and(|it| it.audit.core_sources.iter().any(is_unmet));
        if net.cx.now >= net.cx.started_at + DISCOVERY_TIME || !may_meet() {
            return self.count_down(leaf, stream, base.pacer, net);
        }
        let number = base.readers.next_fetch_number();
        self.held.insert(number, (leaf, stream));
        net.cx.timers.set(Timer::CheckAudit(number), Some(net.cx.now + RESPONSE_SILENCE));
    }

    /// Handles a result of the search in the archive.
    pub(crate) fn on_finding(
        &mut self,
        leaf: BrokerId,
        finding: Finding,
        archive: &Archive,
        base: &mut Base,
        net: &mut Network,
    ) {
        let Some(Progress { audit, suspects: Some(suspects), .. }) = self.latest.get_mut(&(leaf, Stream::Durable))
        else {
            return;
        };
        let Finding::Suspect(source) = finding else { return self.count_down(leaf, Stream::Durable, base.pacer, net) };
        let origin = (source, Stream::Durable);
        self.suspected.insert(source);
        // The first fetch from a source brings its events to all leaves, except those below that source.
        let may_be_above = net.interest.leaves.link_to_source(source) == net.interest.leaves.link_to_source(leaf);
        // Any other source is asked when this broker has caught up with it.
        let may_have_passed = |it: &Cursor| may_be_above || it.is_active_since(audit.start()) || it.has_caught_up();
        if source != leaf
            && archive.covers(source)
            && suspects.insert(source)
            && base.readers.cursors().get(&origin).is_some_and(may_have_passed)
        {
            let fetch = AuditFetch::new(audit, origin, base.readers, &net.cx);
            let number = self.register_audit_fetch(fetch, base.readers);
            self.send_audit_fetch(number, base, net);
        }
    }

    /// Looks for the next match in one source after an event that the leaf has. Without room for that, it reports a gap.
    pub(crate) fn continue_audit(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        Recheck { id, source, after, received, narrow, starts }: Recheck,
        base: &mut Base,
        net: &mut Network,
    ) {
        let (origin, cursors) = ((source, stream), base.readers.cursors());
        let Some(progress) = self.latest.get_mut(&(leaf, stream)) else { return };
        progress.id = id;
        // The ages were measured after the finding, and a congested uplink can delay them for longer than their margin.
        let measured_at =
            progress.found_at.remove(&source).map_or(net.cx.now, |at| net.cx.now.min(at + MIN_TRANSIT_MARGIN));
        if !starts.is_empty() && !starts.iter().flat_map(|it| it.filter.conjunctions()).any(has_reserved_constraint) {
            progress.plain_filters = Some(Arc::new(PlainFilters::new(starts, measured_at)));
        }
        // Besides the cursors, an audit can wait for this broker's own stream, its start and its archive.
        let can_ask = progress.pending <= 2 * cursors.len() + 3
            && (source == net.cx.identity.id || cursors.contains_key(&origin))
            && (narrow.is_none() || progress.plain_filters.is_some());
        let narrow = narrow.zip(progress.plain_filters.clone()).map(|(reported, filters)| Narrow {
            filters,
            reported,
            measured_at,
        });
        let fetch = AuditFetch::new(&progress.audit, origin, base.readers, &net.cx);
        let number = self.register_audit_fetch(fetch.continued(after, received, narrow), base.readers);
        if can_ask { self.send_audit_fetch(number, base, net) } else { self.report_missed(number, None, base, net) }
    }

    /// Reports the findings that have waited until this broker has caught up with a stream.
    pub(crate) fn release_findings(&mut self, origin: Origin, base: &mut Base, net: &mut Network) {
        let released: Vec<_> = self.findings.extract_if((origin, 0)..=(origin, u64::MAX), |_, _| true).collect();
        for ((_, number), first) in released {
            self.report_missed(number, Some(first), base, net);
        }
    }

    /// Extends the audits to a stream that this run has read to its end for the first time.
    pub(crate) fn audit_new_stream(
        &mut self,
        origin: Origin,
        was_known: bool,
        is_covered: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        if is_covered && !self.suspected.contains(&origin.0) {
            return;
        }
        // A first fetch brings the recent events, unless an earlier run has stored a position or has archived them.
        let was_known = was_known || is_covered;
        let may_lack = |audit: &Audit| {
            (audit.start() <= net.cx.started_at || audit.earlier_outage.is_some())
                && !audit.asked_early.contains(&origin)
                && (was_known || audit.age(&net.cx) + audit.earlier_outage.unwrap_or_default() >= net.cx.config.seen)
        };
        let is_spared = |it: &Progress| is_covered && it.suspects.as_ref().is_some_and(|it| !it.contains(&origin.0));
        let open = self.latest.iter().filter(|(_, it)| !is_spared(it)).map(|(key, progress)| (key, &progress.audit));
        let open = open.filter(|((leaf, stream), audit)| *stream == origin.1 && *leaf != origin.0 && may_lack(audit));
        for audit in open.map(|(_, audit)| audit.clone()).collect::<Vec<_>>() {
            let mut fetch = AuditFetch::new(&audit, origin, base.readers, &net.cx);
            fetch.has_recent = !was_known;
            let number = self.register_audit_fetch(fetch, base.readers);
            self.send_audit_fetch(number, base, net);
        }
    }

    fn count_down(&mut self, leaf: BrokerId, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
        let Some(progress) = self.latest.get_mut(&(leaf, stream)) else { return };
        progress.pending -= 1;
        if let Progress { id, pending: 0, .. } = *progress {
            pacer.send_signal(
                leaf,
                (leaf, stream),
                Signal::Audited(id, Some(net.cx.now.since(progress.audit.requested_at))),
                net,
            );
        }
    }

    pub(crate) fn end_audit(&mut self, leaf: BrokerId, stream: Stream, base: &mut Base, net: &mut Network) {
        if self.latest.remove(&(leaf, stream)).is_none_or(|progress| progress.pending == 0) {
            return;
        }
        self.held.retain(|_, audit| *audit != (leaf, stream));
        let ended = self.fetches.extract_if(.., |_, fetch| (fetch.audit.leaf, fetch.origin.1) == (leaf, stream));
        for (number, fetch) in ended.collect::<Vec<_>>() {
            self.findings.remove(&(fetch.origin, number));
            net.cx.timers.set(Timer::CheckAudit(number), None);
            base.readers.cancel_fetch(fetch.origin, number, base.sources, base.pacer, net);
        }
    }

    /// Queues a gap of this broker for its leaves.
    pub(crate) fn queue_gap(&mut self, stream: Stream, gap: Gap, latest: Time) {
        self.gaps.push((stream, gap, latest));
        self.lossy.extend((stream == Stream::Durable).then_some(gap.until.origin));
    }

    #[inline]
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Sends this broker's new gaps to its leaves.
    pub(crate) fn send_gaps_to_leaves(&mut self, sources: &Sources, journal: &Journal, net: &mut Network) {
        for (stream, gap, latest) in std::mem::take(&mut self.gaps) {
            let missed = Missed {
                source: gap.until.origin,
                after: gap.after.into(),
                until: gap.until.into(),
                first: None,
                age: net.cx.now.since(latest),
            };
            send_to_leaves(stream, missed, sources.run_scopes.of_gap(stream, gap).as_ref(), journal, net);
        }
    }
}

/// Repeats the gap of a source that was given up, if rule 7 makes that a delay.
fn report_delay(audit: &Audit, (source, stream): Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
    if audit.reports_delays {
        state_bound(audit.leaf, (source, stream), journal, net);
        pacer.send_signal(audit.leaf, (audit.leaf, stream), Signal::Missed(Missed::unreachable(source), None), net);
    }
}

/// Sends a gap to the leaves whose subscriptions could have received its events. Those with restricted rights do not
/// learn what others advertise.
pub(crate) fn send_to_leaves(
    stream: Stream,
    missed: Missed,
    scope: Option<&Arc<RunScope>>,
    journal: &Journal,
    net: &mut Network,
) {
    let leaves = &net.interest.leaves;
    let concerned = leaves.interests().filter(|(link, _, filters)| {
        filters.iter().next().is_some()
            && gap_filter_on(*link, missed.to_gap(), journal, net)
                .concerns_any(filters.iter().map(|(it, _)| it.or_always()))
    });
    for (link, leaf) in concerned.map(|(link, leaf, _)| (link, leaf)).collect::<Vec<_>>() {
        state_bound(leaf, (missed.source, stream), journal, net);
        let leaves = &net.interest.leaves;
        let signal = Signal::Missed(missed, scope.filter(|_| leaves.may_read_all(link)).cloned());
        let body = StreamMessage::Signal(signal).to_bytes(stream, None);
        leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
    }
}
