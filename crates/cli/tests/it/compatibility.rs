//! Everything that works in version 0.1.0 works in later versions. Files in `testdata/promised` may only be added to.

use crate::support::{Broker, TempDir, enroute, run, until};
use std::fs;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/promised");
/// The peer id of the recorded data directory.
const PEER: &str = "12D3KooWLkNS2pbcDJtRNVk6WzpUUqpNk8bb5bdZuo9hAjJhYRbU";

#[test]
fn exit_codes_keep_their_meaning() {
    let scratch = TempDir::new("exit-codes");
    let (good, bad) = (scratch.write("good", "{\"a\":1}\n"), scratch.write("bad", "nonsense\n"));
    let none = scratch.path("none");
    let broker = Broker::start(&[]);
    let code = |arguments: &[&str]| {
        let output = enroute(arguments).env("ENROUTE_BROKER", &broker.address).output().unwrap();
        (output.status.code(), arguments.join(" "))
    };
    let expected: [(i32, &[&str]); 10] = [
        (0, &["pub", &good]),
        (1, &["pub", &bad]),
        (1, &["pub", &none]),
        (1, &["sub", "TRUE", "--timeout", "300ms", "--count", "1"]),
        (0, &["status"]),
        (0, &["filter", "explain", "a = 1"]),
        (2, &["filter", "explain", "a ="]),
        (1, &["config", "check", &none]),
        (2, &["run", "--nonsense"]),
        (2, &["sub", "a ="]),
    ];
    for (expected, arguments) in expected {
        assert_eq!(code(arguments), (Some(expected), arguments.join(" ")));
    }
    broker.run_until_timeout(&["sub", "TRUE"]).succeeds();
    let nobody = broker.address.clone();
    broker.running.kill();
    for arguments in [&["status", "--broker", &nobody][..], &["pub", "--broker", &nobody, &good]] {
        assert_eq!(run(arguments, "").code, Some(1), "{arguments:?}");
    }
}

#[test]
fn old_data_directory_keeps_its_identity_and_members() {
    let scratch = TempDir::new("data-directory");
    let data = scratch.path("data");
    fs::create_dir(&data).unwrap();
    for name in ["identity.key", "incarnation"] {
        fs::copy(format!("{FOLDER}/data/{name}"), format!("{data}/{name}")).unwrap();
    }
    let member = Broker::start(&[]);
    fs::write(format!("{data}/members"), format!("{}\n", member.address)).unwrap();
    let key = run(&["key", "--data-dir", &data], "");
    assert!(key.stdout.contains(PEER), "{} {}", key.stdout, key.stderr);
    let broker = Broker::start(&["--data-dir", &data]);
    assert!(broker.address.ends_with(PEER), "{}", broker.address);
    let links = || member.status()["broker"]["links"].clone();
    until("a link to the member", links, |links| links[0]["neighbour"] == broker.id.as_str());
    let incarnation =
        |folder: &str| -> u64 { fs::read_to_string(format!("{folder}/incarnation")).unwrap().trim().parse().unwrap() };
    assert!(incarnation(&data) > incarnation(&format!("{FOLDER}/data")));
}

/// The log has five orders from an idempotent producer, and a durable subscription that has acknowledged two.
#[test]
fn old_log_keeps_its_contents() {
    let scratch = TempDir::new("log");
    let data = scratch.path("data");
    fs::create_dir_all(format!("{data}/log")).unwrap();
    for name in ["data/identity.key", "data/incarnation", "log/00000001.log"] {
        fs::copy(format!("{FOLDER}/{name}"), format!("{data}/{}", name.trim_start_matches("data/"))).unwrap();
    }
    let broker = Broker::start(&["--data-dir", &data]);
    let orders: String = (1..=7).map(|n| format!("{{\"kind\":\"order\",\"n\":{n}}}\n")).collect();
    let published = broker.run(&["pub", "--durable", "--as", "import"], &orders);
    assert!(published.stderr.contains("published 2 events"), "{}", published.stderr);
    let rest = broker.subscriber(&["--durable", "orders", "kind = 'order'", "--count", "5"]).end();
    assert_eq!(rest.stdout.lines().collect::<Vec<_>>(), orders.lines().skip(2).collect::<Vec<_>>());
}

#[test]
fn options_that_release_0_1_1_ignored_draw_a_warning() {
    let scratch = TempDir::new("ignored");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    // The ordering key cannot change while this worker is attached.
    let attached = broker.subscriber(&["--durable", "jobs", "--shared", "n > 0"]);
    let worker = ["sub", "--durable", "jobs", "--shared", "n > 0", "--exit-when-caught-up"];
    broker.run(&[&worker[..], &["--key", "n"]].concat(), "").fails("cannot change");
    let stderr = broker.run(&[&worker[..], &["--by", "n"]].concat(), "").succeeds().stderr;
    assert!(stderr.contains("warning: --by is ignored"), "{stderr}");
    attached.kill();
    for published in ["published 1 event", "published 0 events"] {
        let stderr = broker.run(&["pub", "--reliable", "--as", "import"], "{\"n\":1}").succeeds().stderr;
        assert!(stderr.contains("--reliable has no effect") && stderr.contains(published), "{stderr}");
    }
    let ended = broker.run(&["sub", "--durable", "jobs", "--reply", "cat", "--count", "1"], "").succeeds();
    assert!(ended.stderr.contains("warning: --reply has no effect"), "{}", ended.stderr);
    assert_eq!(ended.stdout, "{\"n\":1}\n");
}
