//! Damaged logs, backups and producer ids, from an operator's view.

use crate::files::Scratch;
use crate::network::Broker;
use crate::program::{Ended, Running, run};
use std::fs;
use std::ops::RangeInclusive;

fn lines(numbers: RangeInclusive<u32>) -> String {
    numbers.map(|n| format!("{{\"n\":{n}}}\n")).collect()
}

fn succeeds(ended: Ended) -> Ended {
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    ended
}

fn fails(ended: Ended, message: &str) -> Ended {
    assert!(ended.code == Some(1) && ended.stderr.contains(message), "{:?}: {}", ended.code, ended.stderr);
    ended
}

fn publish(brokers: &str, input: String, more: &[&str]) -> Ended {
    run(&[&["pub", "--broker", brokers, "--durable"], more].concat(), input)
}

/// A broker with the durable subscription `all`, which has no consumer.
fn with_subscription(data_dir: &str) -> Broker {
    let broker = Broker::start(&["--data-dir", data_dir]);
    broker.subscriber(&["--durable", "all", "n > 0"]).kill();
    broker
}

fn consume(broker: &Broker, count: u32) -> Ended {
    broker.subscriber(&["--durable", "all", "n > 0", "--count", &count.to_string()]).end()
}

#[test]
fn a_truncated_log_is_refused_until_it_is_repaired_and_then_reports_a_gap() {
    let scratch = Scratch::new("truncated");
    let (data, segment) = (scratch.path("data"), scratch.path("data/log/00000001.log"));
    let broker = with_subscription(&data);
    succeeds(publish(&broker.address, lines(1..=5), &[]));
    let kept = fs::read(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 20;
    succeeds(publish(&broker.address, lines(6..=10), &[]));
    fails(run(&["log", "check", "--data-dir", &data], ""), "a broker is running");
    broker.running.kill();
    succeeds(run(&["log", "check", "--data-dir", &data], ""));

    fs::File::options().write(true).open(&segment).unwrap().set_len(kept as u64).unwrap();
    fails(run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &data], ""), "enroute log repair");
    fails(run(&["backup", "--data-dir", &data, &scratch.path("backup")], ""), "is damaged");
    assert!(["backup", "backup.partial"].iter().all(|name| !fs::exists(scratch.path(name)).unwrap()));
    let checked = fails(run(&["log", "check", "--json", "--data-dir", &data], ""), "the log is damaged");
    assert!(checked.stdout.contains(r#""is_intact":false"#), "{}", checked.stdout);
    succeeds(run(&["log", "repair", "--data-dir", &data], ""));
    assert_eq!(fs::metadata(scratch.path("data/log.damaged-1/00000001.log")).unwrap().len(), kept as u64);

    let broker = Broker::start(&["--data-dir", &data]);
    succeeds(publish(&broker.address, lines(11..=11), &[]));
    let consumed = consume(&broker, 6);
    assert_eq!(consumed.stdout, lines(1..=5) + &lines(11..=11));
    assert!(consumed.stderr.contains("gap") || consumed.stderr.contains("missing"), "{}", consumed.stderr);
}

#[test]
fn a_backup_of_a_running_broker_restores_its_events_and_reports_the_rest() {
    let scratch = Scratch::new("backup");
    let [data, backup] = ["data", "backup"].map(|name| scratch.path(name));
    let original = with_subscription(&data);
    succeeds(publish(&original.address, lines(1..=5), &[]));
    scratch.write("data/notes", "any other file");
    fs::create_dir(scratch.path("backup.partial")).unwrap();
    scratch.write("backup.partial/backup.incomplete", "");
    fails(run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &scratch.path("backup.partial")], ""), "not completed");
    succeeds(run(&["backup", "--data-dir", &data, &backup], ""));
    fails(run(&["backup", "--data-dir", &data, &backup], ""), "not empty");
    fails(run(&["backup", "--data-dir", &data, &scratch.path("data/copy")], ""), "inside the data directory");
    fails(run(&["backup", "--data-dir", &scratch.path(""), &scratch.path("copy")], ""), "not the data directory");
    assert_eq!(fs::read_to_string(scratch.path("backup/notes")).unwrap(), "any other file");
    succeeds(publish(&original.address, lines(6..=10), &[]));
    original.running.kill();

    let restored = Broker::start(&["--data-dir", &backup]);
    assert_eq!(restored.id, original.id);
    succeeds(publish(&restored.address, lines(11..=11), &[]));
    let consumed = consume(&restored, 6);
    assert_eq!(consumed.stdout, lines(1..=5) + &lines(11..=11));
    assert!(consumed.stderr.contains("gap") || consumed.stderr.contains("missing"), "{}", consumed.stderr);
}

#[test]
fn a_producer_id_resumes_only_the_same_input() {
    let scratch = Scratch::new("producer-input");
    let broker = with_subscription(&scratch.path("data"));
    let job = |input, more: &[&str]| publish(&broker.address, input, &[&["--producer-id", "job"], more].concat());
    let refused = job(lines(1..=3) + "{\"n\":0}\n" + &lines(5..=9), &["--advertise", "n > 0"]);
    assert_eq!(fails(refused, "line 4").stderr.matches("error: ").count(), 1);
    succeeds(job(lines(1..=9), &[]));
    fails(job(lines(101..=120), &[]), "does not start with the 9 events");
    fails(job(lines(1..=8), &[]), "the input only 8");
    succeeds(job(lines(101..=110), &["--force-resume"]));
    let producer = |command| run(&["producer", command, "job", "--broker", &broker.address], "");
    assert!(succeeds(producer("show")).stdout.contains("events  10"));
    succeeds(producer("delete"));
    fails(producer("show"), "not found");
    succeeds(job(lines(201..=201), &[]));
    assert_eq!(consume(&broker, 11).stdout, lines(1..=9) + &lines(110..=110) + &lines(201..=201));
}

#[test]
fn a_producer_stays_with_the_broker_that_has_its_id_unless_failover_is_allowed() {
    let scratch = Scratch::new("producer-home");
    let [home, other] = ["home", "other"].map(|name| Broker::start(&["--data-dir", &scratch.path(name)]));
    let both = format!("{},{}", other.address, home.address);
    let start = |id, more: &[&str]| {
        succeeds(publish(&home.address, lines(1..=3), &["--producer-id", id]));
        let mut job = Running::start(&[&["pub", "--broker", &both, "--durable", "--producer-id", id], more].concat());
        job.told("skipping the first 3 records");
        job
    };
    let (mut pinned, mut free) = (start("pinned", &[]), start("free", &["--allow-failover"]));
    home.running.kill();
    pinned.write(lines(1..=4));
    pinned.told("cannot take over");
    free.write(lines(1..=4));
    assert!(succeeds(free.end()).stderr.contains("published 1 event"));
    fails(publish(&both, lines(1..=4), &["--producer-id", "pinned"]), "--allow-failover");
    fails(run(&["producer", "show", "pinned", "--broker", &other.address], ""), "not found");
}
