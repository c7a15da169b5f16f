//! Commands that read the log: peek, seek and redelivery of dead letters.

use super::scan::{Outcome, Scan, Task};
use super::subscriptions::check_room_for;
use super::{Durables, Lower, ReadPurpose};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::journal::{
    BackfillRange, Entry, Journal, LogRecord, OnCommit, Seek, Settings, before, size_of_names,
};
use crate::streams::readers::Readers;
use crate::{
    After, ClientId, EventId, Gap, PeekedEvent, Position, Refusal, RejectionKind, Reply, ReplyExt, RequestId,
    StartPosition, Time,
};
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

const MAX_PEEKED_EVENTS: usize = 1_000;
const MAX_PEEKED_BYTES: usize = 1 << 20;
/// The most scans that run for clients at a time.
const MAX_SCANS: usize = 64;

/// The request that a scan answers.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) client: ClientId,
    pub(super) request: RequestId,
    /// The subscription.
    pub(super) name: Arc<str>,
}

#[derive(Debug)]
pub(super) struct Peek {
    pub(super) caller: Caller,
    /// The filter that the client was allowed to read.
    filter: Arc<Filter>,
    limit: usize,
    events: Vec<PeekedEvent>,
    bytes: usize,
}

/// The search for the position that a [`StartPosition`] names.
#[derive(Debug)]
pub(super) struct Locate {
    caller: Caller,
    start: StartPosition,
    action: Located,
    /// The last position of the scan.
    end: Position,
    found: Option<Found>,
    /// The end of the last range that the log did not have.
    pub(super) lost: Option<Position>,
}

/// The entry at a start position.
#[derive(Clone, Copy, Debug)]
struct Found {
    at: Position,
    /// The age of its event.
    age: Duration,
    /// Whether the subscription's later events of the same source follow it in the log. A backfill stores its copies
    /// apart from those of the stream, and only for one subscription.
    is_in_sequence: bool,
}

/// The command that needs a position.
#[derive(Debug)]
pub(super) enum Located {
    Create(Arc<Filter>, Settings),
    Seek { force: bool },
}

#[derive(Debug)]
pub(super) struct Redeliver {
    pub(super) caller: Caller,
    events: u64,
    refusal: Option<Refusal>,
}

fn check_outcome(outcome: Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::Complete => Ok(()),
        Outcome::Unreadable => {
            Err(RejectionKind::InUse.refusal("the broker cannot read its log at the moment; see its own log output"))
        }
    }
}

