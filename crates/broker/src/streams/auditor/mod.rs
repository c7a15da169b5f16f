//! The core broker's side of an audit for a [leaf](super::leaf): one fetch for each source, which ends at the
//! first matching event.
//!
//! 1. An unreachable source is asked when it returns, if this broker has read from it since the outage began.
//!    If it will not serve those events again, or [`MAX_AWAITED_AGE`] has passed, they are a gap unless the leaf has them.
//! 2. If the outage began before this broker's start, each source that it meets later is asked too.
//! 3. A gap that this broker has had since the outage began is a gap for the leaf, whatever the source answers.
//! 4. A source that the archive covers is asked only if the archive has a matching event or a gap of it.
//! 5. If this broker was cut off from a source when the outage began, that source's audit starts at the interruption.
//! 6. A finding waits while this broker catches up with its source, because the leaf may still get that event.

mod narrow;
mod scope;
#[cfg(test)]
mod tests;

use super::archive::Archive;
use super::base::{Base, Fetcher};
use super::pacing::Pacer;
use super::readers::{Cursor, Readers};
use super::replay::Finding;
use super::shared::{FOREVER, before, gap_of};
use super::signals::RESPONSE_SILENCE;
use super::sources::Response;
use super::sources::Sources;
use crate::capabilities::Capability;
use crate::common::{Backoff, PeerFilter};
use crate::context::{Context, Timer};
use crate::envelope::RunScope;
use crate::envelope::{
    FeedRequest, FetchResponse, FetchStatus, Missed, Origin, Recheck, Request, Signal, Stream, StreamMessage,
    has_reserved_constraint,
};
use crate::interest::Network;
use crate::{BrokerId, Gap, Position, Time};
use enroute_filter::Event;
use narrow::{Narrow, PlainFilters};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A reachable source that does not answer within this time is reported as a gap.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(60);

/// An audit waits for an absent source until the outage's start is this old. While it waits, each reconnection of the
/// leaf audits all sources from that start again.
pub(super) const MAX_AWAITED_AGE: Duration = Duration::from_secs(24 * 3600);

/// A fetch reaches back at least this much further than its audit.
const MIN_TRANSIT_MARGIN: Duration = Duration::from_secs(2);

/// A source can publish into a dead link for this long before its readers notice the interruption.
const DETECTION_MARGIN: Duration = Duration::from_secs(300);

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
    requested_at: Time,
    /// The age of the outage at that time. It can exceed the range of this broker's clock.
    since: Duration,
}

impl Audit {
    fn start(&self) -> Time {
        before(self.requested_at, self.since)
    }

    fn age(&self, cx: &Context) -> Duration {
        self.since + cx.now.since(self.requested_at)
    }
}

#[derive(Clone, Debug)]
struct AuditFetch {
    audit: Arc<Audit>,
    narrow: Option<Narrow>,
    /// The source's downtime for the following events.
    downtime: Duration,
    /// The events after `after` that the leaf has too.
    received: Vec<Position>,
    origin: Origin,
    /// The leaf has the events up to here.
    after: Position,
    /// How long before the outage a missed event can have been published. `None` if the leaf has named its position,
    /// which is more exact.
    lead: Option<Duration>,
    /// The position that the response has reached without a match.
    scanned: Position,
    /// The end of the range that the source has reported as lost.
    lost_until: Position,
    /// Whether the leaf has been sent all events that are younger than this broker.
    has_recent: bool,
    retry: Backoff,
    deadline: Time,
}

impl AuditFetch {
    fn filter(&self) -> &PeerFilter {
        self.narrow.as_ref().map_or(&self.audit.filter, |it| &it.filters.cover)
    }

    fn new(audit: &Arc<Audit>, origin: Origin, readers: &Readers, cx: &Context) -> AuditFetch {
        let interruption = readers.cursors().get(&origin).and_then(|it| it.interruption_at(audit.start()));
        let (after, lead) = match (audit.positions.get(&origin.0), interruption) {
            (Some(at), _) => (*at, None),
            (None, Some(it)) if cx.started_at < audit.start() => {
                let start = before(it.since, DETECTION_MARGIN).max(cx.started_at);
                (it.offset, Some(audit.start().since(start)))
            }
            _ => (Position::default(), Some(Duration::ZERO)),
        };
        AuditFetch {
            lead,
            audit: audit.clone(),
            origin,
            narrow: None,
            downtime: Duration::ZERO,
            received: Vec::new(),
            after,
            scanned: after,
            lost_until: Position::default(),
            has_recent: false,
            retry: Backoff::INITIAL,
            deadline: cx.now + AUDIT_TIMEOUT,
        }
    }
}

