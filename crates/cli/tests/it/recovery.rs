//! Damaged logs, backups and producer ids, from an operator's view.

use crate::support::{Broker, Finished, Running, TempDir, lines, run};
use std::fs;

fn publish(brokers: &str, input: String, more: &[&str]) -> Finished {
    run(&[&["pub", "--broker", brokers, "--durable"], more].concat(), input)
}

/// A broker with the durable subscription `all`, which has no consumer.
fn with_subscription(data_dir: &str) -> Broker {
    let broker = Broker::start(&["--data-dir", data_dir]);
    broker.subscriber(&["--durable", "all", "n > 0"]).kill();
    broker
}

fn consume(broker: &Broker, count: u32) -> Finished {
    broker.subscriber(&["--durable", "all", "n > 0", "--count", &count.to_string()]).end()
}

#[test]
fn a_truncated_log_is_refused_until_it_is_repaired_and_then_reports_a_gap() {
    let scratch = TempDir::new("truncated");
    let (data, segment) = (scratch.path("data"), scratch.path("data/log/00000001.log"));
    let broker = with_subscription(&data);
    publish(&broker.address, lines(1..=5), &[]).succeeds();
    let kept = fs::read(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 20;
    publish(&broker.address, lines(6..=10), &[]).succeeds();
    run(&["log", "check", "--data-dir", &data], "").fails("a broker is running");
    broker.running.kill();
    run(&["log", "check", "--data-dir", &data], "").succeeds();

    fs::File::options().write(true).open(&segment).unwrap().set_len(kept as u64).unwrap();
    run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &data], "").fails("enroute log repair");
    run(&["backup", "--data-dir", &data, &scratch.path("backup")], "").fails("is damaged");
    assert!(["backup", "backup.partial"].iter().all(|name| !fs::exists(scratch.path(name)).unwrap()));
    let checked = run(&["log", "check", "--json", "--data-dir", &data], "").fails("the log is damaged");
    assert!(checked.stdout.contains(r#""is_intact":false"#), "{}", checked.stdout);
    run(&["log", "repair", "--data-dir", &data], "").succeeds();
    assert_eq!(fs::metadata(scratch.path("data/log.damaged-1/00000001.log")).unwrap().len(), kept as u64);

    let broker = Broker::start(&["--data-dir", &data]);
    publish(&broker.address, lines(11..=11), &[]).succeeds();
    let consumed = consume(&broker, 6);
    assert_eq!(consumed.stdout, lines(1..=5) + &lines(11..=11));
    assert!(consumed.stderr.contains("gap") || consumed.stderr.contains("missing"), "{}", consumed.stderr);
}

#[test]
fn a_backup_of_a_running_broker_restores_its_events_and_reports_the_rest() {
    let scratch = TempDir::new("backup");
    let [data, backup] = ["data", "backup"].map(|name| scratch.path(name));
    let original = with_subscription(&data);
    publish(&original.address, lines(1..=5), &[]).succeeds();
    scratch.write("data/notes", "any other file");
    fs::create_dir(scratch.path("backup.partial")).unwrap();
    scratch.write("backup.partial/backup.incomplete", "");
    run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &scratch.path("backup.partial")], "").fails("not completed");
    run(&["backup", "--data-dir", &data, &backup], "").succeeds();
    run(&["backup", "--data-dir", &data, &backup], "").fails("not empty");
    run(&["backup", "--data-dir", &data, &scratch.path("data/copy")], "").fails("inside the data directory");
    run(&["backup", "--data-dir", &scratch.path(""), &scratch.path("copy")], "").fails("not the data directory");
    assert_eq!(fs::read_to_string(scratch.path("backup/notes")).unwrap(), "any other file");
    publish(&original.address, lines(6..=10), &[]).succeeds();
    original.running.kill();

    let restored = Broker::start(&["--data-dir", &backup]);
    assert_eq!(restored.id, original.id);
    publish(&restored.address, lines(11..=11), &[]).succeeds();
    let consumed = consume(&restored, 6);
    assert_eq!(consumed.stdout, lines(1..=5) + &lines(11..=11));
    assert!(consumed.stderr.contains("gap") || consumed.stderr.contains("missing"), "{}", consumed.stderr);
}

