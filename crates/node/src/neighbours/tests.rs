//! Tests of the state that a broker keeps between decisions.

use super::*;
use enroute_types::{LinkEnd, Version};

const LIMITS: LinkLimits = LinkLimits { min: 2, max: 4 };

/// A selector, and the topology that it is shown.
struct Fixture {
    mesh: NeighbourSelector,
    now: Instant,
    known: BTreeMap<BrokerId, Member>,
    linked: BTreeMap<PeerId, bool>,
}

impl Fixture {
    fn new(remembered: AddressBook) -> Fixture {
        let now = Instant::now();
        let mesh = NeighbourSelector::new(BrokerId(1), LIMITS, remembered, now, 7);
        Fixture { mesh, now, known: BTreeMap::new(), linked: BTreeMap::new() }
    }

    /// Adds a reachable broker with these neighbours.
    fn add_broker(&mut self, peer: PeerId, neighbours: &[BrokerId]) {
        let address = "/ip4/192.0.2.1/tcp/7440".to_owned();
        self.record(id_of(&peer), &peer.to_string(), vec![address], neighbours.iter().map(|to| (*to, 4)));
    }

    fn record(
        &mut self,
        origin: BrokerId,
        peer_id: &str,
        addresses: Vec<String>,
        links: impl Iterator<Item = (BrokerId, u32)>,
    ) {
        let record = LinkState {
            origin,
            peer_id: peer_id.into(),
            start_nonce: 0,
            version: Version::default(),
            starting: false,
            addresses,
            links: BTreeMap::from_iter(links)
                .into_iter()
                .map(|(neighbour, cost)| LinkEnd { neighbour, cost, nonce: 0 })
                .collect(),
            invitation: None,
            letter_key: None,
            seal: None,
        };
        self.known.insert(origin, Member { record: Some(Arc::new(record)), reachable: true, ..Member::default() });
    }

    /// Sets this broker's links and their costs.
    fn link(&mut self, links: &[(PeerId, u32)]) {
        self.linked = links.iter().map(|(peer, _)| (*peer, false)).collect();
        self.record(BrokerId(1), "", vec![], links.iter().map(|(peer, cost)| (id_of(peer), *cost)));
    }

    fn decide(&mut self) -> (Option<String>, Vec<Action>) {
        let text = self.mesh.update_topology(self.known.clone(), self.now);
        (text, self.mesh.decide(&self.linked, self.now))
    }

    fn dialled(&mut self, actions: &[Action]) -> Vec<BrokerId> {
        let mut dialled = Vec::new();
        for action in actions {
            let Action::Dial(to, purpose) = *action else { panic!("{action:?}") };
            assert!(self.mesh.dial(to, purpose, self.now).is_some());
            dialled.push(to);
        }
        dialled
    }
}

fn remembered(count: usize) -> AddressBook {
    let mut members = AddressBook::default();
    let address: Multiaddr = "/ip4/192.0.2.1/tcp/1".parse().unwrap();
    members.update((0..count).map(|_| (PeerId::random(), vec![address.clone()])).collect());
    members
}

#[test]
fn every_member_of_the_address_book_is_tried() {
    let mut fixture = Fixture::new(remembered(3));
    assert!(!fixture.mesh.all_tried());
    let mut failed = BTreeSet::new();
    while failed.len() < 3 {
        let (text, actions) = fixture.decide();
        assert_eq!(text, None, "nothing new is known");
        let dialled = fixture.dialled(&actions);
        assert!(!dialled.is_empty() && !fixture.mesh.all_tried());
        for to in dialled {
            fixture.mesh.failed(to, "refused".into(), false, fixture.now);
            assert!(failed.insert(to), "tried twice at once");
        }
    }
    assert!(fixture.mesh.all_tried());
    assert_eq!(fixture.decide().1, [], "all are waited with");
    assert!(fixture.mesh.status().iter().all(|member| member.last_error.as_deref() == Some("refused")));
    fixture.now += MAX_RETRY_DELAY;
    assert!(!fixture.decide().1.is_empty(), "and tried again");
}

