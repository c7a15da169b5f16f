//! Draws the network, the readers and the faults of a run from its seed.

use crate::Wire;
use enroute_netsim::{Random, seeded};
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

pub(super) const BROKERS: [&str; 5] = ["hub1", "hub2", "leaf1", "leaf2", "leaf3"];
pub(super) const HUBS: Range<usize> = 0..2;
pub(super) const LEAVES: Range<usize> = 2..5;
/// Each event has a class. Readers want one or all of those below this one.
pub(super) const UNWANTED_CLASS: u8 = 3;

/// A way to read events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Durable,
    /// A durable subscription from the start, which is created among the faults.
    Backfill,
    /// A shared durable subscription with the publisher as its key.
    Group,
    FilterSet,
    /// A stored table with a row for each event.
    Table,
    Session,
    /// A persistent session that connects to either hub.
    RoamingSession,
    /// Two of those with a shared subscription.
    SharedSession,
    CleanSession,
    Replay,
    /// A replay that resumes at any broker.
    RoamingReplay,
    /// A replay from the start, in the repaired network.
    History,
    ServerSent,
    Plain,
}

#[derive(Clone, Debug)]
pub(super) struct ReaderPlan {
    pub(super) kind: Kind,
    pub(super) broker: usize,
    pub(super) classes: Range<u8>,
    /// The time from the first publication to its start. Without one, it subscribes beforehand.
    pub(super) delay: Option<Duration>,
}

impl ReaderPlan {
    pub(super) fn name(&self) -> String {
        format!("{:?}-{}", self.kind, BROKERS[self.broker])
    }

    pub(super) fn filter(&self) -> String {
        format!("class >= {} AND class < {}", self.classes.start, self.classes.end)
    }

    pub(super) fn is_at_leaf(&self) -> bool {
        LEAVES.contains(&self.broker)
    }
}

/// A fault or its repair, with the index of a broker or link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Stop(usize),
    Kill(usize),
    Start(usize),
    Cut(usize),
    Silence(usize),
    Heal(usize),
}

/// Everything about a run but its timing.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) seed: u64,
    pub(super) duration: Duration,
    pub(super) is_slow: bool,
    /// The first end of a link dials.
    pub(super) links: Vec<([usize; 2], Wire)>,
    pub(super) readers: Vec<ReaderPlan>,
    pub(super) actions: Vec<(Duration, Action)>,
}

impl Plan {
    /// Draws a run whose faults last for `duration`.
    pub fn draw(seed: u64, duration: Duration, is_slow: bool) -> Plan {
        let mut plan = Plan { seed, duration, is_slow, links: Vec::new(), readers: Vec::new(), actions: Vec::new() };
        plan.draw_links(&mut seeded(seed, "links"));
        plan.draw_readers(&mut seeded(seed, "readers"));
        plan.draw_faults(&mut seeded(seed, "faults"));
        plan
    }

    pub(super) fn has_archive(&self) -> bool {
        self.seed % 2 == 1
    }

    /// Whether the last leaf has the other two as its parents.
    pub(super) fn is_nested(&self) -> bool {
        self.seed % 4 >= 2
    }

    fn draw_links(&mut self, random: &mut Random) {
        let mut links = vec![[1, 0]];
        for leaf in LEAVES {
            let mut parents = if self.is_nested() && leaf + 1 == LEAVES.end { [leaf - 2, leaf - 1] } else { [0, 1] };
            parents.shuffle(random);
            links.extend(parents.map(|parent| [leaf, parent]));
        }
        for ends in links {
            let delay = Duration::from_millis([0, 10, 100][random.random_range(0..3)]);
            self.links.push((ends, Wire { delay, bandwidth: self.is_slow.then_some(500_000 / 8), ..Wire::default() }));
        }
    }

