//! Devices move at random between brokers that crash and links that fail, and an oracle checks what they see.
//!
//! `ENROUTE_TEST_SEED` chooses the first seed.

use super::*;
use crate::support::event;
use enroute_testkit::{Random, seed};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 6;
const STEPS: usize = 600;
const STEP: Duration = Duration::from_millis(50);
const DEVICES: usize = 4;
/// A value of `x` is this multiple of its publisher's index, plus its number.
const PER_DEVICE: i64 = 1_000_000;

/// Three core brokers in a triangle and, if there are five names, a chain of two leaves that can move between them.
struct Cluster {
    world: World,
    random: Random,
    names: &'static [&'static str],
    links: BTreeSet<(usize, usize)>,
    /// The gateway of each running broker.
    watchers: BTreeMap<BrokerId, Holder>,
}

impl Cluster {
    fn new(seed: u64, names: &'static [&'static str]) -> Cluster {
        let (links, watchers) = Default::default();
        let mut cluster = Cluster { world: new_world(), random: Random(seed), names, links, watchers };
        cluster.heal();
        cluster.world.advance(SECOND);
        cluster
    }

    fn id(&self, index: usize) -> BrokerId {
        BrokerId::of_peer(self.names[index])
    }

    fn is_running(&self, broker: BrokerId) -> bool {
        self.watchers.contains_key(&broker)
    }

    fn any(&mut self) -> usize {
        self.random.below(self.names.len() as u64) as usize
    }

    fn start(&mut self, index: usize) {
        if !self.is_running(self.id(index)) {
            let name = self.names[index];
            let id = if index < 3 { self.world.start_with_log(name) } else { self.world.start_leaf_with_log(name) };
            self.watchers.insert(id, watch(&mut self.world, id));
        }
    }

    /// Gives a broker one of its links, if both ends run.
    fn connect(&mut self, index: usize) {
        let other = match index {
            0..3 => (index + 1) % 3,
            3 => self.random.below(3) as usize,
            _ => 3,
        };
        let (from, to) = (self.id(index), self.id(other));
        // A leaf closes an uplink without a path by itself.
        if index >= 3 && self.is_running(from) && self.world.status(from).uplink.is_some_and(|it| it.link.is_none()) {
            self.links.retain(|link| link.0 != index);
        }
        if self.is_running(from) && self.is_running(to) && !self.links.iter().any(|link| link.0 == index) {
            self.links.insert((index, other));
            if index < 3 { self.world.link(from, to) } else { self.world.attach(from, to) }
        }
    }

    fn heal(&mut self) {
        for index in 0..self.names.len() {
            self.start(index);
        }
        for index in 0..self.names.len() {
            self.connect(index);
            self.world.advance(STEP);
        }
    }

    /// Perhaps causes or repairs a fault. Returns the broker that has crashed.
    fn disturb(&mut self) -> Option<BrokerId> {
        let (index, choice) = (self.any(), self.random.below(100));
        let id = self.id(index);
        match choice {
            0 if self.watchers.remove(&id).is_some() => {
                self.world.kill(id);
                self.links.retain(|link| link.0 != index && link.1 != index);
                return Some(id);
            }
            1 | 2 => {
                let link = *self.links.iter().find(|link| link.0 == index)?;
                // The link first loses messages silently.
                self.world.mute(id, self.id(link.1));
                self.world.advance(STEP * self.random.below(8) as u32);
                self.world.cut(id, self.id(link.1));
                self.links.remove(&link);
            }
            3..12 => self.start(index),
            12..40 => self.connect(index),
            _ => {}
        }
        None
    }
}

/// A device and the gateway's connection to it.
#[derive(Default)]
struct Device {
    connection: Option<Holder>,
    is_open: bool,
    /// Connections that it has left silently. Their gateways release them when they are notified.
    abandoned: Vec<Holder>,
    /// The number of its last acknowledged publication, and the request for the next.
    published: i64,
    publishing: Option<u64>,
    /// The value that each sequence number has brought.
    received: BTreeMap<u64, i64>,
}

impl Device {
    fn on_crash(&mut self, broker: BrokerId) {
        self.abandoned.retain(|holder| holder.broker != broker);
        self.connection.take_if(|holder| holder.broker == broker);
        self.is_open &= self.connection.is_some();
    }

    /// Follows the notices, and perhaps moves. Returns the session's state when a claim has just succeeded.
    fn roam(&mut self, cluster: &mut Cluster, name: &str, mode: OpenMode, moves: bool) -> Option<SessionState> {
        let (index, is_restless) = (cluster.any(), cluster.random.below(30) == 0);
        let (broker, world) = (cluster.id(index), &mut cluster.world);
        self.abandoned.retain(|holder| {
            let is_told = holder.notice(world).is_some();
            if is_told {
                holder.send(world, SessionCommand::Release(change(|it| it.alarm = Some(None))));
            }
            !is_told
        });
        if let Some(holder) = self.connection {
            let has_ended = holder.reply(world, holder.opening).is_some() || holder.notice(world).is_some();
            if has_ended {
                world.input(holder.broker, Input::ClientDisconnected { client: holder.client });
            } else if self.is_open && moves && is_restless {
                self.abandoned.push(holder);
            } else {
                let state = holder.state(world).filter(|_| !self.is_open);
                self.is_open |= state.is_some();
                return state;
            }
        }
        let change = if mode == OpenMode::Clean { with_will() } else { persistent() };
        (self.is_open, self.publishing) = (false, None);
        self.connection = world.brokers.contains_key(&broker).then(|| Holder::claim(world, broker, name, mode, change));
        None
    }

