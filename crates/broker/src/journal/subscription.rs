//! The stored state of one durable subscription, as a part of the [ledger](super::ledger).

use super::acked::AckedRanges;
use super::delays::is_recoverable;
use super::entry::{BackfillRange, Entry, Eviction, LogRecord, Seek, Settings};
use super::filter_table::FilterTable;
use super::span::Span;
use super::weights::{Weight, Weights};
use crate::envelope::Stream;
use crate::{BrokerId, EventId, Gap, Position, Time};
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most gaps that wait for a subscription's next consumer. Each absent site of a fleet can cause one. Beyond this
/// number, the oldest report of an unreachable source gives way, and without one a new gap is only counted.
pub(crate) const MAX_PENDING_GAPS: usize = 4_096;

/// A durable subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) filter: Arc<Filter>,
    /// The acknowledged ranges of the log.
    pub(crate) acked: AckedRanges,
    /// The size of the backlog. It may be too high, but never too low unless [`Details::needs_count`] is set.
    pub(crate) waiting: u64,
    /// The running time when the oldest event of the backlog was stored.
    pub(crate) oldest: Option<Time>,
    #[serde(skip)]
    pub(crate) details: Details,
    /// Counts all additions to the backlog in this incarnation.
    #[serde(skip)]
    pub(crate) added: Weight,
    /// Events of the backlog that are not on disk yet.
    #[serde(skip)]
    pub(crate) unstored: u64,
    /// The entry that last changed the filter or the settings.
    #[serde(skip)]
    pub(crate) defined_at: Position,
    /// An entry that is not before the last of its [pending gaps](Details::pending_gaps).
    #[serde(skip)]
    pub(crate) last_gap_at: Position,
    /// The part of the log that its consumers have to read.
    #[serde(skip)]
    pub(crate) span: Span,
    #[serde(skip)]
    pub(crate) weights: Weights,
    /// The named filters, if this is a filter set. `filter` then only covers them, and selects no events by itself.
    #[serde(skip)]
    pub(crate) set: Option<Box<FilterTable>>,
}

/// The state of a subscription that the extension of a checkpoint holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) settings: Settings,
    /// Whether the filter or cursor has changed since the backlog was counted. Delivery pauses until it is.
    pub(crate) needs_count: bool,
    /// The position after which this log has every matching event of other brokers, if that is known.
    pub(crate) complete_after: Option<Position>,
    /// Copies of other brokers' durable events up to here are ignored, because a backfill replaces them.
    refetched_upto: Position,
    /// The highest cursor before any seek. Redelivered dead letters up to here are not delivered again.
    finished_upto: Position,
    /// Set while a backfill runs.
    pub(crate) backfill: Option<BackfillRange>,
    /// The last event that the backfill has brought from each broker.
    pub(crate) backfilled: BTreeMap<BrokerId, Position>,
    /// The retired sources whose history the backfill has not got.
    #[serde(skip)]
    pub(crate) skipped_sources: BTreeSet<BrokerId>,
    /// Gaps that are reported to each new consumer, until one acknowledges a later event.
    pub(crate) pending_gaps: Vec<Gap>,
    pub(crate) gaps: u64,
    pub(crate) evicted: u64,
    pub(crate) dead_letters: u64,
    /// Dead letters up to here have been redelivered.
    pub(crate) redelivered_upto: Position,
}

impl Subscription {
    pub(super) fn new(filter: Arc<Filter>, at: Position) -> Subscription {
        let details = Details { complete_after: Some(at), redelivered_upto: at, ..Details::default() };
        let acked = AckedRanges::upto(at);
        let span = Span::default();
        Subscription {
            filter,
            acked,
            waiting: 0,
            oldest: None,
            details,
            added: Weight::default(),
            unstored: 0,
            defined_at: at,
            last_gap_at: Position::default(),
            span,
            weights: Weights::default(),
            set: None,
        }
    }

    /// The position up to which everything is acknowledged.
    pub(crate) fn cursor(&self) -> Position {
        self.acked.skip_acked(Position::default())
    }

    /// Adds an event to the backlog.
    pub(crate) fn add_to_backlog(&mut self, stored: Time, bytes: u64) {
        self.waiting += 1;
        self.weights.backlog.add(bytes);
        self.added.add(bytes);
        self.oldest.get_or_insert(stored);
    }

    pub(super) fn add_dead_letter(&mut self, at: Position, bytes: u64) {
        self.details.dead_letters += 1;
        self.weights.dead_letters.add(bytes);
        self.weights.last_dead_letter = Some(at);
    }

    pub(super) fn remove_dead_letters(&mut self, count: u64) {
        self.details.dead_letters = self.details.dead_letters.saturating_sub(count);
        self.weights.taken_dead_letters = self.weights.taken_dead_letters.min(self.details.dead_letters);
        self.shrink_weights();
    }

    /// The range of the log that has its backlog and its unread gaps, unless it has neither.
    pub(crate) fn backlog_range(&self, last_missing: Position) -> Option<(Position, Position)> {
        let cursor = self.cursor();
        self.span.after(cursor).filter(|_| self.waiting > 0 || self.details.needs_count || cursor < last_missing)
    }

    /// Notes the position of an event or a gap for this subscription.
    pub(super) fn extend_span(&mut self, at: Position) {
        self.span.include(at, self.cursor());
    }

    /// Whether the log is known to have no event and no gap for it. A migrated log does not record where gaps are.
    pub(super) fn has_nothing_to_read(&self, last_missing: Position) -> bool {
        let is_known = !self.details.needs_count && self.details.complete_after.is_some();
        is_known && self.waiting == 0 && last_missing <= self.cursor()
    }

