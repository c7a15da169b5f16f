//! A broker that runs out of file descriptors or disk space.

use crate::support::{Broker, TempDir, Volume, lines, until};
use std::fs;

/// Events of 10 kB that no subscription wants.
fn noise(count: usize) -> String {
    format!("{{\"noise\":\"{}\"}}\n", "x".repeat(10_000)).repeat(count)
}

fn problems(broker: &Broker) -> Vec<String> {
    let status = broker.status();
    let problems = status["health"]["problems"].as_array().unwrap();
    problems.iter().map(|problem| problem["kind"].as_str().unwrap().to_owned()).collect()
}

#[cfg(feature = "gateway")]
#[test]
fn devices_leave_descriptors_for_the_log_and_for_operators() {
    use enroute_testkit::mqtt::{Client, Connect, Kind};
    use std::process::Command;

    let scratch = TempDir::new("descriptors");
    let settings = format!("data_dir = '{}'\nretention_age = '1s'", scratch.path("data"));
    let config = scratch.write("enroute.toml", &settings);
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 128 && exec \"$@\"", "sh"]).arg(crate::support::program()).arg("run");
    command.args(["--config", &config, "--listen", "127.0.0.1:0", "--mqtt", "127.0.0.1:0"]);
    let mut broker = Broker::of(crate::support::Running::of(command).read_all());
    let address = broker.running.line().rsplit_once("//").unwrap().1.to_owned();
    let connect = |n: u8| {
        let mut device = Client::open(&address, crate::support::DEADLINE).unwrap();
        device.send_connect(&Connect::new(&n.to_string())).unwrap();
        device
    };
    let mut devices: Vec<_> = (0..128).map(connect).collect();
    until("the limit", || problems(&broker), |problems| problems == &["open_file_limit"]);
    assert!(broker.status()["resources"]["connections_turned_away"].as_u64() > Some(0));
    broker.run(&["pub", "--durable"], noise(1)).succeeds();
    // Retention has to begin a segment before it can delete the first.
    until("retention", || fs::exists(scratch.path("data/log/00000001.log")).unwrap(), |exists| !exists);
    let mut last = devices.pop().unwrap();
    drop(devices);
    assert_eq!(last.expect(Kind::ConnAck).unwrap().body, [0, 0]);
}

#[test]
fn a_nearly_full_disk_refuses_events_and_keeps_everything_else_working() {
    let scratch = TempDir::new("space");
    let Some(volume) = Volume::mount(&scratch, "6m") else { return };
    let (data, other) = (format!("{}/data", volume.path), format!("{}/other", volume.path));
    fs::write(&other, vec![1; 2 << 20]).unwrap();
    let broker = Broker::start(&["--data-dir", &data]);
    broker.run(&["durable", "create", "orders", "n > 0"], "").succeeds();
    broker.run(&["pub", "--durable"], lines(1..=100)).succeeds();
    let is_refused = |count| broker.run(&["pub", "--durable"], noise(count)).code == Some(1);
    until("a full disk", || (is_refused(100), problems(&broker)), |it| it.0 && it.1 == ["disk_full"]);

    let incarnation = || fs::read_to_string(format!("{data}/incarnation")).unwrap();
    let before = incarnation();
    broker.running.kill();
    let broker = Broker::start(&["--data-dir", &data]);
    assert_ne!(incarnation(), before);
    broker.run(&["pub", "--durable"], noise(100)).fails("disk is nearly full");
    let consumed = broker.run(&["sub", "--durable", "orders", "--count", "100"], "").succeeds();
    assert_eq!(consumed.stdout, lines(1..=100));

    fs::remove_file(other).unwrap();
    until("free space", || problems(&broker), Vec::is_empty);
    broker.run(&["pub", "--durable"], noise(100)).succeeds();
}
