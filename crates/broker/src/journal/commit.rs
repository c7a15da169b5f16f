//! The actions that wait until an entry is stored. The journal keeps them in order, and its caller runs them.

use super::Journal;
use super::sets::{Matched, size_of_names};
use super::span::Span;
use crate::context::Context;
use crate::envelope::{LostRange, Verdict};
use crate::{BrokerId, ClientId, EventId, Gap, Position, Reply, RequestId};
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// The action that follows when an entry is stored.
#[derive(Debug)]
pub(crate) enum OnCommit {
    /// Publishes a local event and sends its receipt.
    Publish(ClientId, RequestId, Event, Vec<Arc<str>>),
    /// Publishes a dead letter, or the event of a stored session, which have no receipts.
    DeadLetter(Event, Vec<Arc<str>>),
    /// Sends the receipt for a duplicate of an event that was published before.
    Receipt(ClientId, RequestId),
    /// Delivers an event, with its id and age, to the consumers of these subscriptions.
    Deliver(EventId, Duration, Event, Matched, Vec<Arc<str>>),
    /// Confirms a durable subscription once its filter has propagated.
    Confirm(ClientId, RequestId, Arc<Filter>),
    Reply(ClientId, RequestId, Reply),
    Gap(Gap),
    /// Starts the oldest scan that waits.
    Scan,
    /// Starts the deliveries to a consumer of a subscription.
    Admit(ClientId, Arc<str>),
    /// Answers another broker's lookup with this number and name.
    Lookup(BrokerId, u64, String),
    /// Begins the oldest response that waits for a fence.
    Respond,
    /// Sends the verdict on a trail to its reader, or to this leaf's proxy.
    Verdict(BrokerId, Box<Verdict>),
    /// Tells the proxy of a leaf how far this broker has stored that leaf's events.
    StoredAnswer(Box<StoredAnswer>),
    /// Tells this leaf's hub the position after which its archive is to continue.
    Rejoin(Position),
    /// Moves the durable stream to the record of a run or a branch, which may report a loss.
    Milestone(Option<LostRange>),
    /// Publishes the reliable events that wait for their marker.
    Marker,
    /// Passes the archive's next entry, whose event has this size, to its readers.
    Archived(usize),
    /// Lets the driver delete the log up to this position.
    Release(Position),
    Nothing,
}

/// See [`OnCommit::StoredAnswer`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredAnswer {
    pub(crate) proxy: BrokerId,
    pub(crate) leaf: BrokerId,
    pub(crate) prompt: Position,
    pub(crate) position: Position,
}

impl OnCommit {
    fn recipients(&self) -> &[Arc<str>] {
        match self {
            OnCommit::Publish(.., names) | OnCommit::DeadLetter(_, names) | OnCommit::Deliver(.., names) => names,
            _ => &[],
        }
    }

    /// The size, if this is for a message of a set.
    pub(super) fn match_bytes(&self) -> usize {
        if matches!(self, OnCommit::Deliver(.., matched, _) if !matched.is_empty()) { self.bytes() } else { 0 }
    }

    /// The size, if this is for one of this broker's own durable events.
    pub(super) fn published_bytes(&self) -> usize {
        if matches!(self, OnCommit::Publish(..) | OnCommit::DeadLetter(..)) { self.bytes() } else { 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            OnCommit::Publish(_, _, event, _) | OnCommit::DeadLetter(event, _) => event.as_bytes().len(),
            OnCommit::Deliver(_, _, event, matched, _) => event.as_bytes().len() + size_of_names(matched),
            OnCommit::Archived(bytes) => *bytes,
            OnCommit::Reply(.., reply) => reply_size(reply),
            _ => 0,
        }
    }
}

/// The approximate memory of a reply that waits for its fence.
fn reply_size(reply: &Reply) -> usize {
    const ITEM_OVERHEAD: usize = 256;
    match reply {
        Reply::Retained(page) => page.events.iter().map(|event| size_of_val(event) + event.len()).sum(),
        Reply::DurablePage(page) => page.subscriptions.iter().map(|it| ITEM_OVERHEAD + it.filter.len()).sum(),
        Reply::FilterPage(page) => ITEM_OVERHEAD * page.filters.len(),
        Reply::Matched { names, .. } => size_of_names(names),
        Reply::SessionPage(page) => page.sessions.iter().map(|it| ITEM_OVERHEAD * (1 + it.entries.len())).sum(),
        _ => 0,
    }
}

/// The result of an attempt to queue an action.
#[derive(Debug)]
pub(crate) enum Deferral {
    Queued,
    /// There is nothing to wait for, so the caller runs the action.
    Ready(OnCommit),
    /// The log has failed, so the caller abandons the action.
    Failed(OnCommit),
}

impl Journal {
    /// Queues an action until all appended entries are stored, and a fence if the broker needs one.
    pub(crate) fn queue_until_stored(&mut self, action: OnCommit, cx: &mut Context) -> Deferral {
        match self.queue_after_fence(action, cx) {
            Deferral::Ready(action) if !self.unstored.is_empty() => {
                self.unstored.push_back((self.last_appended(), action));
                Deferral::Queued
            }
            other => other,
        }
    }

    /// Commits the next entry up to a position that the driver has stored, and returns its action.
    pub(crate) fn commit_next(&mut self, upto: Position) -> Option<(Position, OnCommit)> {
        let (at, action) = self.unstored.pop_front_if(|(at, _)| *at <= upto)?;
        self.stored = at;
        self.unstored_bytes -= action.bytes();
        self.unstored_match_bytes -= action.match_bytes();
        self.unstored_published_bytes -= action.published_bytes();
        Some((at, action))
    }

    /// The local events that a commit up to a position will publish.
    pub(crate) fn unstored_publications(&self, upto: Position) -> impl Iterator<Item = &Event> {
        self.unstored.iter().take_while(move |(at, _)| *at <= upto).filter_map(|(_, action)| match action {
            OnCommit::Publish(_, _, event, _) | OnCommit::DeadLetter(event, _) => Some(event),
            _ => None,
        })
    }

    /// The subscriptions that get the event of the last entry when it is stored.
    pub(crate) fn last_recipients(&self) -> &[Arc<str>] {
        self.unstored.back().map_or(&[], |(_, action)| action.recipients())
    }

    /// The spans for a checkpoint, which also covers the events that are not stored yet.
    pub(super) fn spans_with_unstored(&mut self) -> Vec<Span> {
        for (at, action) in &self.unstored {
            for name in action.recipients() {
                if let Some(subscription) = self.ledger.subscriptions.get_mut(name) {
                    subscription.extend_span(*at);
                }
            }
        }
        self.ledger.subscriptions.values().map(|subscription| subscription.span).collect()
    }

    /// Marks the log as failed, and returns the actions whose entries will never be stored.
    pub(crate) fn fail(&mut self, reason: &str) -> impl Iterator<Item = OnCommit> + use<> {
        self.failed = Some(reason.into());
        self.unstored_bytes = 0;
        self.unstored_match_bytes = 0;
        self.unstored_published_bytes = 0;
        std::mem::take(&mut self.unstored).into_iter().map(|(_, action)| action)
    }

    /// Refuses the request that waits for an action, if there is one, because the log has failed.
    pub(crate) fn refuse_action(&self, action: &OnCommit, cx: &mut Context) {
        if let OnCommit::Publish(client, request, ..)
        | OnCommit::Receipt(client, request)
        | OnCommit::Confirm(client, request, _)
        | OnCommit::Reply(client, request, _) = *action
            && let Err(refusal) = self.check_log()
        {
            cx.refuse(client, request, refusal);
        }
    }
}
