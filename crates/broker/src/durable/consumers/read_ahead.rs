//! The entries that have been read ahead for durable subscriptions, and the choice of the next read.
//!
//! 1. Each subscription that is behind has a queue with its entries up to some position of the log.
//! 2. One read runs at a time. It is for a queue whose consumer waits, and also fills the queues that end a little
//!    later and have room. A slow consumer therefore holds up no other, and reads again when its queue is empty.
//! 3. The queue that is furthest behind goes first, so that it reaches the others and shares their reads from then on.
//!    Some reads go to the consumer that has waited longest instead, so that none starves.
//! 4. The entries count towards the [memory of all readers](ReaderMemory). A queue leaves a read when it holds a portion
//!    of that, and one without a consumer takes only spare memory.

use crate::Position;
use crate::common::{Charge, PeerFilter, ReaderMemory};
use crate::journal::{Entry, LogRecord, MAX_TESTED_FILTERS, READ_BYTES, size_of_names};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A queue of this size takes part in no further read.
const MAX_QUEUE_BYTES: usize = READ_BYTES;
/// The same limit for the sum of all queues that have no consumer yet.
const MAX_UNCLAIMED_BYTES: usize = 32 << 20;
/// Reads do not run further ahead of the consumers that wait for their turn.
const MAX_LEAD_BYTES: usize = 32 << 20;
/// A queue takes part in a read that starts at most this many positions before its end. The filters of queues that the
/// read cannot reach would only keep it from skipping blocks.
const MAX_LEAD: u64 = 65_536;
/// The distribution of a read pauses after this many additions to queues, which limits the deliveries for one input.
const MAX_ADDITIONS: usize = 16_384;
/// One of this many reads is for the consumer that has waited longest.
const FAIR_TURN: u64 = 4;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    queues: BTreeMap<Arc<str>, Queue>,
    /// The number of reads so far.
    turn: u64,
}

#[derive(Debug)]
pub(super) struct Queue {
    filter: Arc<PeerFilter>,
    /// The gaps and matching events after the consumer's offset, up to `upto`.
    entries: VecDeque<Arc<Queued>>,
    upto: Position,
    bytes: usize,
    /// Whether a consumer has asked for an entry.
    is_claimed: bool,
    /// The turn since which the consumer has been waiting for a read.
    waiting_since: Option<u64>,
    /// The pending read in which it takes part.
    read: Option<u64>,
}

/// An entry, which all its queues share.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) entry: Entry,
    charge: Charge,
}

/// The next step of a consumer.
#[derive(Debug)]
pub(super) enum Next {
    Entry(Arc<Queued>),
    /// The log has nothing for it up to this position.
    SkipTo(Position),
    Wait,
}

fn size_of_entry(entry: &Entry) -> usize {
    let names = entry.record.as_queued().map_or(0, |message| size_of_names(&message.matched));
    size_of::<Entry>() + names + entry.event.as_ref().map_or(0, |event| event.as_bytes().len())
}

fn max_queue_bytes(memory: &ReaderMemory) -> usize {
    MAX_QUEUE_BYTES.min(memory.portion())
}

impl ReadAhead {
    /// Gives a subscription a queue that starts after `offset`, unless it has one.
    pub(super) fn add(&mut self, name: &Arc<str>, filter: &Arc<Filter>, offset: Position) {
        self.queue(name, filter, offset);
    }

    fn queue(&mut self, name: &Arc<str>, filter: &Arc<Filter>, offset: Position) -> &mut Queue {
        self.queues.entry(name.clone()).or_insert_with(|| Queue {
            filter: Arc::new(PeerFilter::exact(filter)),
            entries: VecDeque::new(),
            upto: offset,
            bytes: 0,
            is_claimed: false,
            waiting_since: None,
            read: None,
        })
    }

    /// Drops a queue. This is required whenever the subscription's filter changes or its offset may move back.
    pub(super) fn remove(&mut self, name: &str) {
        self.queues.remove(name);
    }