impl Durables {
    pub(super) fn visit_for_redelivery(
        &mut self,
        redeliver: &mut Redeliver,
        entry: &Entry,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        let (Some((name, id, age)), Some(event)) = (entry.record.as_dead_letter(), &entry.event) else {
            return true;
        };
        let Some(subscription) = journal.ledger().subscriptions.get(&redeliver.caller.name) else { return false };
        if *name != redeliver.caller.name || entry.at <= subscription.details.redelivered_upto {
            return true;
        }
        let is_wanted = subscription.filter.matches(event);
        if let Err(refusal) = journal.check_storage(event.as_bytes().len(), cx) {
            redeliver.refusal = Some(refusal);
            return false;
        }
        let age = age + journal.age_with_downtime(entry.at, entry.stored, cx);
        let record = LogRecord::redelivered(name.clone(), id, age, entry.record.matched(), entry.at);
        if is_wanted {
            redeliver.events += 1;
            self.append_for(vec![name.clone()], &record, (id, age), event, journal, cx);
        } else {
            cx.counters_ext.discarded += 1;
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
        true
    }

    fn start_scan(&mut self, after: After, task: Task, lower: &mut Lower, net: &mut Network) -> Result<(), Refusal> {
        let running = self.reads.values().filter(|read| matches!(read, ReadPurpose::Scan(_))).count();
        if running + self.waiting_scans.len() >= MAX_SCANS {
            return Err(Refusal::Limit {
                what: "commands that read the log at a time".into(),
                limit: MAX_SCANS as u64,
            });
        }
        if let Task::Locate(Locate { end, .. }) = task {
            self.continue_scan(Box::new(Scan { after, end, task }), lower, net);
        } else {
            // The status already counts the entries that wait for the disk, so the caller expects to find them.
            let end = lower.journal.last_appended();
            self.scan_when_stored(Scan { after, end, task }, lower, net);
        }
        Ok(())
    }

    pub(super) fn peek(
        &mut self,
        caller: Caller,
        limit: u32,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let subscription = lower.journal.check_durable(&caller.name)?;
        let is_empty = limit == 0 || subscription.waiting == 0 && !subscription.details.needs_count;
        let after = if is_empty { lower.journal.last_appended() } else { subscription.cursor() };
        let (filter, limit) = (subscription.filter.clone(), (limit as usize).min(MAX_PEEKED_EVENTS));
        self.start_scan(
            After::Position(after),
            Task::Peek(Peek { caller, filter, limit, events: Vec::new(), bytes: 0 }),
            lower,
            net,
        )
    }

    /// Finds a start position, and then creates or moves the subscription.
    pub(super) fn locate(
        &mut self,
        caller: Caller,
        start: StartPosition,
        action: Located,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let end = lower.journal.last_stored();
        let after = match start {
            StartPosition::End => After::Position(end),
            StartPosition::Ago(ago) => After::Ran(Time(0) + net.cx.uptime().since(Time(0)).saturating_sub(ago)),
            StartPosition::Start | StartPosition::Event(_) => After::Position(Position::default()),
            _ => return Err(RejectionKind::Unsupported.refusal("this broker does not know that start position")),
        };
        self.start_scan(after, Task::Locate(Locate { caller, start, action, end, found: None, lost: None }), lower, net)
    }

    pub(super) fn finish_locate(&mut self, locate: Locate, outcome: Outcome, lower: &mut Lower, net: &mut Network) {
        let Caller { client, request, .. } = locate.caller;
        if let Err(refusal) = check_outcome(outcome).and_then(|()| self.apply_located(locate, lower, net)) {
            lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
        }
    }

    fn apply_located(&mut self, locate: Locate, lower: &mut Lower, net: &mut Network) -> Result<(), Refusal> {
        let Caller { client, request, name } = locate.caller.clone();
        let seek = seek_for(&locate, lower.readers, lower.journal, &net.cx)?;
        check_room_for(&name, lower.journal, &net.cx)?;
        let action = match locate.action {
            Located::Create(filter, settings) => {
                if lower.journal.ledger().subscriptions.contains_key(&name) {
                    let message = format!("another client has just created the durable subscription '{name}'");
                    return Err(RejectionKind::AlreadyExists.refusal(message));
                }
                self.define(&name, &filter, settings, Some(seek), lower, net);
                OnCommit::Confirm(client, request, filter)
            }
            Located::Seek { force } => {
                let subscription = lower.journal.check_durable(&name)?;
                if subscription.set.is_some() && seek != Seek::End {
                    let message = format!("'{name}' is a filter set, which matches each event once and cannot go back");
                    return Err(RejectionKind::InvalidArgument.refusal(message));
                }
                let (filter, settings) = (subscription.filter.clone(), subscription.details.settings.clone());
                if !force && self.consumers.get(&name).is_some_and(|it| it.has_members()) {
                    let message = format!("the durable subscription '{name}' has consumers, which a seek would end");
                    return Err(RejectionKind::InUse.refusal(message));
                }
                self.end_consumers(&name, None, &mut net.cx);
                self.define(&name, &filter, settings, Some(seek), lower, net);
                OnCommit::Reply(client, request, Reply::Stored)
            }
        };
        // The scan has skipped a damaged part, which may have held events after the target.
        let may_follow_target = |lost: &Position| match locate.start {
            StartPosition::Event(id) => {
                !lower.journal.may_have_evicted(*lost)
                    && (id.origin != net.cx.identity.id || Position::from(id) <= *lost)
            }
            StartPosition::Start => !lower.journal.may_have_evicted(*lost),
            start => matches!(start, StartPosition::Ago(_)),
        };
        if let Some(lost) = locate.lost.filter(may_follow_target) {
            self.record_gap(
                &name,
                Gap {
                    after: EventId { incarnation: 0, sequence: 0, ..net.cx.own_id(lost) },
                    until: net.cx.own_id(lost),
                },
                lower.journal,
                &mut net.cx,
            );
        }
        self.when_counted(&name, action, lower, net);
        Ok(())
    }

    pub(super) fn redeliver_dead_letters(
        &mut self,
        caller: Caller,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let details = &lower.journal.check_durable(&caller.name)?.details;
        let after = if details.dead_letters == 0 { lower.journal.last_appended() } else { details.redelivered_upto };
        self.start_scan(
            After::Position(after),
            Task::Redeliver(Redeliver { caller, events: 0, refusal: None }),
            lower,
            net,
        )
    }

    pub(super) fn finish_redelivery(
        &mut self,
        Redeliver { caller, events, refusal }: Redeliver,
        outcome: Outcome,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        match refusal.map_or_else(|| check_outcome(outcome), Err) {
            Ok(()) => {
                self.when_stored(OnCommit::ReplyExt(caller.client, caller.request, ReplyExt::Count(events)), lower, net)
            }
            Err(refusal) => net.cx.refuse(caller.client, caller.request, refusal),
        }
    }
}

pub(super) fn finish_peek(Peek { caller, events, .. }: Peek, outcome: Outcome, cx: &mut Context) {
    match check_outcome(outcome) {
        Ok(()) => cx.reply_ext(caller.client, caller.request, ReplyExt::Events(events)),
        Err(refusal) => cx.refuse(caller.client, caller.request, refusal),
    }
}

pub(super) fn visit_for_peek(peek: &mut Peek, entry: &Entry, journal: &Journal, cx: &Context) -> bool {
    let Some(subscription) = journal.ledger().subscriptions.get(&peek.caller.name) else { return false };
    if let Some(event) = entry.event.as_ref().filter(|event| peek.filter.matches(event))
        && let Some((id, age)) = subscription.offer(&peek.caller.name, cx.identity.id, entry)
        && let age = age + journal.age_with_downtime(entry.at, entry.stored, cx)
        && !subscription.acked.has(entry.at)
        && !is_expired(event, age)
    {
        let mut peeked = PeekedEvent::new(id, age, event.unshared().as_bytes().clone());
        peeked.matched = entry.record.matched().to_vec();
        peek.bytes += event.as_bytes().len() + size_of_names(&peeked.matched);
        peek.events.push(peeked);
    }
    peek.events.len() < peek.limit && peek.bytes < MAX_PEEKED_BYTES
}

pub(super) fn visit_for_locate(locate: &mut Locate, entry: &Entry, journal: &Journal, cx: &Context) -> bool {
    let age = journal.age_with_downtime(entry.at, entry.stored, cx);
    let wanted = match locate.start {
        StartPosition::Event(wanted) => wanted,
        StartPosition::Ago(ago) if age > ago => return true,
        _ => {
            locate.found = Some(Found { at: entry.at, age, is_in_sequence: true });
            return false;
        }
    };
    let (id, stream, delay) = match &entry.record {
        LogRecord::Published { .. } => (cx.own_id(entry.at), None, Duration::ZERO),
        LogRecord::Received { id, stream, .. } => (*id, *stream, Duration::ZERO),
        LogRecord::ReceivedLate { id, stream, age, .. } => (*id, *stream, *age),
        LogRecord::Backfilled { id, age, .. } => (*id, Some(Stream::Durable), *age),
        _ => return true,
    };
    if id != wanted {
        return true;
    }
    // The log may have several copies. The best is the one that this subscription delivers.
    let subscription = journal.ledger().subscriptions.get(&locate.caller.name);
    let is_from_backfill = matches!(entry.record, LogRecord::Backfilled { .. });
    let is_in_sequence = stream != Some(Stream::Durable)
        || subscription.is_none_or(|it| {
            it.offer(&locate.caller.name, cx.identity.id, entry).is_some()
                && (is_from_backfill || !it.is_backfilled(id))
        });
    if is_in_sequence || locate.found.is_none() {
        locate.found = Some(Found { at: entry.at, age: age + delay, is_in_sequence });
    }
    !is_in_sequence
}

fn seek_for(locate: &Locate, readers: &Readers, journal: &Journal, cx: &Context) -> Result<Seek, Refusal> {
    let ledger = journal.ledger();
    let after = locate.found.map_or(locate.end, |found| before(found.at)).max(ledger.evicted_upto);
    let complete_after = ledger.subscriptions.get(&locate.caller.name).and_then(|it| it.details.complete_after);
    let is_local = complete_after.is_some_and(|complete| complete <= after);
    let measured_at = cx.uptime().since(Time(0)) + ledger.downtime;
    let network = |since, event| Seek::Network { after, reach: BackfillRange { since, measured_at, after: event } };
    Ok(match (locate.start, locate.found) {
        (StartPosition::Start, _) => network(None, None),
        (StartPosition::Ago(_), _) if is_local && locate.lost.is_none() => Seek::Local(after),
        (StartPosition::Ago(ago), _) => network(Some(ago), None),
        (StartPosition::Event(_), Some(found)) if is_local && found.is_in_sequence => Seek::Local(after),
        (StartPosition::Event(id), found) => {
            let is_remote = id.origin != cx.identity.id;
            // An existing subscription would have received the event by now, if it existed.
            let is_new = !ledger.subscriptions.contains_key(&locate.caller.name);
            let is_known_source = readers.offsets().any(|(origin, offset)| {
                origin == (id.origin, Stream::Durable) && (is_new || Position::from(id) <= offset)
            });
            if found.is_none() && !(is_remote && is_known_source) {
                let message =
                    format!("no log that this broker knows of has the event {id}; retention may have deleted it");
                return Err(RejectionKind::InvalidArgument.refusal(message));
            }
            let previous = EventId { sequence: id.sequence.saturating_sub(1), ..id };
            network(Some(found.map_or(Duration::ZERO, |found| found.age)), is_remote.then_some(previous))
        }
        _ => Seek::End,
    })
}
