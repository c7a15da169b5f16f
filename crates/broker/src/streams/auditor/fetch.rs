//! The fetch with which an audit searches one source, and the report of its finding.

use super::narrow::Narrow;
use super::{Audit, Auditor, scope};
use crate::common::{Backoff, PeerFilter};
use crate::context::{Context, Timer};
use crate::envelope::{FetchResponse, FetchStatus, Missed, Origin, PositionKind, Request, Signal, Stream, is_same_run};
use crate::journal::expected_time;
use crate::overlay::interest::Network;
use crate::streams::base::{Base, Fetcher, FilteredFetch};
use crate::streams::fetch::RESPONSE_SILENCE;
use crate::streams::pacing::Pacer;
use crate::streams::readers::{Cursor, DETECTION_MARGIN, Readers, Start};
use crate::streams::roster::state_bound;
use crate::streams::shared::{before, gap_of};
use crate::streams::signals::transit_margin;
use crate::{Position, Time};
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// A reachable source that does not answer within this time is reported as a gap.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(60);
/// A source that can be queried gets this much more time, because its response may only wait behind others.
const CONGESTION_TIME: Duration = Duration::from_secs(1_800);

#[derive(Clone, Debug)]
pub(super) struct AuditFetch {
    pub(super) audit: Arc<Audit>,
    narrow: Option<Narrow>,
    /// The events after `after` that the leaf has too.
    received: Vec<Position>,
    pub(super) origin: Origin,
    /// The leaf has the events up to here.
    after: Position,
    /// How long before the outage a missed event can have been published. `None` if the leaf has named its position,
    /// which is more exact.
    lead: Option<Duration>,
    /// The position at which this broker has resumed the stream, if the leaf may have missed its first fetch. Every later
    /// event is searched, however old it is.
    resumed_at: Option<Position>,
    /// The position that the response has reached without a match.
    scanned: Position,
    /// The end of the range that the source has reported as lost.
    lost_until: Position,
    /// Whether the leaf has been sent all events that are younger than this broker.
    pub(super) has_recent: bool,
    /// How much further than necessary the fetch reaches back.
    margin: Duration,
    /// The time of a fetch without a position, until its response begins.
    sent_at: Option<Time>,
    retry: Backoff,
    deadline: Time,
}

impl AuditFetch {
    /// The same fetch, continued after an event that the leaf has.
    pub(super) fn continued(self, after: Position, received: Vec<Position>, narrow: Option<Narrow>) -> AuditFetch {
        AuditFetch { after, scanned: after, lead: None, resumed_at: None, received, narrow, ..self }
    }

    /// Whether it checks the stored filters of a leaf against missed reliable events.
    fn is_clearance(&self) -> bool {
        self.origin.1 == Stream::Reliable && self.narrow.is_some()
    }

    fn filter(&self) -> &PeerFilter {
        self.narrow.as_ref().map_or(&self.audit.filter, |it| &it.filters.cover)
    }

    pub(super) fn new(audit: &Arc<Audit>, origin: Origin, readers: &Readers, cx: &Context) -> AuditFetch {
        let cursor = readers.cursors().get(&origin);
        let interruption = cursor.and_then(|it| it.interruption_at(audit.start()));
        let (after, lead) = match (audit.positions.get(&origin.0), interruption) {
            (Some(at), _) => (*at, None),
            (None, Some(it)) if cx.started_at < audit.start() => {
                let start = before(it.since, DETECTION_MARGIN).max(cx.started_at);
                (it.offset, Some(audit.start().since(start)))
            }
            _ => (Position::default(), Some(Duration::ZERO)),
        };
        let start = cursor.and_then(|it| it.start_unless_before(audit.start())).filter(|_| lead.is_some());
        let Start { offset, unread_past, .. } = start.unwrap_or_default();
        let reach = if unread_past.is_zero() { unread_past } else { cx.now.since(cx.started_at) + unread_past };
        let is_met_late = cursor.is_some_and(|it| it.start_unless_before(audit.start()).is_some());
        let lead = lead.map(|lead| lead.max(audit.earlier_outage.filter(|_| is_met_late).unwrap_or_default()));
        // No later check could spare a younger subscription the gap for reliable events.
        let may_be_wanted = origin.1 == Stream::Durable || audit.start() <= cx.started_at;
        AuditFetch {
            lead: lead.map(|lead| if may_be_wanted { lead.max(reach.saturating_sub(audit.age(cx))) } else { lead }),
            resumed_at: (may_be_wanted && offset.is_entry()).then_some(offset),
            audit: audit.clone(),
            origin,
            narrow: None,
            received: Vec::new(),
            after,
            scanned: after,
            lost_until: Position::default(),
            has_recent: false,
            margin: Duration::ZERO,
            sent_at: None,
            retry: Backoff::INITIAL,
            deadline: cx.now + AUDIT_TIMEOUT,
        }
    }
}

