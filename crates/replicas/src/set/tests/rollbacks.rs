//! A replica that returns from a disk snapshot, or continues alone.

use super::cluster::{Cluster, pass, seeds};

/// Returns a stopped set and its machines: the only one with the last events, one that was rolled back, and one that
/// was down when they were acknowledged.
async fn rolled_back(seed: u64, lost_events: usize) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::formed(seed).await;
    cluster.publish(10).await;
    let (intact, [restored, lagging]) = (cluster.leader(), cluster.followers());
    cluster.stop(lagging).await;
    cluster.copy_data(restored, 3);
    cluster.publish(lost_events).await;
    cluster.kill(intact);
    cluster.kill(restored);
    cluster.copy_data(3, restored);
    (cluster, [intact, restored, lagging])
}

/// Lets the other two acknowledge events without the intact replica.
async fn diverge(cluster: &mut Cluster, [_, restored, lagging]: [usize; 3], events: usize) {
    let acknowledged = std::mem::take(&mut cluster.history.lock().receipts).len() as u64;
    cluster.start(restored);
    cluster.start(lagging);
    cluster.publish(events).await;
    assert!(cluster.tenures().last().unwrap().recovered < acknowledged);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_loses_nothing_if_all_three_start_together() {
    for seed in seeds(6) {
        let (mut cluster, [intact, ..]) = rolled_back(seed, 20).await;
        cluster.opening[intact] = seed % 3 * 1000;
        cluster.start_all();
        cluster.check().await;
    }
}

/// With few lost events, the event log has not committed them. After many new ones, the leader would send a snapshot.
#[tokio::test(start_paused = true)]
async fn a_diverged_replica_is_replaced_after_the_leader_has_stored_the_gap() {
    for (seed, (lost, new)) in seeds(3).zip([(2, 5), (100, 5), (20, 200)]) {
        let (mut cluster, machines @ [intact, ..]) = rolled_back(seed, lost).await;
        diverge(&mut cluster, machines, new).await;
        let (leader, set_aside) = (cluster.leader(), cluster.disks[intact].path().join("replica.damaged-1"));
        cluster.start(intact);
        cluster.until("the gap", |cluster| cluster.report(leader).recorded.is_some()).await;
        cluster.healthy().await;
        assert!(set_aside.exists());
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_diverged_replicas_elect_no_leader() {
    let (mut cluster, machines @ [intact, restored, _]) = rolled_back(1, 20).await;
    diverge(&mut cluster, machines, 20).await;
    cluster.kill(restored);
    cluster.start(intact);
    pass(10_000).await;
    assert_eq!(cluster.problems().await, ["replica_no_leader", "replica_unreachable", "replica_diverged"]);
    cluster.start(restored);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_detached_replica_has_a_gap_unless_it_saw_the_others_stop() {
    for is_cut_off in [false, true] {
        let mut cluster = Cluster::formed(1).await;
        // The notice of an earlier stop must not count.
        for follower in cluster.followers() {
            cluster.stop(follower).await;
            cluster.start(follower);
            cluster.healthy().await;
            pass(500).await;
        }
        let (leader, [first, second]) = (cluster.leader(), cluster.followers());
        if is_cut_off {
            cluster.isolate(leader);
        }
        for machine in [first, second, leader] {
            cluster.stop(machine).await;
        }
        let has_gap = |machine: usize| crate::detach(&cluster.disks[machine].path()).unwrap().has_gap;
        assert_eq!([first, second, leader].map(has_gap), [true, true, is_cut_off]);
    }
}
