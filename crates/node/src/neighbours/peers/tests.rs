use super::*;

fn address(port: u16) -> Multiaddr {
    format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()
}

#[test]
fn retries_are_spaced_out_and_bounded() {
    let mut before = Duration::ZERO;
    for failures in 0..40 {
        let [least, most] = [0.0, 1.0].map(|jitter| backoff(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, failures, jitter));
        assert!(least * 2 == most && most <= MAX_RETRY_DELAY && most >= before, "{failures}: {least:?} {most:?}");
        before = most;
    }
    assert_eq!(before, MAX_RETRY_DELAY);
}

#[test]
fn an_entry_is_dialled_once_and_again_only_after_a_failure() {
    let now = Instant::now();
    let mut peers = Peers::default();
    peers.add(address(1), now);
    peers.add(address(1), now);
    assert_eq!(peers.take_due(now).len(), 1);
    assert!(peers.take_due(now).is_empty() && !peers.all_tried() && peers.next_due().is_none());
    peers.failed(0, "refused".into(), now, 1.0);
    assert!(peers.all_tried() && peers.take_due(now).is_empty());
    assert_eq!(peers.next_due(), Some(now + INITIAL_RETRY_DELAY));
    assert_eq!(peers.take_due(now + INITIAL_RETRY_DELAY).len(), 1);
}

#[test]
fn a_full_peer_is_retried_late() {
    let now = Instant::now();
    let mut peers = Peers::default();
    peers.add(address(1), now);
    peers.take_due(now);
    peers.full(0, "it has its 8 links".into(), now, 1.0);
    assert!(peers.all_tried());
    assert_eq!(peers.next_due(), Some(now + FULL_PEER_RETRY_DELAY));
    assert_eq!(peers.full_addresses(), [address(1).to_string()]);
    peers.failed(0, "refused".into(), now, 1.0);
    assert!(peers.full_addresses().is_empty());
}

#[test]
fn refusals_on_a_metered_link_delay_only_that_uplink_by_minutes() {
    let (mut now, mut uplinks) = (Instant::now(), Peers::uplinks());
    uplinks.add(address(1), now);
    for minutes in [1, 2, 4, 8, 16, 30, 30] {
        assert_eq!(uplinks.take_due(now).len(), 1);
        uplinks.refused_on_metered_link(0, "expired".into(), now, 1.0);
        now += Duration::from_mins(minutes);
        assert_eq!((uplinks.next_due(), uplinks.all_tried()), (Some(now), true));
    }
    now -= Duration::from_mins(10);
    uplinks.note_suspend(Duration::from_mins(4), now);
    assert_eq!((uplinks.next_due(), uplinks.waits_after_refusal()), (Some(now + Duration::from_mins(6)), true));
    uplinks.add(address(2), now);
    assert_eq!(uplinks.take_due(now), [(1, address(2))]);
    uplinks.renewed(1, now);
    assert_eq!(uplinks.take_due(now), [(0, address(1))], "the preferred uplink may accept the renewal");
    uplinks.refused_on_metered_link(0, "no rule".into(), now, 1.0);
    assert_eq!(uplinks.entries[&0].state, State::Waiting(now + INITIAL_REFUSAL_RETRY_DELAY));
}

#[test]
fn a_linked_peer_is_not_dialled() {
    let now = Instant::now();
    let peer = PeerId::random();
    let mut peers = Peers::default();
    peers.add(address(1).with(Protocol::P2p(peer)), now);
    peers.link_up(peer);
    peers.link_up(peer);
    assert!(peers.take_due(now).is_empty() && peers.next_due().is_none() && peers.all_tried());
    assert!(!peers.link_down(peer, LinkLoss::Stable, "lost", now, 1.0));
    assert!(peers.take_due(now + MAX_RETRY_DELAY).is_empty());
    assert!(peers.link_down(peer, LinkLoss::Stable, "lost", now, 1.0));
    assert_eq!(peers.take_due(now + INITIAL_RETRY_DELAY).len(), 1);
}

#[test]
fn an_address_without_a_peer_id_learns_it() {
    let now = Instant::now();
    let peer = PeerId::random();
    let mut peers = Peers::default();
    peers.add(address(1), now);
    assert_eq!(peers.take_due(now), [(0, address(1))]);
    peers.reached(0, peer, now);
    peers.link_up(peer);
    assert!(peers.take_due(now + MAX_RETRY_DELAY).is_empty());
    peers.link_down(peer, LinkLoss::Stable, "lost", now, 0.0);
    assert_eq!(peers.take_due(now + MAX_RETRY_DELAY), [(0, address(1))], "another broker may have the address now");
}

