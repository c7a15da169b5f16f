//! Filter sets: durable subscriptions with many named filters.
//!
//! 1. An event is matched once, when it is appended. Each set that it matches gets a **message**: a further entry with
//!    the event and the names. An edit therefore applies from its position in the log, and never changes the backlog.
//! 2. A long list of names is split over several messages.
//! 3. The backlog of a set consists of its messages. They are delivered like the events of any subscription, but a
//!    retry can have fewer names, and retention [carries](super::carrying) them.
//! 4. No other event and no edit comes between an event and its messages. A crash can therefore cut off only those of
//!    the last event, and [recovery] appends them.
//! 5. A delayed event skips the filters that the [clock] shows to be newer.

mod clock;
mod commands;
mod index;
mod outline;
mod recovery;

pub(super) use clock::SetClock;
pub(super) use commands::{Edited, check_batch, check_existing};
pub(super) use index::{FilterSets, Hit};
pub(super) use recovery::{CutOff, LastEvent};

use super::schedule::{Schedule, Task};
use crate::context::Context;
use crate::journal::{Journal, LogRecord, MAX_MESSAGE_NAMES, OnCommit, SetMessage, Stage};
use crate::overlay::interest::Network;
use crate::{EventId, Time};
use enroute_filter::Event;
use index::Member;
use std::sync::Arc;
use std::time::Duration;

/// The bytes of names in one message. A larger event has as many as its own size, which limits the cost of its copies.
const MESSAGE_NAME_BYTES: usize = 64 << 10;
/// The pause between two steps of freeing a deleted set.
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// The number of leading names that fit into some bytes.
fn fitting(names: &[Arc<str>], max_bytes: usize) -> usize {
    let mut bytes = 0;
    let overflows = |name: &Arc<str>| {
        bytes += name.len();
        bytes > max_bytes
    };
    names.iter().position(overflows).unwrap_or(names.len())
}

/// Removes filters from the local interest.
fn withdraw(members: impl IntoIterator<Item = Member>, net: &mut Network) {
    let removed: Vec<_> = members.into_iter().map(|it| (it.id, it.filter)).collect();
    net.interest.replace_subscriptions(&[], &removed, &mut net.router, &mut net.cx);
}

/// Precedes an event that skips some filters of its sets, so that recovery skips them too.
pub(super) fn append_cutoff(hits: &[Hit], latest: Time, journal: &mut Journal, cx: &mut Context) {
    if hits.iter().any(|hit| hit.has_newer) {
        journal.append(&LogRecord::SetCutoff { clock: SetClock::read(cx).id, latest }, None, OnCommit::Nothing, cx);
    }
}

/// The messages for an event. `age` is its age when they are appended.
pub(super) fn messages(hits: &[Hit], id: EventId, age: Duration, event: &Event) -> Vec<SetMessage> {
    let mut messages = Vec::new();
    for Hit { set, names, .. } in hits {
        let mut rest = &names[..];
        while !rest.is_empty() {
            let part;
            (part, rest) =
                rest.split_at(fitting(rest, MESSAGE_NAME_BYTES.max(event.as_bytes().len())).min(MAX_MESSAGE_NAMES));
            let stage = Stage::New { has_more: !rest.is_empty() };
            messages.push(SetMessage { set: set.clone(), id, age, matched: part.into(), stage });
        }
    }
    messages
}

impl FilterSets {
    /// Stops matching the filters of a deleted subscription, if it was a set.
    pub(super) fn delete(&mut self, name: &str, schedule: &mut Schedule, net: &mut Network) {
        if self.delete_set(name) {
            self.free_deleted(schedule, net);
        }
    }

    /// Frees some filters of deleted sets, and schedules the next step.
    pub(super) fn free_deleted(&mut self, schedule: &mut Schedule, net: &mut Network) {
        let freed = self.free_some();
        if !freed.is_empty() {
            withdraw(freed, net);
            schedule.add(net.cx.now + STEP_PAUSE, Task::FreeSets, &mut net.cx);
        }
    }
}
