//! The schedules of faults that a set must survive. The first five lost data or availability in NATS JetStream; the
//! numbers are those of the reports in nats-io/nats-server.

use super::cluster::{ADDRESSES, Cluster, EPOCH, pass, seeds};
use crate::set::report::Stage;
use enroute_client_core::ReplicaRole;
use enroute_testkit::size;
use std::time::Duration;

/// 7564.
#[tokio::test(start_paused = true)]
async fn power_fails_everywhere() {
    for seed in seeds(3) {
        let mut cluster = Cluster::formed(seed).await;
        for _ in 0..4 {
            cluster.pass_up_to(1500).await;
            let receipts = cluster.receipts();
            cluster.until("a receipt", |cluster| cluster.receipts() > receipts).await;
            for machine in 0..3 {
                cluster.kill(machine);
            }
            cluster.start_all();
        }
        cluster.check().await;
    }
}

/// 7567. The events are on two machines only, and the one that has lost power then forms a majority with the third.
#[tokio::test(start_paused = true)]
async fn one_loses_power_while_the_others_pause_in_turn() {
    for seed in seeds(3) {
        let mut cluster = Cluster::formed(seed).await;
        for _ in 0..2 {
            let (leader, [paused, victim]) = (cluster.leader(), cluster.followers());
            cluster.isolate(paused);
            cluster.publish(20).await;
            cluster.kill(victim);
            cluster.network.heal();
            cluster.isolate(leader);
            cluster.start(victim);
            cluster.publish(20).await;
            cluster.network.heal();
            cluster.healthy().await;
        }
        cluster.check().await;
    }
}

/// 7549 and 7556.
#[tokio::test(start_paused = true)]
async fn a_replica_with_a_flipped_bit_or_a_truncated_file_is_replaced() {
    for seed in seeds(3) {
        let mut cluster = Cluster::formed(seed).await;
        for _ in 0..4 {
            cluster.publish(30).await;
            let victim = cluster.any_machine();
            let id = cluster.id(victim);
            cluster.stop(victim).await;
            let file = cluster.disks[victim].corrupt(cluster.random.next_u64());
            cluster.start(victim);
            cluster.healthy().await;
            assert_ne!(cluster.id(victim), id, "seed {seed}: {}", file.display());
            assert!(!cluster.report(victim).voters.values().any(|voter| *voter == id));
        }
        cluster.check().await;
    }
}

/// 7545.
#[tokio::test(start_paused = true)]
async fn a_replica_is_replaced_under_partitions_and_kills() {
    for seed in seeds(size(2, 4)) {
        let mut cluster = Cluster::formed(seed).await;
        cluster.publish(50).await;
        for _ in 0..2 {
            let victim = cluster.any_machine();
            cluster.wipe(victim);
            cluster.start(victim);
            for _ in 0..5 {
                cluster.pass_up_to(1200).await;
                let (machine, other) = (cluster.any_machine(), cluster.any_machine());
                cluster.network.heal();
                match cluster.random.below(3) {
                    0 => cluster.isolate(machine),
                    1 => cluster.cut(machine, other),
                    _ => cluster.kill(machine),
                }
                cluster.start_all();
            }
            cluster.network.heal();
            cluster.healthy().await;
        }
        cluster.check().await;
    }
}

/// 6888.
#[tokio::test(start_paused = true)]
async fn the_set_returns_after_repeated_kills_during_formation_and_snapshots() {
    for seed in seeds(size(2, 6)) {
        let mut cluster = Cluster::new(seed);
        cluster.start_all();
        for round in 0..16 {
            if round == 8 {
                // A replica that lacks purged entries needs a snapshot, which the next kills interrupt.
                cluster.healthy().await;
                let behind = cluster.any_machine();
                cluster.kill(behind);
                cluster.publish(120).await;
                cluster.start(behind);
            }
            cluster.pass_up_to(500).await;
            for _ in 0..=cluster.random.below(3) {
                let machine = cluster.any_machine();
                cluster.kill(machine);
            }
            cluster.start_all();
        }
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_dies_between_commit_and_receipt() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, followers) = (cluster.leader(), cluster.followers());
    for follower in followers {
        cluster.network.cut(ADDRESSES[follower], ADDRESSES[leader]);
    }
    pass(300).await;
    let acknowledged = cluster.receipts() as u64;
    cluster.kill(leader);
    let outage = cluster.publish(1).await;
    assert!(
        cluster.tenures().last().unwrap().recovered > acknowledged,
        "the successor knows the unacknowledged events"
    );
    assert!(outage < Duration::from_secs(10));
    cluster.start(leader);
    cluster.check().await;
}

/// The leader is cut off for less than its timeout, so that it still runs when it hears of its successor.
#[tokio::test(start_paused = true)]
async fn a_leader_thaws_after_its_successor_began() {
    let mut overlaps = 0;
    for seed in seeds(6) {
        let mut cluster = Cluster::formed(seed).await;
        let (leader, tenure) = (cluster.leader(), cluster.tenures().len() - 1);
        cluster.isolate(leader);
        cluster.until("a successor", |cluster| cluster.tenures().len() > tenure + 1).await;
        overlaps += u32::from(!cluster.tenures()[tenure].has_ended);
        cluster.network.heal();
        cluster.until("the later term", |cluster| cluster.report(leader).role == ReplicaRole::Follower).await;
        pass(10).await;
        // It may still learn of commits, but only of those that its successor has found in the log.
        let [old, new, ..] = &cluster.tenures()[tenure..] else { unreachable!() };
        assert!(old.has_ended && old.recovered + old.receipts <= new.recovered, "seed {seed}: {old:?} {new:?}");
        cluster.check().await;
    }
    assert!(overlaps > 0);
}