    /// Receives, acknowledges and publishes, as a gateway does for QoS 2.
    fn exchange(&mut self, world: &mut World, index: usize, publishes: bool, seed: u64) {
        let Some(holder) = self.connection.filter(|_| self.is_open) else { return };
        let taken = holder.take(world);
        for (sequence, x) in &taken {
            assert_eq!(*self.received.entry(*sequence).or_insert(*x), *x, "a number has two events; seed {seed}");
        }
        if !taken.is_empty() {
            holder.send(world, SessionCommand::Update(change(|it| it.ack = taken.iter().map(|it| it.0).collect())));
        }
        match self.publishing.map(|request| holder.reply(world, request)) {
            Some(Some(Reply::Stored)) => (self.published, self.publishing) = (self.published + 1, None),
            None if publishes => {
                let next = self.published + 1;
                let mut publish = change(|it| it.put.push(("last".into(), SessionEntry::value(next.to_string()))));
                publish.publish = Some(event("x", index as i64 * PER_DEVICE + next));
                self.publishing = Some(holder.send(world, SessionCommand::Update(publish)));
            }
            _ => {}
        }
    }
}

#[test]
fn persistent_sessions_get_every_acknowledged_event_once_and_in_order() {
    for seed in (seed(1)..).take(SEEDS as usize) {
        let mut cluster = Cluster::new(seed, &["a", "b", "c", "leaf", "nested"]);
        let mut devices: [Device; DEVICES] = Default::default();
        for index in 0..DEVICES {
            // An offline leaf knows only the sessions that have been opened there.
            for (visit, broker) in [index + 1, 3, 4].map(|it| cluster.id(it)).into_iter().enumerate() {
                let holder = Holder::resume(&mut cluster.world, broker, &index.to_string());
                assert_eq!(holder.is_present(&cluster.world), visit > 0);
                holder.update(&mut cluster.world, subscribe("all", "x > 0"));
                holder.release(&mut cluster.world);
            }
        }
        for step in 0..2 * STEPS {
            let is_rough = step < STEPS;
            if !is_rough {
                cluster.heal();
            }
            let crashed = is_rough.then(|| cluster.disturb()).flatten();
            for (index, device) in devices.iter_mut().enumerate() {
                if let Some(broker) = crashed {
                    device.on_crash(broker);
                }
                if let Some(state) = device.roam(&mut cluster, &index.to_string(), OpenMode::Resume, is_rough) {
                    assert!(state.is_present, "device {index} has lost its session at step {step}; seed {seed}");
                    let last = state.entries.iter().find(|(key, _)| &**key == "last");
                    let last = last.map_or(0, |(_, value)| String::from_utf8_lossy(value).parse().unwrap());
                    assert!((0..=1).contains(&(last - device.published)), "a stored change is lost; seed {seed}");
                    device.published = last;
                }
                device.exchange(&mut cluster.world, index, is_rough && step % 4 == 0, seed);
            }
            cluster.world.advance(STEP);
        }
        assert!(devices.iter().map(|device| device.published).sum::<i64>() > 20, "too little happened; seed {seed}");
        for (receiver, device) in devices.iter().enumerate() {
            for (index, publisher) in (0..).zip(&devices) {
                let got = device.received.values().filter(|x| **x / PER_DEVICE == index).map(|x| x % PER_DEVICE);
                let expected: Vec<i64> = (1..=publisher.published).collect();
                assert_eq!(got.collect::<Vec<_>>(), expected, "from {index} to {receiver}; seed {seed}");
            }
        }
    }
}

#[test]
fn clean_sessions_end_up_at_one_broker_and_no_crash_reports_a_live_device() {
    for seed in (seed(1)..).take(SEEDS as usize) {
        let mut cluster = Cluster::new(seed, &["a", "b", "c"]);
        let mut devices: [Device; DEVICES] = Default::default();
        let mut keepers: Vec<(usize, Holder)> = Vec::new();
        for step in 0..STEPS + 200 {
            let is_rough = step < STEPS;
            if !is_rough {
                cluster.heal();
            }
            let crashed = is_rough.then(|| cluster.disturb()).flatten();
            keepers.retain(|(_, keeper)| Some(keeper.broker) != crashed);
            for (index, device) in devices.iter_mut().enumerate() {
                if let Some(broker) = crashed {
                    device.on_crash(broker);
                }
                // The last device stays away for a while after a crash, so that some wills are due.
                if index + 1 < DEVICES || device.connection.is_some() || step % 200 == 0 {
                    device.roam(&mut cluster, &index.to_string(), OpenMode::Clean, is_rough);
                }
            }
            let world = &mut cluster.world;
            for watcher in cluster.watchers.values_mut() {
                let Some(SessionNotice::Due(names)) = watcher.notice(world) else { continue };
                for name in names {
                    let keeper = Holder::claim(world, watcher.broker, &name, OpenMode::Maintain, change(|_| {}));
                    keepers.push((name.parse().unwrap(), keeper));
                }
                *watcher = watch(world, watcher.broker);
            }
            for (index, keeper) in keepers.extract_if(.., |(_, it)| it.state(world).is_some()).collect::<Vec<_>>() {
                assert!(!devices[index].is_open, "the will of the live device {index} at step {step}; seed {seed}");
                keeper.send(world, SessionCommand::Delete(SessionChange::default()));
            }
            world.advance(STEP);
        }
        let sessions: u64 = cluster.world.brokers.values().map(|broker| broker.status_ext().sessions).sum();
        assert_eq!(sessions, DEVICES as u64, "seed {seed}");
        assert!(devices.iter().all(|device| device.is_open && device.abandoned.is_empty()), "seed {seed}");
    }
}
