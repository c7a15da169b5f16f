//! Stores, counts and reports gaps. [`report`] is the only function that does so.
//!
//! 1. A **loss** is a fact, and stays. A **delay** is a state: its reader waits for an unreachable source, and the
//!    dispatcher ends it when that reader has caught up. Both reach a client as a gap, but that of a delay has no end.
//!    A delay that becomes a loss is followed by a second gap.
//! 2. A gap counts only if it has an audience. The broker's own subsystems get their gaps, but are no audience.
//! 3. The outage of a source counts once, however many readers it delays.
//! 4. The [bound](super::roster) of a source keeps its gaps from the readers whose filters cannot match its events.

use crate::context::{Context, Crossing, Received, Receiver, Waiter};
use crate::envelope::{Origin, Stream, bookmark_source, is_bookmark};
use crate::journal::{DelayChange, GapFilter, Journal, LogRecord, OnCommit, PartialOutage, is_table};
use crate::output::Output;
use crate::{ClientId, Gap};
use enroute_covering::{filter_covers, filter_overlaps};
use enroute_filter::Filter;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// The reason for a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The events will never arrive.
    Loss,
    /// The source of this stream has been unreachable for so long that the operator should know.
    Outage(Stream),
    /// A replay cannot read the source at the moment, or a client has been disconnected.
    Absence,
    /// The log has this gap, which was counted when it was stored.
    Stored,
}

impl Cause {
    /// The cause of a gap that lacks an end only if its source has been given up.
    pub(crate) fn of(gap: Gap, stream: Stream) -> Cause {
        if gap.is_unreachable() { Cause::Outage(stream) } else { Cause::Loss }
    }
}

/// The durable subscriptions for which a gap is stored.
#[derive(Debug)]
pub(crate) enum Subscriptions {
    /// All of them, including later ones that start before it. Consumers read it from the log.
    All,
    Named(Vec<Arc<str>>),
}

/// The readers that may have wanted the events of a gap.
#[derive(Default)]
pub(crate) struct Audience<'a> {
    pub(crate) receivers: BTreeSet<Receiver>,
    /// The move of the replay that has this gap, which a subsystem gets with it.
    pub(crate) crossing: Option<Crossing>,
    pub(crate) stored: Option<(Subscriptions, &'a mut Journal)>,
    /// Whether it includes stored sessions, which MQTT cannot notify.
    pub(crate) has_sessions: bool,
    /// Whether it includes readers that learn of the gap in another way.
    pub(crate) has_others: bool,
}

impl Audience<'_> {
    pub(crate) fn of(clients: impl IntoIterator<Item = ClientId>) -> Self {
        let mut audience = Audience::default();
        audience.add(clients);
        audience
    }

    pub(crate) fn only(receiver: Receiver) -> Self {
        Audience { receivers: [receiver].into(), ..Audience::default() }
    }

    pub(crate) fn add(&mut self, clients: impl IntoIterator<Item = ClientId>) {
        self.receivers.extend(clients.into_iter().map(Receiver::of));
    }

    pub(crate) fn has_all_subscriptions(&self) -> bool {
        matches!(self.stored, Some((Subscriptions::All, _)))
    }

    fn waiters(&self) -> Vec<Waiter> {
        let mut waiters: Vec<_> = self.receivers.iter().filter_map(|it| it.client()).map(Waiter::Client).collect();
        match &self.stored {
            Some((Subscriptions::All, _)) => waiters.push(Waiter::Stored),
            Some((Subscriptions::Named(names), _)) => waiters.extend(names.iter().cloned().map(Waiter::Subscription)),
            None => {}
        }
        waiters.extend(self.has_sessions.then_some(Waiter::Stored));
        waiters
    }
}

/// Selects the readers that get the delay or the loss of an absent source, which may be reported more than once.
pub(crate) struct OutageSelection {
    gap: Gap,
    events: GapFilter,
    /// The readers that overlap this filter have the gap already.
    reported: Option<Arc<Filter>>,
}

impl OutageSelection {
    pub(crate) fn new(gap: Gap, reported: Option<Arc<Filter>>, journal: &Journal) -> OutageSelection {
        OutageSelection { gap, events: journal.gap_filter(gap), reported }
    }

    pub(crate) fn wants(&self, reader: &Filter) -> bool {
        self.events.concerns(reader) && !self.reported.as_ref().is_some_and(|it| filter_overlaps(it, reader))
    }