#[tokio::test(start_paused = true)]
async fn the_lease_lapses_between_two_batches() {
    for seed in seeds(2) {
        let mut cluster = Cluster::formed(seed).await;
        for outage in [620, 700, 800, 1000, 1500] {
            cluster.isolate(0);
            cluster.isolate(1);
            pass(outage).await;
            cluster.network.heal();
            cluster.publish(40).await;
        }
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_replicas_return_empty() {
    for survivor in 0..3 {
        let mut cluster = Cluster::formed(1).await;
        let id = cluster.id(survivor);
        cluster.wipe((survivor + 1) % 3);
        cluster.wipe((survivor + 2) % 3);
        cluster.kill(survivor);
        let tenures = cluster.tenures().len();
        // The empty ones are alone at first.
        cluster.start((survivor + 1) % 3);
        cluster.start((survivor + 2) % 3);
        pass(5000).await;
        cluster.start(survivor);
        pass(10_000).await;
        assert_eq!((cluster.tenures().len(), cluster.id(survivor)), (tenures, id));
        assert!((0..3).all(|machine| machine == survivor || cluster.report(machine).stage == Stage::Empty));
        assert_eq!(cluster.problems().await, ["replica_no_leader"]);
    }
}

#[tokio::test(start_paused = true)]
async fn one_clock_is_a_year_ahead() {
    const HOUR: u64 = 60 * 60 * 1000;
    let mut cluster = Cluster::new(1);
    // The founder leads first.
    cluster.clocks[0] += 365 * 24 * HOUR;
    cluster.start_all();
    for _ in 0..4 {
        cluster.healthy().await;
        let leader = cluster.leader();
        cluster.kill(leader);
        cluster.publish(1).await;
        cluster.start(leader);
    }
    let tenures = cluster.tenures();
    assert_eq!(tenures[0].machine, 0);
    assert!(tenures.iter().all(|tenure| (EPOCH..EPOCH + HOUR).contains(&tenure.incarnation)), "{tenures:?}");
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_halts_its_broker() {
    let mut cluster = Cluster::formed(1).await;
    for follower in cluster.followers() {
        cluster.kill(follower);
    }
    pass(100).await;
    let receipts = cluster.receipts();
    let halted = cluster.until("the halt", |cluster| cluster.tenures().iter().all(|tenure| tenure.has_ended)).await;
    assert!(halted < Duration::from_millis(2200), "{halted:?}");
    assert_eq!(cluster.problems().await, ["replica_no_leader", "replica_unreachable"]);
    assert_eq!(cluster.receipts(), receipts);
    cluster.start_all();
    cluster.check().await;
}

/// An election without a transfer cannot begin before the lease of 600 ms has lapsed.
#[tokio::test(start_paused = true)]
async fn a_leader_that_shuts_down_hands_over() {
    let mut cluster = Cluster::formed(1).await;
    for _ in 0..3 {
        let (leader, started) = (cluster.leader(), tokio::time::Instant::now());
        cluster.stop(leader).await;
        cluster.publish(1).await;
        assert!(started.elapsed() < Duration::from_millis(600), "{:?}", started.elapsed());
        cluster.start(leader);
        cluster.healthy().await;
        pass(500).await;
    }
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_shuts_down_does_not_lead_again_if_its_successor_has_vanished() {
    for seed in seeds(4) {
        for follower in 0..2 {
            let mut cluster = Cluster::formed(seed).await;
            let leader = cluster.leader();
            let term = cluster.report(leader).term;
            cluster.isolate(cluster.followers()[follower]);
            cluster.begin_stop(leader);
            for _ in 0..200 {
                pass(10).await;
                let report = cluster.report(leader);
                assert!(report.term == term || report.leadership.is_none(), "seed {seed}: {report:?}");
            }
            cluster.stop(leader).await;
            cluster.start(leader);
            cluster.check().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_handover_has_failed_campaigns_again() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, followers) = (cluster.leader(), cluster.followers());
    cluster.isolate(leader);
    pass(100).await;
    let monitor = cluster.disks[leader].disk().monitor.clone();
    monitor.set_space(Some(crate::store::Space { available: 1 << 20, reserve: 1 << 20 }));
    let halted = cluster.until("the halt", |cluster| cluster.tenures().last().unwrap().has_ended).await;
    assert!(halted < Duration::from_millis(500), "{halted:?} suggests a lost majority instead of a handover");
    for follower in followers {
        cluster.kill(follower);
    }
    monitor.set_space(None);
    pass(3000).await;
    cluster.network.heal();
    // The old leader may still send this follower its entries, after which either could win. The follower therefore
    // waits longer before it campaigns.
    cluster.timers[followers[0]].election = Duration::from_secs(3);
    cluster.start(followers[0]);
    cluster.publish(1).await;
    assert_eq!(cluster.tenures().last().unwrap().machine, leader);
    cluster.start_all();
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_hands_over() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, id) = (cluster.leader(), cluster.id(cluster.leader()));
    cluster.disks[leader].set_full(true);
    cluster.until("a failed write", |cluster| cluster.report(leader).disk_full).await;
    let waited = cluster.until("a successor", |cluster| cluster.tenures().last().unwrap().machine != leader).await;
    assert!(waited < Duration::from_millis(500), "{waited:?} suggests an election instead of a transfer");
    cluster.publish(20).await;
    assert_eq!(cluster.problems().await, ["replica_disk_full"]);
    cluster.disks[leader].set_full(false);
    cluster.healthy().await;
    assert_eq!(cluster.id(leader), id);
    cluster.check().await;
}
