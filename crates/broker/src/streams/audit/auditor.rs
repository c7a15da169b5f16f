//! The core broker's side of an [audit](super): one fetch for each source, which ends at the first matching event.
//!
//! 1. An unreachable source is asked when it returns, if this broker has read from it since the outage began.
//! 2. If the outage began before this broker's start, each source that it meets later is asked too.
//! 3. A gap that this broker has had since the outage began is a gap for the leaf, whatever the source answers.

use super::before;
use crate::common::{Backoff, PeerFilter};
use crate::context::{Context, Timer};
use crate::envelope::{
    FeedRequest, FetchResponse, FetchStatus, Missed, Origin, Request, Signal, Stream, StreamMessage,
    has_reserved_constraint,
};
use crate::interest::Network;
use crate::streams::signals::RESPONSE_SILENCE;
use crate::streams::{FOREVER, Response, Streams, gap_of};
use crate::{BrokerId, Position, Time};
use enroute_filter::Event;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A reachable source that does not answer within this time is reported as a gap.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The audits that this core broker runs for its leaves.
#[derive(Debug, Default)]
pub(super) struct Auditor {
    /// The pending fetches, by number.
    fetches: BTreeMap<u64, AuditFetch>,
    /// The latest audit of each attached leaf.
    latest: BTreeMap<(BrokerId, Stream), Progress>,
}

#[derive(Debug)]
struct Progress {
    audit: Arc<Audit>,
    id: Position,
    /// The number of its fetches.
    pending: usize,
}

/// A leaf's request.
#[derive(Debug)]
struct Audit {
    leaf: BrokerId,
    filter: PeerFilter,
    positions: BTreeMap<BrokerId, Position>,
    /// The sources that were asked before this broker had read them to their ends.
    asked_early: Vec<Origin>,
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
    origin: Origin,
    /// The leaf has the events up to here.
    after: Position,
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
    fn new(audit: &Arc<Audit>, origin: Origin, cx: &Context) -> AuditFetch {
        let after = audit.positions.get(&origin.0).copied().unwrap_or_default();
        AuditFetch {
            audit: audit.clone(),
            origin,
            after,
            scanned: after,
            lost_until: Position::default(),
            has_recent: false,
            retry: Backoff::INITIAL,
            deadline: cx.now + AUDIT_TIMEOUT,
        }
    }
}

impl Streams {
    /// Starts an audit, in place of the leaf's previous one.
    pub(in crate::streams) fn audit_for_leaf(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        request: &FeedRequest,
        net: &mut Network,
    ) {
        self.end_audit(leaf, stream, net);
        if request.filter.conjunctions().iter().any(has_reserved_constraint) {
            return;
        }
        let own = Some(net.cx.own_stream(stream)).filter(|own| self.sources[*own].evicted.is_some());
        let start = before(net.cx.now, request.since);
        let may_have_passed =
            |it: &Origin| self.is_source_reachable(*it, net) || self.cursors[it].is_active_since(start);
        let others = self.cursors.keys().copied().filter(|it| it.1 == stream && may_have_passed(it));
        let origins: Vec<Origin> = own.into_iter().chain(others).filter(|origin| origin.0 != leaf).collect();
        let audit = Arc::new(Audit {
            leaf,
            filter: PeerFilter::new(Arc::new(request.filter.clone())),
            positions: request.after.iter().copied().collect(),
            asked_early: origins
                .iter()
                .copied()
                .filter(|it| self.cursors.get(it).is_some_and(|it| !it.has_caught_up))
                .collect(),
            requested_at: net.cx.now,
            since: request.since.min(FOREVER),
        });
        self.audits
            .auditor
            .latest
            .insert((leaf, stream), Progress { audit: audit.clone(), id: request.feed, pending: 0 });
        let register = |origin| self.register_audit_fetch(AuditFetch::new(&audit, origin, &net.cx));
        let numbers: Vec<u64> = origins.into_iter().map(register).collect();
        if numbers.is_empty() {
            self.send_signal(leaf, (leaf, stream), Signal::Audited(request.feed), net);
        }
        // This broker answers itself immediately, and the audit must not end with that answer.
        for number in numbers {
            self.send_audit_fetch(number, net);
        }
    }

    /// Looks for the next match after an event that the leaf has.
    pub(in crate::streams) fn continue_audit(
        &mut self,
        leaf: BrokerId,
        origin: Origin,
        id: Position,
        after: Position,
        net: &mut Network,
    ) {
        let is_known = origin.0 == net.cx.identity.id || self.cursors.contains_key(&origin);
        let progress = self.audits.auditor.latest.get_mut(&(leaf, origin.1));
        let Some(progress) = progress.filter(|it| is_known && it.pending <= 2 * self.cursors.len()) else { return };
        progress.id = id;
        let fetch = AuditFetch { after, scanned: after, ..AuditFetch::new(&progress.audit, origin, &net.cx) };
        let number = self.register_audit_fetch(fetch);
        self.send_audit_fetch(number, net);
    }

