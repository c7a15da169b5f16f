//! `enroute config` and `enroute key`.

use crate::support::{Broker, Running, TempDir, enroute, run};
use enroute_node::{Invitation, Invited, Keypair, read_keypair};
use std::fs;
use std::path::Path;

#[test]
fn the_example_passes_the_check() {
    let scratch = TempDir::new("example");
    let example = run(&["config", "example"], "").succeeds();
    let file = scratch.write("enroute.toml", &example.stdout);
    let check = run(&["config", "check", &file], "");
    assert_eq!((check.code, check.stderr.as_str()), (Some(0), ""));
}

#[test]
fn the_check_warns_where_an_automatic_memory_limit_is_unknown() {
    let status = Broker::start(&[]).status();
    let is_unlimited = status.pointer("/resources/memory/container_limit_bytes").unwrap().is_null();
    let scratch = TempDir::new("auto");
    let check = run(&["config", "check", &scratch.write("enroute.toml", "memory_limit = 'auto'")], "").succeeds();
    assert_eq!(check.stderr.starts_with("warning: the broker would not start here"), is_unlimited, "{}", check.stderr);
}

#[test]
fn access_rules_that_never_match_are_warned_of() {
    let scratch = TempDir::new("never");
    let rule = "[[access.rule]]\nname = 'all'\nwho = ['*']\npublish = 'n < 1 AND n > 2'\nsubscribe = 'n > 2'\n";
    let rules = scratch.write("rules.toml", rule);
    let elsewhere = scratch.write("elsewhere.toml", "access_file = 'rules.toml'\n");
    for file in [&rules, &elsewhere] {
        for command in [&["config", "check", file][..], &["access", "check", "--config", file]] {
            let check = run(command, "");
            let expected = "warning: in `publish` of the access rule 'all': this is never true: n < 1 AND n > 2\n";
            assert_eq!((check.code, check.stderr.as_str()), (Some(0), expected), "{command:?}");
        }
    }
}

#[test]
fn configuration_errors_name_the_place() {
    let scratch = TempDir::new("errors");
    let file = scratch.write("wrong.toml", "listen = []\n\nlisen = []\n");
    let check = run(&["config", "check", &file], "");
    assert_eq!((check.code, check.stdout.as_str()), (Some(1), ""));
    for part in ["error: ", "wrong.toml", "line 3", "lisen", "^", "hint: "] {
        assert!(check.stderr.contains(part), "{part}: {}", check.stderr);
    }
    run(&["config", "check", &scratch.path("none.toml")], "").fails("none.toml");
    // `run` reports the same error.
    let daemon = run(&["run", "--config", &file], "");
    assert_eq!((daemon.code, daemon.stderr), (Some(1), check.stderr));
}

#[test]
fn the_check_says_where_a_relative_data_directory_is() {
    let scratch = TempDir::new("relative");
    let check = run(&["config", "check", &scratch.write("enroute.toml", "data_dir = 'state'")], "");
    let place = std::env::current_dir().unwrap().join("state");
    assert!(check.code == Some(0) && check.stderr.contains(place.to_str().unwrap()), "{check:?}");
}

#[test]
fn a_relative_data_directory_creates_no_second_broker_unasked() {
    let scratch = TempDir::new("second-broker");
    let example = run(&["config", "example"], "").succeeds().stdout;
    // An unrelated directory of that name is no broker.
    for directory in ["site", "elsewhere/data", "third"] {
        fs::create_dir_all(scratch.join(directory)).unwrap();
    }
    let start = |directory: &str, line: &str, options: &[&str]| {
        let file = scratch.write("site/enroute.toml", &format!("data_dir = 'data'\n{line}\n{example}"));
        let mut command = enroute(&[&["run", "--config", &file, "--listen", "127.0.0.1:0"], options].concat());
        command.current_dir(scratch.join(directory));
        Running::of(command).read_all()
    };
    let id = |running: Running| {
        let broker = Broker::of(running);
        broker.running.kill();
        broker.id
    };
    let first = id(start("site", "", &[]));
    start("elsewhere", "", &[]).end().fails("which has a broker, add:\n    data_dir_relative_to = \"file\"");
    assert_eq!(fs::read_dir(scratch.join("elsewhere/data")).unwrap().count(), 0);
    assert_eq!(id(start("elsewhere", "data_dir_relative_to = 'file'", &[])), first);

    let second = id(start("elsewhere", "data_dir_relative_to = 'working_directory'", &[]));
    assert_ne!(second, first);
    assert_eq!(id(start("elsewhere", "", &[])), second, "an existing directory opens");
    assert_ne!(id(start("third", "", &["--data-dir", "data"])), first);
}