    fn draw_readers(&mut self, random: &mut Random) {
        use Kind::*;
        let anywhere = [Durable, Backfill, Group, FilterSet, Table, Session, CleanSession, Replay, ServerSent, Plain];
        let places = anywhere.into_iter().flat_map(|kind| [(kind, HUBS), (kind, LEAVES)]);
        // A reader of all classes can hide that the filter of another one has not arrived.
        let wide_share = random.random_range(0.0..0.8);
        for (kind, brokers) in places.chain([RoamingSession, SharedSession, RoamingReplay].map(|kind| (kind, HUBS))) {
            let class = random.random_range(0..UNWANTED_CLASS);
            let classes = if random.random_bool(wide_share) { 0..UNWANTED_CLASS } else { class..class + 1 };
            let is_late = match kind {
                Backfill => true,
                // A table is configured, and both hubs must know the home of a session that moves.
                Table | RoamingSession | SharedSession => false,
                _ => random.random_bool(0.5),
            };
            let delay = is_late.then(|| self.duration.mul_f64(random.random_range(0.1..0.9)));
            self.readers.push(ReaderPlan { kind, broker: random.random_range(brokers), classes, delay });
        }
    }

    /// Faults overlap, but not on one broker or link. Every kind is drawn once before any is repeated.
    fn draw_faults(&mut self, random: &mut Random) {
        let mut deck = Vec::new();
        let mut repaired_at = BTreeMap::new();
        let mut at = Duration::from_secs(1);
        let longest_pause = (self.duration / 5).min(Duration::from_secs(8));
        while at < self.duration {
            if deck.is_empty() {
                deck = self.one_fault_of_each_kind(random);
            }
            let length = Duration::from_millis([100, 1_000, 3_000, 7_000, 20_000][random.random_range(0..5)]);
            let end = self.duration.min(at + length.min(self.duration / 2));
            for [fault, repair] in deck.pop().unwrap_or_default() {
                if repaired_at.get(&repair) < Some(&at) {
                    repaired_at.insert(repair, end);
                    self.actions.extend([(at, fault), (end, repair)]);
                }
            }
            at += longest_pause.mul_f64(random.random());
        }
        self.actions.sort_by_key(|(at, _)| *at);
    }

    fn one_fault_of_each_kind(&self, random: &mut Random) -> Vec<Vec<[Action; 2]>> {
        let mut faults = Vec::new();
        for end in [Action::Stop, Action::Kill] {
            let brokers = [HUBS, LEAVES].map(|brokers| random.random_range(brokers));
            faults.extend(brokers.map(|broker| vec![[end(broker), Action::Start(broker)]]));
        }
        for fail in [Action::Cut, Action::Silence] {
            let pair = |link| [fail(link), Action::Heal(link)];
            faults.push(vec![pair(random.random_range(0..self.links.len()))]);
            // This takes a leaf offline, or separates the hubs.
            let dialler = random.random_range(1..BROKERS.len());
            faults.push((0..self.links.len()).filter(|&link| self.links[link].0[0] == dialler).map(pair).collect());
        }
        faults.shuffle(random);
        faults
    }

    /// The settings of a broker, apart from its links.
    pub(super) fn settings(&self, broker: usize) -> toml::Table {
        let mut random = seeded(self.seed, BROKERS[broker]);
        let mut lines = vec![format!("name = '{}'", BROKERS[broker])];
        if HUBS.contains(&broker) {
            lines.push(format!("archive = {}", self.has_archive()));
        } else {
            let site = [
                "link_profile = 'metered'",
                "retained = 'wanted'",
                "client_ids = 'site'",
                "keep_unwanted_local = true",
            ];
            lines.extend(site.into_iter().filter(|_| random.random_bool(0.5)).map(String::from));
        }
        lines.push("gateway = { http = '127.0.0.1:0', mqtt = '127.0.0.1:0' }".into());
        for table in self.readers.iter().filter(|it| it.kind == Kind::Table && it.broker == broker) {
            let (name, scope) = (table.name(), table.filter());
            lines.push(format!("[[table]]\nname = '{name}'\nscope = '{scope}'\nkey = 'serial'\nstore = true"));
        }
        lines.join("\n").parse().expect("the settings are TOML")
    }
}