    /// Extends the audits to a stream that this run has read to its end for the first time.
    pub(in crate::streams) fn audit_new_stream(&mut self, origin: Origin, was_known: bool, net: &mut Network) {
        // A first fetch brings the recent events, unless an earlier run has stored a position.
        let may_lack = |audit: &Audit| {
            audit.start() <= net.cx.started_at
                && !audit.asked_early.contains(&origin)
                && (was_known || audit.age(&net.cx) >= net.cx.config.seen)
        };
        let open = self.audits.auditor.latest.iter().map(|(key, progress)| (key, &progress.audit));
        let open = open.filter(|((leaf, stream), audit)| *stream == origin.1 && *leaf != origin.0 && may_lack(audit));
        for audit in open.map(|(_, audit)| audit.clone()).collect::<Vec<_>>() {
            let fetch = AuditFetch { has_recent: !was_known, ..AuditFetch::new(&audit, origin, &net.cx) };
            let number = self.register_audit_fetch(fetch);
            self.send_audit_fetch(number, net);
        }
    }

    fn register_audit_fetch(&mut self, fetch: AuditFetch) -> u64 {
        let number = self.replays.next_fetch_number();
        if let Some(progress) = self.audits.auditor.latest.get_mut(&(fetch.audit.leaf, fetch.origin.1)) {
            progress.pending += 1;
        }
        self.audits.auditor.fetches.insert(number, fetch);
        number
    }

    /// Schedules the next check of a fetch, and returns the fetch if its source can be asked now. Reports a gap instead
    /// if this broker has had one itself, or if the source takes too long.
    fn check_audit_fetch(&mut self, number: u64, net: &mut Network) -> Option<AuditFetch> {
        let fetch = self.audits.auditor.fetches.get_mut(&number)?;
        let (delay, fetch) = (fetch.retry.advance().max(RESPONSE_SILENCE), fetch.clone());
        let is_reachable = fetch.origin.0 == net.cx.identity.id || self.is_source_reachable(fetch.origin, net);
        if self.loss_during(&fetch).is_some() || is_reachable && net.cx.now >= fetch.deadline {
            self.report_missed(number, None, net);
            return None;
        }
        if !is_reachable {
            // This broker has a gap itself when it gives the source up.
            self.audits.auditor.fetches.get_mut(&number)?.deadline = net.cx.now + AUDIT_TIMEOUT;
        }
        let delay = net.retry_delay(self.proxy_or_source(fetch.origin), delay);
        net.cx.timers.set(Timer::CheckAudit(number), Some(net.cx.now + delay));
        is_reachable.then_some(fetch)
    }

    /// The end of the gaps that this broker has had in a fetch's stream since the leaf's outage began.
    fn loss_during(&self, fetch: &AuditFetch) -> Option<Position> {
        self.cursors.get(&fetch.origin)?.lost_since(fetch.audit.start())
    }

    fn send_audit_fetch(&mut self, number: u64, net: &mut Network) {
        let Some(AuditFetch { origin, audit, scanned: after, .. }) = self.check_audit_fetch(number, net) else {
            return;
        };
        let (proxy, fetch_id) = (self.proxy_or_source(origin), net.cx.own_position(number));
        let (since, filter) = (audit.age(&net.cx), audit.filter.requested.clone());
        if proxy == net.cx.identity.id {
            self.begin_response(Response::new(proxy, origin, fetch_id, Some(filter), after), since, net);
        } else {
            self.send_message(proxy, origin, &StreamMessage::ReplayFetch { fetch_id, after, since, filter }, net);
        }
    }

    pub(in crate::streams) fn is_audit_fetch(&self, number: u64) -> bool {
        self.audits.auditor.fetches.contains_key(&number)
    }