impl Auditor {
    pub(super) fn register_audit_fetch(&mut self, fetch: AuditFetch, readers: &mut Readers) -> u64 {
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
        let entry = base.journal.roster_record(fetch.origin.0).map(|it| &it.entry);
        let last = entry.and_then(|it| it.goodbye).map(|it| it.heads[Stream::Reliable as usize]);
        let mut ends = entry.map(|it| it.reliable_end).into_iter().chain(last);
        let end = ends.find(|end| fetch.origin.1 == Stream::Reliable && end.is_entry() && *end == fetch.scanned);
        let after_end = end.map(|end| Position::start_of(end.incarnation.saturating_add(1)));
        if let Some(next) = cursor.and_then(|it| it.after_ended_run(fetch.scanned, fetch.audit.start())).or(after_end) {
            (fetch.after, fetch.scanned) = (next, next);
        }
        let (delay, fetch) = (fetch.retry.advance().max(RESPONSE_SILENCE), fetch.clone());
        let is_reachable =
            fetch.origin.0 == net.cx.identity.id || base.readers.is_source_reachable(fetch.origin, base.sources, net);
        let is_paced =
            [fetch.origin.0, base.readers.proxy_or_source(fetch.origin)].iter().any(|it| base.pacer.is_paced(*it));
        let deadline = if is_paced { fetch.deadline + CONGESTION_TIME } else { fetch.deadline };
        let could_match = |until| fetch.audit.concerns(fetch.origin.0, [fetch.scanned, until], base.journal, net);
        let may_lack_ended_run = fetch.scanned.is_unset()
            && cursor.is_some_and(|it| it.has_ended_run_since(fetch.audit.start()) && could_match(it.offset()));
        // The leaf holds a known gap back until it has this answer.
        let is_overdue = if is_reachable { net.cx.now >= deadline } else { fetch.is_clearance() };
        if loss_during(&fetch, base, net).is_some() || may_lack_ended_run || is_overdue {
            self.report_missed(number, None, base, net);
            return None;
        }
        let is_absent =
            |it: &&Cursor| it.is_awaited() || it.is_final() || it.is_given_up() && fetch.audit.reports_delays;
        if let Some(cursor) = cursor.filter(|_| !is_reachable).filter(is_absent) {
            if fetch.scanned >= cursor.offset() || !could_match(Missed::NO_END) {
                self.close_audit_fetch(number, base.pacer, net);
                return None;
            } else if cursor.is_final() || fetch.audit.age(&net.cx) >= expected_time(&net.cx) {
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

    pub(super) fn send_audit_fetch(&mut self, number: u64, base: &mut Base, net: &mut Network) {
        let Some(fetch) = self.check_audit_fetch(number, base, net) else { return };
        let AuditFetch { origin, ref audit, scanned: after, lead, .. } = fetch;
        // The source measures from the arrival of the fetch. The events that the margin adds are skipped by their age.
        let margin = transit_margin(fetch.margin, origin.0, net);
        let sent_at = (after.is_unset() && origin.0 != net.cx.identity.id).then_some(net.cx.now);
        self.fetches.entry(number).and_modify(|it| (it.margin, it.sent_at) = (margin, sent_at));
        let (since, filter) =
            (audit.age(&net.cx) + lead.unwrap_or_default() + margin, fetch.filter().requested.clone());
        base.send_fetch(self, FilteredFetch { origin, number, after, since, filter }, net);
    }

    /// Handles a message of the response to an audit's fetch.
    fn on_audit_response(&mut self, part: &FetchResponse, base: &mut Base, net: &mut Network) {
        let number = part.fetch_id.number;
        let Some(fetch) = self.fetches.get_mut(&number) else { return };
        if let Some(waited) = fetch.sent_at.take().map(|at| net.cx.now.since(at)).filter(|it| *it > fetch.margin) {
            // The fetch may have arrived so late that the response begins after the start of the outage.
            fetch.margin = 2 * waited;
            return self.repeat_audit_fetch(number, base, net);
        }
        let is_recent = fetch.lead.is_none_or(|lead| part.age <= fetch.audit.age(&net.cx) + lead);
        // A fetch from the resumed position would overlook a loss during the outage that precedes it.
        let is_loss = part.status == FetchStatus::Gap && is_recent;
        if part.downtime().is_some() || self.findings.contains_key(&(fetch.origin, number)) {
            return;
        } else if part.previous > fetch.scanned {
            return self.repeat_audit_fetch(number, base, net);
        } else if let Some(at) = fetch.resumed_at.take_if(|at| *at < part.at && !is_loss)
            && (fetch.origin.1 == Stream::Durable || is_same_run(at, part.at))
        {
            fetch.after = at;
            fetch.scanned = at;
            fetch.lead = None;
            return self.repeat_audit_fetch(number, base, net);
        }
        (fetch.scanned, fetch.deadline) = (part.at, net.cx.now + AUDIT_TIMEOUT);
        let event = Event::from_bytes(part.event.clone(), &net.cx.config.limits).ok();
        let event = event.filter(|event| !net.interest.leaves.is_barred_from(fetch.audit.leaf, event));
        let is_match = event.filter(|_| !fetch.received.contains(&part.at)).is_some_and(|event| match &fetch.narrow {
            Some(narrow) => narrow.accepts(part.at, &event, part.age, net.cx.now),
            None => fetch.audit.filter.may_match(&event),
        });
        let gap = gap_of(fetch.origin.0, [part.previous, part.at], part.lost);
        let lost = [gap.after, gap.until].map(Position::from);
        match part.status {
            FetchStatus::Gap if is_loss && fetch.audit.concerns(fetch.origin.0, lost, base.journal, net) => {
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
            FetchStatus::CaughtUp if loss_during(&self.fetches[&number], base, net).is_some() => {
                self.report_missed(number, None, base, net)
            }
            FetchStatus::CaughtUp => self.report_nothing(number, base.pacer, net),
        }
    }

    /// Replaces a fetch with one that continues after the position reached.
    pub(crate) fn repeat_audit_fetch(&mut self, number: u64, base: &mut Base, net: &mut Network) {
        if let Some(fetch) = self.fetches.get(&number).cloned() {
            let next = self.register_audit_fetch(fetch, base.readers);
            self.close_audit_fetch(number, base.pacer, net);
            self.send_audit_fetch(next, base, net);
        }
    }

    /// Asks whether a fetch is still being answered.
    pub(crate) fn on_audit_due(&mut self, number: u64, base: &mut Base, net: &mut Network) {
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
    pub(super) fn report_missed(&mut self, number: u64, first: Option<Position>, base: &mut Base, net: &mut Network) {
        let Some(fetch) = self.fetches.get(&number) else { return };
        let (&AuditFetch { origin, after, lost_until, .. }, loss) = (fetch, loss_during(fetch, base, net));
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
                Position::start_of(cursor.prompt().incarnation.saturating_add(1))
            }
            _ => base.sources.head(origin),
        };
        let age = net.cx.now.since(requested_at);
        let until = until.max(first.unwrap_or_default()).max(lost_until).max(loss.unwrap_or_default());
        let missed = Missed { source: origin.0, after, until, first, age };
        let signal = match fetch.narrow {
            Some(_) => Signal::NarrowMissed(missed),
            None => Signal::Missed(missed, scope::of_finding(leaf, origin, missed, base, net).map(Arc::new)),
        };
        if first.is_none() {
            state_bound(leaf, origin, base.journal, net);
        } else if let Some(progress) = self.latest.get_mut(&(leaf, origin.1)) {
            progress.found_at.entry(origin.0).or_insert(net.cx.now);
        }
        base.pacer.send_signal(leaf, (leaf, origin.1), signal, net);
        base.readers.cancel_fetch(origin, number, base.sources, base.pacer, net);
        self.close_audit_fetch(number, base.pacer, net);
    }

    /// Ends a fetch without a finding. Only a leaf that checks its stored filters waits for that.
    fn report_nothing(&mut self, number: u64, pacer: &mut Pacer, net: &mut Network) {
        if let Some(AuditFetch { audit, origin: (source, _), .. }) =
            self.fetches.get(&number).filter(|it| it.is_clearance())
        {
            pacer.send_signal(audit.leaf, (audit.leaf, Stream::Reliable), Signal::Cleared(*source), net);
        }
        self.close_audit_fetch(number, pacer, net);
    }

    fn close_audit_fetch(&mut self, number: u64, pacer: &mut Pacer, net: &mut Network) {
        net.cx.timers.set(Timer::CheckAudit(number), None);
        let Some(AuditFetch { audit, origin, .. }) = self.fetches.remove(&number) else { return };
        self.findings.remove(&(origin, number));
        self.count_down(audit.leaf, origin.1, pacer, net);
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

/// The end of the gaps that this broker has had in a fetch's stream since the leaf's outage began, if they concern it.
fn loss_during(fetch: &AuditFetch, base: &Base, net: &Network) -> Option<Position> {
    let (cursor, start) = (base.readers.cursors().get(&fetch.origin)?, fetch.audit.start());
    let concerns = |after, until| fetch.audit.concerns(fetch.origin.0, [after, until], base.journal, net);
    let is_given_up =
        || cursor.is_given_up_since(start) && !fetch.audit.reports_delays && concerns(cursor.offset(), Missed::NO_END);
    let lost = cursor.lost_since(start).filter(|until| concerns(Position::default(), *until));
    lost.or_else(|| is_given_up().then_some(Missed::NO_END))
}