    /// Whether it has neither a backlog nor a gap to report, so that a move to the end of the log discards nothing.
    pub(crate) fn is_drained(&self, last_missing: Position) -> bool {
        self.has_nothing_to_read(last_missing)
            && self.details.pending_gaps.is_empty()
            && self.details.backfill.is_none()
    }

    /// Whether a durable event of another broker comes, or has come, from a backfill instead of its stream.
    pub(crate) fn is_backfilled(&self, id: EventId) -> bool {
        let Details { backfill, backfilled, .. } = &self.details;
        backfill.is_some() || backfilled.get(&id.origin).is_some_and(|last| Position::from(id) <= *last)
    }

    /// The id of an entry's event, and its age when it was stored, if the entry is meant for this subscription. The
    /// caller still has to apply the filter.
    pub(crate) fn offer(&self, own_name: &str, broker: BrokerId, entry: &Entry) -> Option<(EventId, Duration)> {
        if self.set.is_some() {
            let message = entry.record.as_queued().filter(|it| *it.set == *own_name)?;
            // The set may have been narrowed since.
            return self.filter.matches(entry.event.as_ref()?).then_some((message.id, message.age));
        }
        let is_current = entry.at > self.details.refetched_upto;
        let is_for_us = |stream: &Option<Stream>, excluded: &[Arc<str>]| {
            (is_current || *stream != Some(Stream::Durable)) && !excluded.iter().any(|name| **name == *own_name)
        };
        match &entry.record {
            LogRecord::Published { .. } => {
                let Position { incarnation, number: sequence } = entry.at;
                Some((EventId { origin: broker, incarnation, sequence }, Duration::ZERO))
            }
            LogRecord::Received { id, stream, excluded } => {
                is_for_us(stream, excluded).then_some((*id, Duration::ZERO))
            }
            LogRecord::ReceivedLate { id, stream, excluded, age } => is_for_us(stream, excluded).then_some((*id, *age)),
            LogRecord::Backfilled { name, id, age } => (is_current && **name == *own_name).then_some((*id, *age)),
            LogRecord::Redelivered { name, id, age, .. } => {
                (entry.at > self.details.finished_upto && **name == *own_name).then_some((*id, *age))
            }
            _ => None,
        }
    }

    pub(super) fn acknowledge(&mut self, name: &str, range: (Position, Position), events: u64, next: Option<Time>) {
        self.acked.add(range);
        self.waiting = self.waiting.saturating_sub(events);
        self.shrink_weights();
        // Without `next`, the oldest event has not been read yet. The previous time is an upper bound of its age.
        self.oldest = next.or(self.oldest).filter(|_| self.waiting > 0);
        if range.0.max(self.last_gap_at) < range.1 {
            self.details.pending_gaps.retain(|gap| is_recoverable(name, *gap));
        }
    }

    pub(super) fn set_filter(&mut self, filter: &Filter, at: Position) {
        if *self.filter != *filter {
            self.filter = Arc::new(filter.clone());
            (self.details.needs_count, self.details.complete_after) = (true, Some(at));
            self.span = Span::upto(at);
        }
        self.defined_at = at;
    }

    pub(super) fn seek(&mut self, seek: &Seek, at: Position) {
        self.details.finished_upto = self.details.finished_upto.max(self.cursor());
        self.span = Span::upto(at);
        let details = &mut self.details;
        details.needs_count = *seek != Seek::End;
        match seek {
            Seek::End => {
                self.acked = AckedRanges::upto(at);
                self.waiting = 0;
                self.weights = Weights { backlog: Weight::default(), is_rough: false, ..self.weights };
                self.oldest = None;
                details.pending_gaps.clear();
                details.skipped_sources.clear();
                if details.backfill.take().is_some() {
                    details.complete_after = Some(at);
                }
            }
            Seek::Local(after) => self.acked = AckedRanges::upto(*after),
            Seek::Network { after, reach } => {
                self.acked = AckedRanges::upto(*after);
                (details.refetched_upto, details.complete_after) = (at, Some(at));
                details.backfill = Some(reach.clone());
                details.skipped_sources.clear();
                details.backfilled = reach.after.map(|id| (id.origin, id.into())).into_iter().collect();
            }
        }
    }

    pub(super) fn evict(&mut self, eviction: &Eviction) {
        self.waiting = self.waiting.saturating_sub(eviction.events + eviction.expired);
        self.oldest = self.oldest.filter(|_| self.waiting > 0);
        self.details.evicted += eviction.events;
        self.remove_dead_letters(eviction.dead_letters);
        if let Some(gap) = eviction.gap {
            self.add_gap(gap);
        }
    }

    pub(super) fn add_gap(&mut self, gap: Gap) {
        let Details { gaps, pending_gaps, .. } = &mut self.details;
        *gaps += 1;
        // A delay ends, and the loss of a dismissed source may be withdrawn, so neither joins an earlier loss.
        let is_final = !gap.is_unreachable() && !gap.is_dismissed();
        if let Some(last) = pending_gaps.last_mut().filter(|last| is_final && last.until == gap.after) {
            last.until = gap.until;
        } else if pending_gaps.len() < MAX_PENDING_GAPS {
            pending_gaps.push(gap);
        } else if let Some(oldest) = pending_gaps.iter().position(|it| it.is_unreachable()) {
            pending_gaps.remove(oldest);
            pending_gaps.push(gap);
        }
    }
}