#[test]
fn a_full_member_has_a_longer_backoff_than_a_failed_one() {
    for (full, wait) in [(true, MAX_RETRY_DELAY / 2), (false, INITIAL_RETRY_DELAY)] {
        let mut fixture = Fixture::new(AddressBook::default());
        let peer = PeerId::random();
        fixture.add_broker(peer, &[]);
        let (text, actions) = fixture.decide();
        assert_eq!(text, None, "who is only told of is not remembered");
        assert_eq!(fixture.dialled(&actions), [id_of(&peer)]);
        assert_eq!(fixture.decide().1, [], "it is being dialled");
        fixture.mesh.failed(id_of(&peer), "no".into(), full, fixture.now);
        fixture.now += wait - Duration::from_millis(1);
        assert_eq!(fixture.decide().1.is_empty(), full);
        fixture.now += MAX_RETRY_DELAY;
        assert_eq!(fixture.decide().1.len(), 1);
    }
}

#[test]
fn the_address_book_follows_former_neighbours() {
    let mut fixture = Fixture::new(AddressBook::default());
    let (neighbour, other) = (PeerId::random(), PeerId::random());
    fixture.add_broker(neighbour, &[id_of(&other), BrokerId(1)]);
    fixture.add_broker(other, &[id_of(&neighbour)]);
    fixture.link(&[(neighbour, 1)]);
    let text = fixture.decide().0.unwrap();
    assert!(text.contains(&neighbour.to_string()) && !text.contains(&other.to_string()), "{text}");
    fixture.link(&[]);
    let moved = "/ip4/192.0.2.9/tcp/1";
    fixture.record(id_of(&neighbour), &neighbour.to_string(), vec![moved.into()], [].into_iter());
    assert_eq!(fixture.decide().0, Some(format!("{moved}/p2p/{neighbour}\n")));
}

#[test]
fn failed_dials_to_one_host_are_limited() {
    let mut fixture = Fixture::new(AddressBook::default());
    for _ in 0..5 * MAX_FAILED_DIALS_PER_HOST {
        fixture.add_broker(PeerId::random(), &[]);
    }
    let mut dials = 0;
    for _ in 0..5 * MAX_FAILED_DIALS_PER_HOST {
        for action in fixture.decide().1 {
            let Action::Dial(to, purpose) = action else { panic!("{action:?}") };
            if fixture.mesh.dial(to, purpose, fixture.now).is_some() {
                dials += 1;
                fixture.mesh.failed(to, "refused".into(), false, fixture.now);
            }
        }
    }
    assert_eq!(dials, MAX_FAILED_DIALS_PER_HOST);
}

#[test]
fn a_public_broker_dials_no_private_addresses() {
    for (own, announced, dialled) in [
        ("/ip4/192.0.2.1/tcp/1", "/ip4/10.0.0.1/tcp/1", false),
        ("/ip4/10.0.0.2/tcp/1", "/ip4/10.0.0.1/tcp/1", true),
        ("/ip4/10.0.0.2/tcp/1", "/ip4/127.0.0.1/tcp/1", false),
        ("/ip4/127.0.0.1/tcp/2", "/ip4/127.0.0.1/tcp/1", true),
        ("/ip4/10.0.0.2/tcp/1", "/ip4/192.0.2.1/tcp/1", true),
    ] {
        let mut fixture = Fixture::new(AddressBook::default());
        let peer = PeerId::random();
        fixture.record(BrokerId(1), "", vec![own.into()], [].into_iter());
        fixture.record(id_of(&peer), &peer.to_string(), vec![announced.into()], [].into_iter());
        assert!(!fixture.decide().1.is_empty());
        let dial = fixture.mesh.dial(id_of(&peer), Purpose::Heal, fixture.now);
        assert_eq!(dial.is_some(), dialled, "{announced} from {own}");
    }
}

#[test]
fn a_link_that_is_being_closed_is_dropped_once_and_not_dialled() {
    let mut fixture = Fixture::new(AddressBook::default());
    let peers: Vec<PeerId> = (0..5).map(|_| PeerId::random()).collect();
    let ids: Vec<BrokerId> = peers.iter().map(id_of).chain([BrokerId(1)]).collect();
    for peer in &peers {
        let neighbours: Vec<BrokerId> = ids.iter().copied().filter(|id| *id != id_of(peer)).collect();
        fixture.add_broker(*peer, &neighbours);
    }
    let links: Vec<(PeerId, u32)> = peers.iter().copied().zip([1, 2, 16, 4, 8]).collect();
    fixture.link(&links);
    assert_eq!(fixture.decide().1, [Action::Drop(id_of(&peers[2]))], "five are one too many, and it is the costliest");
    assert_eq!(fixture.decide().1, []);
    fixture.linked.remove(&peers[2]);
    fixture.mesh.link_down(&peers[2], LinkLoss::Brief, "closed by this side".into(), fixture.now);
    assert_eq!(fixture.decide().1, []);
}

