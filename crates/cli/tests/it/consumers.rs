//! `enroute durable`, and the ways in which `enroute sub` attaches, resumes and exits.

use crate::support::{Broker, Running, TempDir, enroute, lines, run, until};
use enroute_testkit::ProcessGuard;
use serde_json::Value;
use std::io::Read;
use std::ops::RangeInclusive;
use std::process::Stdio;

/// Runs a command that must succeed, and returns its output.
fn ok(broker: &Broker, arguments: &[&str]) -> String {
    broker.run(arguments, "").succeeds().stdout
}

fn fails(broker: &Broker, arguments: &[&str], message: &str) {
    broker.run(arguments, "").fails(message);
}

fn store(broker: &Broker, numbers: RangeInclusive<u32>) {
    broker.run(&["pub", "--durable"], lines(numbers)).succeeds();
}

fn show(broker: &Broker, name: &str) -> Value {
    serde_json::from_str(&ok(broker, &["durable", "show", name, "--json"])).unwrap()
}

fn pair(scratch: &TempDir) -> (Broker, Broker) {
    let home = Broker::start(&["--data-dir", &scratch.path("home")]);
    let other = Broker::start(&["--data-dir", &scratch.path("other"), "--peer", &home.address]);
    drop(other.subscriber(&["FALSE"]));
    (home, other)
}

#[test]
fn a_subscription_is_managed_from_any_broker() {
    let scratch = TempDir::new("managed");
    let (home, other) = pair(&scratch);
    store(&home, 1..=5);
    ok(&home, &["durable", "create", "all", "n > 0", "--from", "start"]);
    let drain = ["sub", "--durable", "all", "--exit-when-caught-up"];
    assert_eq!(ok(&other, &drain), lines(1..=5));
    store(&home, 6..=8);
    assert_eq!(ok(&other, &["durable", "peek", "all", "--count", "2"]), lines(6..=7));
    fails(&other, &["durable", "create", "all", "n > 7"], "`enroute durable update`");
    fails(&other, &["sub", "--durable", "all", "n > 7"], "--force-filter");
    fails(&other, &["durable", "update", "all", "n > 7"], "--force");
    ok(&other, &["durable", "update", "all", "--max-attempts", "3"]);
    let info = show(&other, "all");
    assert_eq!((&info["waiting"], &info["max_attempts"], &info["broker"]), (&3.into(), &3.into(), &(*home.id).into()));
    ok(&other, &["durable", "purge", "all"]);
    assert_eq!(ok(&other, &drain), "");
    ok(&other, &["durable", "seek", "all", "2000-01-01"]);
    assert_eq!(ok(&other, &drain), lines(1..=8));
    store(&home, 9..=10);
    assert_eq!(ok(&other, &[&drain[..], &["n > 9", "--force-filter"]].concat()), lines(10..=10));

    ok(&other, &["durable", "create", "all", "n > 0", "--here"]);
    let listed = other.run(&["durable", "list"], "");
    assert!(listed.stdout.contains(&home.id) && listed.stderr.contains("'all' has 2 homes"), "{listed:?}");
    ok(&other, &["durable", "delete", "all", "--here"]);
    ok(&other, &["durable", "delete", "all"]);
    let listed: Value = serde_json::from_str(&ok(&other, &["durable", "list", "--json"])).unwrap();
    assert_eq!(listed, serde_json::json!({ "subscriptions": [], "errors": [] }));
    fails(&home, &["sub", "--durable", "all"], "`enroute durable create`");

    let lost = home.id.clone();
    home.running.kill();
    fails(&other, &["durable", "list"], &lost);
    ok(&other, &["durable", "list", "--local"]);
}