#[test]
fn uplinks_are_dialled_one_at_a_time_in_order() {
    let now = Instant::now();
    let (first, second) = (PeerId::random(), PeerId::random());
    let mut uplinks = Peers::uplinks();
    uplinks.add(address(1), now);
    uplinks.add(address(2), now);
    assert_eq!(uplinks.take_due(now), [(0, address(1))]);
    assert!(uplinks.take_due(now).is_empty() && uplinks.next_due().is_none(), "the first may be reached yet");
    uplinks.failed(0, "refused".into(), now, 1.0);
    assert!(!uplinks.all_tried());
    assert_eq!(uplinks.take_due(now), [(1, address(2))]);
    uplinks.reached(1, second, now);
    uplinks.link_up(second);
    let later = now + MAX_RETRY_DELAY;
    assert!(uplinks.all_tried() && uplinks.take_due(later).is_empty() && uplinks.next_due().is_none());
    uplinks.link_down(second, LinkLoss::Stable, "lost", later, 1.0);
    assert_eq!(uplinks.take_due(later), [(0, address(1))], "the other one is tried at once");
    uplinks.reached(0, first, later);
    uplinks.link_up(first);
    assert!(uplinks.take_due(later + MAX_RETRY_DELAY).is_empty());
    uplinks.link_down(first, LinkLoss::Renewed, "new rights", later, 1.0);
    assert_eq!(uplinks.take_due(later), [(0, address(1))], "new rights do not move the leaf");
}

#[test]
fn silent_uplinks_do_not_keep_a_later_one_from_its_turn() {
    let mut now = Instant::now();
    let mut uplinks = Peers::uplinks();
    uplinks.set_uplinks([1, 2, 3].map(address).into(), now);
    for port in [1, 2, 3, 1, 2, 3] {
        let (entry, dialled) = uplinks.take_due(now).remove(0);
        assert_eq!(dialled, address(port));
        now += 2 * MAX_RETRY_DELAY;
        uplinks.failed(entry, "timeout".into(), now, 1.0);
    }
}

#[test]
fn short_lived_links_increase_the_backoff() {
    for mut peers in [Peers::default(), Peers::uplinks()] {
        let mut now = Instant::now();
        let peer = PeerId::random();
        peers.add(address(1), now);
        let mut link = |loss, now| {
            assert_eq!(peers.take_due(now).len(), 1);
            peers.reached(0, peer, now);
            peers.link_up(peer);
            peers.link_down(peer, loss, "no path to a core broker", now, 1.0);
            peers.next_due().unwrap() - now
        };
        for wait in [1, 2, 4, 8].map(|times| INITIAL_RETRY_DELAY * times) {
            assert_eq!(link(LinkLoss::Brief, now), wait);
            now += wait;
        }
        assert_eq!(link(LinkLoss::IdentityConflict, now), IDENTITY_CONFLICT_RETRY_DELAY);
        now += IDENTITY_CONFLICT_RETRY_DELAY;
        assert_eq!(link(LinkLoss::Stable, now), INITIAL_RETRY_DELAY, "it has proven itself");
        now += INITIAL_RETRY_DELAY;
        assert_eq!(link(LinkLoss::Brief, now), INITIAL_RETRY_DELAY);
    }
}

#[test]
fn an_address_with_the_own_peer_id_is_not_redialled() {
    let (now, own) = (Instant::now(), PeerId::random());
    let mut peers = Peers::default();
    peers.add(address(1).with(Protocol::P2p(own)), now);
    peers.take_due(now);
    peers.reached_self(0, own, now, 1.0);
    assert!(peers.all_tried() && peers.next_due().is_none());
    assert!(peers.status()[0].oneself);
}

#[test]
fn a_shared_address_is_redialled_until_it_leads_to_another_broker() {
    for mut peers in [Peers::default(), Peers::uplinks()] {
        let mut now = Instant::now();
        peers.add(address(1), now);
        assert_eq!(peers.take_due(now).len(), 1);
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            peers.reached_self(0, PeerId::random(), now, 1.0);
            now += Duration::from_secs(seconds);
            assert_eq!(peers.next_due(), Some(now));
            assert_eq!(peers.take_due(now).len(), 1);
            assert!(peers.all_tried() && peers.status()[0].oneself, "the status is steady during a dial");
        }
        peers.reached(0, PeerId::random(), now);
        assert!(!peers.status()[0].oneself);
    }
}

#[test]
fn a_discovered_address_expires_unless_it_is_configured() {
    let (mut peers, now) = (Peers::default(), Instant::now());
    let all = [1, 2, 3].map(|port| format!("/ip4/192.0.2.1/tcp/{port}").parse::<Multiaddr>().unwrap());
    peers.add(all[0].clone(), now);
    for address in &all {
        peers.add_discovered(address.clone(), now);
    }
    peers.add(all[1].clone(), now);
    for address in &all {
        peers.remove_discovered(address);
    }
    assert_eq!(Vec::from_iter(peers.take_due(now).into_iter().map(|(_, address)| address)), all[..2]);
}