#[test]
fn a_dialler_that_demands_its_closed_link_twice_keeps_it() {
    let mut fixture = Fixture::new(AddressBook::default());
    let peers: Vec<PeerId> = (0..5).map(|_| PeerId::random()).collect();
    let ids: Vec<BrokerId> = peers.iter().map(id_of).chain([BrokerId(1)]).collect();
    for peer in &peers {
        fixture.add_broker(*peer, &ids.iter().copied().filter(|id| *id != id_of(peer)).collect::<Vec<_>>());
    }
    fixture.link(&peers.iter().copied().zip([1, 2, 16, 4, 8]).collect::<Vec<_>>());
    for is_demanded in [true, false, true, true] {
        assert_eq!(fixture.decide().1, [Action::Drop(ids[2])]);
        fixture.mesh.link_down(&peers[2], LinkLoss::Brief, "closed by this side".into(), fixture.now);
        fixture.mesh.link_up(&peers[2], is_demanded);
    }
    assert_eq!((fixture.decide().1, fixture.mesh.uncounted_links()), (vec![], 1));
}

#[test]
fn short_lived_links_increase_the_backoff() {
    let mut fixture = Fixture::new(AddressBook::default());
    let peer = PeerId::random();
    fixture.add_broker(peer, &[]);
    let mut before = Duration::ZERO;
    for (loss, least) in [
        (LinkLoss::Brief, INITIAL_RETRY_DELAY / 2),
        (LinkLoss::Brief, INITIAL_RETRY_DELAY),
        (LinkLoss::IdentityConflict, MAX_RETRY_DELAY / 2),
    ] {
        let actions = fixture.decide().1;
        assert_eq!(fixture.dialled(&actions), [id_of(&peer)]);
        fixture.mesh.reached(id_of(&peer), &fixture.linked, fixture.now);
        fixture.mesh.link_up(&peer, false);
        fixture.mesh.link_down(&peer, loss, "gone".into(), fixture.now);
        let wait = fixture.mesh.retries[&id_of(&peer)].at - fixture.now;
        assert!(wait >= least && wait >= before, "{loss:?}: {wait:?}");
        before = wait;
        fixture.now += wait;
    }
}

#[test]
fn a_nearer_member_takes_the_place_of_the_farthest_that_was_chosen() {
    let mut fixture = Fixture::new(AddressBook::default());
    let peers: Vec<PeerId> = (0..4).map(|_| PeerId::random()).collect();
    let ids: Vec<BrokerId> = peers.iter().map(id_of).collect();
    for (at, peer) in peers.iter().enumerate() {
        let others = ids.iter().copied().enumerate().filter(|(other, _)| *other != at).map(|(_, id)| id);
        fixture.add_broker(*peer, &others.chain((at < 3).then_some(BrokerId(1))).collect::<Vec<_>>());
    }
    fixture.mesh.reasons = [0, 1, 2].map(|at| (ids[at], Reason::Chosen { far: at == 0 })).into();
    fixture.link(&[(peers[0], 64), (peers[1], 8), (peers[2], 32)]);
    fixture.decide();
    fixture.now += 3 * MEASURE_INTERVAL;
    let (_, actions) = fixture.decide();
    assert_eq!(actions, [Action::Dial(ids[3], Purpose::Measure)]);
    fixture.dialled(&actions);
    let connection = ConnectionId::new_unchecked(9);
    fixture.mesh.dialling(ids[3], connection);
    assert_eq!(fixture.mesh.dialled(connection), Some((ids[3], true)));
    let (linked, now) = (fixture.linked.clone(), fixture.now);
    assert!(fixture.mesh.measured(ids[3], Duration::from_millis(4), &linked, now));
    assert_eq!(fixture.mesh.dialled(connection), Some((ids[3], false)), "now the hello is said");
    fixture.mesh.reached(ids[3], &linked, now);
    fixture.linked.insert(peers[3], false);
    assert_eq!(fixture.decide().1, [], "the new one is not in sync yet");
    fixture.link(&[(peers[0], 64), (peers[1], 8), (peers[2], 32), (peers[3], 4)]);
    fixture.add_broker(peers[3], &[ids[0], ids[1], ids[2], BrokerId(1)]);
    assert_eq!(fixture.decide().1, [Action::Drop(ids[2])], "the far one stays, though it costs more");
    assert_eq!(fixture.mesh.link_reason(&peers[3], false), LinkReason::Chosen);
}

