//! The data directory: the key, the lock, the incarnation.

use crate::support::{address, directory, listening, loopback, start, within, without_peer_id};
use enroute_node::{Node, NodeError};

#[tokio::test]
async fn a_data_directory_serves_one_node_at_a_time() {
    let path = directory("locked");
    let first = start(Node::builder().data_dir(&path)).await;
    let error = within("start", Node::builder().data_dir(&path).start()).await.expect_err("it is locked");
    assert!(matches!(&error, NodeError::DataDirInUse { .. }), "{error}");
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    within("shutdown", first.shutdown()).await;
    let second =
        within("start", Node::builder().data_dir(&path).start()).await.expect("the lock is gone with the node");
    assert_eq!(second.id(), first.id());
}

#[cfg(unix)]
#[tokio::test]
async fn only_its_owner_may_read_the_key_and_hold_the_lock() {
    use std::os::unix::fs::PermissionsExt;
    let mode = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let path = directory("mode");
    let node = start(Node::builder().data_dir(&path)).await;
    assert_eq!([&*path, &path.join("identity.key"), &path.join("lock")].map(mode), [0o700, 0o600, 0o600]);
    let key = enroute_node::read_keypair(&path).unwrap().expect("it is there");
    assert_eq!(key.public().to_peer_id(), node.peer_id());

    // Earlier releases left the lock file with this mode.
    within("shutdown", node.shutdown()).await;
    std::fs::set_permissions(path.join("lock"), PermissionsExt::from_mode(0o644)).unwrap();
    let _again = start(Node::builder().data_dir(&path)).await;
    assert_eq!(mode(&path.join("lock")), 0o600);
}

#[tokio::test]
async fn a_damaged_key_is_reported() {
    for (content, reason) in [("no key", "not a key"), ("", "empty")] {
        let path = directory("damaged");
        std::fs::create_dir_all(&path).unwrap();
        std::fs::write(path.join("identity.key"), content).unwrap();
        let error = within("start", Node::builder().data_dir(&path).start()).await.expect_err("it is damaged");
        assert!(matches!(&error, NodeError::Damaged { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains("identity.key") && text.contains(reason), "{text}");
    }
}

/// Starts a node whose `incarnation` file has this content. Returns its incarnation and the file's new content.
async fn start_with_incarnation_file(content: &str) -> (u64, String) {
    let path = directory("begun");
    std::fs::create_dir_all(&path).unwrap();
    std::fs::write(path.join("incarnation"), content).unwrap();
    let node = start(Node::builder().data_dir(&path)).await;
    let incarnation = node.status().await.unwrap().broker.incarnation;
    (incarnation, std::fs::read_to_string(path.join("incarnation")).unwrap())
}

#[tokio::test]
async fn incarnations_increase_and_a_bad_file_is_ignored() {
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let in_an_hour = now() + 3_600_000;
    let mut chosen = Vec::new();
    for _ in 0..5 {
        let (incarnation, stored) = start_with_incarnation_file(&format!("{in_an_hour}\n")).await;
        assert!((in_an_hour + 2..=in_an_hour + 1_000).contains(&incarnation), "{incarnation}");
        assert_eq!(stored, format!("{incarnation}\n"));
        chosen.push(incarnation);
    }
    assert!(chosen.iter().any(|other| *other != chosen[0]), "restores of one backup must differ: {chosen:?}");
    for useless in ["", "\0\0\0\0", "many", "-1", "9000000000000", &u64::MAX.to_string()] {
        let before = now();
        let (incarnation, stored) = start_with_incarnation_file(useless).await;
        assert!((before..=now()).contains(&incarnation), "{useless}: {incarnation}");
        assert_eq!(stored, format!("{incarnation}\n"));
    }
}

#[tokio::test]
async fn a_failed_write_does_not_prevent_a_start() {
    let path = directory("full");
    let first = start(Node::builder().data_dir(&path)).await;
    within("shutdown", first.shutdown()).await;
    // A file cannot replace a directory that is not empty.
    std::fs::remove_file(path.join("incarnation")).unwrap();
    std::fs::create_dir_all(path.join("incarnation/in the way")).unwrap();
    let second = start(Node::builder().data_dir(&path)).await;
    assert_eq!(second.id(), first.id());
}

#[tokio::test]
async fn a_second_key_for_one_directory_is_refused() {
    let path = directory("two-keys");
    let given = enroute_node::Keypair::generate_ed25519();
    let node = start(Node::builder().data_dir(&path).keypair(given.clone())).await;
    assert_eq!(node.peer_id(), given.public().to_peer_id());
    within("shutdown", node.shutdown()).await;
    let other = enroute_node::Keypair::generate_ed25519();
    let error = within("start", Node::builder().data_dir(&path).keypair(other).start()).await.err().unwrap();
    assert!(matches!(error, NodeError::TwoKeys { .. }), "{error}");
}

#[tokio::test]
async fn an_address_in_use_is_reported() {
    let node = listening().await;
    let bare = without_peer_id(&address(&node));
    let error = within("start", Node::builder().listen(loopback()).listen(bare.clone()).start()).await.err().unwrap();
    assert!(matches!(&error, NodeError::Listen { address, .. } if *address == bare), "{error}");
    assert!(error.to_string().contains(&bare.to_string()), "{error}");
}

#[test]
fn a_node_from_a_file_takes_no_blocking_thread_and_frees_its_log_with_its_runtime() {
    let site = enroute_testkit::TempDir::new("site");
    let file = site.write("enroute.toml", "data_dir = 'data'\ndata_dir_relative_to = 'file'\n[gateway]");
    for _ in 0..3 {
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
        let node = runtime.block_on(start(enroute_node::Node::builder().config_file(&file).unwrap()));
        runtime.block_on(async {
            let event = enroute_node::Event::builder().build().unwrap();
            let client = node.client().await.unwrap();
            within("stored", client.publish_as(enroute_client::Mode::Durable, event)).await.unwrap();
            within("a blocking thread", tokio::task::spawn_blocking(|| ())).await.unwrap();
        });
        drop(runtime);
    }
    assert!(site.join("data/log").exists());
}

#[tokio::test]
async fn a_file_in_another_directory_creates_no_broker_in_the_working_directory() {
    let site = enroute_testkit::TempDir::new("relative");
    let builder = Node::builder().config_file(site.write("enroute.toml", "data_dir = 'never-created'")).unwrap();
    let error = builder.clone().start().await.unwrap_err().to_string();
    assert!(error.contains("data_dir_relative_to = \"file\""), "{error}");
    assert!(!std::fs::exists("never-created").unwrap());
    start(builder.data_dir(site.join("data"))).await.shutdown().await;
}
