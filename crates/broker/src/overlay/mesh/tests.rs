//! Simulates many brokers that apply the rules in rounds, with random networks and random failures.

use super::*;
use crate::overlay::routing::link_state_with;
use crate::{LinkEnd, Placement};
use enroute_testkit::{Random, seed, size};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LIMITS: LinkLimits = LinkLimits { min: 3, max: 8 };

/// Brokers at random points of a square, and their links.
struct Network {
    random: Random,
    /// The positions of the live brokers.
    places: BTreeMap<BrokerId, (f64, f64)>,
    /// Each link, once from each end.
    links: BTreeMap<(BrokerId, BrokerId), Reason>,
    swaps: BTreeMap<BrokerId, (BrokerId, BrokerId)>,
    /// Whether brokers with even and odd ids are cut off from each other.
    is_partitioned: bool,
    placements: BTreeMap<BrokerId, Placement>,
    /// The brokers that other regions cannot dial.
    firewalled: BTreeSet<BrokerId>,
    /// The number of failed dials, by dialler and target.
    failures: BTreeMap<(BrokerId, BrokerId), u32>,
}

impl Network {
    /// Each broker joins through a random earlier one.
    fn new(seed: u64, brokers: u64) -> Network {
        let (random, (places, links, swaps, placements, firewalled, failures)) = (Random(seed), Default::default());
        let mut network =
            Network { random, places, links, swaps, is_partitioned: false, placements, firewalled, failures };
        for number in 1..=brokers {
            let by_way_of = (number > 1).then(|| BrokerId(1 + network.random.below(number - 1)));
            network.join(BrokerId(number), by_way_of);
        }
        network
    }

    fn join(&mut self, broker: BrokerId, by_way_of: Option<BrokerId>) {
        let place = (self.random.float(100), self.random.float(100));
        self.places.insert(broker, place);
        if let Some(other) = by_way_of {
            self.link(broker, other, Reason::Configured);
        }
    }

    fn link(&mut self, from: BrokerId, to: BrokerId, reason: Reason) {
        self.links.insert((from, to), reason);
        self.links.entry((to, from)).or_insert(Reason::Accepted);
    }

    fn unlink(&mut self, a: BrokerId, b: BrokerId) {
        self.links.remove(&(a, b));
        self.links.remove(&(b, a));
    }

    fn kill(&mut self, broker: BrokerId) {
        self.places.remove(&broker);
        self.links.retain(|(a, b), _| *a != broker && *b != broker);
    }

    fn cost(&self, a: BrokerId, b: BrokerId) -> u32 {
        let ((ax, ay), (bx, by)) = (self.places[&a], self.places[&b]);
        1 + ((ax - bx).hypot(ay - by)) as u32
    }

    fn neighbours(&self, broker: BrokerId) -> BTreeSet<BrokerId> {
        self.links.range((broker, BrokerId(0))..=(broker, BrokerId(u64::MAX))).map(|((_, to), _)| *to).collect()
    }

    fn reached_from(&self, broker: BrokerId) -> BTreeSet<BrokerId> {
        let (mut seen, mut to_visit) = (BTreeSet::from([broker]), vec![broker]);
        while let Some(broker) = to_visit.pop() {
            to_visit.extend(self.neighbours(broker).into_iter().filter(|next| seen.insert(*next)));
        }
        seen
    }

    /// Whether the partition separates two brokers.
    fn apart(&self, a: BrokerId, b: BrokerId) -> bool {
        self.is_partitioned && a.0 % 2 != b.0 % 2
    }

    fn placement(&self, broker: BrokerId) -> Placement {
        self.placements.get(&broker).cloned().unwrap_or_default()
    }

    fn is_crossing(&self, a: BrokerId, b: BrokerId) -> bool {
        self.placement(a).is_apart_from(&self.placement(b))
    }