#[test]
fn a_member_that_is_no_nearer_gets_no_link() {
    let mut fixture = Fixture::new(AddressBook::default());
    let peers: Vec<PeerId> = (0..4).map(|_| PeerId::random()).collect();
    for peer in &peers {
        fixture.add_broker(*peer, &[]);
    }
    fixture.mesh.reasons = [0, 1].map(|at| (id_of(&peers[at]), Reason::Chosen { far: at == 0 })).into();
    fixture.link(&[(peers[0], 64), (peers[1], 8)]);
    fixture.decide();
    let member = id_of(&peers[3]);
    fixture.mesh.dial(member, Purpose::Measure, fixture.now);
    let (linked, now) = (fixture.linked.clone(), fixture.now);
    assert!(!fixture.mesh.measured(member, Duration::from_millis(9), &linked, now));
    assert!(fixture.mesh.dials.is_empty());
    // A measurement that never completes does not block later dials.
    fixture.mesh.dial(member, Purpose::Measure, fixture.now);
    fixture.now += MEASURE_TIMEOUT;
    fixture.decide();
    assert!(fixture.mesh.dials.is_empty());
}

#[test]
fn a_dead_member_is_forgotten_unless_this_broker_is_alone() {
    let (alive, dead) = (PeerId::random(), PeerId::random());
    let mut remembered = AddressBook::default();
    remembered.update(vec![(dead, vec!["/ip4/192.0.2.2/tcp/7440".parse().unwrap()])]);
    let mut fixture = Fixture::new(remembered);
    let is_remembered_after = |fixture: &mut Fixture, time: Duration| {
        fixture.decide();
        fixture.now += time;
        let (text, _) = fixture.decide();
        text.is_none_or(|text| text.contains(&dead.to_string()))
    };
    assert!(is_remembered_after(&mut fixture, 2 * FORGET_AFTER));
    fixture.add_broker(alive, &[BrokerId(1)]);
    fixture.link(&[(alive, 4)]);
    assert!(is_remembered_after(&mut fixture, FORGET_AFTER / 2));
    assert!(!is_remembered_after(&mut fixture, FORGET_AFTER / 2));
    assert!(fixture.decide().1.is_empty(), "it is no longer dialled");
}

/// A broker with one link to a seed, and a member beyond that seed which announces these addresses.
fn star(addresses: &[&str]) -> (Fixture, PeerId, BrokerId) {
    let mut fixture = Fixture::new(AddressBook::default());
    let (seed, member) = (PeerId::random(), PeerId::random());
    fixture.add_broker(seed, &[BrokerId(1), id_of(&member)]);
    let addresses = addresses.iter().map(ToString::to_string).collect();
    fixture.record(id_of(&member), &member.to_string(), addresses, [(id_of(&seed), 4)].into_iter());
    fixture.link(&[(seed, 4)]);
    fixture.decide();
    (fixture, seed, id_of(&member))
}

/// Lets a dial fail, and returns the warning at the end of its delay.
fn warning_after_failure(fixture: &mut Fixture, member: BrokerId) -> Option<String> {
    fixture.mesh.not_connected(member, "refused".into(), None, fixture.now);
    fixture.decide();
    fixture.now += undialable::WARNING_DELAY;
    fixture.decide();
    fixture.mesh.dial_warning(fixture.now).map(|warning| warning.describe(&Default::default()))
}

