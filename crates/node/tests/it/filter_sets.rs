//! Large filter sets on a real disk.

use crate::support::*;
use enroute_node::{Node, Settings, check_log};
use enroute_types::Mode;

fn long_names(count: usize) -> Vec<(String, enroute_filter::Filter)> {
    (0..count).map(|number| (format!("{number:0250}"), filter("n > 0"))).collect()
}

#[tokio::test]
async fn edits_during_the_checkpoints_of_a_large_set_survive_a_restart() {
    let (path, mut settings) = (directory("large-set"), Settings::default());
    settings.log_bytes = 32 << 20;
    let node = start(Node::builder().data_dir(&path).settings(settings)).await;
    let editor = client(&node).await;
    let (set, mut filters) = (editor.filter_set("alerts").await.unwrap(), long_names(10_000));
    assert!(within("put", set.put_many(filters.clone())).await.unwrap().refused.is_empty());
    while !path.join("log/00000004.log").exists() {
        let (name, _) = filters.remove(filters.len() * 37 % 9_000);
        assert!(within("remove", set.remove(&name)).await.unwrap());
        within("publish", editor.publish_as(Mode::Durable, event_with_payload(0, 128 << 10))).await.unwrap();
    }
    within("shutdown", node.shutdown()).await;
    assert!(check_log(&path).unwrap().is_intact());
    let node = start(Node::builder().data_dir(&path)).await;
    let set = client(&node).await.filter_set("alerts").await.unwrap();
    let names = within("match", set.matches(&event(1))).await.unwrap();
    assert!(names.iter().map(|name| &**name).eq(filters.iter().map(|(name, _)| name)));
}

#[tokio::test]
async fn a_checkpoint_takes_a_small_part_of_a_leaf_s_segment() {
    let path = directory("leaf-with-state");
    let hub = start(Node::builder().listen("/memory/0".parse().unwrap())).await;
    let leaf = start(Node::builder().data_dir(&path).leaf(hub.addresses())).await;
    let editor = client(&leaf).await;
    let set = editor.filter_set("alerts").await.unwrap();
    // The names take over 256 KiB.
    assert!(within("put", set.put_many(long_names(1_100))).await.unwrap().refused.is_empty());
    while !path.join("log/00000003.log").exists() {
        within("publish", editor.publish_as(Mode::Durable, event_with_payload(0, 128 << 10))).await.unwrap();
    }
    within("shutdown", leaf.shutdown()).await;
    let segment_mib = |name: &str| path.join(name).metadata().unwrap().len() >> 20;
    assert_eq!(segment_mib("log/00000001.log"), 2, "the first checkpoint is empty");
    assert_eq!(segment_mib("log/00000002.log"), 4);
}
