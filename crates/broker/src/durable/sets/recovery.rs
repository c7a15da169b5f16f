//! Restores the index of the sets, and the messages that a crash has cut off.

use super::SetClock;
use super::index::{FilterSets, Hit, Member};
use crate::common::PREFETCH_BATCH;
use crate::context::Context;
use crate::journal::{FilterTable, Journal, LogRecord, SetMessage, Stage};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::ANY_TIME;
use crate::{EventId, Position, Time};
use enroute_filter::Event;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// Follows the recovered entries, and finds the last event unless an edit has come after it.
#[derive(Default)]
pub(crate) struct LastEvent {
    progress: Option<Progress>,
    /// The time in the previous entry, if that is a [`LogRecord::SetCutoff`].
    cutoff: Option<Time>,
}

/// An event, and how far its messages are in the log.
struct Progress {
    at: Position,
    stored: Time,
    id: EventId,
    age: Duration,
    event: Event,
    cutoff: Time,
    /// The sets that need no further message.
    complete: Vec<Arc<str>>,
    begun: Vec<Begun>,
}

/// A set that has some of its messages.
struct Begun {
    set: Arc<str>,
    /// The last name in one of them.
    last: Arc<str>,
}

impl LastEvent {
    pub(crate) fn note(&mut self, at: Position, stored: Time, record: &LogRecord, event: Option<&Event>, cx: &Context) {
        let cutoff = self.cutoff.take().unwrap_or(ANY_TIME);
        let (id, age, complete) = match record {
            LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_) => {
                (cx.own_id(at), Duration::ZERO, Vec::new())
            }
            LogRecord::Received { id, excluded, .. } => (*id, Duration::ZERO, excluded.clone()),
            LogRecord::ReceivedLate { id, excluded, age, .. } => (*id, *age, excluded.clone()),
            LogRecord::SetMessage(message) => return self.note_message(message),
            LogRecord::SetEdited { .. } => {
                self.progress = None;
                return;
            }
            LogRecord::SetCutoff { clock, latest } => {
                self.cutoff = SetClock::read(cx).restore(*clock, *latest);
                return;
            }
            _ => return,
        };
        if let Some(event) = event.cloned() {
            self.progress = Some(Progress { at, stored, id, age, event, cutoff, complete, begun: Vec::new() });
        }
    }

    fn note_message(&mut self, SetMessage { set, matched, stage, .. }: &SetMessage) {
        let Some(Progress { complete, begun, .. }) = &mut self.progress else { return };
        match stage {
            Stage::New { has_more: true } => {
                begun.extend(matched.last().map(|name| Begun { set: set.clone(), last: name.clone() }))
            }
            Stage::New { has_more: false } => complete.push(set.clone()),
            Stage::DeadLettered | Stage::Redelivered { .. } => {}
        }
    }
}

/// The last event of the log, with the matches that have no message.
pub(crate) struct CutOff {
    pub(crate) id: EventId,
    pub(crate) age: Duration,
    pub(crate) event: Event,
    pub(crate) hits: Vec<Hit>,
}

impl FilterSets {
    /// Indexes the sets of the recovered ledger. Returns false if a filter is unreadable.
    pub(crate) fn index_recovered(&mut self, journal: &Journal, net: &mut Network) -> bool {
        let mut is_readable = true;
        for (name, subscription) in &journal.ledger().subscriptions {
            if let Some(table) = &subscription.set {
                is_readable &= index_table(self, name, table, net).is_some();
            }
        }
        is_readable
    }

    /// Finds the messages that the last event lacks.
    pub(crate) fn find_cut_off(&mut self, last: LastEvent, journal: &Journal, cx: &Context) -> Option<CutOff> {
        let Progress { at, stored, id, age, event, cutoff, complete, begun } = last.progress?;
        let mut hits = self.matches(&event, cutoff);
        hits.retain(|hit| !complete.contains(&hit.set));
        for hit in &mut hits {
            if let Some(Begun { last, .. }) = begun.iter().rfind(|it| it.set == hit.set) {
                hit.names.retain(|name| name > last);
            }
        }
        Some(CutOff { id, age: age + journal.age_with_downtime(at, stored, cx), event, hits })
    }
}

/// Adds a stored set to the index and to the local interest. Returns `None` if a filter is unreadable.
///
/// Both take about the same time, so a second thread fills the index. The result does not depend on their timing.
fn index_table(index: &mut FilterSets, set: &Arc<str>, table: &FilterTable, net: &mut Network) -> Option<()> {
    index.add_set(set, net.cx.config.leaf);
    let ids: Vec<_> = (0..table.len()).map(|_| net.cx.new_subscription_id()).collect();
    let clock = SetClock::read(&net.cx);
    let decode = move |((name, filter), id)| {
        let name = str::from_utf8(name).ok()?.into();
        let (filter, since) = clock.decode(filter)?;
        Some(Member { name, filter: filter.into(), id, since })
    };
    let (sender, batches) = mpsc::channel::<Vec<_>>();
    let fill_index = move || {
        let mut rows = table.rows().zip(ids).peekable();
        while rows.peek().is_some() {
            let members: Vec<Member> = rows.by_ref().take(PREFETCH_BATCH).map(decode).collect::<Option<_>>()?;
            sender.send(members.iter().map(|it| (it.id, it.filter.clone())).collect()).ok()?;
            index.prefetch(members.iter().map(|it| &*it.filter));
            for member in members {
                index.insert(set, member);
            }
        }
        Some(())
    };
    thread::scope(|scope| {
        let indexer = scope.spawn(fill_index);
        for added in batches {
            net.interest.prefetch(&added.iter().filter_map(|(_, it)| it.conjunctions().first()).collect::<Vec<_>>());
            net.interest.replace_subscriptions(&added, &[], &mut net.router, &mut net.cx);
        }
        indexer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
