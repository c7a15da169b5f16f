//! Replays while links and brokers fail at random.

use super::durable::{acknowledge_all, publish, replay};
use crate::support::{HOUR, SETTLE_TIME, World};
use enroute_broker::*;
use enroute_testkit::Random;
use std::time::Duration;

/// A source, a transit broker, and a broker with a replaying client.
struct Line {
    world: World,
    brokers: [BrokerId; 3],
    published: i64,
}

impl Line {
    fn new() -> Line {
        let mut world = World::new();
        world.config.stream_bytes = 8_192;
        let brokers = ["b0", "b1", "b2"].map(|name| world.start_with_log(name));
        for pair in brokers.windows(2) {
            world.link(pair[0], pair[1]);
        }
        world.advance(SETTLE_TIME);
        Line { world, brokers, published: 0 }
    }

    fn restart(&mut self, which: usize) {
        self.world.kill(self.brokers[which]);
        self.world.start(["b0", "b1"][which]);
        self.heal();
    }

    fn heal(&mut self) {
        for pair in self.brokers.windows(2) {
            self.world.cut(pair[0], pair[1]);
            self.world.link(pair[0], pair[1]);
        }
    }

    fn step(&mut self, random: &mut Random) {
        match random.below(12) {
            0 => self.world.cut(self.brokers[0], self.brokers[1]),
            1 => self.world.cut(self.brokers[1], self.brokers[2]),
            2 | 3 => self.heal(),
            4 => self.restart(random.below(2) as usize),
            5 => self.world.drop_all_in_flight(),
            6 => acknowledge_all(&mut self.world, self.brokers[2], 7),
            7 => self.world.advance(Duration::from_millis(random.below(3_000))),
            _ => {
                for _ in 0..random.below(40) {
                    self.published += 1;
                    publish(&mut self.world, self.brokers[0], self.published);
                }
            }
        }
    }
}

#[test]
fn a_replay_is_complete_despite_random_failures() {
    for seed in 0..150 {
        let (mut line, mut random) = (Line::new(), Random(seed));
        for _ in 0..random.below(8) {
            line.step(&mut random);
        }
        line.heal();
        line.world.advance(SETTLE_TIME);
        replay(&mut line.world, line.brokers[2], 7, HOUR, vec![]);
        for _ in 0..30 {
            line.step(&mut random);
        }
        line.heal();
        line.world.advance(SETTLE_TIME);
        acknowledge_all(&mut line.world, line.brokers[2], 7);
        line.world.advance(SETTLE_TIME);
        let expected: Vec<i64> = (1..=line.published).collect();
        assert_eq!(line.world.consumed(line.brokers[2], 7), expected, "seed {seed}");
    }
}
