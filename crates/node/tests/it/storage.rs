//! The log of a node: restarts, restores, retention and producers.

use crate::support::{client, directory, event, event_with_payload, filter, number, start, within};
use enroute_node::{ClientError, Mode, Node, RejectionKind, Settings, backup, chain_digest, check_log, repair_log};
use std::fs;
use std::path::{Path, PathBuf};

async fn start_in(path: &Path) -> Node {
    start(Node::builder().data_dir(path)).await
}

async fn store(node: &Node, n: i64) {
    within("publish", client(node).await.publish_as(Mode::Durable, event(n))).await.unwrap();
}

async fn is_damaged(node: &Node) -> bool {
    node.status_ext().await.unwrap().problems.iter().any(|problem| problem.kind == "log_damaged")
}

fn is_out_of_sequence<T>(result: Result<T, ClientError>) -> bool {
    let Err(ClientError::Refused(refusal)) = result else { return false };
    refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::OutOfSequence)
}

/// Writes segments of one entry each, as a run with this incarnation would have. The core ignores the entries.
fn write_log(path: &Path, incarnation: u64, segments: u64, entry_bytes: usize) {
    let (mut log, _) = enroute_log::Log::open(path.join("log"), enroute_log::Settings::default()).unwrap();
    for number in 1..=segments {
        log.append(enroute_log::Position { life: incarnation, number }, &vec![0xff; entry_bytes]).unwrap();
        log.commit(0, std::time::Duration::ZERO).unwrap();
        log.begin_segment(&[]).unwrap();
    }
}

#[tokio::test]
async fn a_log_from_a_clock_that_was_years_ahead_stays_usable_in_a_network() {
    let (path, ahead) = (directory("clock-ahead"), 4_000_000_000_000);
    write_log(&path, ahead, 1, 1);
    let other = start(Node::builder().listen("/memory/0".parse().unwrap())).await;
    let builder = Node::builder().data_dir(&path).peer(other.addresses()[0].clone());
    let node = start(builder).await;
    let incarnation = node.status().await.unwrap().broker.incarnation;
    assert!((ahead + 2..=ahead + 1_000).contains(&incarnation), "{incarnation}");
    within("join", other.joined(1)).await.unwrap();
    within("join", node.joined(1)).await.unwrap();
    let subscriber = client(&other).await;
    within("subscribe", subscriber.subscribe("all", filter("n > 0"))).await.unwrap();
    store(&node, 1).await;
    assert_eq!(within("delivery", subscriber.next()).await.unwrap().id.incarnation, incarnation);
}

#[tokio::test]
async fn a_lowered_size_limit_applies_without_any_publication() {
    let path = directory("lowered-limit");
    write_log(&path, 1, 4, 1 << 20);
    let mut settings = Settings::default();
    settings.log_bytes = 5 << 19;
    let node = start(Node::builder().data_dir(&path).settings(settings)).await;
    within("retention", async {
        while path.join("log/00000002.log").exists() {
            node.status().await.unwrap();
        }
    })
    .await;
    within("shutdown", node.shutdown()).await;
    let report = check_log(&path).unwrap();
    // Two full segments remain, besides the empty one of format 1 and the first one of format 2.
    assert!(report.is_intact() && report.was_closed && report.segments == 4, "{report:?}");
    assert!(path.join("log/00000003.log").exists() && !path.join("log/00000001.log").exists());
}

