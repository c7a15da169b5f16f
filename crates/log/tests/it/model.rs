//! Compares random sequences of calls with a plain list.

use crate::support::{at, entry, open};
use enroute_log::{After, Entry, Log, Position};
use enroute_testkit::TempDir;
use proptest::prelude::*;
use std::time::Duration;

#[derive(Clone, Debug)]
enum Step {
    Append(u64),
    Commit(u64),
    BeginSegment,
    DeleteBefore(u64),
    /// Whether the broker starts a new incarnation.
    Reopen(bool),
    Read(u64, usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..8u64).prop_map(Step::Append),
        4 => (0..3u64).prop_map(Step::Commit),
        1 => Just(Step::BeginSegment),
        1 => (0..100u64).prop_map(Step::DeleteBefore),
        1 => any::<bool>().prop_map(Step::Reopen),
        3 => ((0..100u64), (0..500usize)).prop_map(|(place, bytes)| Step::Read(place, bytes)),
    ]
}

/// The expected content of the log.
#[derive(Default)]
struct Model {
    stored: Vec<Entry>,
    uncommitted: Vec<Position>,
    /// The clock and the running time, in seconds.
    time: u64,
}

impl Model {
    /// The expected result of a read from a log that begins after `oldest`.
    fn read(&self, after: After, oldest: Position) -> Vec<Entry> {
        let is_found = |entry: &&Entry| match after {
            After::Position(position) => entry.position > position,
            After::Ran(running) => entry.running >= running,
            After::Moment(clock) => entry.clock >= clock,
        };
        self.stored.iter().filter(is_found).filter(|entry| entry.position > oldest).cloned().collect()
    }

    fn check(&self, log: &Log, place: u64, bytes: usize) {
        let position = self.stored.get(place as usize % (self.stored.len() + 1)).map(|entry| entry.position);
        let time = place % (self.time + 2);
        for first in [
            After::Position(position.unwrap_or_default()),
            After::Ran(Duration::from_secs(time)),
            After::Moment(time * 1_000),
        ] {
            let (mut all, mut after) = (Vec::new(), first);
            loop {
                let found = log.read(after, bytes).unwrap();
                all.extend(found.entries);
                if found.end {
                    break;
                }
                after = After::Position(all.last().unwrap().position);
            }
            assert_eq!(all, self.read(first, log.oldest()), "{first:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_log_is_a_list(steps in prop::collection::vec(step(), 1..60)) {
        let dir = TempDir::new("log");
        let mut log = open(&dir, 1_000).unwrap();
        let (mut model, mut next) = (Model::default(), at(1, 1));
        for step in steps {
            match step {
                Step::Append(count) => for _ in 0..count {
                    log.append(next, &entry(next)).unwrap();
                    model.uncommitted.push(next);
                    next.number += 1;
                },
                Step::Commit(passed) => {
                    model.time += passed;
                    let (clock, running) = (model.time * 1_000, Duration::from_secs(model.time));
                    log.commit(clock, running).unwrap();
                    let stored = model.uncommitted.drain(..);
                    model.stored.extend(stored.map(|position| Entry { position, clock, running, bytes: entry(position).into() }));
                }
                Step::BeginSegment => assert_eq!(log.begin_segment(&[3; 50]).is_ok(), model.uncommitted.is_empty()),
                Step::DeleteBefore(place) => if let Some(entry) = model.stored.get(place as usize) {
                    let oldest = log.oldest();
                    log.delete_before(entry.position).unwrap();
                    assert!(log.oldest() < entry.position || log.oldest() == oldest);
                },
                Step::Reopen(is_new_life) => {
                    drop(log);
                    log = open(&dir, 1_000).unwrap();
                    model.uncommitted.clear();
                    if is_new_life {
                        next = at(next.life + 1, 1);
                    }
                }
                Step::Read(place, bytes) => model.check(&log, place, bytes),
            }
            assert_eq!(log.newest(), model.stored.last().map_or(at(0, 0), |entry| entry.position));
        }
        model.check(&log, 0, 1);
    }
}
