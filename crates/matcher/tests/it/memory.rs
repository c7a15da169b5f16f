//! Measures the index with a counting allocator. It must be tiny when empty, and must not grow under churn.

use crate::workloads::{BOXES, QUOTES, Workload, ZIPF};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_testkit::allocation::{CountingAllocator, live_bytes, total_bytes};
use enroute_testkit::{Random, seed};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::PER_THREAD;

/// The limit for an empty index, including the struct itself.
const MAX_EMPTY_BYTES: usize = 4096;
const SUBSCRIPTIONS: usize = 8_000;
/// The most that one update may allocate. Page faults on fresh memory are the main cause of slow updates.
const MAX_UPDATE_BYTES: usize = 256 << 10;
/// One turn replaces as many subscriptions as there are. The first turns may still raise the peak.
const FIRST_TURNS: usize = 4;
const TURNS: usize = 16;

/// An index whose subscriptions are continually replaced.
struct Churn {
    workload: Workload,
    random: Random,
    live: Vec<SubscriptionId>,
    next: u64,
    /// The thread's live bytes before the index existed. From then on the test must keep nothing else, not even output.
    held_before: isize,
    engine: Enindex,
    scratch: Scratch,
}

impl Churn {
    fn new(workload: Workload, seed: u64) -> Churn {
        let live = Vec::with_capacity(SUBSCRIPTIONS);
        let held_before = live_bytes();
        let (engine, scratch) = (Enindex::new(), Scratch::default());
        Churn { workload, random: Random(seed), live, next: 0, held_before, engine, scratch }
    }

    fn insert(&mut self) {
        let (id, filter) = (SubscriptionId(self.next), (self.workload.filter)(&mut self.random));
        self.next += 1;
        self.live.push(id);
        assert!(self.engine.insert(id, Owner(id.0 % 100), &filter));
    }

    fn remove(&mut self) {
        let id = self.live.swap_remove(self.random.below(self.live.len() as u64) as usize);
        assert!(self.engine.remove(id));
    }

    /// Returns the measured memory of the index, and the amount that it reports.
    fn measured_and_reported(&mut self) -> [usize; 2] {
        // The scratch does not count towards the index.
        self.scratch = Scratch::default();
        let taken = usize::try_from(live_bytes() - self.held_before).expect("no more is freed than was allocated");
        [taken, self.engine.memory_usage()]
    }

    /// Runs one turn, and returns the peaks of the measured and the reported memory.
    fn turn(&mut self) -> [usize; 2] {
        let mut most = [0, 0];
        for step in 0..SUBSCRIPTIONS {
            self.remove();
            self.insert();
            if step % 10 == 0 {
                let event = (self.workload.event)(&mut self.random);
                self.engine.matches(&event, &mut self.scratch, &mut Vec::new());
            }
            if step % 500 == 0 {
                let now = self.measured_and_reported();
                most = [most[0].max(now[0]), most[1].max(now[1])];
            }
        }
        most
    }
}

/// Checks that neither the measured nor the reported memory grows under churn.
fn stays_level(workload: Workload) {
    let seed = seed(3);
    let mut churn = Churn::new(workload, seed);
    for _ in 0..SUBSCRIPTIONS {
        churn.insert();
    }
    let mut most = [0, 0];
    for turn in 1..=TURNS {
        let now = churn.turn();
        if turn <= FIRST_TURNS {
            most = [most[0].max(now[0]), most[1].max(now[1])];
        }
        let is_level = now[0] <= most[0] * 11 / 10 && now[1] <= most[1] * 11 / 10;
        assert!(is_level, "seed {seed}, turn {turn}: {now:?} bytes after at most {most:?}");
        assert!(now[0].abs_diff(now[1]) < now[0] / 10, "the reported memory is close to the measured: {now:?}");
    }
    while !churn.live.is_empty() {
        churn.remove();
    }
    let [left, reported] = churn.measured_and_reported();
    assert!(size_of::<Enindex>() + left <= MAX_EMPTY_BYTES, "{left} bytes are left when all is removed");
    assert_eq!(left, reported);
}

/// Builds an index that is large enough for every structure to grow, and then empties it.
fn check_allocation_per_update(workload: Workload) {
    let seed = seed(4);
    let mut churn = Churn::new(workload, seed);
    for number in 0..5 * SUBSCRIPTIONS {
        let (id, filter) = (SubscriptionId(number as u64), (churn.workload.filter)(&mut churn.random));
        let before = total_bytes();
        assert!(churn.engine.insert(id, Owner(0), &filter));
        let bytes = total_bytes() - before;
        assert!(bytes <= MAX_UPDATE_BYTES, "seed {seed}: insert {number} allocates {bytes}");
    }
    for number in 0..5 * SUBSCRIPTIONS {
        let before = total_bytes();
        assert!(churn.engine.remove(SubscriptionId(number as u64)));
        let bytes = total_bytes() - before;
        assert!(bytes <= MAX_UPDATE_BYTES, "seed {seed}: removal {number} allocates {bytes}");
    }
}

#[test]
fn no_update_allocates_much() {
    for workload in [ZIPF, QUOTES, BOXES] {
        check_allocation_per_update(workload);
    }
}

#[test]
fn an_empty_engine_is_small() {
    let before = live_bytes();
    let engine = Box::new(Enindex::new());
    let taken = (live_bytes() - before) as usize;
    assert!(taken <= MAX_EMPTY_BYTES, "{taken}");
    assert_eq!(taken, size_of::<Enindex>() + engine.memory_usage());
}

#[test]
fn churn_of_many_attributes_keeps_memory_level() {
    stays_level(ZIPF);
}

#[test]
fn churn_of_quotes_keeps_memory_level() {
    stays_level(QUOTES);
}

#[test]
fn churn_of_boxes_keeps_memory_level() {
    stays_level(BOXES);
}