#[test]
fn a_consumer_with_two_addresses_waits_for_its_home_and_finds_it_at_a_new_address() {
    let scratch = TempDir::new("moving");
    let (home, other) = pair(&scratch);
    let both = format!("{},{}", home.plain_address(), other.address);
    let mut consumer = Running::start(&["sub", "--broker", &both, "--durable", "all", "n > 0"]);
    consumer.wait_until_subscribed();
    home.running.kill();
    consumer.wait_for_message("trying again");
    let home = Broker::start(&["--data-dir", &scratch.path("home"), "--peer", &other.address]);
    store(&home, 1..=1);
    assert_eq!(consumer.line(), r#"{"n":1}"#);
    assert!(consumer.wait_for_message("connected again").contains(&home.id));
    fails(&other, &["durable", "show", "all", "--here"], "'all'");
}

#[test]
fn a_resume_file_covers_written_lines_and_brokers_that_had_sent_nothing() {
    let scratch = TempDir::new("resume");
    let (one, other) = pair(&scratch);
    let file = scratch.path("position");
    let resume = ["sub", "n > 0", "--resume-file", &file];
    store(&one, 1..=3);
    assert_eq!(ok(&one, &[&resume[..], &["--since", "1h", "--count", "2"]].concat()), lines(1..=2));
    store(&other, 4..=4);
    let token = std::fs::read_to_string(&file).unwrap();
    for arguments in [&["sub", "n > 0", "--since", &token], &resume] {
        let output = ok(&other, &[&arguments[..], &["--exit-when-caught-up"]].concat());
        let mut events: Vec<_> = output.lines().collect();
        events.sort_unstable();
        assert_eq!(events, lines(3..=4).lines().collect::<Vec<_>>());
    }
    assert_eq!(ok(&other, &[&resume[..], &["--exit-when-caught-up"]].concat()), "");
    scratch.write("position", "resume1.17");
    fails(&one, &resume, "not a valid resume token");
}

#[cfg(unix)]
#[test]
fn a_failing_program_is_a_failure_and_a_missing_one_uses_no_attempt() {
    let scratch = TempDir::new("failing");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    ok(&broker, &["durable", "create", "jobs", "n > 0", "--max-attempts", "1"]);
    store(&broker, 1..=1);
    let exec = |program| ["sub", "--durable", "jobs", "--shared", "--exit-when-caught-up", "--full", "--exec", program];
    fails(&broker, &exec("./misspelt"), "cannot run './misspelt'");
    fails(&broker, &exec("false"), "the program failed for 1 event");
    assert_eq!(show(&broker, "jobs")["dead_letters"], 1);
    ok(&broker, &["durable", "redeliver", "jobs"]);
    let input: Value = serde_json::from_str(&ok(&broker, &exec("cat"))).unwrap();
    assert!(input["attributes"]["n"] == 1 && input["id"].is_string(), "{input}");
    store(&broker, 2..=2);
    fails(&broker, &exec("false"), "the program failed for 1 event");
    let deleted = broker.run(&["durable", "delete", "jobs"], "").succeeds().stderr;
    assert!(deleted.contains("deleted 'jobs'") && deleted.contains("discarded 1 dead letter of 'jobs'"), "{deleted}");
}

#[cfg(unix)]
#[test]
fn a_hanging_program_is_killed_with_its_children_and_later_events_are_handled() {
    let scratch = TempDir::new("hanging");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    ok(&broker, &["durable", "create", "jobs", "n > 0", "--max-attempts", "1"]);
    store(&broker, 1..=2);
    // A surviving child would hold standard output open, and the run would never end.
    let program = r#"read event; case $event in *1*) tail -f /dev/null & wait;; *) echo "$event";; esac"#;
    let limits = ["--max-in-flight", "1", "--ack-wait", "2s", "--count", "2"];
    let ended = broker.run(&[&["sub", "--durable", "jobs", "--shared", "--exec", program], &limits[..]].concat(), "");
    assert!(ended.stderr.contains("killed after the ack timeout"), "{}", ended.stderr);
    assert_eq!((ended.code, ended.stdout), (Some(1), lines(2..=2)));
}

#[test]
fn fail_on_gap_ends_a_plain_subscription_with_its_connection() {
    let broker = Broker::start(&[]);
    let subscriber = broker.subscriber(&["TRUE", "--fail-on-gap"]);
    broker.running.kill();
    subscriber.end().fails("events may be missing");
}

#[cfg(unix)]
#[test]
fn a_plain_subscriber_that_has_lost_its_connection_fails_at_its_end() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["TRUE"]);
    broker.running.kill();
    subscriber.wait_for_message("trying again");
    subscriber.interrupt();
    subscriber.end().fails("events may be missing");
}

