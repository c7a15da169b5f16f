//! Puts a few deliveries straight into the inbox of a session in this process, which costs less than waking its task.

use super::replies::{QueuedFrame, ReplyQueue};
use super::{Receipts, State};
use crate::queues::backlog::Backlog;
use crate::queues::frame_queue::CHUNK_BYTES;
use enroute_client_core::in_process::DirectInbox;
use enroute_wire::{Goodbye, ServerFrame, ShortText};
use std::task::Waker;

const MAX_DELIVERIES: usize = 4;
/// The event of a durable delivery is copied, so a larger one is left to the session's task.
const MAX_COPIED_BYTES: usize = 4 << 10;

/// Passes on a single receipt for which no task waits. Returns false if it has to be queued.
pub(super) fn try_answer(state: &State, Receipts { first, count, receipt }: Receipts) -> bool {
    let is_next = count == 1 && state.writer.is_some() && state.replies.len() == 0;
    is_next && state.inbox.as_ref().is_some_and(|inbox| inbox.push_receipt(first, receipt))
}

/// Returns false if the session's task has to be woken. The caller holds the outbox's lock, so that task cannot take
/// later deliveries first.
pub(super) fn try_deliver(state: &mut State) -> bool {
    if !is_possible(state) {
        return false;
    }
    let shared = state.take_shared(0);
    let is_passed = pass_durable(state, |_| true);
    state.inbox.as_ref().expect("direct delivery is possible").push(shared);
    is_passed
}

/// Precedes a take by the session's task. It finds the room in the inbox, and passes on the next shareable
/// deliveries, so that all their recipients share one copy of each event.
pub(super) fn prepare_take(state: &mut State, task: &Waker) {
    let Some(inbox) = &state.inbox else { return };
    // The deliveries that have credit precede a goodbye.
    state.room = if state.deliveries.finished { usize::MAX } else { inbox.room(Some(task)) };
    pass_durable(state, ReplyQueue::is_at_shareable_delivery);
}

/// Passes on the oldest replies while they are durable deliveries and `is_next` holds. Returns false after an error.
fn pass_durable(state: &mut State, is_next: fn(&ReplyQueue) -> bool) -> bool {
    let Some(inbox) = &state.inbox else { return false };
    while is_next(&state.replies)
        && let Some(QueuedFrame { frame, untaken, .. }) = state.replies.pop_delivery()
    {
        state.delivered += 1;
        let pushed = match untaken {
            Some(untaken) => inbox.push_counted(frame, untaken),
            None => inbox.push_durable(frame),
        };
        if let Err(error) = pushed {
            // Acknowledging a later event would also acknowledge this one.
            state.replies = Default::default();
            state.deliveries.finish();
            state.goodbye = Some(Goodbye::Other(ShortText::clip(error.to_string())));
            return false;
        }
    }
    true
}

/// Whether the session's task waits, and would have nothing to do but pass on a few deliveries.
fn is_possible(state: &State) -> bool {
    let Backlog { shared, dropped, finished, .. } = &state.deliveries;
    let is_short_delivery = |queued: &QueuedFrame| match &queued.frame {
        ServerFrame::DurableDelivery { delivery, .. } => delivery.event.len() <= MAX_COPIED_BYTES,
        _ => false,
    };
    state.inbox.is_some()
        && state.writer.is_some()
        && !finished
        && !state.postponing.needs_writer()
        && *dropped == state.reported_drops
        && state.replies.len() + shared.len() <= MAX_DELIVERIES
        && shared.bytes() <= CHUNK_BYTES
        && shared.iter().all(DirectInbox::accepts)
        && state.replies.frames().all(is_short_delivery)
        && (shared.is_empty() || state.inbox.as_ref().is_some_and(|inbox| inbox.room(None) > 0))
}