    /// Handles a message of the response to an audit's fetch.
    pub(in crate::streams) fn on_audit_response(&mut self, part: &FetchResponse, net: &mut Network) {
        let number = part.fetch_id.number;
        let Some(fetch) = self.audits.auditor.fetches.get_mut(&number) else { return };
        if part.downtime().is_some() {
            return;
        } else if part.previous > fetch.scanned {
            return self.repeat_audit_fetch(number, net);
        }
        (fetch.scanned, fetch.deadline) = (part.at, net.cx.now + AUDIT_TIMEOUT);
        let event = Event::from_bytes(part.event.clone(), &net.cx.config.limits).ok();
        let is_match = event.is_some_and(|event| fetch.audit.filter.may_match(&event));
        // A position is more exact than a time, because an event can reach the core long after its publication.
        let is_recent = fetch.after != Position::default() || part.age <= fetch.audit.age(&net.cx);
        match part.status {
            FetchStatus::Gap if is_recent => {
                let gap = gap_of(fetch.origin.0, [part.previous, part.at], part.lost);
                fetch.after = fetch.after.min(gap.after.into()).min(part.at);
                fetch.lost_until = gap.until.into();
                self.report_missed(number, None, net);
            }
            FetchStatus::Continues
                if is_match && fetch.has_recent && part.age < net.cx.now.since(net.cx.started_at) =>
            {
                let origin = fetch.origin;
                self.cancel_fetch(origin, number, net);
                self.close_audit_fetch(number, net);
            }
            FetchStatus::Continues if is_match && is_recent => self.report_missed(number, Some(part.at), net),
            FetchStatus::Continues | FetchStatus::Gap => {}
            FetchStatus::HasMore => self.repeat_audit_fetch(number, net),
            FetchStatus::CaughtUp if self.loss_during(&self.audits.auditor.fetches[&number]).is_some() => {
                self.report_missed(number, None, net)
            }
            FetchStatus::CaughtUp => self.close_audit_fetch(number, net),
        }
    }

    /// Replaces a fetch with one that continues after the position reached.
    pub(in crate::streams) fn repeat_audit_fetch(&mut self, number: u64, net: &mut Network) {
        if let Some(fetch) = self.audits.auditor.fetches.get(&number).cloned() {
            let next = self.register_audit_fetch(fetch);
            self.close_audit_fetch(number, net);
            self.send_audit_fetch(next, net);
        }
    }

    /// Asks whether a fetch is still being answered.
    pub(crate) fn on_audit_due(&mut self, number: u64, net: &mut Network) {
        let Some(AuditFetch { origin, .. }) = self.check_audit_fetch(number, net) else { return };
        let (proxy, request) = (self.proxy_or_source(origin), Request::Replay(net.cx.own_position(number)));
        if proxy != net.cx.identity.id {
            self.send_signal(proxy, origin, Signal::Query(request), net);
        } else if !self.is_answering(proxy, origin, request, net) {
            self.repeat_audit_fetch(number, net);
        }
    }

    /// Tells the leaf that it may have missed events from `first` on. Only the broker that serves the stream knows
    /// where they end. Any other reports the rest of the source's incarnation.
    fn report_missed(&mut self, number: u64, first: Option<Position>, net: &mut Network) {
        let Some(fetch) = self.audits.auditor.fetches.get(&number) else { return };
        let (&AuditFetch { origin, after, lost_until, .. }, loss) = (fetch, self.loss_during(fetch));
        let Audit { leaf, requested_at, .. } = *fetch.audit;
        let first = first.filter(|_| loss.is_none());
        let after = match first {
            Some(first) => Position { number: first.number.saturating_sub(1), ..first },
            // A restored log may continue below the leaf's position.
            None if loss.is_some() && origin.1 == Stream::Durable => Position::default(),
            None => after,
        };
        let until = match self.cursors.get(&origin) {
            Some(cursor) if self.sources[origin].evicted.is_none() => {
                Position { incarnation: cursor.invitation().incarnation.saturating_add(1), number: 0 }
            }
            _ => self.sources[origin].head(),
        };
        let (first, age) = (first.unwrap_or_default(), net.cx.now.since(requested_at));
        let until = until.max(first).max(lost_until).max(loss.unwrap_or_default());
        let missed = Missed { source: origin.0, after, until, first, age };
        self.send_signal(leaf, (leaf, origin.1), Signal::Missed(missed), net);
        self.cancel_fetch(origin, number, net);
        self.close_audit_fetch(number, net);
    }

    fn close_audit_fetch(&mut self, number: u64, net: &mut Network) {
        net.cx.timers.set(Timer::CheckAudit(number), None);
        let Some(AuditFetch { audit, origin, .. }) = self.audits.auditor.fetches.remove(&number) else { return };
        let leaf = audit.leaf;
        let Some(progress) = self.audits.auditor.latest.get_mut(&(leaf, origin.1)) else { return };
        progress.pending -= 1;
        if let Progress { id, pending: 0, .. } = *progress {
            self.send_signal(leaf, (leaf, origin.1), Signal::Audited(id), net);
        }
    }

    pub(in crate::streams) fn end_audit(&mut self, leaf: BrokerId, stream: Stream, net: &mut Network) {
        self.audits.held.remove(&(leaf, stream));
        if self.audits.auditor.latest.remove(&(leaf, stream)).is_none_or(|progress| progress.pending == 0) {
            return;
        }
        let ended =
            self.audits.auditor.fetches.extract_if(.., |_, fetch| (fetch.audit.leaf, fetch.origin.1) == (leaf, stream));
        for (number, fetch) in ended.collect::<Vec<_>>() {
            net.cx.timers.set(Timer::CheckAudit(number), None);
            self.cancel_fetch(fetch.origin, number, net);
        }
    }
}