    pub(super) fn remove_unclaimed(&mut self) {
        self.queues.retain(|_, queue| queue.is_claimed);
    }

    /// Takes the next step of a consumer that has passed `offset`, which is before the end of the log.
    pub(super) fn next(&mut self, name: &Arc<str>, filter: &Arc<Filter>, offset: Position) -> Next {
        let turn = self.turn;
        let queue = self.queue(name, filter, offset);
        queue.is_claimed = true;
        while let Some(queued) = queue.entries.pop_front() {
            queue.bytes -= queued.charge.bytes();
            if queued.entry.at > offset {
                return Next::Entry(queued);
            }
        }
        if queue.upto > offset {
            return Next::SkipTo(queue.upto);
        }
        queue.upto = offset;
        queue.waiting_since.get_or_insert(turn);
        Next::Wait
    }

    /// The position after which the next read starts, if any consumer waits for one.
    pub(super) fn next_start(&self, memory: &ReaderMemory) -> Option<Position> {
        let is_fair_turn = (self.turn + 1).is_multiple_of(FAIR_TURN);
        let rank = |queue: &Queue| Some((is_fair_turn.then_some(queue.waiting_since?), queue.upto));
        let idle = || self.queues.values().filter(|queue| queue.read.is_none());
        let (_, after) = idle().filter_map(rank).min()?;
        // The backlogs of absent consumers may begin a little earlier, and would otherwise need another scan.
        let near = Position { number: after.number.saturating_sub(MAX_LEAD), ..after }..after;
        let has_room = self.room_test(memory);
        let earlier = idle().filter(|queue| !is_fair_turn && !queue.is_claimed && has_room(queue));
        earlier.map(|queue| queue.upto).filter(|upto| near.contains(upto)).min().or(Some(after))
    }

    /// Returns the test of whether a queue may take part in the next read.
    fn room_test(&self, memory: &ReaderMemory) -> impl Fn(&Queue) -> bool + use<> {
        let unclaimed: usize = self.queues.values().filter(|it| !it.is_claimed).map(|it| it.bytes).sum();
        let has_spare = unclaimed < MAX_UNCLAIMED_BYTES && memory.has_spare();
        let max_bytes = max_queue_bytes(memory);
        move |queue| queue.bytes < max_bytes && (queue.is_claimed || has_spare)
    }

    /// Returns the test of whether a queue takes part in a read that starts after a position.
    pub(super) fn read_test(&self, after: Position, memory: &ReaderMemory) -> impl Fn(&Queue) -> bool + use<> {
        let has_room = self.room_test(memory);
        let reach = after..=Position { number: after.number.saturating_add(MAX_LEAD), ..after };
        move |queue| has_room(queue) && reach.contains(&queue.upto)
    }

    /// The size of that read, which need not be more than its queues can hold.
    pub(super) fn read_size(&self, after: Position, memory: &ReaderMemory) -> usize {
        let takes_part = self.read_test(after, memory);
        let portion = max_queue_bytes(memory);
        let queues = self.queues.values().filter(|queue| takes_part(queue)).take(READ_BYTES / portion);
        portion * queues.count().max(1)
    }

    /// Whether another read may start before some consumers have had their turn. A full queue would miss it.
    pub(super) fn has_room_before(&self, awaits_turn: impl Fn(&str) -> bool, memory: &ReaderMemory) -> bool {
        let max_bytes = max_queue_bytes(memory);
        let mut total = 0;
        self.queues.iter().filter(|(name, _)| awaits_turn(name)).all(|(_, queue)| {
            total += queue.bytes;
            queue.bytes < max_bytes / 2 && total < MAX_LEAD_BYTES
        })
    }

    /// Adds the queues that pass a [test](ReadAhead::read_test) to a read.
    pub(super) fn begin_read(&mut self, read: u64, takes_part: impl Fn(&Queue) -> bool) {
        self.turn += 1;
        for queue in self.queues.values_mut() {
            if takes_part(queue) {
                queue.read.get_or_insert(read);
            }
        }
    }

