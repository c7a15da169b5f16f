//! Replays while links and brokers fail at random.

use crate::durable::{acknowledge_all, gathered, publish, replay};
use crate::world::World;
use enroute_broker::BrokerId;
use std::time::Duration;

/// Longer than the longest pause between two attempts at anything.
const LATER: Duration = Duration::from_secs(12);

/// A seeded pseudo-random generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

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
        brokers.windows(2).for_each(|pair| world.link(pair[0], pair[1]));
        world.advance(LATER);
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
            5 => self.world.lose_travelling(),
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
fn what_began_in_the_past_lacks_nothing_whatever_fails() {
    for seed in 0..150 {
        let (mut line, mut random) = (Line::new(), Random(seed));
        (0..random.below(8)).for_each(|_| line.step(&mut random));
        line.heal();
        line.world.advance(LATER);
        replay(&mut line.world, line.brokers[2], 7, Duration::from_secs(3_600), vec![]);
        (0..30).for_each(|_| line.step(&mut random));
        line.heal();
        line.world.advance(LATER);
        acknowledge_all(&mut line.world, line.brokers[2], 7);
        line.world.advance(LATER);
        let expected: Vec<i64> = (1..=line.published).collect();
        assert_eq!(gathered(&line.world, line.brokers[2], 7), expected, "seed {seed}");
    }
}