    fn view(&self, me: BrokerId, measure: bool) -> View {
        let reached = self.reached_from(me);
        let member = |&id: &BrokerId| {
            let end = |neighbour| LinkEnd { neighbour, cost: self.cost(id, neighbour), nonce: 0 };
            let record = Some(Arc::new(link_state_with(id, self.neighbours(id).into_iter().map(end).collect())));
            let (reachable, placement) = (reached.contains(&id), self.placement(id));
            let failures = self.failures.get(&(me, id)).copied().unwrap_or(0);
            (id, Member { record, placement, reachable, is_restricted: false, dialable: failures == 0, failures })
        };
        View {
            me,
            limits: LIMITS,
            members: self.places.keys().map(member).collect(),
            links: self.neighbours(me).into_iter().map(|to| (to, self.links[&(me, to)])).collect(),
            dials: BTreeMap::new(),
            swap: self.swaps.get(&me).copied(),
            measure,
        }
    }

    fn decide(&mut self, view: &View) -> Vec<Action> {
        decide(view, &mut || self.random.next_u64())
    }

    /// Lets each broker decide once. Returns the number of brokers that tried a useful action.
    fn round(&mut self, measure: bool) -> usize {
        let mut busy = 0;
        for me in self.places.keys().copied().collect::<Vec<_>>() {
            let view = self.view(me, measure);
            let actions = if self.placement(me).has_fixed_links { Vec::new() } else { self.decide(&view) };
            self.swaps.remove(&me);
            let in_vain = |action: &Action| match action {
                Action::Dial(_, Purpose::Measure) => true,
                Action::Dial(_, Purpose::Heal) => self.is_partitioned,
                Action::Dial(_, Purpose::Grow { .. } | Purpose::Bridge) | Action::Drop(_) => false,
            };
            busy += usize::from(!actions.iter().all(in_vain));
            for action in actions {
                self.act(me, action, &view);
            }
        }
        busy
    }

    fn act(&mut self, me: BrokerId, action: Action, view: &View) {
        match action {
            Action::Drop(neighbour) => {
                assert_ne!(view.links[&neighbour], Reason::Configured, "a configured one is dropped");
                self.unlink(me, neighbour);
                assert!(self.reached_from(me).contains(&neighbour), "{me} cuts off {neighbour}");
            }
            Action::Dial(to, _) if self.apart(me, to) => {}
            Action::Dial(to, _) if self.firewalled.contains(&to) && self.is_crossing(me, to) => {
                *self.failures.entry((me, to)).or_default() += 1;
            }
            Action::Dial(to, Purpose::Measure) => match decide_swap(view, to, self.cost(me, to)) {
                SwapDecision::Ignore => {}
                SwapDecision::KeepAsFar => self.link(me, to, Reason::Chosen { far: true }),
                SwapDecision::Replace(old) => {
                    assert_eq!(view.links[&old], Reason::Chosen { far: false });
                    self.link(me, to, Reason::Chosen { far: false });
                    self.swaps.insert(me, (to, old));
                }
            },
            // A full broker accepts only a dialler that has no other path to it.
            Action::Dial(to, purpose) => {
                let is_spare = purpose != Purpose::Bridge && view.is_spare(to);
                if !is_spare || self.view(to, false).counted_links() < LIMITS.max {
                    self.link(me, to, reason_after(purpose, view));
                }
            }
        }
    }

    /// Runs rounds until no broker acts any more.
    fn settle(&mut self, what: &str) {
        // Healing is random, so one quiet round proves nothing.
        let mut quiet = 0;
        for _ in 0..2_000 {
            quiet = if self.round(false) == 0 { quiet + 1 } else { 0 };
            if quiet == 20
                && (self.is_partitioned
                    || self.reached_from(*self.places.keys().next().unwrap()).len() == self.places.len())
            {
                return;
            }
        }
        panic!("{what}: no end; links: {:?}", self.links.keys().collect::<Vec<_>>());
    }

    fn check(&self, what: &str) {
        let all: BTreeSet<BrokerId> = self.places.keys().copied().collect();
        for &broker in &all {
            let degree = self.neighbours(broker).len();
            let least = LIMITS.min.min(all.len() - 1);
            assert!((least..=LIMITS.max).contains(&degree), "{what}: {broker} has {degree} links");
            if !self.is_partitioned {
                assert_eq!(self.reached_from(broker), all, "{what}: from {broker}");
            }
        }
    }

    fn mean_cost(&self) -> f64 {
        let costs = self.links.keys().map(|&(a, b)| f64::from(self.cost(a, b)));
        costs.sum::<f64>() / self.links.len() as f64
    }
}