/// The files of a log, with their contents.
fn segments_of(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::from_iter(fs::read_dir(path.join("log")).unwrap().map(|file| file.unwrap().path()));
    files.sort();
    files.into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

#[tokio::test]
async fn a_log_of_a_newer_release_is_refused_by_a_start_a_check_and_a_repair() {
    // The checkpoint of a broker without any state, and then a section with the tag 200.
    const EMPTY: [u8; 19] = [0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let newer = [&EMPTY[..], &[200, 1]].concat();
    let cases = [(&newer[..], None, "a section of the checkpoint"), (&EMPTY[..], Some([0xff]), "entry 1.2")];
    for (index, (checkpoint, entry, part)) in cases.into_iter().enumerate() {
        let path = directory(&format!("newer-release-{index}"));
        write_log(&path, 1, 1, 1);
        let (mut log, _) =
            enroute_log::Log::open(path.join("log"), enroute_log::Settings { segment_bytes: 0 }).unwrap();
        log.begin_segment(checkpoint).unwrap();
        if let Some(entry) = entry {
            log.append(enroute_log::Position { life: 1, number: 2 }, &entry).unwrap();
            log.commit(0, std::time::Duration::ZERO).unwrap();
        }
        drop(log);
        for is_damaged in [false, true] {
            if is_damaged {
                fs::write(path.join("log/00000001.log"), "damage").unwrap();
            }
            let before = segments_of(&path);
            let mut settings = Settings::default();
            settings.unattended = true;
            let refusal = Node::builder().data_dir(&path).settings(settings).start().await.unwrap_err().to_string();
            assert!(refusal.contains(&format!("{part} of its log is unknown to this release")), "{refusal}");
            assert_eq!(check_log(&path).unwrap_err().to_string(), refusal);
            assert_eq!(repair_log(&path).unwrap_err().to_string(), refusal);
            assert!(segments_of(&path) == before);
        }
    }
}

#[tokio::test]
async fn a_restored_node_is_degraded_for_one_run() {
    let (path, copy) = (directory("to-restore"), directory("restored"));
    let original = start_in(&path).await;
    store(&original, 1).await;
    backup(&path, &copy).unwrap();
    assert!(!is_damaged(&original).await);
    let restored = start_in(&copy).await;
    assert!(is_damaged(&restored).await);
    assert_eq!(restored.status_ext().await.unwrap().counters.log_gaps, 1);
    store(&restored, 2).await;
    within("shutdown", restored.shutdown()).await;
    assert!(!is_damaged(&start_in(&copy).await).await);
}

#[tokio::test]
async fn a_segment_that_is_lost_at_run_time_degrades_the_node() {
    let path = directory("lost-at-run-time");
    let node = start_in(&path).await;
    let client = client(&node).await;
    drop(within("create", client.consumer(filter("n > 0")).durable("all")).await.unwrap());
    store(&node, 1).await;
    fs::write(path.join("log/00000001.log"), "").unwrap();
    let _consumer = within("attach", client.consumer(filter("n > 0")).durable("all")).await.unwrap();
    within("a problem", async { while !is_damaged(&node).await {} }).await;
}

#[tokio::test]
async fn a_filtered_replay_is_complete_with_stored_summaries_and_from_a_backup_without_them() {
    let (path, copy) = (directory("summaries"), directory("summaries-backup"));
    let mut settings = Settings::default();
    settings.log_bytes = 8 << 20;
    let node = start(Node::builder().data_dir(&path).settings(settings)).await;
    let publisher = client(&node).await;
    for n in 0..40 {
        within("publish", publisher.publish_as(Mode::Durable, event_with_payload(n, 64 << 10))).await.unwrap();
    }
    within("shutdown", node.shutdown()).await;
    backup(&path, &copy).unwrap();
    assert!(path.join("log.summaries/00000001.summary").exists() && !copy.join("log.summaries").exists());
    for dir in [path, copy] {
        let node = start_in(&dir).await;
        let client = client(&node).await;
        let replay = client
            .consumer(filter("n IN (9, 30)"))
            .name("past")
            .since(std::time::Duration::from_hours(1))
            .ignore_losses();
        let (mut replay, mut numbers) = (within("replay", replay).await.unwrap(), Vec::new());
        while let Some(message) = within("an event", replay.next_past()).await {
            numbers.push(number(message.unwrap().event()));
        }
        assert_eq!(numbers, [9, 30]);
    }
}

#[tokio::test]
async fn a_producer_leaves_no_hole_after_a_refused_event() {
    let node = start_in(&directory("producer")).await;
    let client = client(&node).await;
    within("advertise", client.advertise("positive", filter("n > 0"))).await.unwrap();
    let mut producer = within("claim", client.publisher("meter")).await.unwrap();
    let mut sent = Vec::new();
    for n in [1, 0, 3] {
        sent.push(producer.publish_nowait(event(n)).await.unwrap());
    }
    let results = within("results", futures::future::join_all(sent)).await;
    assert!(results[0].is_ok() && results[1].is_err() && is_out_of_sequence(results[2].clone()), "{results:?}");
    within("publish", producer.publish(event(2))).await.unwrap();

    // The error of a dropped publication is returned by the next call.
    drop(producer.publish_nowait(event(0)).await.unwrap());
    within("barrier", producer.digest()).await.unwrap();
    assert!(producer.publish(event(3)).await.is_err());
    within("publish", producer.publish(event(3))).await.unwrap();
    let digest = [1, 2, 3].iter().fold(0, |digest, n| chain_digest(digest, event(*n).as_bytes()));
    assert_eq!(within("digest", producer.digest()).await, Ok(Some(digest)));
}

#[tokio::test]
async fn a_producer_stops_when_its_broker_has_lost_acknowledged_events() {
    let node = start_in(&directory("producer-lost")).await;
    let client = client(&node).await;
    let mut producer = within("claim", client.publisher("meter")).await.unwrap();
    within("publish", producer.publish(event(1))).await.unwrap();
    within("delete", client.delete_producer("meter")).await.unwrap();
    for _ in 0..3 {
        assert!(is_out_of_sequence(within("publish", producer.publish(event(2))).await));
    }
    let mut producer = within("claim", client.publisher("meter")).await.unwrap();
    assert_eq!(producer.last(), 0);
    within("publish", producer.publish(event(1))).await.unwrap();
}