    /// The names and filters of the queues that take part in a read, in name order.
    pub(super) fn filters_of(&self, read: u64) -> impl Iterator<Item = (&Arc<str>, &Arc<PeerFilter>)> {
        self.queues.iter().filter(move |(_, queue)| queue.read == Some(read)).map(|(name, queue)| (name, &queue.filter))
    }

    fn in_read(&mut self, read: u64) -> impl Iterator<Item = (&Arc<str>, &mut Queue)> {
        self.queues.iter_mut().filter(move |(_, queue)| queue.read == Some(read))
    }

    /// Frees the queues that do not depend on the start of a read, so that they can take part in others.
    pub(super) fn leave_read(&mut self, read: u64, after: Position) {
        for (_, queue) in self.in_read(read).filter(|(_, queue)| queue.upto > after) {
            queue.read = None;
        }
    }

    /// Ends a read whose start was unreadable, and returns the subscriptions that were waiting exactly there.
    pub(super) fn fail_read(&mut self, read: u64, after: Position) -> Vec<Arc<str>> {
        self.queues.retain(|_, queue| queue.is_claimed || queue.read != Some(read));
        let mut failed = Vec::new();
        for (name, queue) in self.in_read(read) {
            queue.read = None;
            if queue.upto == after && queue.waiting_since.take().is_some() {
                failed.push(name.clone());
            }
        }
        failed
    }

