//! A site on a small device: a full disk, a damaged log, and the watchdog of its supervisor.

use crate::support::{Broker, DEADLINE, Running, TempDir, Volume, enroute, run, until};
use std::fs;
use std::os::unix::net::UnixDatagram;

/// Events of about 1 kB.
fn readings(numbers: std::ops::Range<u32>) -> String {
    numbers.map(|n| format!("{{\"n\":{n},\"text\":\"{}\"}}\n", "x".repeat(1_000))).collect()
}

fn flip_a_bit(file: &str, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn delivered_events_give_way_on_a_small_disk() {
    let scratch = TempDir::new("partition");
    let Some(volume) = Volume::mount(&scratch, "5m") else { return };
    let hub = Broker::start(&["--data-dir", &scratch.path("hub")]);
    hub.run(&["durable", "create", "all", "n >= 0"], "").succeeds();
    let site = Broker::start(&["--leaf", hub.plain_address(), "--data-dir", &format!("{}/data", volume.path)]);
    for end in (500..=6_000).step_by(500) {
        // A leaf keeps its log for a while after its hub's first request.
        let store = || site.run(&["pub", "--durable", "--producer-id", "sensor"], readings(0..end)).code;
        until("room for a batch", store, |code| *code == Some(0));
        until("the batch at the hub", || hub.status()["extension"]["durable_waiting"].clone(), |count| *count == end);
    }
    assert_eq!(hub.status()["broker"]["counters"]["gaps"], 0);
}

#[test]
fn an_unattended_broker_repairs_its_log_on_a_full_disk_and_reports_the_gap() {
    let scratch = TempDir::new("unattended");
    let Some(volume) = Volume::mount(&scratch, "4m") else { return };
    let data = format!("{}/data", volume.path);
    let broker = Broker::start(&["--data-dir", &data]);
    broker.run(&["durable", "create", "all", "n >= 0"], "").succeeds();
    for first in (0..600).step_by(100) {
        broker.run(&["pub", "--durable"], readings(first..first + 100)).succeeds();
    }
    broker.running.kill();
    flip_a_bit(&format!("{data}/log/00000001.log"), 300_000);
    let filler = format!("{}/filler", volume.path);
    assert!(fs::write(&filler, vec![1; 4 << 20]).is_err());
    let file = fs::File::options().write(true).open(&filler).unwrap();
    file.set_len(file.metadata().unwrap().len() - (64 << 10)).unwrap();

    run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &data], "").fails("enroute log repair");
    let broker = Broker::start(&["--data-dir", &data, "--config", &scratch.write("enroute.toml", "unattended = true")]);
    let consumed = broker.subscriber(&["--durable", "all", "n >= 0", "--count", "500"]).end();
    assert!(consumed.stdout.starts_with(&readings(0..200)) && consumed.stdout.contains(r#""n":400,"#));
    assert!(consumed.stderr.contains("gap") || consumed.stderr.contains("missing"), "{}", consumed.stderr);
}

#[test]
fn the_service_manager_hears_of_the_start_the_liveness_and_the_stop() {
    let scratch = TempDir::new("watchdog");
    let socket = UnixDatagram::bind(scratch.path("notify")).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut command = enroute(&["run", "--listen", "127.0.0.1:0"]);
    command.env("NOTIFY_SOCKET", scratch.path("notify")).env("WATCHDOG_USEC", "900000");
    let broker = Broker::of(Running::of(command).read_all());
    let mut states = std::iter::repeat_with(|| {
        let mut bytes = [0; 64];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    });
    assert_eq!(states.by_ref().take(3).collect::<Vec<_>>(), ["READY=1", "WATCHDOG=1", "WATCHDOG=1"]);
    broker.running.interrupt();
    assert_eq!(states.find(|state| state != "WATCHDOG=1").unwrap(), "STOPPING=1");
}

#[test]
fn a_start_reads_a_large_segment_in_batches() {
    let scratch = TempDir::new("recovery");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    broker.run(&["durable", "create", "all", "n >= 0"], "").succeeds();
    let events: String = (0..1_000).map(|n| format!("{{\"n\":{n},\"text\":\"{}\"}}\n", "x".repeat(50_000))).collect();
    broker.run(&["pub", "--durable"], events).succeeds();
    broker.running.kill();

    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let status = fs::read_to_string(format!("/proc/{}/status", broker.running.id())).unwrap();
    let kib = |field| status.split(field).nth(1).unwrap().split_whitespace().next().unwrap().parse::<u64>().unwrap();
    assert!(kib("VmHWM:") - kib("RssFile:") < 40 << 10, "{status}");
    assert_eq!(broker.status()["extension"]["durable_waiting"], 1_000);
}