    /// Whether all readers that the gap concerns have it already.
    pub(crate) fn is_empty(&self) -> bool {
        self.reported.as_ref().is_some_and(|reported| match &self.events.0 {
            Some(events) => filter_covers(reported, events),
            None => **reported == Filter::always(),
        })
    }

    fn outage(&self, is_lost: bool) -> PartialOutage {
        let filter = self.events.0.clone().unwrap_or_else(|| Arc::new(Filter::always()));
        PartialOutage { after: self.gap.after.into(), filter, is_lost }
    }

    /// Records that only the selected durable subscriptions have the gap, so that a restart continues their delay
    /// instead of repeating the gap.
    pub(crate) fn record(self, stream: Stream, journal: &mut Journal, cx: &mut Context) {
        let is_partial = self.events.0.is_some() || self.reported.is_some();
        if is_partial && !self.is_empty() && !journal.ledger().subscriptions.is_empty() {
            let origin = (self.gap.after.origin, stream);
            journal.set_partial_outage(origin, Some(self.outage(false)), cx);
            cx.begin_delay(Waiter::Selected, origin, self.gap.after.into());
        }
    }

    /// Records that the selected readers have had the loss.
    pub(crate) fn record_loss(self, stream: Stream, journal: &mut Journal, cx: &mut Context) {
        if !self.is_empty() {
            journal.set_partial_outage((self.gap.after.origin, stream), Some(self.outage(true)), cx);
        }
    }
}

/// Stores a gap, counts it, and notifies its audience. The gap names the source and the range.
pub(crate) fn report(gap: Gap, cause: Cause, audience: Audience, cx: &mut Context) {
    // A client would take a loss without an end for a delay.
    let gap = if cause == Cause::Loss && gap.is_unreachable() { Gap::dismissed(gap.after) } else { gap };
    let (source, waiters) = (gap.until.origin, audience.waiters());
    let delayed = match cause {
        Cause::Loss => None,
        Cause::Outage(stream) => Some(stream),
        Cause::Absence | Cause::Stored => gap.is_unreachable().then_some(Stream::Durable),
    };
    match cause {
        _ if waiters.is_empty() && !audience.has_others => {}
        Cause::Loss => {
            cx.counters.gaps += 1;
            let named = if is_bookmark(gap.after.into()) { bookmark_source(source) } else { source };
            cx.delays.note_loss(named, cx.now);
        }
        Cause::Outage(stream) => {
            if let Entry::Vacant(entry) = cx.delays.outages.entry((source, stream)) {
                entry.insert(cx.now);
                cx.counters.gaps += 1;
                cx.counters_ext.source_outages += 1;
            }
        }
        Cause::Absence | Cause::Stored => {}
    }
    if let Some(stream) = delayed {
        for waiter in waiters {
            cx.begin_delay(waiter, (source, stream), gap.after.into());
        }
    }
    for receiver in audience.receivers {
        match receiver {
            Receiver::Client(client) => {
                let gap = if gap.is_dismissed() { cx.delays.end_in_loss(client, gap.after) } else { gap };
                cx.out.push(Output::Gap { client, gap })
            }
            Receiver::Internal(subsystem) => cx.queues.push(subsystem, Received::Gap(gap, audience.crossing)),
        }
    }
    if let Some((subscriptions, journal)) = audience.stored {
        store(gap, delayed, subscriptions, journal, cx);
    }
}

fn store(gap: Gap, delayed: Option<Stream>, subscriptions: Subscriptions, journal: &mut Journal, cx: &mut Context) {
    match subscriptions {
        Subscriptions::All => {
            if let Some(stream) = delayed {
                journal.record_delay((gap.until.origin, stream), DelayChange::Begun, cx);
            }
            journal.append(&LogRecord::GapForAll(gap), None, OnCommit::Gap(gap), cx);
        }
        // A table counts only losses. After a restart, its backfill reports a delay again.
        Subscriptions::Named(names) => {
            for name in names.into_iter().filter(|name| delayed.is_none() || !is_table(name)) {
                journal.append(&LogRecord::GapForOne { name, gap }, None, OnCommit::Nothing, cx);
            }
        }
    }
}

/// Handles a sign that a source has returned. If its events were reported as lost, a check notices when they have arrived.
pub(crate) fn review_loss(origin: Origin, journal: &Journal, cx: &mut Context) {
    if let Some(lost) = journal.partial_outage(origin).filter(|it| it.is_lost)
        && !cx.delays.is_open(&Waiter::Selected, origin)
    {
        cx.begin_delay(Waiter::Selected, origin, lost.after);
    }
}