    /// Distributes the first entries of a read, which ends when none are left. Returns the subscriptions whose wait is
    /// over. `matching` returns all subscriptions that match an event.
    pub(super) fn distribute(
        &mut self,
        read: u64,
        entries: &mut VecDeque<Entry>,
        mut matching: impl FnMut(&Event) -> Vec<Arc<str>>,
        memory: &ReaderMemory,
    ) -> Vec<Arc<str>> {
        let portion = memory.portion();
        let (names, mut queues): (Vec<_>, Vec<_>) = self.in_read(read).unzip();
        let mut end = None;
        let mut additions = 0;
        let mut places = Vec::new();
        let mut remaining = queues.len();
        while additions < MAX_ADDITIONS
            && let Some(entry) = entries.pop_front()
        {
            end = Some(entry.at);
            match &entry.event {
                _ if let Some(message) = entry.record.as_queued() => places.extend(names.binary_search(&&message.set)),
                Some(event) if queues.len() > MAX_TESTED_FILTERS => {
                    places.extend(matching(event).iter().filter_map(|name| names.binary_search(&name).ok()));
                }
                Some(event) => {
                    places.extend((0..queues.len()).filter(|it| queues[*it].filter.requested.matches(event)))
                }
                None if matches!(entry.record, LogRecord::GapForAll(_)) => places.extend(0..queues.len()),
                None => {}
            }
            places.retain(|place| queues[*place].upto < entry.at && queues[*place].read.is_some());
            if places.is_empty() {
                continue;
            }
            additions += places.len();
            // A queue of rare events must not keep all read buffers alive.
            let entry = Entry { event: entry.event.as_ref().map(Event::unshared), ..entry };
            let queued = Arc::new(Queued { charge: memory.charge(size_of_entry(&entry)), entry });
            for place in places.drain(..) {
                let queue = &mut queues[place];
                queue.bytes += queued.charge.bytes();
                queue.entries.push_back(queued.clone());
                if queue.bytes >= portion {
                    queue.upto = queued.entry.at;
                    queue.read = None;
                    remaining -= 1;
                }
            }
            if remaining == 0 {
                entries.clear();
            }
        }
        let mut served = Vec::new();
        for (name, queue) in names.into_iter().zip(queues) {
            let has_left = queue.read.is_none();
            let end = end.filter(|end| !has_left && queue.upto < *end);
            queue.upto = end.unwrap_or(queue.upto);
            queue.read.take_if(|_| entries.is_empty());
            if has_left || end.is_some() {
                served.extend(queue.waiting_since.take().map(|_| name.clone()));
            }
        }
        served
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Time;
    use crate::fixtures::{at, event};

    /// Takes all entries of a consumer, and returns its new offset.
    fn drain(ahead: &mut ReadAhead, name: &str, mut offset: u64) -> u64 {
        while let Next::Entry(queued) = ahead.next(&name.into(), &Arc::new(Filter::always()), at(offset)) {
            offset += 1;
            assert_eq!(queued.entry.at, at(offset));
        }
        offset
    }

    /// Performs the next read, and returns its start.
    fn read(ahead: &mut ReadAhead, length: u64) -> u64 {
        read_within(ahead, length, &ReaderMemory::default())
    }

    fn read_within(ahead: &mut ReadAhead, length: u64, memory: &ReaderMemory) -> u64 {
        let (after, event) = (ahead.next_start(memory).expect("a consumer waits").number, Some(event(0)));
        let entry = Entry { at: at(0), stored: Time(0), record: LogRecord::Published { publisher: None }, event };
        let entries = &mut (1..=length).map(|n| Entry { at: at(after + n), ..entry.clone() }).collect();
        ahead.begin_read(1, ahead.read_test(at(after), memory));
        ahead.distribute(1, entries, |_| Vec::new(), memory);
        after
    }

    #[test]
    fn a_late_consumer_reaches_an_earlier_one_without_starving_it() {
        let (mut ahead, mut early, mut late) = (ReadAhead::default(), 35, 0);
        let starts = [(); 8].map(|()| {
            (early, late) = (drain(&mut ahead, "early", early), drain(&mut ahead, "late", late));
            read(&mut ahead, 10)
        });
        assert_eq!((starts, early, late), ([0, 10, 20, 35, 30, 40, 50, 60], 60, 60));
    }

    #[test]
    fn a_slow_consumer_is_left_behind_with_a_limited_queue() {
        let (mut ahead, mut fast) = (ReadAhead::default(), 0);
        drain(&mut ahead, "slow", 0);
        for _ in 0..20 {
            fast = drain(&mut ahead, "fast", fast);
            assert_eq!(read(&mut ahead, 1_000), fast);
        }
        let slow = drain(&mut ahead, "slow", 0);
        assert!((2_000..10_000).contains(&slow), "{slow}");
        assert_eq!(read(&mut ahead, 1), slow);
    }

    #[test]
    fn while_memory_is_full_an_empty_queue_gets_the_start_of_a_read() {
        let mut memory = ReaderMemory::default();
        memory.configure(Some(1 << 20));
        let others = memory.charge(1 << 20);
        let mut ahead = ReadAhead::default();
        drain(&mut ahead, "a", 0);
        read_within(&mut ahead, 5_000, &memory);
        let queued = memory.used() - others.bytes();
        assert!((memory.portion()..memory.portion() + 1_000).contains(&queued), "{queued}");
        let offset = drain(&mut ahead, "a", 0);
        assert_eq!(memory.used(), others.bytes());
        assert_eq!(read_within(&mut ahead, 1, &memory), offset);
    }

    #[test]
    fn reads_run_ahead_of_a_turn_until_its_queue_fills() {
        let mut ahead = ReadAhead::default();
        let has_room = [10, 10_000].map(|length| {
            drain(&mut ahead, "a", 0);
            read(&mut ahead, length);
            [true, false].map(|awaits_turn| ahead.has_room_before(|_| awaits_turn, &ReaderMemory::default()))
        });
        assert_eq!(has_room, [[true, true], [false, true]]);
    }

    #[test]
    fn one_step_causes_a_limited_number_of_deliveries() {
        let (mut ahead, names) = (ReadAhead::default(), ["a", "b", "c", "d"]);
        assert_eq!(names.map(|name| drain(&mut ahead, name, 0)), [0; 4]);
        read(&mut ahead, 5_000);
        assert_eq!(names.map(|name| drain(&mut ahead, name, 0)), [MAX_ADDITIONS as u64 / 4; 4]);
        assert_eq!(ahead.next_start(&ReaderMemory::default()), None, "the rest is not read again");
    }
}
