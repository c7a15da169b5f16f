//! Disks that hang, are slow or run out of space, and distant or narrow links.

use super::cluster::{ADDRESSES, Cluster, pass, seeds};
use crate::set::timers::Timers;
use crate::store::Space;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_hands_over_and_returns_with_the_disk() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, id) = (cluster.leader(), cluster.id(cluster.leader()));
    cluster.disks[leader].set_delay(Duration::MAX);
    let waited = cluster.until("a successor", |cluster| cluster.tenures().last().unwrap().machine != leader).await;
    assert!(waited < Duration::from_secs(5), "{waited:?}");
    cluster.publish(100).await;
    assert!(!cluster.report(leader).ready);
    assert_eq!(cluster.problems().await, ["replica_disk_stalled"]);
    cluster.disks[leader].set_delay(Duration::ZERO);
    cluster.healthy().await;
    assert_eq!((cluster.id(leader), cluster.view(leader).timers()), (id, Timers::default()));
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_disk_hangs_can_be_stopped() {
    for machine in 0..2 {
        let mut cluster = Cluster::formed(1).await;
        cluster.disks[machine].set_delay(Duration::MAX);
        pass(500).await;
        cluster.stop(machine).await;
        cluster.disks[machine].power_failure();
        cluster.start(machine);
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_finishes_on_slow_disks() {
    for (seed, sync) in seeds(4).zip([140, 240, 350, 1000]) {
        let mut cluster = Cluster::formed(seed).await;
        let leader = cluster.leader();
        for disk in &cluster.disks {
            disk.set_delay(Duration::from_millis(sync));
        }
        cluster.kill(leader);
        cluster.publish(40).await;
        let tenures = cluster.tenures().len();
        pass(10_000).await;
        assert_eq!(cluster.tenures().len(), tenures, "syncs of {sync} ms");
        cluster.start(leader);
        for disk in &cluster.disks {
            disk.set_delay(Duration::ZERO);
        }
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_set_forms_keeps_its_leader_and_fails_over() {
    for round_trip in [120, 300] {
        let mut cluster = Cluster::new(1);
        cluster.network.set_latency(Duration::from_millis(round_trip / 2));
        cluster.start_all();
        cluster.healthy().await;
        let (leader, tenures) = (cluster.leader(), cluster.tenures().len());
        pass(15_000).await;
        assert_eq!(cluster.tenures().len(), tenures, "a round trip of {round_trip} ms");
        cluster.kill(leader);
        cluster.publish(1).await;
        cluster.start(leader);
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_runs_out_of_space_hands_over_unless_the_others_do_too() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, tenures) = (cluster.leader(), cluster.tenures().len());
    let in_reserve = Some(Space { available: 1 << 20, reserve: 1 << 20 });
    for machine in cluster.followers().into_iter().chain([leader]) {
        cluster.disks[machine].disk().monitor.set_space(in_reserve);
        pass(1000).await;
    }
    assert_eq!(cluster.problems().await, ["replica_disk_full"]);
    assert_eq!((cluster.status().await.ready(), cluster.tenures().len()), (3, tenures));
    for machine in cluster.followers() {
        cluster.disks[machine].disk().monitor.set_space(None);
    }
    cluster.until("a successor", |cluster| cluster.tenures().last().unwrap().machine != leader).await;
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn one_slow_disk_does_not_slow_the_elections_of_the_other_two() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, [slow, fast]) = (cluster.leader(), cluster.followers());
    cluster.disks[slow].set_delay(Duration::from_secs(2));
    pass(7000).await;
    cluster.stop(leader).await;
    cluster.start(leader);
    cluster.publish(50).await;
    assert_eq!([leader, fast].map(|machine| cluster.view(machine).timers()), [Timers::default(); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_on_a_narrow_link_is_reported_fills_no_disk_and_catches_up_later() {
    for needs_snapshot in [false, true] {
        let mut cluster = Cluster::formed(1).await;
        let leader = cluster.leader();
        let [slow, fast] = cluster.followers();
        let tenures = cluster.tenures().len();
        if needs_snapshot {
            cluster.stop(slow).await;
            pass(6_000).await;
            cluster.start(slow);
        }
        // The publisher sends 50 kB a second.
        cluster.network.set_rate(ADDRESSES[slow], 20_000);
        pass(12_000).await;
        let problems = cluster.status().await.problems;
        assert!(matches!(&problems[..], [problem] if problem.cause.contains("too slow")), "{problems:?}");

        // The leader is last, because it would hand over while the others have room.
        for machine in [slow, fast, leader] {
            cluster.disks[machine].disk().monitor.set_space(Some(Space { available: 1_200_000, reserve: 1_000_000 }));
            pass(1_000).await;
        }
        for _ in 0..5 {
            pass(2_000).await;
            let segments = cluster.disks[leader].path().join("replica/raft").read_dir().unwrap();
            let bytes: u64 = segments.map(|segment| segment.unwrap().metadata().unwrap().len()).sum();
            assert!(bytes < 500_000, "the Raft log has {bytes} bytes; snapshot: {needs_snapshot}");
        }
        cluster.network.heal();
        cluster.healthy().await;
        assert_eq!(cluster.tenures().len(), tenures);
        cluster.check().await;
    }
}