#[test]
fn a_data_directory_relative_to_the_file_needs_a_path() {
    let scratch = TempDir::new("relative");
    let check = |text| run(&["config", "check", &scratch.write("enroute.toml", text)], "");
    assert_eq!(check("data_dir = 'state'\ndata_dir_relative_to = 'file'").succeeds().stderr, "");
    check("data_dir_relative_to = 'file'").fails("needs a configuration file and `data_dir`");
    check("data_dir_relative_to = 'home'").fails("`working_directory` or `file`");
}

#[test]
fn the_check_refuses_the_identities_that_run_refuses() {
    let scratch = TempDir::new("identities");
    for name in ["invited", "other", "damaged"] {
        run(&["key", "--data-dir", &scratch.path(name)], "");
    }
    scratch.write("damaged/identity.key", "nonsense");
    let peer = read_keypair(Path::new(&scratch.path("invited"))).unwrap().unwrap().public().to_peer_id();
    let network = Keypair::generate_ed25519();
    let line = Invitation::new(&network, peer, Invited::Core, 0, 100_000).sign(&network).unwrap();
    let file =
        |name| scratch.write("enroute.toml", &format!("invitation = '{line}'\ndata_dir = '{}'", scratch.path(name)));
    run(&["config", "check", &file("invited")], "").succeeds();
    for (name, said) in [("other", "is for"), ("new", "is for"), ("damaged", "is damaged")] {
        let file = file(name);
        for command in [&["config", "check", &file][..], &["run", "--listen", "localhost:0", "--config", &file]] {
            let ended = run(command, "");
            assert!(ended.code == Some(1) && ended.stderr.contains(said), "{name}: {ended:?}");
        }
    }
}

#[test]
fn a_key_is_created_once() {
    let scratch = TempDir::new("key");
    let dir = scratch.path("data");
    let first = run(&["key", "--data-dir", &dir], "").succeeds();
    assert!(first.stderr.contains("created"));
    let again = run(&["key", "--data-dir", &dir], "");
    assert_eq!((again.code, again.stderr.as_str()), (Some(0), ""));
    assert_eq!(first.stdout, again.stdout);
    let lines: Vec<_> = again.stdout.lines().collect();
    let [id, peer] = lines[..] else { panic!("{}", again.stdout) };
    let id = id.strip_prefix("id ").unwrap();
    let peer = peer.strip_prefix("peer ").unwrap();
    assert!(id.len() == 16 && id.chars().all(|digit| digit.is_ascii_hexdigit()), "{id}");
    assert!(peer.starts_with("12D3KooW"), "{peer}");
    let json = run(&["key", "--json", "--data-dir", &dir], "").json();
    assert_eq!(json, serde_json::json!({ "id": id, "peer": peer }));
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let key = Path::new(&dir).join("identity.key");
        assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_damaged_key_is_reported() {
    let scratch = TempDir::new("damaged");
    scratch.write("identity.key", "nonsense");
    let ended = run(&["key", "--data-dir", &scratch.path("")], "");
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), ""));
    assert!(ended.stderr.contains("identity.key is damaged"), "{}", ended.stderr);
}

#[cfg(not(feature = "replicas"))]
#[test]
fn a_build_without_replicas_says_how_to_get_them() {
    for command in [&["replicas", "new", "a", "b", "c"][..], &["run", "--replicas", "orders.set"]] {
        run(command, "").fails("--features replicas");
    }
}
