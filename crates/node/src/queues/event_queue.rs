//! The bounded queue of events for a neighbour. It tracks each event until its first byte has been written.
//!
//! On a slow link, the queue sorts its events into [lanes](Lane), which take turns. A fresh event then waits for at most
//! one write of each stream's backlog. The limits apply to all lanes together.
//!
//! [Urgent](is_urgent) frames wait apart on a link of any speed, and get every second write. A full queue still accepts
//! some of them.
//!
//! A full queue to a leaf broker [reports](LeafOverflow) the reliable and durable events that it drops.

use crate::config::FullLink;
use crate::queues::backlog::{Backlog, Queued, WakeUp};
use crate::queues::frame_queue::Chunk;
use crate::queues::leaf_overflow::LeafOverflow;
use bytes::{Bytes, BytesMut};
use enroute_broker::{Lane, is_housekeeping, is_recoverable, is_urgent};
use enroute_client_core::SlowSubscriber;
use enroute_link::urgent::{Turns, URGENT_RESERVE_BYTES};
use enroute_types::{EventFrame, Role};
use enroute_wire::{
    DataFrame, Frame, FrameReader, Kind, MAX_BLOCK_BYTES, Traffic, encode_event_frame, event_frame_size,
    first_frame_size,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::VecDeque;
use tokio::sync::Notify;

/// The size of a frame's length and kind.
const FRAME_PREFIX_BYTES: usize = 5;

/// Filled by the event loop, and emptied by the link's event writer. Unsent events are taken back when the link fails.
pub(crate) struct EventQueue {
    state: Mutex<State>,
    filled: Notify,
}

struct State {
    waiting: Backlog,
    /// The sorted events, which are older than those in `waiting`.
    lanes: Lanes,
    /// These frames count as queued in `waiting`, as the sorted ones do.
    urgent: VecDeque<Bytes>,
    urgent_bytes: usize,
    turns: Turns,
    /// The chunk that the writer took last.
    writing: Bytes,
    /// The offset in `writing` of the first event of which no byte has been written.
    sent_offset: usize,
    /// The class of all queued frames. Only if they differ must each be decoded to count it.
    classes: Classes,
    /// The number of best-effort events that have been written.
    best_effort_written: u64,
    /// The events that came after the queue was finished. They are not written, but are taken back.
    late: Backlog,
    overflow: LeafOverflow,
}

impl State {
    fn push_urgent(&mut self, frame: &EventFrame) -> Queued {
        let mut bytes = BytesMut::with_capacity(event_frame_size(frame));
        if let Err(error) = encode_event_frame(frame, &mut bytes) {
            tracing::error!(%error, "a message that cannot be encoded is dropped");
            return Queued::NOTHING;
        }
        let size = bytes.len();
        let wake_up = if self.urgent.is_empty() { WakeUp::AfterBatch } else { WakeUp::NotNeeded };
        let is_reserved = self.urgent_bytes < URGENT_RESERVE_BYTES;
        let keep = || {
            self.urgent.push_back(bytes.freeze());
            self.urgent_bytes += size;
        };
        if !is_reserved {
            return self.waiting.put_moved(size, keep);
        }
        keep();
        self.waiting.add_moved(size);
        Queued { wake_up, ..Queued::NOTHING }
    }

    fn take_urgent(&mut self, limit: usize) -> Option<Chunk> {
        let chunk = take_frames(&mut self.urgent, limit)?;
        self.urgent_bytes -= chunk.bytes.len();
        Some(chunk)
    }
}

/// The class of a frame in the counts of written events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// It carries a control message instead of an event.
    Housekeeping,
    /// Its source repeats it if it is lost.
    Recoverable,
    BestEffort,
}

impl Class {
    fn of(frame: &EventFrame) -> Class {
        if is_housekeeping(&frame.event) {
            Class::Housekeeping
        } else if is_recoverable(frame) {
            Class::Recoverable
        } else {
            Class::BestEffort
        }
    }
}

/// The classes of the frames that have been queued since the queue was last empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Classes {
    None,
    One(Class),
    Several,
}

/// Whether a queue has events, and whether more can come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fill {
    Empty,
    Waiting,
    /// The queue is finished, and has events.
    Draining,
    /// The queue is finished and empty.
    Drained,
}

