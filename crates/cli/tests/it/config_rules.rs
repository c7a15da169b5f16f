//! A file, `enroute config check` and a node's builder apply the same rules, in the same words.

use crate::support::{TempDir, run};
use enroute_node::{Node, NodeError, Settings};
use std::fs::{self, File};
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq)]
enum RefusedBy {
    Both,
    File,
    Start,
}

const LEAF: &str = "leaf = '127.0.0.1:1'";

/// The fields of a `NodeConfig`, those of the `Settings`, and a part of the message.
const INVALID: &[(RefusedBy, &str, &str, &str)] = &[
    (RefusedBy::Both, "min_links = 0", "", "min_links is 0"),
    (RefusedBy::Both, "data_dir = ''", "", "data_dir is empty"),
    (RefusedBy::Both, "", "memory_limit = '31 MiB'", "at least 32 MiB"),
    (RefusedBy::Both, "", "region = 'us east'", "1 to 63"),
    (RefusedBy::Both, "peers = '127.0.0.1:1'", "peer_costs = { '127.0.0.1:1' = 0 }", "from 1 to 10000"),
    (RefusedBy::Both, "", "network = 'ours'", "expected the network id"),
    (RefusedBy::Both, "", "invitation = 'please'", "invitation: "),
    (RefusedBy::File, "", "retention_size = 0", "at least 4 MiB"),
    (RefusedBy::File, "", "retention_age = '0s'", "at least 1s"),
    (RefusedBy::File, "", "retention_age = '0s'", "at least 1s"),
    (RefusedBy::File, "", "max_retained_size = '513 MiB'", "at most 512 MiB"),
    (RefusedBy::Start, "", "keep_unwanted_local = true", "keep_unwanted_local applies only"),
    (RefusedBy::Start, LEAF, "keep_unwanted_local = true", "keep_unwanted_local applies only"),
    (RefusedBy::Start, "", "retained = 'wanted'", "retained = \"wanted\" applies only"),
    (RefusedBy::Start, "", "client_ids = 'site'", "client_ids = \"site\" applies only"),
    (RefusedBy::Start, LEAF, "region = 'west'", "region applies only"),
    (RefusedBy::Start, "", "peer_costs = { '127.0.0.1:1' = 5 }", "not among the `peers`"),
    (RefusedBy::Start, "", "archive = true", "archive applies only"),
    (RefusedBy::Start, "", "unattended = true", "unattended applies only"),
];

/// Starts and stops a node with values that no file has checked. Returns its log.
async fn start(scratch: &TempDir, config: &str, settings: &str) -> Result<String, NodeError> {
    let log = scratch.path("log");
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(File::create(&log).unwrap())).finish();
    let _default = tracing::subscriber::set_default(subscriber);
    let builder = Node::builder().config(toml::from_str(config).unwrap()).settings(toml::from_str(settings).unwrap());
    builder.start().await?.shutdown().await;
    Ok(fs::read_to_string(log).unwrap())
}

#[tokio::test]
async fn each_invalid_setting_is_refused_or_draws_a_warning() {
    let scratch = TempDir::new("rules");
    for &(refused_by, config, settings, part) in INVALID {
        let text = format!("{config}\n{settings}");
        let parsed = Settings::from_toml(&text).map(drop);
        let checked = run(&["config", "check", &scratch.write("enroute.toml", &text)], "");
        let started = start(&scratch, config, settings).await;
        assert_eq!(parsed.is_ok(), refused_by == RefusedBy::Start, "{text}");
        assert_eq!(checked.code, Some(i32::from(refused_by != RefusedBy::Start)), "{text}");
        assert_eq!(started.is_ok(), refused_by == RefusedBy::File, "{text}");

        for error in parsed.as_ref().err().into_iter().chain(started.as_ref().err()) {
            assert!(matches!(error, NodeError::Config(reason) if reason.contains(part)), "{text}: {error}");
            let message = error.to_string();
            assert!(checked.stderr.contains(&message), "{text}: {}", checked.stderr);
            if let Ok(log) = &started {
                assert!(log.lines().any(|line| line.contains("WARN") && line.contains(&message)), "{text}: {log}");
            }
        }
    }
}

#[test]
fn the_check_lists_every_setting_that_needs_another() {
    let scratch = TempDir::new("rules");
    let file = scratch.write("enroute.toml", "archive = true\nunattended = true\nclient_ids = 'site'\nregion = 'west'");
    let warnings = run(&["config", "check", &file], "").succeeds().stderr;
    assert_eq!(warnings.lines().filter(|line| line.starts_with("warning: ")).count(), 3, "{warnings}");
}
