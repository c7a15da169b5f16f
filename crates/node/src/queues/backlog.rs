//! The bounded event queue of a client or a link, and the policies for its overflow.

use crate::queues::frame_queue::{CHUNK_BYTES, Chunk, FrameQueue};
use crate::queues::shared_queue::{SharedQueue, encode_shared};
use bytes::BytesMut;
use enroute_client_core::SlowSubscriber;
use enroute_client_core::in_process::SharedDelivery;
use enroute_types::MatchedSubscriptions;
use enroute_wire::{WireError, keep_definitions};
use std::ops::AddAssign;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// The events queued for one receiver. Its owner wraps it in a lock to share it with the writer task.
pub(crate) struct Backlog {
    pub(crate) events: FrameQueue,
    /// A client's deliveries that are not encoded. All are newer than those in `events`.
    pub(crate) shared: SharedQueue,
    /// The events that the owner has moved out of `events`, and that still count as queued.
    moved: Amount,
    pub(crate) policy: SlowSubscriber,
    max_events: usize,
    /// The owner may change this limit at any time.
    pub(crate) max_bytes: usize,
    /// The events dropped because the queue was full, or because the receiver could not have decoded them.
    pub(crate) dropped: u64,
    /// Frames with the handle definitions of dropped deliveries. They must be written before the remaining events.
    pub(crate) definitions: BytesMut,
    /// The permits withheld from sources as backpressure, each with its deadline.
    permits: Vec<(Instant, OwnedSemaphorePermit)>,
    /// Whether the queue rejects new events.
    pub(crate) finished: bool,
}

/// A number of events, and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) events: usize,
    pub(crate) bytes: usize,
}

impl AddAssign for Amount {
    fn add_assign(&mut self, more: Amount) {
        self.events += more.events;
        self.bytes += more.bytes;
    }
}

/// The number and the size of the events that a queue can take without any need for action.
#[derive(Clone, Copy, Default)]
pub(crate) struct Room {
    pub(crate) events: usize,
    pub(crate) bytes: usize,
}

/// The result of queueing an event, and whether the writer must be woken.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Queued {
    pub(crate) outcome: PushOutcome,
    pub(crate) wake_up: WakeUp,
}

impl Queued {
    /// The result for an event that was not queued and needs no action.
    pub(crate) const NOTHING: Queued = Queued { outcome: PushOutcome::Done, wake_up: WakeUp::NotNeeded };
}

/// The action that queueing an event requires of the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushOutcome {
    /// None. The event is queued, or an event was dropped and counted.
    Done,
    /// Block the event's source. The event is queued unless the queue is at twice its limit.
    PushBack,
    /// As `PushBack`, but the queue is at 1.5 times its limit, so the rest of the source's batch should wait too.
    NearlyFull,
    /// The queue overflowed, and its receiver must be disconnected.
    Disconnect,
}

/// When to wake the queue's writer. The event loop does the waking, so that a batch becomes one write instead of one
/// for its first event and another for the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeUp {
    /// The writer has been woken already, or has nothing to do.
    NotNeeded,
    /// When the current batch is queued.
    AfterBatch,
    /// Now, because the queue is over half full and the rest of the batch could overflow it.
    Immediately,
}

impl Backlog {
    pub(crate) fn new(policy: SlowSubscriber, max_events: usize, max_bytes: usize) -> Backlog {
        Backlog {
            events: FrameQueue::default(),
            shared: SharedQueue::default(),
            moved: Amount::default(),
            policy,
            max_events,
            max_bytes,
            dropped: 0,
            definitions: BytesMut::new(),
            permits: Vec::new(),
            finished: false,
        }
    }

    /// Applies the policy to a new event of `size` bytes. An error is the result for an event that is not queued.
    #[inline(always)]
    fn admit(&mut self, size: usize) -> Result<PushOutcome, Queued> {
        Ok(match self.policy {
            _ if self.finished => return Err(self.drop_new()),
            _ if !self.exceeds(size, 2) => PushOutcome::Done,
            SlowSubscriber::DropOldest => {
                self.make_room(size);
                PushOutcome::Done
            }
            SlowSubscriber::DropNewest => return Err(self.drop_new()),
            SlowSubscriber::Disconnect => {
                self.dropped += 1;
                return Err(self.disconnect());
            }
            // Events that were in flight when their sources were blocked are still accepted, up to twice the limit.
            SlowSubscriber::PushBack if self.exceeds(size, 4) => {
                return Err(Queued { outcome: PushOutcome::PushBack, ..self.drop_new() });
            }
            SlowSubscriber::PushBack if self.exceeds(size, 3) => PushOutcome::NearlyFull,
            SlowSubscriber::PushBack => PushOutcome::PushBack,
        })
    }

