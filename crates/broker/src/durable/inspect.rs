//! Commands that read the log: peek, seek, and the redelivery or purge of dead letters.

use super::requests::Caller;
use super::scan::{Outcome, Scan};
use super::stores::{Incoming, Stores};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::Stream;

use crate::journal::{BackfillRange, Entry, Journal, LogRecord, OnCommit, Seek, Settings, before, size_of_names};
use crate::streams::readers::Readers;
use crate::{After, EventId, Gap, PeekedEvent, Position, Refusal, RejectionKind, Reply, StartPosition, Time};
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

const MAX_PEEKED_EVENTS: usize = 1_000;
const MAX_PEEKED_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Peek {
    caller: Caller,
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
    lost: Option<Position>,
    /// Whether the scan begins with the subscription's carried events.
    reads_bundles: bool,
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
#[derive(Clone, Debug)]
pub(super) enum Located {
    Create(Arc<Filter>, Settings),
    Seek { force: bool },
}

/// What becomes of dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Redeliver,
    Discard,
}

#[derive(Debug)]
pub(super) struct Redeliver {
    caller: Caller,
    fate: Fate,
    /// The last position of the scan.
    end: Position,
    events: u64,
    refusal: Option<Refusal>,
}

pub(super) fn check_outcome(outcome: Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::Complete => Ok(()),
        Outcome::Unreadable => {
            Err(RejectionKind::InUse.refusal("the broker cannot read its log at the moment; see its own log output"))
        }
    }
}