#[test]
fn commands_that_discard_a_backlog_print_its_size() {
    let scratch = TempDir::new("discarding");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    ok(&broker, &["durable", "create", "all", "n > 0"]);
    for (command, message) in [
        (&["seek", "all", "end"][..], "discarded 5 events of 'all'"),
        (&["update", "all", "n > 3", "--force"], "had 5 events, and now has 2"),
        (&["delete", "all"], "discarded 4 events of 'all'"),
    ] {
        store(&broker, 1..=5);
        let ended = broker.run(&[&["durable"], command].concat(), "").succeeds();
        assert!(ended.stderr.contains(message), "{ended:?}");
    }
}

#[test]
fn a_new_table_is_not_reported_as_ready_and_empty() {
    let ended = run(&["live", "TRUE", "--key", "k", "--exit-when-ready"], "");
    assert!(ended.code == Some(2) && ended.stderr.contains("needs --since or --table"), "{ended:?}");
}

#[test]
fn commands_have_their_usual_long_names() {
    assert_eq!(run(&["version"], "").stdout, run(&["--version"], "").stdout);
    for (long, short) in [("publish", "pub"), ("subscribe", "sub"), ("serve", "run")] {
        assert!(run(&[long, "--help"], "").stdout.contains(&format!("Usage: enroute {short} ")), "{long}");
    }
}

#[test]
fn lines_that_were_never_written_use_no_attempts() {
    let scratch = TempDir::new("unwritten-lines");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    broker.run(&["durable", "create", "jobs", "n > 0", "--max-attempts", "1"], "").succeeds();
    // One line is longer than a pipe.
    let job = format!("{{\"n\":1,\"text\":\"{}\"}}\n", "x".repeat(200_000));
    broker.run(&["pub", "--durable", "--document"], job.repeat(3)).succeeds();
    let mut command = enroute(&["sub", "--broker", &broker.address, "--durable", "jobs", "--shared", "--document"]);
    let mut worker = ProcessGuard::spawn(command.stdout(Stdio::piped())).unwrap();
    worker.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    until("the worker's exit", || worker.try_wait().unwrap(), Option::is_some);
    let info = broker.run(&["durable", "show", "jobs", "--json"], "").succeeds().json();
    assert_eq!((info["waiting"].as_u64(), info["dead_letters"].as_u64()), (Some(3), Some(0)));
}

#[cfg(target_os = "linux")]
#[test]
fn lines_that_stay_in_a_pipe_are_delivered_again() {
    let scratch = TempDir::new("unread-lines");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let file = scratch.path("position");
    for name in ["alone", "shared"] {
        ok(&broker, &["durable", "create", name, "n > 0"]);
    }
    store(&broker, 1..=9);
    let resumed = ["n > 0", "--since", "start", "--resume-file", &file];
    for source in [&["--durable", "alone"][..], &["--durable", "shared", "--shared"], &resumed] {
        let mut command = enroute(&[&["sub", "--broker", &broker.address, "--count", "9"], source].concat());
        let mut subscriber = ProcessGuard::spawn(command.stdout(Stdio::piped())).unwrap();
        let mut pipe = subscriber.stdout.take().unwrap();
        let unread = lines(4..=9);
        let content = || rustix::io::ioctl_fionread(&pipe).unwrap();
        until("all lines", content, |bytes| *bytes == lines(1..=9).len() as u64);
        pipe.read_exact(&mut vec![0; lines(1..=3).len()]).unwrap();
        drop(pipe);
        assert!(until("the exit", || subscriber.try_wait().unwrap(), Option::is_some).unwrap().success());
        let drain = [&["sub", "--exit-when-caught-up"], source].concat();
        let again = ok(&broker, &drain);
        assert!(unread.lines().all(|line| again.contains(line)), "{source:?}: {again}");
        assert_eq!(ok(&broker, &drain), "", "{source:?}");
    }
}
