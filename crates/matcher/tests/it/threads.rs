//! Several threads share one index, each with its own scratch.

use crate::checked::CheckedIndex;
use crate::workloads::{BOXES, QUOTES, Workload, ZIPF};
use enroute_filter::Event;
use enroute_matcher::{Enindex, NaiveScan, Owner, Scratch, SubscriptionId};
use enroute_testkit::Random;
use std::thread;

const SUBSCRIPTIONS: u64 = 4_000;
const EVENTS: usize = 200;
const THREADS: usize = 4;

const _: () = {
    const fn is_shared<T: Send + Sync>() {}
    is_shared::<Enindex>();
    is_shared::<NaiveScan>();
    is_shared::<Scratch>();
};

type Answer = (Vec<SubscriptionId>, Vec<Owner>);

fn answer(engine: &Enindex, event: &Event, scratch: &mut Scratch) -> Answer {
    let (mut ids, mut owners) = (Vec::new(), Vec::new());
    engine.matches(event, scratch, &mut ids);
    ids.sort_unstable();
    engine.interested(event, scratch, &mut owners);
    (ids, owners)
}

/// Every thread matches all events, starting at a different one. Between rounds, entries are posted according to the
/// statistics that the threads gathered.
fn threads_find_the_same(workload: Workload) {
    let mut random = Random(9);
    let mut checked = CheckedIndex::default();
    let events: Vec<Event> = (0..EVENTS).map(|_| (workload.event)(&mut random)).collect();
    for round in 0..3 {
        for id in 0..SUBSCRIPTIONS {
            let id = round * SUBSCRIPTIONS + id;
            assert!(checked.insert(id, id % 400, &(workload.filter)(&mut random)));
            assert!(round == 0 || checked.remove(id - SUBSCRIPTIONS));
        }
        let mut scratch = Scratch::default();
        let expected: Vec<Answer> = events.iter().map(|event| answer(&checked.index, event, &mut scratch)).collect();
        for event in events.iter().step_by(8) {
            checked.matches(event);
        }
        let (engine, events, expected) = (&checked.index, &events, &expected);
        let ask = |first: usize| {
            let mut scratch = Scratch::default();
            for place in (0..5 * EVENTS).map(|step| (first * EVENTS / THREADS + step) % EVENTS) {
                assert_eq!(answer(engine, &events[place], &mut scratch), expected[place], "{:?}", events[place]);
            }
        };
        thread::scope(|scope| {
            for first in 0..THREADS {
                scope.spawn(move || ask(first));
            }
        });
    }
}

#[test]
fn threads_find_the_same_in_bitmaps() {
    threads_find_the_same(BOXES);
}

#[test]
fn threads_find_the_same_in_columns() {
    threads_find_the_same(QUOTES);
}

#[test]
fn threads_find_the_same_in_lists() {
    threads_find_the_same(ZIPF);
}