impl Peek {
    pub(super) fn scan(caller: Caller, limit: u32, journal: &Journal) -> Result<Scan<Peek>, Refusal> {
        let subscription = journal.check_durable(&caller.name)?;
        let is_empty = limit == 0 || subscription.waiting == 0 && !subscription.details.needs_count;
        // The status already counts the entries that wait for the disk, so the caller expects to find them.
        let end = journal.last_appended();
        let after = After::Position(if is_empty { end } else { subscription.cursor() });
        let (filter, limit) = (subscription.filter.clone(), (limit as usize).min(MAX_PEEKED_EVENTS));
        Ok(Scan { after, end, task: Peek { caller, filter, limit, events: Vec::new(), bytes: 0 } })
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns false if it needs no more entries.
    pub(super) fn visit(&mut self, entry: &Entry, journal: &Journal, cx: &Context) -> bool {
        let Some(subscription) = journal.ledger().subscriptions.get(&self.caller.name) else { return false };
        if let Some(event) = entry.event.as_ref().filter(|event| self.filter.matches(event))
            && let Some((id, age)) = subscription.offer(&self.caller.name, cx.identity.id, entry)
            && let age = age + journal.age_with_downtime(entry.at, entry.stored, cx)
            && !subscription.acked.has(entry.at)
            && !is_expired(event, age)
        {
            let mut peeked = PeekedEvent::new(id, age, event.unshared().as_bytes().clone());
            peeked.matched = journal.remaining_names(&self.caller.name, entry.at, &entry.record.matched()).to_vec();
            self.bytes += event.as_bytes().len() + size_of_names(&peeked.matched);
            self.events.push(peeked);
        }
        self.events.len() < self.limit && self.bytes < MAX_PEEKED_BYTES
    }

    pub(super) fn finish(self, outcome: Outcome, cx: &mut Context) {
        let Peek { caller, events, .. } = self;
        match check_outcome(outcome) {
            Ok(()) => cx.reply(caller.client, caller.request, Reply::Events(events)),
            Err(refusal) => cx.refuse(caller.client, caller.request, refusal),
        }
    }
}

impl Redeliver {
    pub(super) fn scan(caller: Caller, fate: Fate, journal: &Journal) -> Result<Scan<Redeliver>, Refusal> {
        let (details, end) = (&journal.check_durable(&caller.name)?.details, journal.last_appended());
        let after = After::Position(if details.dead_letters == 0 { end } else { details.redelivered_upto });
        Ok(Scan { after, end, task: Redeliver { caller, fate, end, events: 0, refusal: None } })
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns false if it needs no more entries.
    pub(super) fn visit(
        &mut self,
        entry: &Entry,
        stores: &mut Stores,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        let (Some((name, id, age)), Some(event)) = (entry.record.as_dead_letter(), &entry.event) else {
            return true;
        };
        let Some(subscription) = journal.ledger().subscriptions.get(&self.caller.name) else { return false };
        if *name != self.caller.name || entry.at <= subscription.details.redelivered_upto {
            return true;
        }
        let is_wanted = self.fate == Fate::Redeliver && subscription.filter.matches(event);
        if let Err(refusal) = journal.check_storage(event.as_bytes().len(), cx) {
            self.refusal = Some(refusal);
            return false;
        }
        let age = age + journal.age_with_downtime(entry.at, entry.stored, cx);
        let record = LogRecord::redelivered(name.clone(), id, age, entry.record.matched(), entry.at);
        if is_wanted {
            self.events += 1;
            journal.carry_unknown_age(id, entry.at, cx);
            stores.append_for(vec![name.clone()], &record, Incoming { id, age, event }, journal, cx);
        } else {
            self.events += u64::from(self.fate == Fate::Discard);
            cx.counters_ext.discarded += 1;
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
        true
    }

    /// The number of events that have been redelivered or discarded, unless some could not be.
    pub(super) fn finish(self, outcome: Outcome, journal: &mut Journal, cx: &mut Context) -> Result<u64, Refusal> {
        self.refusal.map_or_else(|| check_outcome(outcome), Err)?;
        let name = self.caller.name;
        let subscription = journal.ledger().subscriptions.get(&name);
        // The count still includes the dead letters that damage has taken, unless the scan has ended before new ones.
        let ended = subscription.filter(|it| it.weights.last_dead_letter.is_none_or(|last| last <= self.end));
        for _ in 0..ended.map_or(0, |it| it.details.dead_letters) {
            let id = cx.own_id(self.end);
            let record = LogRecord::Redelivered { name: name.clone(), id, age: Duration::ZERO, from: self.end };
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
        Ok(self.events)
    }
}

/// The cursor of a subscription, if it may have carried events.
fn carried_after(name: &str, journal: &Journal) -> Option<Position> {
    Some(journal.ledger().subscriptions.get(name)?.cursor()).filter(|cursor| *cursor < journal.evicted_upto())
}

impl Locate {
    pub(super) fn scan(
        caller: Caller,
        start: StartPosition,
        action: Located,
        journal: &Journal,
        cx: &Context,
    ) -> Result<Scan<Locate>, Refusal> {
        let end = journal.last_stored();
        let after = match start {
            StartPosition::End => After::Position(end),
            StartPosition::Ago(ago) => After::Ran(Time(0) + cx.uptime().since(Time(0)).saturating_sub(ago)),
            StartPosition::Start | StartPosition::Event(_) => After::Position(Position::default()),
            _ => return Err(RejectionKind::Unsupported.refusal("this broker does not know that start position")),
        };
        let reaches_bundles = |cursor: &Position| match after {
            After::Ran(since) => journal.ledger().bundles().any(|it| *cursor < it.last && since <= it.stored),
            After::Position(after) => after < journal.evicted_upto(),
        };
        let carried = carried_after(&caller.name, journal).filter(reaches_bundles);
        let task = Locate { caller, start, action, end, found: None, lost: None, reads_bundles: carried.is_some() };
        Ok(Scan { after: carried.map_or(after, After::Position), end, task })
    }

    pub(super) fn reads_bundles(&self) -> bool {
        self.reads_bundles
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn action(&self) -> Located {
        self.action.clone()
    }

    pub(super) fn note_lost(&mut self, upto: Position) {
        self.lost = Some(upto);
    }

    /// Returns false if it needs no more entries.
    pub(super) fn visit(&mut self, entry: &Entry, journal: &Journal, cx: &Context) -> bool {
        let age = journal.age_with_downtime(entry.at, entry.stored, cx);
        let wanted = match self.start {
            StartPosition::Event(wanted) => wanted,
            StartPosition::Ago(ago) if age > ago => return true,
            _ => {
                // The history around the carried events is gone.
                if self.reads_bundles {
                    self.lost = self.lost.or(Some(before(entry.at).min(journal.evicted_upto())));
                }
                self.found = Some(Found { at: entry.at, age, is_in_sequence: true });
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
        let subscription = journal.ledger().subscriptions.get(&self.caller.name);
        let is_from_backfill = matches!(entry.record, LogRecord::Backfilled { .. });
        let is_in_sequence = stream != Some(Stream::Durable)
            || subscription.is_none_or(|it| {
                it.offer(&self.caller.name, cx.identity.id, entry).is_some()
                    && (is_from_backfill || !it.is_backfilled(id))
            });
        if is_in_sequence || self.found.is_none() {
            self.found = Some(Found { at: entry.at, age: age + delay, is_in_sequence });
        }
        !is_in_sequence
    }

    /// The move to the position that was found, unless it would discard carried events after that.
    pub(super) fn seek(&self, readers: &Readers, journal: &Journal, cx: &Context) -> Result<Seek, Refusal> {
        let seek = self.choose_seek(readers, journal, cx)?;
        // A backfill replaces the copies from other brokers, which may have deleted such old events.
        if let Seek::Network { after, .. } = seek
            && journal.ledger().carried.after(after).iter().any(|bundle| bundle.has_remote_events)
        {
            return Err(RejectionKind::InUse.refusal(format_args!(
                "the durable subscription '{}' has events of other brokers that have waited for longer than the log \
                 keeps its history, and this seek could lose them; consume or purge its backlog first",
                self.caller.name
            )));
        }
        Ok(seek)
    }

    fn choose_seek(&self, readers: &Readers, journal: &Journal, cx: &Context) -> Result<Seek, Refusal> {
        let ledger = journal.ledger();
        let oldest = carried_after(&self.caller.name, journal).unwrap_or(ledger.evicted_upto);
        let after = self.found.map_or(self.end, |found| before(found.at)).max(oldest);
        let complete_after = ledger.subscriptions.get(&self.caller.name).and_then(|it| it.details.complete_after);
        let is_local = complete_after.is_some_and(|complete| complete <= after);
        let measured_at = cx.uptime().since(Time(0)) + ledger.downtime;
        let network = |since, event| Seek::Network { after, reach: BackfillRange { since, measured_at, after: event } };
        Ok(match (self.start, self.found) {
            (StartPosition::Start, _) => network(None, None),
            (StartPosition::Ago(_), _) if is_local && self.lost.is_none() => Seek::Local(after),
            (StartPosition::Ago(ago), _) => network(Some(ago), None),
            (StartPosition::Event(_), Some(found)) if is_local && found.is_in_sequence => Seek::Local(after),
            (StartPosition::Event(id), found) => {
                let is_remote = id.origin != cx.identity.id;
                // An existing subscription would have received the event by now, if it existed.
                let is_new = !ledger.subscriptions.contains_key(&self.caller.name);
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

    /// The gap for a damaged part that the scan has skipped, if that may have held events after the target.
    pub(super) fn skipped_gap(&self, journal: &Journal, cx: &Context) -> Option<Gap> {
        let may_follow_target = |lost: &Position| match self.start {
            StartPosition::Event(id) => {
                !journal.may_have_evicted(*lost) && (id.origin != cx.identity.id || Position::from(id) <= *lost)
            }
            StartPosition::Start => !journal.may_have_evicted(*lost),
            start => matches!(start, StartPosition::Ago(_)),
        };
        let until = cx.own_id(self.lost.filter(may_follow_target)?);
        Some(Gap { after: EventId { incarnation: 0, sequence: 0, ..until }, until })
    }
}