impl Auditor {
    /// Starts an audit, in place of the leaf's previous one.
    pub(super) fn audit_for_leaf(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        request: &FeedRequest,
        archive: Option<&Archive>,
        base: &mut Base,
        net: &mut Network,
    ) {
        self.end_audit(leaf, stream, base, net);
        if request.filter.conjunctions().iter().any(has_reserved_constraint) {
            return;
        }
        let own = Some(net.cx.own_stream(stream)).filter(|own| base.sources.serves(*own));
        let start = before(net.cx.now, request.since);
        let cursors = base.readers.cursors();
        // An earlier run may have read from a source, and rule 2 does not apply a second time.
        let was_read_before = |it: &Origin| {
            start <= net.cx.started_at && cursors[it].has_caught_up() && base.journal.goodbye_of(it.0).is_none()
        };
        let may_have_passed = |it: &Origin| {
            base.readers.is_source_reachable(*it, base.sources, net)
                || cursors[it].is_active_since(start)
                || was_read_before(it)
        };
        let has_recent_gap =
            |it: &BrokerId| cursors.get(&(*it, stream)).is_none_or(|it| it.lost_since(start).is_some());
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
            requested_at: net.cx.now,
            since: request.since.min(FOREVER),
        });
        self.latest.insert(
            (leaf, stream),
            Progress {
                audit: audit.clone(),
                id: request.feed,
                pending: 1 + usize::from(archive.is_some()),
                suspects,
                plain_filters: None,
            },
        );
        let register =
            |origin| self.register_audit_fetch(AuditFetch::new(&audit, origin, base.readers, &net.cx), base.readers);
        let numbers: Vec<u64> = origins.into_iter().map(register).collect();
        self.hold_while_starting((leaf, stream), base, net);
        // This broker answers itself immediately, and the audit must not end with that answer.
        for number in numbers {
            self.send_audit_fetch(number, base, net);
        }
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
    pub(super) fn on_finding(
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
        // Any other source is asked when this broker has caught up with it.
        let may_have_passed = |it: &Cursor| it.is_active_since(audit.start()) || it.has_caught_up();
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
    pub(super) fn continue_audit(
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
        if !starts.is_empty() && !starts.iter().flat_map(|it| it.filter.conjunctions()).any(has_reserved_constraint) {
            progress.plain_filters = Some(Arc::new(PlainFilters::new(starts, net.cx.now)));
        }
        // Besides the cursors, an audit can wait for this broker's own stream, its start and its archive.
        let can_ask = progress.pending <= 2 * cursors.len() + 3
            && (source == net.cx.identity.id || cursors.contains_key(&origin))
            && (narrow.is_none() || progress.plain_filters.is_some());
        let narrow = narrow.zip(progress.plain_filters.clone()).map(|(reported, filters)| Narrow {
            filters,
            reported,
            received_at: net.cx.now,
        });
        let fetch = AuditFetch::new(&progress.audit, origin, base.readers, &net.cx);
        let number = self.register_audit_fetch(
            AuditFetch { after, scanned: after, lead: None, received, narrow, ..fetch },
            base.readers,
        );
        if can_ask { self.send_audit_fetch(number, base, net) } else { self.report_missed(number, None, base, net) }
    }

    /// Reports the findings that have waited until this broker has caught up with a stream.
    pub(super) fn release_findings(&mut self, origin: Origin, base: &mut Base, net: &mut Network) {
        let released: Vec<_> = self.findings.extract_if((origin, 0)..=(origin, u64::MAX), |_, _| true).collect();
        for ((_, number), first) in released {
            self.report_missed(number, Some(first), base, net);
        }
    }

    /// Extends the audits to a stream that this run has read to its end for the first time.
    pub(super) fn audit_new_stream(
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
        // A first fetch brings the recent events, unless an earlier run has stored a position.
        let may_lack = |audit: &Audit| {
            audit.start() <= net.cx.started_at
                && !audit.asked_early.contains(&origin)
                && (was_known || audit.age(&net.cx) >= net.cx.config.seen)
        };
        let is_spared = |it: &Progress| is_covered && it.suspects.as_ref().is_some_and(|it| !it.contains(&origin.0));
        let open = self.latest.iter().filter(|(_, it)| !is_spared(it)).map(|(key, progress)| (key, &progress.audit));
        let open = open.filter(|((leaf, stream), audit)| *stream == origin.1 && *leaf != origin.0 && may_lack(audit));
        for audit in open.map(|(_, audit)| audit.clone()).collect::<Vec<_>>() {
            let fetch = AuditFetch { has_recent: !was_known, ..AuditFetch::new(&audit, origin, base.readers, &net.cx) };
            let number = self.register_audit_fetch(fetch, base.readers);
            self.send_audit_fetch(number, base, net);
        }
    }

    fn register_audit_fetch(&mut self, fetch: AuditFetch, readers: &mut Readers) -> u64 {
        let number = readers.next_fetch_number();
        if let Some(progress) = self.latest.get_mut(&(fetch.audit.leaf, fetch.origin.1)) {
            progress.pending += 1;
        }
        self.fetches.insert(number, fetch);
        number
    }

    /// Schedules the next check of a fetch, and returns the fetch if its source can be asked now. Reports a gap instead
    /// if this broker has had one itself, or if the source takes too long.
    fn check_audit_fetch(&mut self, number: u64, base: &mut Base, net: &mut Network) -> Option<AuditFetch> {
        let fetch = self.fetches.get_mut(&number)?;
        let cursor = base.readers.cursors().get(&fetch.origin);
        // After a restart, only the roster knows where the source's last reliable run has ended.
        let end = base.journal.roster_record(fetch.origin.0).map(|it| it.entry.reliable_end);
        let end = end.filter(|end| fetch.origin.1 == Stream::Reliable && end.number > 0 && *end == fetch.scanned);
        let after_end = end.map(|end| Position { incarnation: end.incarnation.saturating_add(1), number: 0 });
        if let Some(next) = cursor.and_then(|it| it.after_ended_run(fetch.scanned, fetch.audit.start())).or(after_end) {
            (fetch.after, fetch.scanned) = (next, next);
        }
        let (delay, fetch) = (fetch.retry.advance().max(RESPONSE_SILENCE), fetch.clone());
        let is_reachable =
            fetch.origin.0 == net.cx.identity.id || base.readers.is_source_reachable(fetch.origin, base.sources, net);
        if loss_during(&fetch, base.readers).is_some() || is_reachable && net.cx.now >= fetch.deadline {
            self.report_missed(number, None, base, net);
            return None;
        }
        if let Some(cursor) = cursor.filter(|it| !is_reachable && (it.is_awaited() || it.is_final())) {
            if fetch.scanned >= cursor.offset() {
                self.close_audit_fetch(number, base.pacer, net);
                return None;
            } else if cursor.is_final() || fetch.audit.age(&net.cx) >= MAX_AWAITED_AGE {
                self.report_missed(number, None, base, net);
                return None;
            }
        }
        if !is_reachable {
            // This broker has a gap itself when it gives the source up.
            self.fetches.get_mut(&number)?.deadline = net.cx.now + AUDIT_TIMEOUT;
        }
        let delay = net.retry_delay(base.readers.proxy_or_source(fetch.origin), delay);
        net.cx.timers.set(Timer::CheckAudit(number), Some(net.cx.now + delay));
        is_reachable.then_some(fetch)
    }

    fn send_audit_fetch(&mut self, number: u64, base: &mut Base, net: &mut Network) {
        let Some(fetch) = self.check_audit_fetch(number, base, net) else { return };
        let AuditFetch { origin, ref audit, scanned: after, lead, .. } = fetch;
        let (proxy, fetch_id) = (base.readers.proxy_or_source(origin), net.cx.own_position(number));
        // The source measures from the arrival of the fetch. The events that the margin adds are skipped by their age.
        let margin = net.retry_delay(origin.0, MIN_TRANSIT_MARGIN);
        let (since, filter) =
            (audit.age(&net.cx) + lead.unwrap_or_default() + margin, fetch.filter().requested.clone());
        if proxy == net.cx.identity.id {
            base.respond_to(self, Response::new(proxy, origin, fetch_id, Some(filter), after), since, net);
        } else {
            base.pacer.send_message(proxy, origin, &StreamMessage::ReplayFetch { fetch_id, after, since, filter }, net);
        }
    }

    /// Handles a message of the response to an audit's fetch.
    fn on_audit_response(&mut self, part: &FetchResponse, base: &mut Base, net: &mut Network) {
        let number = part.fetch_id.number;
        let Some(fetch) = self.fetches.get_mut(&number) else { return };
        fetch.downtime = part.downtime().unwrap_or(fetch.downtime);
        if part.downtime().is_some() || self.findings.contains_key(&(fetch.origin, number)) {
            return;
        } else if part.previous > fetch.scanned {
            return self.repeat_audit_fetch(number, base, net);
        }
        (fetch.scanned, fetch.deadline) = (part.at, net.cx.now + AUDIT_TIMEOUT);
        let event = Event::from_bytes(part.event.clone(), &net.cx.config.limits).ok();
        let is_match = event.filter(|_| !fetch.received.contains(&part.at)).is_some_and(|event| match &fetch.narrow {
            Some(narrow) => narrow.accepts(part.at, &event, part.age.saturating_add(fetch.downtime), net.cx.now),
            None => fetch.audit.filter.may_match(&event),
        });
        let is_recent = fetch.lead.is_none_or(|lead| part.age <= fetch.audit.age(&net.cx) + lead);
        match part.status {
            FetchStatus::Gap if is_recent => {
                let gap = gap_of(fetch.origin.0, [part.previous, part.at], part.lost);
                fetch.after = fetch.after.min(gap.after.into()).min(part.at);
                fetch.lost_until = gap.until.into();
                self.report_missed(number, None, base, net);
            }
            FetchStatus::Continues
                if is_match && fetch.has_recent && part.age < net.cx.now.since(net.cx.started_at) =>
            {
                let origin = fetch.origin;
                base.readers.cancel_fetch(origin, number, base.sources, base.pacer, net);
                self.close_audit_fetch(number, base.pacer, net);
            }
            FetchStatus::Continues
                if is_match && is_recent && base.readers.is_behind(fetch.origin, base.sources, net) =>
            {
                // The answer to an earlier query can still repeat the fetch.
                fetch.scanned = part.previous.max(fetch.after);
                self.findings.insert((fetch.origin, number), part.at);
                base.readers.cancel_fetch(fetch.origin, number, base.sources, base.pacer, net);
            }
            FetchStatus::Continues if is_match && is_recent => self.report_missed(number, Some(part.at), base, net),
            FetchStatus::Continues | FetchStatus::Gap => {}
            FetchStatus::HasMore => self.repeat_audit_fetch(number, base, net),
            FetchStatus::CaughtUp if loss_during(&self.fetches[&number], base.readers).is_some() => {
                self.report_missed(number, None, base, net)
            }
            FetchStatus::CaughtUp => self.close_audit_fetch(number, base.pacer, net),
        }
    }

    /// Replaces a fetch with one that continues after the position reached.
    pub(super) fn repeat_audit_fetch(&mut self, number: u64, base: &mut Base, net: &mut Network) {
        if let Some(fetch) = self.fetches.get(&number).cloned() {
            let next = self.register_audit_fetch(AuditFetch { downtime: Duration::ZERO, ..fetch }, base.readers);
            self.close_audit_fetch(number, base.pacer, net);
            self.send_audit_fetch(next, base, net);
        }
    }

    /// Asks whether a fetch is still being answered.
    pub(super) fn on_audit_due(&mut self, number: u64, base: &mut Base, net: &mut Network) {
        if let Some(audit) = self.held.remove(&number) {
            return self.hold_while_starting(audit, base, net);
        }
        if let Some(fetch) = self.fetches.get(&number)
            && let Some(&first) = self.findings.get(&(fetch.origin, number))
        {
            let recently = before(net.cx.now, AUDIT_TIMEOUT);
            let progresses = net.cx.now < fetch.deadline
                || base.readers.cursors().get(&fetch.origin).is_some_and(|it| it.is_active_since(recently));
            return match progresses && base.readers.is_behind(fetch.origin, base.sources, net) {
                true => net.cx.timers.set(Timer::CheckAudit(number), Some(net.cx.now + RESPONSE_SILENCE)),
                false => self.report_missed(number, Some(first), base, net),
            };
        }
        let Some(AuditFetch { origin, .. }) = self.check_audit_fetch(number, base, net) else { return };
        let (proxy, request) = (base.readers.proxy_or_source(origin), Request::Replay(net.cx.own_position(number)));
        if proxy != net.cx.identity.id {
            base.pacer.send_signal(proxy, origin, Signal::Query(request), net);
        } else if !base.is_responding_to(self, origin, request, net) {
            self.repeat_audit_fetch(number, base, net);
        }
    }

    /// Tells the leaf that it may have missed events from `first` on. Only a broker that gets the whole stream
    /// knows where they end. Any other reports the rest of the source's incarnation.
    fn report_missed(&mut self, number: u64, first: Option<Position>, base: &mut Base, net: &mut Network) {
        let Some(fetch) = self.fetches.get(&number) else { return };
        let (&AuditFetch { origin, after, lost_until, .. }, loss) = (fetch, loss_during(fetch, base.readers));
        let Audit { leaf, requested_at, .. } = *fetch.audit;
        let first = first.filter(|_| loss.is_none());
        let after = match first {
            Some(first) => Position { number: first.number.saturating_sub(1), ..first },
            // The loss can lie below the leaf's position: after a restore, or if another leaf has passed it later events.
            None if loss.is_some() => Position::default(),
            None => after,
        };
        let until = match base.readers.cursors().get(&origin) {
            Some(cursor) if !base.sources.knows_head(origin) => {
                Position { incarnation: cursor.prompt().incarnation.saturating_add(1), number: 0 }
            }
            _ => base.sources.head(origin),
        };
        let (first, age) = (first.unwrap_or_default(), net.cx.now.since(requested_at));
        let until = until.max(first).max(lost_until).max(loss.unwrap_or_default());
        let missed = Missed { source: origin.0, after, until, first, age };
        let signal = match fetch.narrow {
            Some(_) => Signal::NarrowMissed(missed),
            None => Signal::Missed(missed, scope::of_finding(leaf, origin, missed, base, net).map(Arc::new)),
        };
        base.pacer.send_signal(leaf, (leaf, origin.1), signal, net);
        base.readers.cancel_fetch(origin, number, base.sources, base.pacer, net);
        self.close_audit_fetch(number, base.pacer, net);
    }

    fn close_audit_fetch(&mut self, number: u64, pacer: &mut Pacer, net: &mut Network) {
        net.cx.timers.set(Timer::CheckAudit(number), None);
        let Some(AuditFetch { audit, origin, .. }) = self.fetches.remove(&number) else { return };
        self.findings.remove(&(origin, number));
        self.count_down(audit.leaf, origin.1, pacer, net);
    }

    fn count_down(&mut self, leaf: BrokerId, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
        let Some(progress) = self.latest.get_mut(&(leaf, stream)) else { return };
        progress.pending -= 1;
        if let Progress { id, pending: 0, .. } = *progress {
            pacer.send_signal(leaf, (leaf, stream), Signal::Audited(id), net);
        }
    }

    pub(super) fn end_audit(&mut self, leaf: BrokerId, stream: Stream, base: &mut Base, net: &mut Network) {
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
    pub(super) fn queue_gap(&mut self, stream: Stream, gap: Gap, latest: Time) {
        self.gaps.push((stream, gap, latest));
        self.lossy.extend((stream == Stream::Durable).then_some(gap.until.origin));
    }

    #[inline]
    pub(super) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Sends this broker's new gaps to its leaves.
    pub(super) fn send_gaps_to_leaves(&mut self, sources: &Sources, net: &mut Network) {
        for (stream, gap, latest) in std::mem::take(&mut self.gaps) {
            let (source, after, until) = (gap.until.origin, gap.after.into(), gap.until.into());
            let missed = Missed { source, after, until, first: Position::default(), age: net.cx.now.since(latest) };
            send_to_leaves(stream, missed, sources.run_scopes.of_gap(stream, gap).as_ref(), net);
        }
    }
}

impl Fetcher for Auditor {
    fn has_fetch(&self, number: u64) -> bool {
        self.fetches.contains_key(&number)
    }

    fn on_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network) {
        self.on_audit_response(&part, base, net);
    }
}

/// Sends a gap to all leaves with subscriptions. Those with restricted rights do not learn what others advertise.
pub(super) fn send_to_leaves(stream: Stream, missed: Missed, scope: Option<&Arc<RunScope>>, net: &mut Network) {
    let leaves = &net.interest.leaves;
    for (link, _, filters) in leaves.interests() {
        if leaves.capabilities(link).supports(Capability::Signals) && filters.iter().next().is_some() {
            let signal = Signal::Missed(missed, scope.filter(|_| leaves.may_read_all(link)).cloned());
            let body = StreamMessage::Signal(signal).to_bytes(stream, None);
            leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
        }
    }
}

/// The end of the gaps that this broker has had in a fetch's stream since the leaf's outage began.
fn loss_during(fetch: &AuditFetch, readers: &Readers) -> Option<Position> {
    readers.cursors().get(&fetch.origin)?.lost_since(fetch.audit.start())
}
