//! Random actions that are derived from the seed.

use crate::{Random, Traffic, World, seeded};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number and the mix of random actions. The weights are relative, and 0 disables an action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Chaos {
    /// The number of actions.
    pub actions: u64,
    /// The longest pause between two actions, in microseconds of virtual time.
    pub gap_us: u64,
    /// Publish an event.
    pub publish: u32,
    /// Add or replace a subscription.
    pub subscribe: u32,
    /// Withdraw a subscription.
    pub unsubscribe: u32,
    /// Add or replace an advertisement.
    pub advertise: u32,
    /// Withdraw an advertisement.
    pub unadvertise: u32,
    /// Dial a link that is already connected. This is not a fault.
    pub dial_again: u32,
    /// Cut a link.
    pub cut: u32,
    /// Heal a link.
    pub heal: u32,
    /// Crash a broker.
    pub crash: u32,
    /// Start a crashed broker.
    pub restart: u32,
}

impl Default for Chaos {
    fn default() -> Chaos {
        Chaos {
            actions: 300,
            gap_us: 50_000,
            publish: 60,
            subscribe: 12,
            unsubscribe: 8,
            advertise: 2,
            unadvertise: 2,
            dial_again: 3,
            cut: 5,
            heal: 6,
            crash: 2,
            restart: 3,
        }
    }
}

/// The names that clients use. There are few, so that clients often replace and withdraw existing entries.
const NAMES: [&str; 4] = ["w", "x", "y", "z"];

impl Chaos {
    /// The default mix without link and broker faults.
    pub fn without_faults() -> Chaos {
        Chaos { cut: 0, heal: 0, crash: 0, restart: 0, ..Chaos::default() }
    }

    /// Runs the actions. A different `round` gives different actions for the same seed.
    pub fn run(&self, world: &mut World, seed: u64, round: u64) {
        let mut random = seeded(seed.wrapping_add(round.wrapping_mul(0x9e37_79b9_7f4a_7c15)), "chaos");
        let mut traffic = Traffic::over(world.settings.domain, seeded(random.random(), "traffic"));
        for _ in 0..self.actions {
            world.run_for(Duration::from_micros(random.random_range(0..=self.gap_us)));
            self.act(world, &mut random, &mut traffic);
        }
    }

    fn act(&self, world: &mut World, random: &mut Random, traffic: &mut Traffic) {
        let client = random.random_range(0..world.client_count().max(1));
        let name = NAMES[random.random_range(0..NAMES.len())];
        let there = client < world.client_count();
        match self.choose(random) {
            Some(Action::Publish) if there => {
                world.publish(client, &traffic.event());
            }
            Some(Action::Subscribe) if there => {
                world.subscribe(client, name, traffic.filter());
            }
            Some(Action::Unsubscribe) if world.subscriptions(client).iter().any(|known| **known == *name) => {
                world.unsubscribe(client, name);
            }
            Some(Action::Advertise) if there => {
                world.advertise(client, name, traffic.broad_filter());
            }
            Some(Action::Unadvertise) if world.advertisements(client).iter().any(|known| **known == *name) => {
                world.unadvertise(client, name);
            }
            Some(Action::DialAgain) => {
                let side = random.random_range(0..2);
                with_any(random, world.links(false), |link| world.dial_again(link, side));
            }
            Some(Action::Cut) => with_any(random, world.links(false), |link| world.cut(link)),
            Some(Action::Heal) => with_any(random, world.links(true), |link| world.heal(link)),
            Some(Action::Crash) => with_any(random, world.brokers(true), |broker| world.crash(broker)),
            Some(Action::Restart) => with_any(random, world.brokers(false), |broker| world.start(broker)),
            Some(_) | None => {}
        }
    }

    fn choose(&self, random: &mut Random) -> Option<Action> {
        let weights = [
            (self.publish, Action::Publish),
            (self.subscribe, Action::Subscribe),
            (self.unsubscribe, Action::Unsubscribe),
            (self.advertise, Action::Advertise),
            (self.unadvertise, Action::Unadvertise),
            (self.dial_again, Action::DialAgain),
            (self.cut, Action::Cut),
            (self.heal, Action::Heal),
            (self.crash, Action::Crash),
            (self.restart, Action::Restart),
        ];
        let total: u64 = weights.iter().map(|&(weight, _)| u64::from(weight)).sum();
        let mut draw = random.random_range(0..total.max(1));
        for (weight, action) in weights {
            match draw.checked_sub(u64::from(weight)) {
                Some(rest) => draw = rest,
                None => return Some(action),
            }
        }
        None
    }
}

/// Acts on a random candidate, if there is one.
fn with_any(random: &mut Random, candidates: Vec<usize>, act: impl FnOnce(usize)) {
    if let Some(chosen) = crate::pick(random, &candidates) {
        act(chosen);
    }
}

#[derive(Clone, Copy)]
enum Action {
    Publish,
    Subscribe,
    Unsubscribe,
    Advertise,
    Unadvertise,
    DialAgain,
    Cut,
    Heal,
    Crash,
    Restart,
}
