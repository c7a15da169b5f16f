//! Events that wait for a receiver, be it a client or a neighbour: bounded, and what becomes of those for which there is no room.

use crate::event_loop::frame_queue::{Chunk, FrameQueue};
use bytes::BytesMut;
use enroute_session::SlowSubscriber;
use enroute_wire::WireError;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// Events for one receiver. Whoever shares it with a writer locks it.
pub(crate) struct Backlog {
    /// Those that wait.
    pub(crate) events: FrameQueue,
    pub(crate) policy: SlowSubscriber,
    max_events: usize,
    /// May change at any time.
    pub(crate) max_bytes: usize,
    /// Events dropped because too much waited, or because the receiver could not have taken them.
    pub(crate) dropped: u64,
    /// Held back from those who brought what is too much, and until when at most.
    permits: Vec<(Instant, OwnedSemaphorePermit)>,
    /// Whether nothing is taken in any more.
    pub(crate) finished: bool,
}

/// What has been put into a backlog, and whether whoever empties it is to be woken.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Queued {
    pub(crate) outcome: PushOutcome,
    pub(crate) wake_up: WakeUp,
}

impl Queued {
    /// Of an event that does not wait, which concerns nobody.
    pub(crate) const NOTHING: Queued = Queued { outcome: PushOutcome::Done, wake_up: WakeUp::NotNeeded };
}

/// What has become of an event that was put into a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushOutcome {
    /// It waits, or it or another has been dropped and counted.
    Done,
    /// Whoever brought it should be held back. It waits, unless far too much does.
    PushBack,
    /// As `PushBack`, and far too much is about to wait: the rest of its batch should be held back too.
    NearlyFull,
    /// Too much was waiting for a receiver, which is to be cut off.
    Disconnect,
}

/// When whoever empties a backlog is to be woken. That is left to whoever has filled it, so that a batch of events is written as
/// one and not by its first event and the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeUp {
    /// It has been already, or there is nothing for it to do.
    NotNeeded,
    /// When all is queued that has come together.
    AfterBatch,
    /// Now: more than half of what may wait does, and the rest of a batch could be too much while it sleeps.
    Immediately,
}

impl Backlog {
    pub(crate) fn new(policy: SlowSubscriber, max_events: usize, max_bytes: usize) -> Backlog {
        Backlog {
            events: FrameQueue::default(),
            policy,
            max_events,
            max_bytes,
            dropped: 0,
            permits: Vec::new(),
            finished: false,
        }
    }

    /// Appends the event that `encode` appends, which has about `size` bytes, by the policy.
    pub(crate) fn put(&mut self, size: usize, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Queued {
        let outcome = match self.policy {
            _ if self.finished => return self.drop_new(),
            _ if !self.exceeds(size, 2) => PushOutcome::Done,
            SlowSubscriber::DropOldest => {
                self.make_room(size);
                PushOutcome::Done
            }
            SlowSubscriber::DropNewest => return self.drop_new(),
            SlowSubscriber::Disconnect => {
                self.dropped += 1 + self.events.frames() as u64;
                self.close();
                return Queued { outcome: PushOutcome::Disconnect, wake_up: WakeUp::AfterBatch };
            }
            // What was under way when its sources were held back is still taken, as much again as may wait.
            SlowSubscriber::PushBack if self.exceeds(size, 4) => {
                return Queued { outcome: PushOutcome::PushBack, ..self.drop_new() };
            }
            SlowSubscriber::PushBack if self.exceeds(size, 3) => PushOutcome::NearlyFull,
            SlowSubscriber::PushBack => PushOutcome::PushBack,
        };
        let (first, half_empty) = (self.events.frames() == 0, self.is_half_empty());
        if let Err(error) = self.events.push(size, encode) {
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

    /// Counts an event that is not to wait.
    pub(crate) fn drop_new(&mut self) -> Queued {
        self.dropped += 1;
        Queued::NOTHING
    }

    /// Drops the oldest events until there is room for one of `size` bytes; nobody need be held back for it.
    pub(crate) fn make_room(&mut self, size: usize) {
        while self.exceeds(size, 2) && self.events.drop_oldest() {
            self.dropped += 1;
        }
        self.permits.clear();
    }

    /// Whether an event of `size` bytes would hold back whoever brings it.
    pub(crate) fn would_block(&self, size: usize) -> bool {
        self.policy == SlowSubscriber::PushBack && self.exceeds(size, 2)
    }

    /// Whether one more of `size` bytes is more than so many halves of the bounds. A single one always passes.
    fn exceeds(&self, size: usize, halves: usize) -> bool {
        let (events, bytes) = (self.events.frames(), self.events.bytes());
        events > 0
            && (2 * events >= self.max_events.saturating_mul(halves)
                || bytes.saturating_add(size) > self.max_bytes.saturating_mul(halves) / 2)
    }

    /// Whether at most half waits of what may.
    pub(crate) fn is_half_empty(&self) -> bool {
        self.events.frames() * 2 <= self.max_events && self.events.bytes() * 2 <= self.max_bytes
    }

    /// Takes a write's worth of the oldest events, at most `limit`. Whoever is held back goes on when at most half is left of what
    /// may wait.
    pub(crate) fn take(&mut self, limit: usize) -> Option<Chunk> {
        let chunk = self.events.take(limit);
        if self.is_half_empty() {
            self.permits.clear();
        }
        chunk
    }

    /// Keeps a source from going on until less waits, or until it is [released](Backlog::release). It goes on at once if the writer
    /// has taken everything already.
    pub(crate) fn hold(&mut self, permit: OwnedSemaphorePermit, until: Instant) {
        if !self.finished && self.events.frames() > 0 {
            self.permits.push((until, permit));
        }
    }

    /// Lets those sources go on that were to be held until `now` at most.
    pub(crate) fn release(&mut self, now: Instant) {
        self.permits.retain(|(until, _)| *until > now);
    }

    /// Takes nothing in any more, and holds nobody back. What waits can still be taken.
    pub(crate) fn finish(&mut self) {
        self.finished = true;
        self.permits.clear();
    }

    /// [Finishes](Backlog::finish), and forgets what waits.
    pub(crate) fn close(&mut self) {
        self.finish();
        self.events.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_wire::ClientFrame;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::sync::Semaphore;

    /// Puts an event of so many bytes, and of 13 for its head.
    fn put(backlog: &mut Backlog, size: usize) -> Queued {
        let frame = ClientFrame::Publish { request: enroute_broker::RequestId(1), event: vec![0; size].into() };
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