    /// As [`Backlog::put`], for an event that the owner stores in `keep`. It counts as queued until
    /// [`Backlog::release_moved`].
    pub(crate) fn put_moved(&mut self, size: usize, keep: impl FnOnce()) -> Queued {
        let outcome = match self.admit(size) {
            Ok(outcome) => outcome,
            Err(rejected) => return rejected,
        };
        keep();
        self.add_moved(size);
        Queued { outcome, wake_up: WakeUp::NotNeeded }
    }

    /// Counts an event that the owner stores, whatever the limits are.
    pub(crate) fn add_moved(&mut self, size: usize) {
        self.moved += Amount { events: 1, bytes: size };
    }

    /// Queues the frame that `encode` appends, subject to the policy. `size` is its approximate length.
    pub(crate) fn put(&mut self, size: usize, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Queued {
        self.put_with(size, |backlog| backlog.events.push(size, encode))
    }

    /// As [`Backlog::put`], for an event that `push` adds to either part of the queue.
    #[inline(always)]
    pub(crate) fn put_with(&mut self, size: usize, push: impl FnOnce(&mut Backlog) -> Result<(), WireError>) -> Queued {
        let outcome = match self.admit(size) {
            Ok(outcome) => outcome,
            Err(rejected) => return rejected,
        };
        let first = self.events.frames() == 0 && self.shared.is_empty();
        let half_empty = self.is_half_empty();
        if let Err(error) = push(self) {
            tracing::error!(%error, "an event that cannot be encoded is dropped");
            return self.drop_new();
        }
        let wake_up = match (half_empty && !self.is_half_empty(), first) {
            (true, _) => WakeUp::Immediately,
            (false, true) => WakeUp::AfterBatch,
            (false, false) => WakeUp::NotNeeded,
        };
        Queued { outcome, wake_up }
    }

    /// Drops all events, because the receiver is too slow.
    pub(crate) fn disconnect(&mut self) -> Queued {
        self.dropped += self.queued().events as u64;
        self.close();
        Queued { outcome: PushOutcome::Disconnect, wake_up: WakeUp::AfterBatch }
    }

    /// Counts a new event as dropped.
    pub(crate) fn drop_new(&mut self) -> Queued {
        self.dropped += 1;
        Queued::NOTHING
    }

    /// Drops the oldest events until one of `size` bytes fits, and unblocks all sources.
    pub(crate) fn make_room(&mut self, size: usize) {
        while self.exceeds(size, 2) && self.drop_oldest() {
            self.dropped += 1;
        }
        self.unblock_sources();
    }

    pub(super) fn unblock_sources(&mut self) {
        self.permits.clear();
    }

    /// Drops the oldest event, but keeps its definitions. Returns false if there is none.
    pub(super) fn drop_oldest(&mut self) -> bool {
        if self.events.drop_oldest(|frame| keep_definitions(frame, &mut self.definitions)) {
            return true;
        }
        let Some(oldest) = self.shared.pop() else { return false };
        let mut frame = BytesMut::new();
        if matches!(&oldest.subscriptions, MatchedSubscriptions::Handles(handles) if !handles.definitions.is_empty())
            && encode_shared(&oldest, &mut frame).is_ok()
        {
            keep_definitions(&frame, &mut self.definitions);
        }
        true
    }

    /// The room until the queue is half full, or else until it is full. It is at most one write.
    pub(crate) fn room(&self) -> Room {
        let Amount { events, bytes } = self.queued();
        let divisor = if self.is_half_empty() { 2 } else { 1 };
        Room {
            events: (self.max_events / divisor).saturating_sub(events),
            bytes: (self.max_bytes / divisor).saturating_sub(bytes).min(CHUNK_BYTES),
        }
    }

    pub(super) fn max_events(&self) -> usize {
        self.max_events
    }

    /// Whether an event of `size` bytes would exceed the limits.
    pub(crate) fn is_full(&self, size: usize) -> bool {
        self.exceeds(size, 2)
    }

    /// Whether another event of `size` bytes would exceed `halves / 2` times the limits. An empty queue accepts any
    /// event.
    fn exceeds(&self, size: usize, halves: usize) -> bool {
        let Amount { events, bytes } = self.queued();
        events > 0
            && (2 * events >= self.max_events.saturating_mul(halves)
                || bytes.saturating_add(size) > self.max_bytes.saturating_mul(halves) / 2)
    }

    pub(crate) fn is_half_empty(&self) -> bool {
        let Amount { events, bytes } = self.queued();
        events * 2 <= self.max_events && bytes * 2 <= self.max_bytes
    }

    /// The number and the size of the events that count towards the limits.
    pub(crate) fn queued(&self) -> Amount {
        Amount {
            events: self.events.frames() + self.shared.len() + self.moved.events,
            bytes: self.events.bytes() + self.shared.bytes() + self.moved.bytes,
        }
    }

    /// Takes the oldest events for reordering. They count as queued until [`Backlog::release_moved`].
    pub(crate) fn move_out(&mut self) -> Option<Chunk> {
        let chunk = self.events.take(usize::MAX)?;
        self.moved += Amount { events: chunk.frames, bytes: chunk.bytes.len() };
        Some(chunk)
    }

    /// Records that events from [`Backlog::move_out`] or [`Backlog::put_moved`] have left the owner's queue.
    pub(crate) fn release_moved(&mut self, events: usize, bytes: usize) {
        self.moved.events -= events;
        self.moved.bytes -= bytes;
        if self.is_half_empty() {
            self.permits.clear();
        }
    }

    /// Takes the oldest events for one write, at most `limit`. Blocked sources resume when the queue is half empty.
    pub(crate) fn take(&mut self, limit: usize) -> Option<Chunk> {
        let chunk = self.events.take(limit);
        if self.is_half_empty() {
            self.permits.clear();
        }
        chunk
    }

    /// As [`Backlog::take`], for a write that has `used` bytes already. It takes nothing while encoded events wait.
    pub(crate) fn take_shared(&mut self, limit: usize, used: usize) -> Vec<SharedDelivery> {
        if self.events.frames() > 0 {
            return Vec::new();
        }
        let taken = self.shared.take(limit, CHUNK_BYTES.saturating_sub(used));
        if self.is_half_empty() {
            self.permits.clear();
        }
        taken
    }

    /// Blocks a source by keeping its permit until the queue drains or [`Backlog::release`] frees it. The permit is
    /// dropped immediately if the writer has already emptied the queue.
    pub(crate) fn hold(&mut self, permit: OwnedSemaphorePermit, until: Instant) {
        if !self.finished && self.queued().events > 0 {
            self.permits.push((until, permit));
        }
    }

    /// Unblocks the sources whose deadline has passed.
    pub(crate) fn release(&mut self, now: Instant) {
        self.permits.retain(|(until, _)| *until > now);
    }

    /// Rejects new events and unblocks all sources. Queued events can still be taken.
    pub(crate) fn finish(&mut self) {
        self.finished = true;
        self.permits.clear();
    }

    /// As [`Backlog::finish`], and discards the queued events.
    pub(crate) fn close(&mut self) {
        self.finish();
        self.events.clear();
        self.shared = SharedQueue::default();
        self.definitions = BytesMut::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_wire::ClientFrame;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::sync::Semaphore;

    /// Queues an event of `size` bytes plus a header of 13.
    fn put(backlog: &mut Backlog, size: usize) -> Queued {
        let frame = ClientFrame::Publish { request: enroute_types::RequestId(1), event: vec![0; size].into() };
        backlog.put(size + 13, |out| frame.encode(out))
    }

    #[test]
    fn both_limits_apply_but_an_empty_queue_accepts_any_event() {
        let waiting = |max_events, max_bytes, sizes: [usize; 3]| {
            let mut backlog = Backlog::new(SlowSubscriber::DropNewest, max_events, max_bytes);
            sizes.map(|size| {
                assert_eq!(put(&mut backlog, size).outcome, PushOutcome::Done);
                backlog.events.frames()
            })
        };
        assert_eq!(waiting(2, usize::MAX, [1, 1, 1]), [1, 2, 2]);
        assert_eq!(waiting(100, 10_000, [9_000, 9_000, 10]), [1, 1, 2]);
        assert_eq!(waiting(100, 10, [9_000, 0, 0]), [1, 1, 1]);
    }

    #[test]
    fn backpressure_accepts_events_in_flight_and_ends_at_half_the_limit() {
        let mut backlog = Backlog::new(SlowSubscriber::PushBack, 2, usize::MAX);
        let outcomes = [1, 2, 3, 4, 5].map(|_| put(&mut backlog, 100).outcome);
        assert_eq!(
            outcomes,
            [
                PushOutcome::Done,
                PushOutcome::Done,
                PushOutcome::PushBack,
                PushOutcome::NearlyFull,
                PushOutcome::PushBack
            ]
        );
        assert_eq!((backlog.events.frames(), backlog.dropped), (4, 1));
        let sources = Arc::new(Semaphore::new(1));
        let (now, later) = (Instant::now(), Instant::now() + Duration::from_secs(1));
        backlog.hold(sources.clone().try_acquire_owned().unwrap(), later);
        backlog.release(now);
        assert_eq!(sources.available_permits(), 0, "the time of those held before is no concern of it");
        backlog.release(later);
        assert_eq!(sources.available_permits(), 1);
        backlog.hold(sources.clone().try_acquire_owned().unwrap(), later);
        backlog.take(2);
        assert_eq!((backlog.events.frames(), sources.available_permits()), (2, 0));
        backlog.take(1);
        assert_eq!((backlog.events.frames(), sources.available_permits()), (1, 1));
        backlog.hold(sources.clone().try_acquire_owned().unwrap(), later);
        assert_eq!(sources.available_permits(), 0, "the writer will come once more");
        backlog.take(1);
        backlog.hold(sources.clone().try_acquire_owned().unwrap(), later);
        assert_eq!(sources.available_permits(), 1, "all has been taken before it was to be held");
    }

    #[test]
    fn a_finished_queue_blocks_no_source() {
        let mut backlog = Backlog::new(SlowSubscriber::PushBack, 1, usize::MAX);
        let sources = Arc::new(Semaphore::new(1));
        let hold = |backlog: &mut Backlog| {
            backlog.hold(sources.clone().try_acquire_owned().unwrap(), Instant::now() + Duration::from_secs(1));
            sources.available_permits()
        };
        assert_eq!([1, 2].map(|_| put(&mut backlog, 1).outcome), [PushOutcome::Done, PushOutcome::PushBack]);
        assert_eq!(hold(&mut backlog), 0);
        backlog.finish();
        assert_eq!((sources.available_permits(), hold(&mut backlog)), (1, 1));
        assert_eq!((put(&mut backlog, 1), backlog.dropped, backlog.events.frames()), (Queued::NOTHING, 1, 2));
    }

    #[test]
    fn a_writer_is_woken_once_per_batch_and_when_half_full() {
        let waking = |max_events, max_bytes| {
            let mut backlog = Backlog::new(SlowSubscriber::DropNewest, max_events, max_bytes);
            [1, 2, 3, 4, 5].map(|_| put(&mut backlog, 100).wake_up)
        };
        use WakeUp::{AfterBatch, Immediately, NotNeeded};
        assert_eq!(waking(4, usize::MAX), [AfterBatch, NotNeeded, Immediately, NotNeeded, NotNeeded]);
        assert_eq!(
            waking(100, 400),
            [AfterBatch, Immediately, NotNeeded, NotNeeded, NotNeeded],
            "of over 100 bytes each"
        );
        assert_eq!(waking(1, usize::MAX), [Immediately, NotNeeded, NotNeeded, NotNeeded, NotNeeded]);
    }

    #[test]
    fn an_encoding_error_drops_the_event_without_a_wake_up() {
        let mut backlog = Backlog::new(SlowSubscriber::DropOldest, 2, usize::MAX);
        assert_eq!(backlog.put(1, |_| Err(WireError::EmptyFrame)), Queued::NOTHING);
        assert_eq!((backlog.events.frames(), backlog.dropped), (0, 1));
    }
}