/// Encoded frames by [`Lane`], which are served in turn.
#[derive(Default)]
struct Lanes {
    frames: [VecDeque<Bytes>; Lane::COUNT],
    next: usize,
}

/// Decodes one frame that the queue has encoded.
pub(super) fn decode(frame: &Bytes) -> Option<EventFrame> {
    match DataFrame::decode(Frame { kind: Kind::Event, content: frame.slice(FRAME_PREFIX_BYTES..) }) {
        Ok(DataFrame::Event(event)) => Some(event),
        _ => None,
    }
}

impl Lanes {
    fn sort(&mut self, mut frames: Bytes) {
        while !frames.is_empty() {
            let frame = frames.split_to(first_frame_size(&frames));
            let lane = decode(&frame).map_or(Lane::Live, |event| Lane::of(&event));
            self.frames[lane as usize].push_back(frame);
        }
    }

    /// Takes frames of the next lane that has any.
    fn take(&mut self, limit: usize) -> Option<Chunk> {
        let mut turns = (0..Lane::COUNT).map(|turn| (self.next + turn) % Lane::COUNT);
        let index = turns.find(|index| !self.frames[*index].is_empty())?;
        self.next = index + 1;
        take_frames(&mut self.frames[index], limit)
    }
}

/// Takes at least one frame, and otherwise at most `limit` bytes.
fn take_frames(frames: &mut VecDeque<Bytes>, limit: usize) -> Option<Chunk> {
    let mut chunk = Chunk { bytes: BytesMut::from(&frames.pop_front()?[..]), frames: 1 };
    while let Some(frame) = frames.pop_front_if(|frame| chunk.bytes.len() + frame.len() <= limit) {
        chunk.bytes.extend_from_slice(&frame);
        chunk.frames += 1;
    }
    if frames.is_empty() {
        *frames = VecDeque::new();
    }
    Some(chunk)
}

/// Keeps the queues of all links near `share` bytes together. Beyond it, those above an equal part accept no more
/// events. A link that blocks its sources keeps its own limit, `max_bytes`.
pub(crate) fn share_among<'a>(queues: impl Iterator<Item = &'a EventQueue> + Clone, share: usize, max_bytes: usize) {
    let sizes = queues.clone().map(|queue| queue.backlog().queued().bytes);
    let (total, holders) =
        sizes.fold((0, 0), |(total, holders), bytes| (total + bytes, holders + usize::from(bytes > 0)));
    let ceiling = if total > share { share / holders } else { share };
    for mut backlog in queues.map(EventQueue::backlog).filter(|it| it.policy != SlowSubscriber::PushBack) {
        backlog.max_bytes = ceiling.min(max_bytes);
    }
}

impl EventQueue {
    pub(crate) fn new(policy: FullLink, max_events: usize, max_bytes: usize) -> EventQueue {
        let policy = match policy {
            FullLink::Drop => SlowSubscriber::DropNewest,
            FullLink::PushBack => SlowSubscriber::PushBack,
        };
        let waiting = Backlog::new(policy, max_events, max_bytes);
        let state = Mutex::new(State {
            waiting,
            lanes: Lanes::default(),
            urgent: VecDeque::new(),
            urgent_bytes: 0,
            turns: Turns::default(),
            writing: Bytes::new(),
            sent_offset: 0,
            classes: Classes::None,
            best_effort_written: 0,
            late: Backlog::new(SlowSubscriber::DropNewest, max_events, max_bytes),
            overflow: LeafOverflow::new(),
        });
        EventQueue { state, filled: Notify::new() }
    }

    /// Queues an event for a neighbour with this role, subject to the policy.
    pub(crate) fn push_to(&self, to: Role, frame: &EventFrame) -> Queued {
        let mut state = self.state.lock();
        let only = Classes::One(Class::of(frame));
        state.classes = if [Classes::None, only].contains(&state.classes) { only } else { Classes::Several };
        let counted = state.waiting.dropped;
        let put = |backlog: &mut Backlog| backlog.put(event_frame_size(frame), |out| encode_event_frame(frame, out));
        let queued = if state.waiting.finished {
            put(&mut state.late)
        } else if is_urgent(frame) {
            state.push_urgent(frame)
        } else {
            put(&mut state.waiting)
        };
        let State { waiting, late, overflow, .. } = &mut *state;
        waiting.dropped += std::mem::take(&mut late.dropped);
        if waiting.dropped == counted || !is_recoverable(frame) {
            return queued;
        }
        waiting.dropped = counted;
        // After the end of its link, a leaf asks for what it has missed.
        if waiting.finished { queued } else { overflow.on_rejected(to, frame, queued, waiting) }
    }