#[test]
fn the_warning_names_the_member_its_addresses_the_error_and_the_remedy() {
    for (addresses, expected) in [
        (&["/ip4/127.0.0.1/tcp/7"][..], [" at /ip4/127.0.0.1/tcp/7: refused", "with --listen 0.0.0.0:7,"]),
        (&["/ip4/10.0.0.1/tcp/7", "/dns/a/tcp/7"], ["/tcp/7, /dns/a/tcp/7: refused", "start it with --announce"]),
        (&[], [": it announces no address", "with --listen 0.0.0.0:PORT"]),
    ] {
        let (mut fixture, _, member) = star(addresses);
        let text = warning_after_failure(&mut fixture, member).unwrap();
        assert!(text.contains(&member.to_string()) && expected.iter().all(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn the_warning_comes_after_its_delay_and_is_logged_once() {
    let (mut fixture, _, member) = star(&["/ip4/10.0.0.1/tcp/7"]);
    for _ in 0..2 {
        fixture.mesh.not_connected(member, "refused".into(), None, fixture.now);
        assert_eq!(fixture.mesh.take_unlogged_warning(fixture.now), None);
        for is_new in [true, false] {
            assert!(warning_after_failure(&mut fixture, member).is_some());
            assert_eq!(fixture.mesh.take_unlogged_warning(fixture.now).is_some(), is_new);
        }
        let connection = ConnectionId::new_unchecked(9);
        fixture.mesh.dial(member, Purpose::Heal, fixture.now);
        fixture.mesh.dialling(member, connection);
        fixture.mesh.connected(connection);
        fixture.decide();
        assert_eq!(fixture.mesh.dial_warning(fixture.now), None);
    }
}

#[test]
fn only_a_reachable_member_of_the_own_region_below_the_minimum_draws_a_warning() {
    fn place(fixture: &mut Fixture, id: BrokerId, region: &str) {
        fixture.known.get_mut(&id).unwrap().placement.region = Some(region.into());
    }
    let warns = |change: fn(&mut Fixture, PeerId, BrokerId)| {
        let (mut fixture, seed, member) = star(&["/ip4/10.0.0.1/tcp/7"]);
        change(&mut fixture, seed, member);
        warning_after_failure(&mut fixture, member).is_some()
    };
    assert!(warns(|fixture, _, member| [BrokerId(1), member].into_iter().for_each(|id| place(fixture, id, "eu"))));
    assert!(!warns(|fixture, _, member| {
        place(fixture, BrokerId(1), "eu");
        place(fixture, member, "us");
    }));
    assert!(!warns(|fixture, _, member| fixture.known.get_mut(&member).unwrap().reachable = false));
    assert!(!warns(|fixture, seed, _| fixture.link(&[(seed, 4), (PeerId::random(), 4)])));
}

#[test]
fn a_refusal_or_a_new_address_draws_no_warning() {
    let (mut fixture, seed, member) = star(&["/ip4/10.0.0.1/tcp/7"]);
    fixture.mesh.failed(member, "not allowed".into(), false, fixture.now);
    assert_eq!(fixture.mesh.dial_warning(fixture.now + undialable::WARNING_DELAY), None);
    assert!(warning_after_failure(&mut fixture, member).is_some());
    let peer = fixture.mesh.others[&member].peer;
    fixture.add_broker(peer, &[id_of(&seed)]);
    fixture.decide();
    assert_eq!(fixture.mesh.dial_warning(fixture.now), None);
}

#[test]
fn an_address_at_which_another_broker_answers_gives_way_to_the_others() {
    let (mut fixture, _, member) = star(&["/ip4/172.17.0.2/tcp/7", "/ip4/192.0.2.1/tcp/7"]);
    let (peer, all) = fixture.mesh.dial(member, Purpose::Heal, fixture.now).unwrap();
    let mut after = |misleading: Option<&Multiaddr>| {
        let dialled = misleading.map(|address| address.clone().with_p2p(peer).unwrap());
        fixture.mesh.not_connected(member, "no".into(), dialled.as_ref(), fixture.now);
        fixture.mesh.dial(member, Purpose::Heal, fixture.now).unwrap().1
    };
    assert_eq!(after(Some(&all[0])), all[1..]);
    assert_eq!(after(Some(&all[1])), all);
    assert_eq!(after(Some(&all[0])), all[1..]);
    assert_eq!(after(None), all);
}
