//! The bounded queue of events for a neighbour. It tracks each event until its first byte has been written.

use crate::config::FullLink;
use crate::event_loop::backlog::{Backlog, Queued};
use bytes::Bytes;
use enroute_broker::EventFrame;
use enroute_session::SlowSubscriber;
use enroute_wire::{
    DataFrame, FrameReader, Traffic, can_encode, encode_event_frame, event_frame_size, first_frame_size,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;

/// Filled by the event loop, and emptied by the link's event writer. Unsent events are taken back when the link fails.
pub(crate) struct EventQueue {
    state: Mutex<State>,
    filled: Notify,
    /// The neighbour's protocol version.
    version: u16,
}

struct State {
    waiting: Backlog,
    /// The chunk that the writer took last.
    writing: Bytes,
    /// The offset in `writing` of the first event of which no byte has been written.
    sent_offset: usize,
}

impl EventQueue {
    pub(crate) fn new(version: u16, policy: FullLink, max_events: usize, max_bytes: usize) -> EventQueue {
        let policy = match policy {
            FullLink::Drop => SlowSubscriber::DropNewest,
            FullLink::PushBack => SlowSubscriber::PushBack,
        };
        let waiting = Backlog::new(policy, max_events, max_bytes);
        let state = Mutex::new(State { waiting, writing: Bytes::new(), sent_offset: 0 });
        EventQueue { state, filled: Notify::new(), version }
    }

    /// Queues an event, subject to the policy.
    pub(crate) fn push(&self, frame: &EventFrame) -> Queued {
        let mut state = self.state.lock();
        if !can_encode(self.version, &frame.event) {
            return state.waiting.drop_new();
        }
        state.waiting.put(event_frame_size(frame), |out| encode_event_frame(frame, out))
    }

    /// Wakes the link's event writer.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Locks the events that the writer has not taken yet.
    pub(crate) fn backlog(&self) -> MappedMutexGuard<'_, Backlog> {
        MutexGuard::map(self.state.lock(), |state| &mut state.waiting)
    }

    /// Rejects new events. Queued ones are still written.
    pub(crate) fn finish(&self) {
        self.state.lock().waiting.finish();
        self.filled.notify_one();
    }

    /// Waits for events and takes one write's worth. Returns `None` when the queue is finished and empty.
    pub(crate) async fn take(&self) -> Option<Bytes> {
        loop {
            {
                let mut state = self.state.lock();
                if let Some(piece) = state.waiting.take(usize::MAX) {
                    state.writing = piece.bytes.freeze();
                    state.sent_offset = 0;
                    return Some(state.writing.clone());
                }
                state.writing = Bytes::new();
                if state.waiting.finished {
                    return None;
                }
            }
            self.filled.notified().await;
        }
    }

    /// Records that the first `bytes` of the current chunk have gone to the transport, so the events that begin there
    /// cannot be taken back. Returns the number of events that this call adds.
    pub(crate) fn written(&self, bytes: usize) -> u64 {
        let mut state = self.state.lock();
        let mut events = 0;
        while state.sent_offset < bytes.min(state.writing.len()) {
            state.sent_offset += first_frame_size(&state.writing[state.sent_offset..]);
            events += 1;
        }
        events
    }

    /// Finishes the queue, and returns all events of which no byte has been written, in order.
    pub(crate) fn take_unsent(&self) -> Vec<EventFrame> {
        let mut state = self.state.lock();
        state.waiting.finish();
        let (writing, sent_offset) = (std::mem::take(&mut state.writing), std::mem::take(&mut state.sent_offset));
        let mut unsent = Vec::new();
        let mut frames = FrameReader::new(Traffic::Data);
        let mut read = |bytes: &[u8]| {
            frames.push(bytes);
            while let Ok(Some(frame)) = frames.next_frame() {
                // These frames were encoded by this queue, so decoding cannot fail.
                if let Ok(DataFrame::Event(event)) = DataFrame::decode(frame) {
                    unsent.push(event);
                }
            }
        };
        read(writing.get(sent_offset..).unwrap_or_default());
        while let Some(piece) = state.waiting.take(usize::MAX) {
            read(&piece.bytes);
        }
        unsent
    }

    /// The number of dropped events.
    pub(crate) fn dropped(&self) -> u64 {
        self.state.lock().waiting.dropped
    }

    /// The number of queued events.
    pub(crate) fn waiting(&self) -> usize {
        self.state.lock().waiting.events.frames()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event_loop::backlog::PushOutcome;
    use enroute_broker::{BrokerId, EventId};
    use futures::FutureExt;

    fn frame(sequence: u64, size: usize) -> EventFrame {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        EventFrame { hop_limit: 20, destinations: [BrokerId(2)].into_iter().collect(), id, event: vec![0; size].into() }
    }

    fn queue(max_events: usize, max_bytes: usize) -> EventQueue {
        EventQueue::new(1, FullLink::Drop, max_events, max_bytes)
    }

    /// Returns whether the event was accepted.
    fn push(queue: &EventQueue, sequence: u64, size: usize) -> bool {
        let before = queue.dropped();
        assert_eq!(queue.push(&frame(sequence, size)).outcome, PushOutcome::Done);
        queue.dropped() == before
    }

    fn sequences(frames: &[EventFrame]) -> Vec<u64> {
        frames.iter().map(|frame| frame.id.sequence).collect()
    }

    #[test]
    fn a_full_link_drops_the_newest_or_pushes_back() {
        for (policy, outcome, fourth, kept) in [
            (FullLink::Drop, PushOutcome::Done, PushOutcome::Done, vec![1, 2]),
            (FullLink::PushBack, PushOutcome::PushBack, PushOutcome::NearlyFull, vec![1, 2, 3, 4]),
        ] {
            let queue = EventQueue::new(1, policy, 2, usize::MAX);
            let outcomes = [1, 2, 3, 4, 5].map(|sequence| queue.push(&frame(sequence, 1)).outcome);
            assert_eq!(outcomes, [PushOutcome::Done, PushOutcome::Done, outcome, fourth, outcome]);
            assert_eq!((queue.dropped(), sequences(&queue.take_unsent())), (5 - kept.len() as u64, kept));
        }
    }

    #[test]
    fn only_completely_unsent_events_are_taken_back() {
        let queue = queue(100, usize::MAX);
        for sequence in 1..=4 {
            assert!(push(&queue, sequence, 100));
        }
        let taken = queue.take().now_or_never().unwrap().unwrap();
        assert!(push(&queue, 5, 100));
        let one = taken.len() / 4;
        assert_eq!(queue.written(0), 0);
        assert_eq!(queue.written(one), 1, "exactly the first");
        assert_eq!(queue.written(one + 1), 1, "one byte of the second");
        let unsent = queue.take_unsent();
        assert_eq!(sequences(&unsent), [3, 4, 5]);
        assert_eq!(unsent[2], frame(5, 100), "as it was");
        assert!(!push(&queue, 6, 1), "what is taken back is closed");
    }

    #[test]
    fn a_write_is_bounded_and_a_finished_queue_ends() {
        let queue = queue(1_000, usize::MAX);
        for sequence in 0..100 {
            assert!(push(&queue, sequence, 4_000));
        }
        queue.finish();
        let (mut sizes, mut events) = (Vec::new(), 0);
        while let Some(taken) = queue.take().now_or_never().unwrap() {
            sizes.push(taken.len());
            events += queue.written(taken.len());
        }
        assert!(sizes.len() > 5 && sizes.iter().all(|&size| size < 70_000), "{sizes:?}");
        assert_eq!((events, queue.take_unsent().len()), (100, 0));
    }
}