    /// Wakes the link's event writer.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Locks the events that the writer has not taken yet.
    pub(crate) fn backlog(&self) -> MappedMutexGuard<'_, Backlog> {
        MutexGuard::map(self.state.lock(), |state| &mut state.waiting)
    }

    /// Ends the writing after the queued events. New ones wait for [`EventQueue::take_unsent`].
    pub(crate) fn finish(&self) {
        self.state.lock().waiting.finish();
        self.filled.notify_one();
    }

    /// Waits until [`EventQueue::wake`] is called, or the queue is finished.
    pub(crate) async fn woken(&self) {
        self.filled.notified().await;
    }

    /// Tells the writer what is left to do, and frees the events that it has written.
    pub(crate) fn fill(&self) -> Fill {
        let mut state = self.state.lock();
        state.writing = Bytes::new();
        if state.waiting.queued().events == 0 {
            state.classes = Classes::None;
        }
        match (state.waiting.queued().events > 0, state.waiting.finished) {
            (false, false) => Fill::Empty,
            (true, false) => Fill::Waiting,
            (true, true) => Fill::Draining,
            (false, true) => Fill::Drained,
        }
    }

    /// Takes the events for one write: at least one, and otherwise at most `limit` bytes. On a slow link the lanes take
    /// turns. On a fast one, events leave in the order of their arrival.
    pub(crate) fn take(&self, limit: usize, is_slow: bool) -> Option<Bytes> {
        let state = &mut *self.state.lock();
        if is_slow {
            while let Some(chunk) = state.waiting.move_out() {
                state.lanes.sort(chunk.bytes.freeze());
            }
        }
        let has_others = state.waiting.queued().events > state.urgent.len();
        let moved = match state.turns.is_urgent_next(!state.urgent.is_empty(), has_others) {
            true => state.take_urgent(limit.min(MAX_BLOCK_BYTES)),
            false => state.lanes.take(limit.min(MAX_BLOCK_BYTES)),
        };
        let taken = match moved {
            Some(chunk) => {
                state.waiting.release_moved(chunk.frames, chunk.bytes.len());
                chunk.bytes.freeze()
            }
            None => state.waiting.take(state.waiting.events.frames_within(limit))?.bytes.freeze(),
        };
        state.writing = state.overflow.complete_reports(taken);
        state.sent_offset = 0;
        Some(state.writing.clone())
    }

    /// Records that the first `bytes` of the current chunk have gone to the transport, so the events that begin there
    /// cannot be taken back. Returns the number of events that this call adds.
    pub(crate) fn written(&self, bytes: usize) -> u64 {
        let mut state = self.state.lock();
        let mut events = 0;
        while state.sent_offset < bytes.min(state.writing.len()) {
            let start = state.sent_offset;
            state.sent_offset += first_frame_size(&state.writing[start..]);
            let class = match state.classes {
                Classes::One(class) => Some(class),
                _ => decode(&state.writing.slice(start..state.sent_offset)).as_ref().map(Class::of),
            };
            events += u64::from(class != Some(Class::Housekeeping));
            state.best_effort_written += u64::from(class == Some(Class::BestEffort));
        }
        events
    }

    /// The number of written best-effort events, which are not repeated if the link loses them.
    pub(crate) fn best_effort_written(&self) -> u64 {
        self.state.lock().best_effort_written
    }

    /// Finishes the queue, and returns all events of which no byte has been written, in order within each lane.
    pub(crate) fn take_unsent(&self) -> Vec<EventFrame> {
        let mut state = self.state.lock();
        state.waiting.finish();
        state.late.finish();
        let writing = std::mem::take(&mut state.writing);
        let sent_offset = std::mem::take(&mut state.sent_offset);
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
        while let Some(piece) = state.take_urgent(MAX_BLOCK_BYTES).or_else(|| state.lanes.take(MAX_BLOCK_BYTES)) {
            state.waiting.release_moved(piece.frames, piece.bytes.len());
            read(&piece.bytes);
        }
        while let Some(piece) = state.waiting.take(usize::MAX).or_else(|| state.late.take(usize::MAX)) {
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
        self.state.lock().waiting.queued().events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::backlog::PushOutcome;
    use enroute_types::{BrokerId, EventId};

    fn frame(sequence: u64, size: usize) -> EventFrame {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        EventFrame { hop_limit: 20, destinations: [BrokerId(2)].into_iter().collect(), id, event: vec![0; size].into() }
    }

    fn queue(max_events: usize, max_bytes: usize) -> EventQueue {
        EventQueue::new(FullLink::Drop, max_events, max_bytes)
    }

    /// Returns whether the event was accepted.
    fn push(queue: &EventQueue, sequence: u64, size: usize) -> bool {
        let before = queue.dropped();
        assert_eq!(queue.push_to(Role::Core, &frame(sequence, size)).outcome, PushOutcome::Done);
        queue.dropped() == before
    }

    fn sequences(frames: &[EventFrame]) -> Vec<u64> {
        frames.iter().map(|frame| frame.id.sequence).collect()
    }

    #[test]
    fn beyond_their_share_only_the_longer_queues_drop() {
        let blocking = EventQueue::new(FullLink::PushBack, 100, 50_000);
        let queues = [queue(100, 50_000), queue(100, 50_000), blocking];
        assert!(queues.iter().zip([8_000, 1_000, 8_000]).all(|(queue, size)| push(queue, 1, size)));
        share_among(queues.iter(), 10_000, 50_000);
        assert_eq!(queues.each_ref().map(|queue| push(queue, 2, 1_000)), [false, true, true]);
        queues[2].take_unsent();
        share_among(queues[..2].iter(), 20_000, 50_000);
        assert!(push(&queues[0], 3, 1_000));
    }

    #[test]
    fn a_full_link_drops_the_newest_or_pushes_back() {
        for (policy, outcome, fourth, kept) in [
            (FullLink::Drop, PushOutcome::Done, PushOutcome::Done, vec![1, 2]),
            (FullLink::PushBack, PushOutcome::PushBack, PushOutcome::NearlyFull, vec![1, 2, 3, 4]),
        ] {
            let queue = EventQueue::new(policy, 2, usize::MAX);
            let outcomes = [1, 2, 3, 4, 5].map(|sequence| queue.push_to(Role::Core, &frame(sequence, 1)).outcome);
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
        let taken = queue.take(usize::MAX, false).unwrap();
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
    fn events_for_a_closing_link_are_taken_back_and_stream_messages_are_never_counted() {
        let queue = queue(1, usize::MAX);
        assert!(push(&queue, 1, 100));
        push_durable(&queue, 2);
        queue.finish();
        assert!(push(&queue, 3, 100));
        push_durable(&queue, 4);
        assert_eq!(queue.dropped(), 0);
        assert!(!push(&queue, 5, 100));
        assert_eq!((queue.dropped(), sequences(&queue.take_unsent())), (1, vec![1, 3]));
    }

    /// Queues a live message of the durable stream.
    fn push_durable(queue: &EventQueue, sequence: u64) {
        let event = [&[0xe5, 18][..], &[0; 98]].concat().into();
        assert_eq!(queue.push_to(Role::Core, &EventFrame { event, ..frame(sequence, 0) }).outcome, PushOutcome::Done);
    }

    /// Takes a write of at most two events, and returns their sequence numbers.
    fn take_two(queue: &EventQueue, is_slow: bool) -> Vec<u64> {
        let mut frames = FrameReader::new(Traffic::Data);
        frames.push(&queue.take(2 * event_frame_size(&frame(0, 100)) + 1, is_slow).unwrap_or_default());
        queue.written(usize::MAX);
        std::iter::from_fn(|| frames.next_event()).map(|frame| frame.id.sequence).collect()
    }

    #[test]
    fn live_events_overtake_a_backlog_only_on_a_slow_link() {
        for (is_slow, expected) in [(true, [7, 8, 3, 4, 9, 5, 6].as_slice()), (false, &[3, 4, 5, 6, 7, 8, 9])] {
            let queue = queue(100, usize::MAX);
            for sequence in 1..=6 {
                push_durable(&queue, sequence);
            }
            assert_eq!(take_two(&queue, is_slow), [1, 2]);
            assert!((7..=9).all(|sequence| push(&queue, sequence, 100)));
            assert_eq!((0..4).flat_map(|_| take_two(&queue, is_slow)).collect::<Vec<_>>(), expected);
            assert_eq!(queue.fill(), Fill::Empty);
        }
    }

    /// Queues a segment of the channel for stored sessions.
    fn push_urgent(queue: &EventQueue, sequence: u64) -> Queued {
        let event = [&[0xe5, 190][..], &[0; 98]].concat().into();
        queue.push_to(Role::Core, &EventFrame { event, ..frame(sequence, 0) })
    }

    #[test]
    fn urgent_frames_pass_a_full_queue_on_any_link_and_leave_it_every_second_write() {
        for (policy, is_slow) in [(FullLink::Drop, true), (FullLink::Drop, false), (FullLink::PushBack, false)] {
            let queue = EventQueue::new(policy, 6, usize::MAX);
            assert!((1..=6).all(|sequence| push(&queue, sequence, 100)));
            assert_eq!(push_urgent(&queue, 7).wake_up, WakeUp::AfterBatch);
            assert!((8..=11).all(|sequence| push_urgent(&queue, sequence) == Queued::NOTHING));
            assert_eq!((0..3).flat_map(|_| take_two(&queue, is_slow)).collect::<Vec<_>>(), [7, 8, 1, 2, 9, 10]);
            assert_eq!(sequences(&queue.take_unsent()), [11, 3, 4, 5, 6]);
            assert_eq!(queue.backlog().queued(), Default::default());
        }
    }

    #[test]
    fn beyond_their_reserve_urgent_frames_have_the_limits_of_the_queue() {
        for max_bytes in [1_000, 2 * URGENT_RESERVE_BYTES] {
            let queue = queue(usize::MAX, max_bytes);
            assert!((0..20_000).all(|sequence| push_urgent(&queue, sequence).outcome == PushOutcome::Done));
            assert!(queue.backlog().queued().bytes.abs_diff(max_bytes.max(URGENT_RESERVE_BYTES)) < 200);
            assert_eq!(queue.dropped(), 0, "their senders repeat them");
        }
    }

    #[test]
    fn the_count_of_best_effort_events_omits_unwritten_and_durable_ones() {
        let queue = queue(100, usize::MAX);
        let write = || {
            queue.written(queue.take(usize::MAX, false).unwrap().len());
            assert_eq!(queue.fill(), Fill::Empty);
            queue.best_effort_written()
        };
        push_durable(&queue, 1);
        assert_eq!(write(), 0);
        assert!(push(&queue, 2, 100) && push(&queue, 3, 100));
        assert_eq!((queue.best_effort_written(), write()), (0, 2));
        push_durable(&queue, 4);
        assert!(push(&queue, 5, 100));
        assert_eq!(write(), 3);
    }

    #[test]
    fn sorted_events_count_towards_the_limit_and_keep_their_order() {
        let queue = queue(6, usize::MAX);
        for sequence in 1..=6 {
            push_durable(&queue, sequence);
        }
        assert_eq!(take_two(&queue, true), [1, 2]);
        for sequence in 7..=9 {
            push_durable(&queue, sequence);
        }
        assert!(!push(&queue, 10, 100));
        assert_eq!((queue.waiting(), queue.dropped()), (6, 1));
        assert_eq!(take_two(&queue, false), [3, 4], "the link has become fast");
        assert_eq!(sequences(&queue.take_unsent()), [5, 6, 7, 8]);
        assert_eq!(queue.fill(), Fill::Drained);
    }

    #[test]
    fn a_write_is_bounded_and_a_finished_queue_ends() {
        let queue = queue(1_000, usize::MAX);
        for sequence in 0..100 {
            assert!(push(&queue, sequence, 4_000));
        }
        queue.finish();
        let (mut sizes, mut events) = (Vec::new(), 0);
        while let Some(taken) = queue.take(usize::MAX, false) {
            sizes.push(taken.len());
            events += queue.written(taken.len());
        }
        assert!(sizes.len() > 5 && sizes.iter().all(|&size| size < 70_000), "{sizes:?}");
        assert_eq!((events, queue.take_unsent().len()), (100, 0));
    }
}
