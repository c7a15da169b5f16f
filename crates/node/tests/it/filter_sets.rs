//! Large filter sets on a real disk.

use crate::support::*;
use enroute_broker::Mode;
use enroute_node::{Node, Settings, check_log};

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
