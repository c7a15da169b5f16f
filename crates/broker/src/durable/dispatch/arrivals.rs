//! Offers the events that arrive to the subscriptions, sets and sessions, and stores them for those that want them.

use super::Durables;
use crate::common::Batch;
use crate::context::Context;
use crate::durable::schedule::{DISK_RETRY_DELAY, Task};
use crate::durable::sessions::Body;
use crate::durable::sets::{SetClock, append_cutoff};
use crate::durable::stores::{Incoming, stores};
use crate::envelope::Stream;
use crate::journal::{Journal, LogRecord};
use crate::overlay::subscribers::ANY_TIME;
use crate::{EventId, Gap, SubscriptionTrace, Time, Verdict};
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// The most stored sessions that a trace names.
const MAX_TRACED_SESSIONS: usize = 1_000;

/// An event that is offered to the durable subscriptions and the stored sessions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) id: EventId,
    /// The stream in which a cursor tracks it, if any.
    pub(crate) stream: Option<Stream>,
    pub(crate) is_reliable: bool,
    pub(crate) event: &'a Event,
    /// The latest possible time of publication. Subscriptions that were created later do not get it.
    pub(crate) latest: Time,
    /// The least age of the event. Unlike `latest`, it can reach back before the broker's start.
    pub(crate) least_age: Duration,
    /// The age that counts towards its time to live.
    pub(crate) age: Duration,
}

impl Durables {
    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        self.sessions.match_batch(batch);
        self.subscriptions.match_batch(batch);
        self.sets.match_batch(batch);
    }

    /// Stores an incoming event for the matching durable subscriptions and sessions, and returns their number.
    pub(crate) fn store_for_durable(
        &mut self,
        Arrival { id, stream, is_reliable, event, latest, least_age, age }: Arrival,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> usize {
        let is_durable = stream == Some(Stream::Durable);
        let mut sessions = self.sessions.audience(event, is_durable, latest, journal);
        self.sessions.exclude_heirs(id, &mut sessions, cx.now);
        let body = Body { id, event: event.clone(), stored: cx.uptime(), age, is_durable };
        self.sessions.pass(&sessions.passing, None, &body, journal, cx);
        let mut in_memory = sessions.passing.len();
        if !journal.is_logging() {
            in_memory += sessions.queued.len();
            self.sessions.enqueue(&std::mem::take(&mut sessions.queued), None, &body, journal, cx);
        }
        let matching = self.subscriptions.matches(event);
        let is_excluded = |name: &Arc<str>| {
            let subscription = journal.ledger().subscriptions.get(name);
            self.subscriptions.created_at(name).is_some_and(|created| created > latest)
                && !(is_durable && self.subscriptions.is_in_history(name, age, journal, cx))
                || stream == Some(Stream::Durable)
                    && subscription.is_some_and(|it| self.backfills.has_passed(name, it, id))
        };
        let (mut excluded, names): (Vec<_>, Vec<_>) = matching.into_iter().partition(is_excluded);
        if is_durable {
            self.backfills.owe(id, &excluded, cx.now);
        }
        let cutoff = SetClock::read(cx).latest_publish_time(latest, least_age, cx);
        let mut hits = self.sets.matches(event, cutoff);
        excluded.extend(hits.extract_if(.., |hit| hit.names.is_empty()).map(|hit| hit.set));
        if names.is_empty() && hits.is_empty() && sessions.queued.is_empty() {
            return in_memory;
        }
        if is_durable {
            self.backfills.exclude_open(&mut excluded, journal);
            self.backfills.exclude_overtakers(id, &mut excluded, journal);
        }
        excluded.append(&mut sessions.excluded);
        // A durable event is fetched from its source again after a restart, and is not accepted before there is room.
        let has_room = journal.check_storage(event.as_bytes().len(), cx).is_ok() && !journal.holds_back_sources();
        if !has_room && stream != Some(Stream::Durable) {
            cx.counters.lost_overflow += 1;
            match is_reliable {
                true => self.note_dropped_reliable(id, journal, cx),
                false => self.note_dropped(id, journal, cx),
            }
            if let Some(name) = sessions.queued.first() {
                self.sessions.losses.note_drop(name, sessions.queued.len() as u64, "the log has no room", cx);
            }
            return in_memory;
        }
        if journal.failure().is_some() {
            return in_memory;
        }
        self.report_dropped(journal, cx);
        let record = match age {
            Duration::ZERO => LogRecord::Received { id, stream, excluded },
            _ => LogRecord::ReceivedLate { id, stream, excluded, age },
        };
        let count = in_memory + names.len() + hits.len() + sessions.queued.len();
        append_cutoff(&hits, cutoff, journal, cx);
        let incoming = Incoming { id, age, event };
        stores!(self).append_for(names, &record, incoming, journal, cx);
        self.sessions.enqueue(&sessions.queued, Some(journal.last_appended()), &body, journal, cx);
        stores!(self).append_messages(&hits, incoming, journal, cx);
        count
    }

    /// Reports the first event of an origin that is dropped for lack of room. Later ones are reported together.
    pub(super) fn note_dropped(&mut self, id: EventId, journal: &mut Journal, cx: &mut Context) {
        if let Some(gap) = self.dropped.get_mut(&id.origin) {
            gap.until = id;
            return;
        }
        self.dropped.insert(id.origin, Gap { after: id, until: id });
        self.record_gap_for_all(
            Gap { after: EventId { sequence: id.sequence.saturating_sub(1), ..id }, until: id },
            journal,
            cx,
        );
        self.schedule.add(cx.now + DISK_RETRY_DELAY, Task::Dropped, cx);
    }

    /// The same for a reliable event. Its gap covers the rest of its run, because a crash would lose a later report.
    fn note_dropped_reliable(&mut self, id: EventId, journal: &mut Journal, cx: &mut Context) {
        if self.dropped_runs.insert(id.origin, id.incarnation) != Some(id.incarnation) {
            let after = EventId { sequence: id.sequence.saturating_sub(1), ..id };
            let until = EventId { incarnation: id.incarnation.saturating_add(1), sequence: 0, ..id };
            self.record_gap_for_all(Gap { after, until }, journal, cx);
            self.schedule.add(cx.now + DISK_RETRY_DELAY, Task::Dropped, cx);
        }
    }

    /// Stores a gap for the events that were dropped after the first one.
    pub(crate) fn report_dropped(&mut self, journal: &mut Journal, cx: &mut Context) {
        self.dropped_runs.clear();
        for gap in std::mem::take(&mut self.dropped).into_values().filter(|gap| gap.after != gap.until) {
            self.record_gap_for_all(gap, journal, cx);
        }
    }

    /// The stored sessions that would get a best-effort event.
    pub(crate) fn trace_sessions(&mut self, event: &Event, journal: &Journal) -> Vec<SubscriptionTrace> {
        let audience = self.sessions.audience(event, false, ANY_TIME, journal);
        let names = audience.queued.iter().chain(&audience.passing).take(MAX_TRACED_SESSIONS);
        let verdict = Verdict { wants: true, ..Verdict::default() };
        names.map(|name| SubscriptionTrace { client: 0, name: name.to_string(), verdict: verdict.clone() }).collect()
    }

    /// The names of the durable subscriptions that match an event.
    pub(crate) fn matching_durable_names(&mut self, event: &Event) -> Vec<String> {
        let mut names = self.subscriptions.matches(event);
        names.extend(self.sets.matches(event, ANY_TIME).into_iter().map(|hit| hit.set));
        names.iter().map(ToString::to_string).collect()
    }
}