#[test]
fn random_networks_connect_within_the_link_limits() {
    for seed in 0..size(40, 80) {
        let brokers = 1 + seed % 40;
        let mut network = Network::new(seed, brokers);
        let what = format!("{brokers} brokers, seed {seed}");
        network.settle(&what);
        network.check(&what);
    }
}

#[test]
fn a_star_becomes_a_mesh() {
    for seed in 0..size(8, 30) {
        let mut network = Network::new(seed, 1);
        for number in 2..=30 {
            network.join(BrokerId(number), Some(BrokerId(1)));
        }
        network.settle("a star");
        network.check("a star");
    }
}

#[test]
fn a_seed_closes_its_surplus_links_together_and_keeps_one_to_each_island() {
    let mut network = Network::new(1, 1);
    for number in 2..42 {
        network.join(BrokerId(number), Some(BrokerId(1)));
        for earlier in number - (number - 2) % 4..number {
            network.link(BrokerId(number), BrokerId(earlier), Reason::Chosen { far: false });
        }
    }
    network.round(false);
    assert_eq!(network.neighbours(BrokerId(1)).len(), 10);
    assert_eq!(network.reached_from(BrokerId(1)).len(), 41);
}

#[test]
fn the_mesh_recovers_from_failures() {
    for seed in 0..size(8, 30) {
        let mut network = Network::new(seed, 30);
        network.settle("before");
        for victim in 1..=30 {
            if network.random.below(10) < 4 {
                network.kill(BrokerId(victim));
            }
        }
        if network.places.is_empty() {
            continue;
        }
        network.settle("after the deaths");
        network.check("after the deaths");
        network.join(BrokerId(99), None);
        network.settle("a member that comes back without knowing anybody's address is found");
        network.check("one more");
    }
}

#[test]
fn partitions_heal() {
    for seed in 0..size(8, 30) {
        let mut network = Network::new(seed, 24);
        network.settle("before");
        network.is_partitioned = true;
        let between = |(a, b): &(BrokerId, BrokerId)| a.0 % 2 != b.0 % 2;
        network.links.retain(|ends, _| !between(ends));
        network.settle("each half on its own");
        network.is_partitioned = false;
        network.settle("whole again");
        network.check("whole again");
    }
}

#[test]
fn links_become_shorter_and_a_far_one_stays() {
    let (mut before, mut after) = (0.0, 0.0);
    for seed in 0..10 {
        let mut network = Network::new(seed, 30);
        network.settle("before");
        before += network.mean_cost();
        for _ in 0..60 {
            network.round(true);
        }
        network.settle("after");
        network.check("after");
        after += network.mean_cost();
        for broker in network.places.keys() {
            let chosen: Vec<Reason> =
                network.neighbours(*broker).iter().map(|to| network.links[&(*broker, *to)]).collect();
            let near = chosen.contains(&Reason::Chosen { far: false });
            let far = chosen.contains(&Reason::Chosen { far: true });
            assert!(far || !near, "seed {seed}: {broker} has chosen near ones only: {chosen:?}");
        }
    }
    assert!(after < before * 0.9, "{before} {after}");
}

#[test]
fn a_returning_broker_is_not_flooded_with_dials() {
    let mut network = Network::new(7, 100);
    network.settle("before");
    network.join(BrokerId(1_000), None);
    let looking = |network: &mut Network| {
        let mut count = 0;
        for me in network.places.keys().copied().filter(|id| id.0 < 1_000).collect::<Vec<_>>() {
            let view = network.view(me, false);
            let actions = network.decide(&view);
            count += usize::from(actions.contains(&Action::Dial(BrokerId(1_000), Purpose::Heal)));
        }
        count
    };
    let counts: Vec<usize> = (0..50).map(|_| looking(&mut network)).collect();
    assert!(counts.iter().all(|&count| count <= 15), "{counts:?}");
    let mean = counts.iter().sum::<usize>() as f64 / 50.0;
    assert!((1.5..=5.0).contains(&mean), "{mean}");
}

