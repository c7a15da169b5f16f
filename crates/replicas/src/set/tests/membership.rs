//! Formation, moves, and the care of damaged replicas.

use super::cluster::{ADDRESSES, Cluster, pass, seeds};
use crate::set::SetFile;
use crate::set::report::Stage;
use enroute_client_core::ReplicaRole;
use enroute_log::LogFiles;
use enroute_types::Position;
use std::collections::BTreeMap;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_set_forms_only_when_all_three_answer() {
    let mut cluster = Cluster::new(1);
    cluster.start(0);
    cluster.start(1);
    // A replica of another set does not count.
    let own = std::mem::replace(&mut cluster.set, SetFile::new(&ADDRESSES.map(String::from)[..3]).unwrap());
    cluster.start(2);
    cluster.set = own;
    pass(5000).await;
    assert_eq!(cluster.report(0).stage, Stage::Empty);
    let problems = cluster.status().await.problems;
    assert_eq!(problems[0].cause, "the set has not formed: the replica at c:7441 has not answered");
    cluster.wipe(2);
    cluster.start(2);
    cluster.healthy().await;
    let status = cluster.status().await;
    assert_eq!((status.ready(), status.leader.as_deref(), status.problems), (3, Some("a:7441"), vec![]));
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_that_cannot_reach_their_own_addresses_form_a_set() {
    let mut cluster = Cluster::new(1);
    for machine in 0..3 {
        cluster.cut(machine, machine);
    }
    cluster.start_all();
    cluster.healthy().await;
    assert_eq!(cluster.view(1).own_status().address, "b:7441");
}

#[tokio::test(start_paused = true)]
async fn the_founder_alone_acknowledges_nothing() {
    let mut cluster = Cluster::new(1);
    cluster.start_all();
    cluster.until("a founder", |cluster| matches!(cluster.report(0).stage, Stage::Forming { .. })).await;
    cluster.isolate(0);
    pass(5000).await;
    assert!(cluster.tenures().is_empty());
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_set_forms_although_a_machine_loses_its_disk_during_formation() {
    for seed in seeds(9) {
        let mut cluster = Cluster::new(seed);
        cluster.start_all();
        cluster.until("a learner", |cluster| cluster.report(1).role == ReplicaRole::Learner).await;
        pass(seed % 3 * 40).await;
        let machine = (seed / 3 % 3) as usize;
        cluster.wipe(machine);
        cluster.start(machine);
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_converted_set_does_not_form_without_the_converted_log() {
    let mut cluster = Cluster::new(1);
    cluster.set.converted = true;
    cluster.start_all();
    pass(5000).await;
    assert!(cluster.status().await.problems[0].cause.ends_with("the data directory that was converted"));
}

#[tokio::test(start_paused = true)]
async fn a_converted_log_reaches_all_replicas_although_formation_is_interrupted() {
    for seed in seeds(3) {
        let mut cluster = Cluster::new(seed);
        let dir = cluster.disks[1].path();
        std::fs::write(dir.join("identity.key"), cluster.set.keypair().to_protobuf_encoding().unwrap()).unwrap();
        let files = LogFiles::new(dir.join("log"), dir.join("log.state"));
        let (mut log, ..) = files.open(enroute_log::Settings { segment_bytes: 4096 }).unwrap();
        for number in 1..=20 {
            log.append(enroute_log::Position { life: 1, number }, &number.to_le_bytes()).unwrap();
            cluster.history.lock().receipts.insert(number, Position { incarnation: 1, number });
        }
        log.commit(0, Duration::ZERO).unwrap();
        log.close(0, Duration::ZERO).unwrap();
        cluster.set = SetFile::convert(cluster.set.addresses(), &dir).unwrap();
        for _ in 0..seed % 3 * 4 {
            cluster.start_all();
            cluster.pass_up_to(500).await;
            let machine = cluster.any_machine();
            cluster.kill(machine);
        }
        cluster.start_all();
        cluster.check().await;
    }
}

/// Each file calls its own machine by a name that sorts first, so each machine would found a set.
#[tokio::test(start_paused = true)]
async fn a_set_does_not_form_from_files_with_different_addresses() {
    let mut cluster = Cluster::new(1);
    for machine in 0..3 {
        cluster.set.addresses = ADDRESSES.map(String::from)[..3].to_vec();
        cluster.set.addresses[machine] = "127.0.0.1:7441".into();
        cluster.start(machine);
    }
    pass(1000).await;
    for machine in 0..3 {
        let mut reports = cluster.view(machine).reports();
        reports.insert("127.0.0.1:7441".into(), cluster.report(machine));
        let refusal = crate::set::plan::founder(&cluster.view(machine).set.addresses, false, &reports).unwrap_err();
        assert!(refusal.ends_with("lists other addresses"), "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_on_a_copy_of_another_s_directory_takes_a_new_id() {
    let mut cluster = Cluster::formed(1).await;
    let id = cluster.id(1);
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.copy_data(1, 2);
    cluster.start_all();
    cluster.healthy().await;
    pass(3000).await;
    cluster.healthy().await;
    assert!(cluster.id(1) == id && cluster.id(2) != id);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_restored_from_a_backup_does_not_stop_the_leader() {
    let mut cluster = Cluster::formed(1).await;
    let [follower, _] = cluster.followers();
    cluster.stop(follower).await;
    cluster.copy_data(follower, 3);
    cluster.start(follower);
    cluster.publish(50).await;
    cluster.stop(follower).await;
    cluster.copy_data(3, follower);
    cluster.start(follower);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_daily_scrub_finds_damage_is_replaced() {
    let mut cluster = Cluster::formed(1).await;
    let (leader, id) = (cluster.leader(), cluster.id(cluster.leader()));
    std::fs::write(cluster.disks[leader].path().join("replica/identity"), "rot").unwrap();
    tokio::time::advance(Duration::from_secs(24 * 60 * 60)).await;
    cluster.until("a new id", |cluster| cluster.report(leader).id.is_some_and(|new| new != id)).await;
    assert!(cluster.disks[leader].path().join("replica.damaged-1/raft").exists());
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_votes_only_when_it_has_caught_up() {
    let mut cluster = Cluster::formed(1).await;
    cluster.publish(50).await;
    let (leader, [victim, _]) = (cluster.leader(), cluster.followers());
    let voters = cluster.report(leader).voters;
    cluster.wipe(victim);
    cluster.start(victim);
    cluster.until("the start", |cluster| cluster.report(victim).id.is_some()).await;
    cluster.disks[victim].set_full(true);
    pass(5000).await;
    assert_eq!(cluster.report(leader).voters, voters);
    cluster.disks[victim].set_full(false);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_replica_keeps_its_files_while_another_is_missing() {
    let mut cluster = Cluster::formed(1).await;
    cluster.publish(50).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.disks[2].corrupt(1);
    cluster.start(2);
    pass(10_000).await;
    assert_eq!(cluster.report(2).role, ReplicaRole::Damaged);
    assert_eq!(cluster.problems().await, ["replica_no_leader", "replica_unreachable", "replica_damaged"]);
    cluster.start(1);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_is_damaged_during_formation_starts_again() {
    let mut cluster = Cluster::new(1);
    cluster.start_all();
    cluster.until("a learner", |cluster| cluster.report(1).role == ReplicaRole::Learner).await;
    cluster.kill(0);
    std::fs::write(cluster.disks[0].path().join("replica/identity"), "rot").unwrap();
    cluster.start(0);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_replica_does_not_count_as_empty() {
    let mut cluster = Cluster::formed(1).await;
    cluster.stop(2).await;
    cluster.disks[2].corrupt(1);
    cluster.wipe(0);
    cluster.wipe(1);
    let tenures = cluster.tenures().len();
    cluster.start_all();
    pass(10_000).await;
    assert_eq!((cluster.tenures().len(), cluster.report(0).stage), (tenures, Stage::Empty));
}

#[tokio::test(start_paused = true)]
async fn a_follower_the_leader_or_a_dead_replica_is_moved() {
    for case in 0..3 {
        let mut cluster = Cluster::formed(case).await;
        cluster.publish(50).await;
        let old = if case == 1 { cluster.leader() } else { cluster.followers()[0] };
        if case == 2 {
            cluster.kill(old);
        }
        cluster.start(3);
        let moved = cluster.relocate(old, 3).await.unwrap();
        assert!(
            moved.addresses().contains(&ADDRESSES[3].into()) && !moved.addresses().contains(&ADDRESSES[old].into())
        );
        // The replicas and the commands still have the old file.
        assert_eq!(cluster.relocate(old, 3).await.unwrap().addresses(), moved.addresses());
        if case == 2 {
            cluster.start(old);
        }
        pass(3000).await;
        assert_eq!((cluster.report(old).ready, cluster.status().await.ready()), (false, 3));
        assert!(cluster.view(old).own_status().problem.unwrap().ends_with("is not a member of the set"));
        cluster.wipe(3);
        cluster.start(3);
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_takes_its_data_to_another_address() {
    let mut cluster = Cluster::formed(1).await;
    let id = cluster.id(2);
    cluster.stop(2).await;
    cluster.disks.swap(2, 3);
    cluster.start(3);
    cluster.relocate(2, 3).await.unwrap();
    assert_eq!(cluster.id(3), id);
    cluster.healthy().await;
    for _ in 0..50 {
        pass(100).await;
        assert!(cluster.report(3).ready, "the leader reaches it at the new address");
    }
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_that_cannot_succeed_is_refused() {
    let cluster = Cluster::formed(1).await;
    for (old, new, expected) in
        [(1, 1, "are equal"), (1, 2, "c:7441 is a member"), (3, 1, "d:7441 is not a member"), (1, 3, "no replica")]
    {
        let error = cluster.relocate(old, new).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn settings_that_differ_are_reported_by_name() {
    let cluster = Cluster::formed(1).await;
    let settings = |age: &str| BTreeMap::from([("retention_age".into(), age.into()), ("mesh".into(), "true".into())]);
    for (machine, age) in ["1h", "1h", "2h"].into_iter().enumerate() {
        cluster.view(machine).set_settings(&settings(age));
    }
    let status = cluster.status().await;
    assert_eq!(status.problems[0].cause, "these settings differ between the replicas: retention_age");
    assert_eq!(status.ready(), 3);
    cluster.view(2).set_settings(&settings("1h"));
    assert_eq!(cluster.problems().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_set_finds_itself_after_its_addresses_have_changed() {
    let [a, b, c, d] = ADDRESSES;
    for addresses in [["x:1", "y:1", "z:1", d], [b, c, a, d], [a, "y:1", b, d]] {
        let mut cluster = Cluster::formed(1).await;
        let voters = BTreeMap::from_iter((0..3).map(|machine| (addresses[machine].to_owned(), cluster.id(machine))));
        for machine in 0..3 {
            cluster.stop(machine).await;
        }
        (cluster.addresses, cluster.set.addresses) = (addresses, voters.keys().cloned().collect());
        cluster.start_all();
        cluster.until("the new addresses", |cluster| (0..3).all(|it| cluster.report(it).voters == voters)).await;
        cluster.healthy().await;
        // A follower may fall behind once more while the set settles.
        let mut problems = cluster.problems().await;
        for _ in 0..100 {
            if !problems.is_empty() && problems.iter().all(|problem| problem == "replica_catching_up") {
                problems = cluster.problems().await;
            }
        }
        assert_eq!(problems, [""; 0]);
        cluster.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_keeps_the_set_at_format_1() {
    let cluster = Cluster::formed(1).await;
    let members = (0..3).map(|it| (cluster.id(it), crate::types::Member { address: ADDRESSES[it].into() }));
    let members = BTreeMap::from_iter(members);
    let membership = openraft::Membership::new(vec![members.keys().copied().collect()], members).unwrap();
    let (membership, mut reports) = (crate::types::StoredMembership::new(None, membership), cluster.view(0).reports());
    assert_eq!(crate::set::plan::common_format(&membership, &reports), 2);
    reports.remove(ADDRESSES[2]);
    assert_eq!(crate::set::plan::common_format(&membership, &reports), 1);
    let mut old = std::collections::BTreeSet::new();
    let mut count_old = |reports: &_| {
        crate::set::plan::update_old_readers(&mut old, &membership, reports);
        old.len()
    };
    for report in reports.values_mut() {
        report.reads_bundles = false;
    }
    let answering = reports.len();
    assert_eq!([count_old(&Default::default()), count_old(&reports)], [0, answering]);
    assert_eq!(count_old(&Default::default()), answering, "an old member stays so while it is down");
    for report in reports.values_mut() {
        report.reads_bundles = true;
    }
    assert_eq!(count_old(&reports), 0);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_too_old_is_named_and_gets_no_entries_until_its_upgrade() {
    let mut cluster = Cluster::formed(1).await;
    let [old, _] = cluster.followers();
    let version = cluster.report(old).version;
    cluster.view(old).update(|own| own.version = "0.1.6".into());
    pass(1000).await;
    let problems = cluster.status().await.problems;
    assert_eq!(problems[0].kind, "replica_too_old");
    assert!(problems[0].cause.contains(&format!("{} runs release 0.1.6", ADDRESSES[old])), "{problems:?}");
    let applied = cluster.report(old).applied;
    cluster.publish(5).await;
    assert_eq!(cluster.report(old).applied, applied);
    cluster.view(old).update(|own| own.version = version);
    cluster.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_too_old_loses_its_followers() {
    let mut cluster = Cluster::formed(1).await;
    let old = cluster.leader();
    let others = cluster.followers();
    cluster.view(old).update(|own| own.version = "0.1.6".into());
    let has_successor = |cluster: &Cluster| others.iter().any(|it| cluster.report(*it).role == ReplicaRole::Leader);
    cluster.until("another leader", has_successor).await;
    cluster.publish(5).await;
}
