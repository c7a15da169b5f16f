//! Matches a batch of events on several threads, for programs that use this crate alone. A broker keeps its threads
//! between batches, in `common/match_pool.rs` of `enroute-broker`.

use crate::Scratch;
use enroute_filter::Event;
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Calls `answer` for each event in parallel, and returns what it appends, in the order of the events. The first
/// scratch serves the calling thread, and each further scratch starts one more thread.
///
/// Starting a thread takes about as long as matching a few events against a million subscriptions.
pub fn answer_all<T: Send>(
    events: &[Event],
    scratches: &mut [Scratch],
    answer: impl Fn(&Event, &mut Scratch, &mut Vec<T>) + Sync,
) -> Vec<Vec<T>> {
    let mut answers: Vec<Vec<T>> = events.iter().map(|_| Vec::new()).collect();
    // Each thread takes one event at a time, because one event may take a hundred times as long as another, and a
    // thread may start late.
    let left = Mutex::new(events.iter().zip(&mut answers));
    let next = || left.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = |scratch: &mut Scratch| {
        while let Some((event, out)) = next() {
            answer(event, scratch, out);
        }
    };
    if let Some((first, others)) = scratches.split_first_mut() {
        thread::scope(|scope| {
            for scratch in others {
                // If a thread cannot be started, the others do its share.
                let _ = thread::Builder::new().spawn_scoped(scope, || work(scratch));
            }
            work(first);
        });
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Enindex, Owner, SubscriptionId};

    #[test]
    fn answers_are_those_of_one_thread_in_the_order_of_the_events() {
        let mut index = Enindex::new();
        for number in 0..100 {
            let filter = format!("n >= {number}").parse().expect("a filter");
            index.insert(SubscriptionId(number), Owner(number % 7), &filter);
        }
        let event = |n: i64| Event::builder().attribute("n", n).build().expect("an event");
        let events: Vec<Event> = (-3..50).map(event).collect();
        let ids = |threads: usize| {
            let mut scratches = vec![Scratch::default(); threads];
            answer_all(&events, &mut scratches, |event, scratch, out| {
                index.matches(event, scratch, out);
                out.sort_unstable();
            })
        };
        assert_eq!(ids(1).iter().map(Vec::len).collect::<Vec<_>>(), [[0; 3].to_vec(), (1..51).collect()].concat());
        assert!([2, 3, 53, 60].into_iter().all(|threads| ids(threads) == ids(1)));
        assert!(answer_all(&[], &mut [], |_, _, _: &mut Vec<()>| {}).is_empty());
    }
}