#[test]
fn undialable_members_and_pending_dials_are_skipped() {
    let mut view = View {
        me: BrokerId(1),
        limits: LIMITS,
        members: BTreeMap::new(),
        links: BTreeMap::new(),
        dials: BTreeMap::from([(BrokerId(2), Purpose::Heal)]),
        swap: None,
        measure: true,
    };
    view.members.insert(BrokerId(2), Member { dialable: true, ..Member::default() });
    view.members.insert(BrokerId(3), Member { reachable: true, ..Member::default() });
    let mut network = Network::new(1, 0);
    assert!((0..100).all(|_| network.decide(&view).is_empty()));
    view.dials.clear();
    assert_eq!(network.decide(&view), [Action::Dial(BrokerId(2), Purpose::Heal)]);
}

#[test]
fn two_hubs_keep_the_links_of_brokers_that_cannot_choose_others() {
    let (mut network, hubs) = (Network::new(seed(1), 2), [BrokerId(1), BrokerId(2)]);
    for spoke in (3..=22).map(BrokerId) {
        network.join(spoke, None);
        network.placements.insert(spoke, Placement { region: None, has_fixed_links: true });
        for hub in hubs {
            network.link(spoke, hub, Reason::Configured);
        }
    }
    network.settle("two hubs");
    assert_eq!(hubs.map(|hub| network.neighbours(hub).len()), [21, 21]);
}

/// Gives each broker one of some regions, after it has joined through a broker of any region.
fn with_regions(seed: u64, regions: u64, brokers: u64) -> Network {
    let mut network = Network::new(seed, regions * brokers);
    let placement =
        |number| Placement { region: Some(format!("r{}", number % regions).into()), has_fixed_links: false };
    network.placements = network.places.keys().map(|id| (*id, placement(id.0))).collect();
    network
}

/// Each region is connected by itself within the limits, and has links to each other one that share no end.
fn check_regions(network: &Network, what: &str) {
    let mut between: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for &broker in network.places.keys() {
        let view = network.view(broker, false);
        let inside = BTreeSet::from_iter(network.places.keys().copied().filter(|it| !network.is_crossing(broker, *it)));
        assert_eq!(view.reached_through(view.links.keys().copied(), |it| inside.contains(&it)), inside, "{what}");
        let links = view.counted_links();
        assert!((LIMITS.min.min(inside.len() - 1)..=LIMITS.max).contains(&links), "{what}: {broker} has {links}");
        for other in network.places.keys().filter(|it| !inside.contains(it)) {
            let ends = between.entry((network.placement(broker).region, network.placement(*other).region)).or_default();
            ends.extend(view.links.contains_key(other).then_some((broker, *other)));
        }
    }
    for (regions, links) in between {
        let is_independent = links.iter().any(|a| links.iter().any(|b| a.0 != b.0 && a.1 != b.1));
        let is_chosen =
            |(a, b): &&(_, _)| ![(*a, *b), (*b, *a)].iter().any(|it| network.links[it] == Reason::Configured);
        assert!(is_independent && links.iter().filter(is_chosen).count() <= 3, "{what}: {regions:?} have {links:?}");
    }
}

#[test]
fn regions_settle_with_an_active_link_and_a_standby_also_after_their_gateways_fail() {
    for seed in (0..size(6, 40)).map(|run| seed(0) + run) {
        let (regions, what) = (2 + seed % 3, format!("seed {seed}"));
        let mut network = with_regions(seed, regions, 4 + seed % 7);
        network.settle(&what);
        check_regions(&network, &what);
        (1..=2 * regions).for_each(|gateway| network.kill(BrokerId(gateway)));
        network.settle(&what);
        check_regions(&network, &what);
    }
}

#[test]
fn regions_link_if_only_two_brokers_of_one_can_be_dialled_from_outside() {
    for seed in (0..size(6, 40)).map(|run| seed(0) + run) {
        let (mut network, what) = (with_regions(seed, 2, 8), format!("seed {seed}"));
        network.links.clear();
        (3..=16).for_each(|number| network.link(BrokerId(number), BrokerId(2 - number % 2), Reason::Configured));
        network.link(BrokerId(3), BrokerId(14), Reason::Configured);
        network.firewalled = network.places.keys().copied().filter(|id| ![14, 16].contains(&id.0)).collect();
        network.settle(&what);
        check_regions(&network, &what);
    }
}