#[cfg(target_os = "linux")]
#[test]
fn a_backup_is_written_into_a_mounted_volume() {
    let scratch = TempDir::new("backup-volume");
    let Some(volume) = crate::support::Volume::mount(&scratch, "4m") else { return };
    let data = scratch.path("data");
    let broker = with_subscription(&data);
    publish(&broker.address, lines(1..=5), &[]).succeeds();
    let backup = || run(&["backup", "--data-dir", &data, &volume.path], "");
    let inside = |name: &str| format!("{}/{name}", volume.path);
    let names = || fs::read_dir(&volume.path).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
    fs::create_dir(inside("lost+found")).unwrap();

    fs::write(scratch.path("data/large"), vec![1; 5 << 20]).unwrap();
    backup().fails("cannot copy");
    assert_eq!(names(), ["lost+found"]);
    fs::remove_file(scratch.path("data/large")).unwrap();

    fs::write(inside("left"), "").unwrap();
    backup().fails("not empty");
    let marker = fs::File::create(inside("backup.incomplete")).unwrap();
    // An interrupted backup has not written this file, so the next one must not remove it.
    backup().fails("not empty");
    fs::remove_file(inside("left")).unwrap();
    fs::write(inside("identity.key"), "half").unwrap();
    marker.lock().unwrap();
    backup().fails("another backup");
    marker.unlock().unwrap();
    backup().succeeds();
    let is_present = ["backup.incomplete", "lost+found"].map(|name| fs::exists(inside(name)).unwrap());
    assert_eq!(is_present, [false, true]);
    backup().fails("not empty");
    broker.running.kill();
    assert_eq!(consume(&Broker::start(&["--data-dir", &volume.path]), 5).stdout, lines(1..=5));
}

#[test]
fn a_producer_id_resumes_only_the_same_input() {
    let scratch = TempDir::new("producer-input");
    let broker = with_subscription(&scratch.path("data"));
    let job = |input, more: &[&str]| publish(&broker.address, input, &[&["--producer-id", "job"], more].concat());
    let refused = job(lines(1..=3) + "{\"n\":0}\n" + &lines(5..=9), &["--advertise", "n > 0"]);
    assert_eq!(refused.fails("line 4").stderr.matches("error: ").count(), 1);
    job(lines(1..=9), &[]).succeeds();
    job(lines(101..=120), &[]).fails("does not start with the 9 events");
    job(lines(1..=8), &[]).fails("the input only 8");
    job(lines(101..=110), &["--force-resume"]).succeeds();
    let producer = |command| broker.run(&["producer", command, "job"], "");
    assert!(producer("show").succeeds().stdout.contains("events  10"));
    producer("delete").succeeds();
    producer("show").fails("not found");
    job(lines(201..=201), &[]).succeeds();
    assert_eq!(consume(&broker, 11).stdout, lines(1..=9) + &lines(110..=110) + &lines(201..=201));
}

#[test]
fn a_different_input_is_refused_early_also_after_a_restart() {
    let scratch = TempDir::new("producer-stream");
    let start = || Broker::start(&["--data-dir", &scratch.path("data")]);
    let broker = start();
    publish(&broker.address, lines(1..=100), &["--producer-id", "job"]).succeeds();
    broker.running.kill();
    let broker = start();
    for input in [lines([101]), lines([1, 2, 103, 104])] {
        let mut job = Running::start(&["pub", "--broker", &broker.address, "--durable", "--producer-id", "job"]);
        job.write(input);
        job.wait_for_message("does not start with the 100 events");
    }
}

#[test]
fn a_producer_stays_with_the_broker_that_has_its_id_unless_failover_is_allowed() {
    let scratch = TempDir::new("producer-home");
    let [home, other] = ["home", "other"].map(|name| Broker::start(&["--data-dir", &scratch.path(name)]));
    let both = format!("{},{}", other.address, home.address);
    let start = |id, more: &[&str]| {
        publish(&home.address, lines(1..=3), &["--producer-id", id]).succeeds();
        let mut job = Running::start(&[&["pub", "--broker", &both, "--durable", "--producer-id", id], more].concat());
        job.wait_for_message("skipping the first 3 records");
        job
    };
    let (mut pinned, mut free) = (start("pinned", &[]), start("free", &["--allow-failover"]));
    home.running.kill();
    pinned.write(lines(1..=4));
    pinned.wait_for_message("cannot take over");
    free.write(lines(1..=4));
    assert!(free.end().succeeds().stderr.contains("published 1 event"));
    publish(&both, lines(1..=4), &["--producer-id", "pinned"]).fails("--allow-failover");
    other.run(&["producer", "show", "pinned"], "").fails("not found");
}
