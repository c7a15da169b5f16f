//! Three brokers behind nginx are one MQTT server: devices reconnect at random while the brokers restart in turn.
//!
//! The trial is small by default. For a large one, with an optimised program:
//!
//! ```text
//! ENROUTE_TRIAL_DEVICES=200 ENROUTE_TRIAL_ROUNDS=12 cargo test --release -p enroute-cli --test it balancer -- --nocapture
//! ```
//!
//! `ENROUTE_TRIAL_PROGRAM` names another `enroute` program, and `ENROUTE_TEST_SEED` another seed.

mod device;

use device::{Device, Orders, Record};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message};
use enroute_testkit::{ProcessGuard, Random, TempDir, find_fit_program, seed};
use std::collections::BTreeMap;
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// The messages that each device publishes in each round.
const MESSAGES_PER_ROUND: u64 = 20;
/// One in this many devices has a clean session.
const CLEAN_SHARE: usize = 4;
/// Longer than any successful step takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);
/// A read returns after this time without a packet, so that a device can look at its orders.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A reader of retained messages starts again after this many polls without one.
const MAX_IDLE_POLLS: usize = 60;
/// Debian builds nginx's TCP proxy as this module.
const STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// Ends the devices however the trial ends.
struct Dismissal<'a>(&'a Orders);

impl Drop for Dismissal<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

struct Site {
    directory: TempDir,
    links: [u16; 3],
    mqtt: [u16; 3],
    balancer: u16,
}

impl Site {
    fn new() -> Site {
        let directory = TempDir::new("load-balancer").keep_on_panic();
        let port = || enroute_testkit::reserve_port().expect("a free port");
        Site { directory, links: [port(), port(), port()], mqtt: [port(), port(), port()], balancer: port() }
    }

    fn start_broker(&self, index: usize) -> ProcessGuard {
        let program = std::env::var_os("ENROUTE_TRIAL_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_enroute").into());
        let (mut command, local) = (Command::new(program), |port: u16| format!("127.0.0.1:{port}"));
        command.args(["run", "--listen", &local(self.links[index]), "--mqtt", &local(self.mqtt[index])]);
        command.args([1, 2].into_iter().flat_map(|next| ["--peer".into(), local(self.links[(index + next) % 3])]));
        command.arg("--data-dir").arg(self.directory.join(index.to_string()));
        let log = self.directory.join(format!("{index}.log"));
        let process = ProcessGuard::spawn_with_log(&mut command, &log).expect("it starts");
        wait_for(|| TcpStream::connect(local(self.mqtt[index])).map(drop).map_err(|error| error.to_string()));
        process
    }

    fn start_balancer(&self, nginx: &Path) -> ProcessGuard {
        let module = load_module();
        let servers = self.mqtt.map(|port| format!("server 127.0.0.1:{port} max_fails=0;")).join(" ");
        let config = format!(
            "{module} daemon off; master_process off; pid nginx.pid; events {{ worker_connections 4096; }}
             stream {{ upstream brokers {{ random; {servers} }} server {{ listen 127.0.0.1:{}; proxy_pass brokers; }} }}",
            self.balancer
        );
        self.directory.write("nginx.conf", &config);
        let mut command = Command::new(nginx);
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(&*self.directory);
        let log = self.directory.join("nginx.log");
        let process = ProcessGuard::spawn_with_log(&mut command, &log).expect("it starts");
        wait_for(|| TcpStream::connect(("127.0.0.1", self.balancer)).map(drop).map_err(|error| error.to_string()));
        process
    }
}

fn load_module() -> String {
    if Path::new(STREAM_MODULE).exists() { format!("load_module {STREAM_MODULE};") } else { String::new() }
}

fn check_stream_module(nginx: &Path) -> Result<(), String> {
    let directory = TempDir::new("nginx");
    directory.write("nginx.conf", &format!("{} pid nginx.pid; events {{}} stream {{}}", load_module()));
    let mut command = Command::new(nginx);
    command.args(["-t", "-e", "stderr", "-c", "nginx.conf", "-p"]).arg(&*directory);
    let output = command.output().map_err(|error| error.to_string())?;
    ensure(output.status.success(), || {
        let errors = String::from_utf8_lossy(&output.stderr);
        let first = errors.lines().next().unwrap_or_default();
        format!("it lacks the stream module, which Debian has in libnginx-mod-stream ({first})")
    })
}

/// Waits until a check passes, or fails with its last complaint.
fn wait_for(mut check: impl FnMut() -> Result<(), String>) {
    let deadline = Instant::now() + DEADLINE;
    while let Err(complaint) = check() {
        assert!(Instant::now() < deadline, "{complaint}");
        std::thread::sleep(Duration::from_millis(10)); // sleep: between polls
    }
}

fn ensure(holds: bool, complaint: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(complaint()) }
}

/// Connects and sends CONNECT. The will is retained, and has QoS 1.
fn open(port: u16, id: &str, is_clean: bool, will: Option<(&str, &str)>) -> io::Result<Client> {
    let will = will.map(|(topic, payload)| Message { qos: 1, retain: true, ..Message::new(topic, payload) });
    let mut client = Client::open(("127.0.0.1", port), POLL_INTERVAL)?;
    client.send_connect(&Connect { is_clean, will, ..Connect::new(id) })?;
    Ok(client)
}

/// Connects directly to a broker, and waits for its CONNACK.
fn connect(port: u16, id: &str, will: Option<(&str, &str)>) -> Client {
    let mut connection = open(port, id, true, will).expect("the broker listens");
    wait_for(|| match connection.poll().expect("the broker accepts the client") {
        Some(packet) if packet.kind == Kind::ConnAck && packet.body == [0, 0] => Ok(()),
        other => Err(format!("{id} got {other:?} instead of CONNACK")),
    });
    connection
}

/// Reads the retained messages that match a pattern, until there are `count` or no more come.
fn retained(port: u16, pattern: &str, count: usize) -> BTreeMap<String, String> {
    let (mut observer, mut messages, mut idle) = (connect(port, "observer", None), BTreeMap::new(), 0);
    observer.send_subscribe(pattern, 0, &[]).expect("the broker runs");
    while messages.len() < count && idle < MAX_IDLE_POLLS {
        match &observer.poll().expect("the broker runs") {
            Some(packet) if let Ok(message) = packet.message() => {
                _ = messages.insert(message.topic.to_owned(), message.text())
            }
            _ => idle += 1,
        }
    }
    messages
}

/// Waits until a broker has the sentinel's will, and then until it shows every device as online.
fn check_statuses(port: u16, sentinel: &str, records: &[Mutex<Record>]) {
    wait_for(|| ensure(!retained(port, sentinel, 1).is_empty(), || format!("no will on {sentinel} at port {port}")));
    wait_for(|| {
        let statuses = retained(port, "status/+", records.len());
        records.iter().enumerate().try_for_each(|(index, record)| {
            let (status, expected) = (statuses.get(&format!("status/{index}")), record.lock().unwrap().connections);
            let is_online = status == Some(&format!("online {expected}"));
            ensure(is_online, || format!("device {index} is {status:?} at port {port}, in connection {expected}"))
        })
    });
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn no_message_is_lost_or_doubled_and_no_will_is_stale() {
    let Some(nginx) = find_fit_program(&["nginx", "/usr/sbin/nginx"], check_stream_module) else { return };
    let (count, rounds, seed) = (setting("ENROUTE_TRIAL_DEVICES", 16), setting("ENROUTE_TRIAL_ROUNDS", 3), seed(1));
    let site = Site::new();
    let mut brokers = [0, 1, 2].map(|index| site.start_broker(index));
    let _balancer = site.start_balancer(&nginx);
    let (orders, records) = (Orders::default(), (0..count).map(|_| Mutex::default()).collect::<Vec<Mutex<Record>>>());
    let senders = count - count / CLEAN_SHARE;
    let all = |what: &str, holds: &dyn Fn(usize, &Record) -> bool| {
        let failing = (0..count).find(|index| !holds(*index, &records[*index].lock().unwrap()));
        ensure(failing.is_none(), || format!("device {failing:?} {what}; seed {seed}, logs in {:?}", &*site.directory))
    };
    // A will that reaches every broker shows that they have formed one network.
    for (index, port) in site.mqtt.into_iter().enumerate() {
        let topic = format!("probe/{index}");
        drop(connect(port, "probe", Some((&topic, "offline"))));
        site.mqtt.into_iter().for_each(|port| check_statuses(port, &topic, &[]));
    }
    std::thread::scope(|scope| {
        let _dismissal = Dismissal(&orders);
        for (index, record) in records.iter().enumerate() {
            let recipient = (index < senders).then_some((index + 1) % senders);
            let (device, port) = (Device { index, recipient, orders: &orders, record }, site.balancer);
            scope.spawn(move || device.run(port, Random(seed << 32 | index as u64)));
        }
        wait_for(|| all("has not connected", &|_, record| record.is_online));
        for round in 0..rounds {
            let (victim, sentinel) = (round % 3, format!("sentinel/{round}"));
            let _never_returns = connect(site.mqtt[victim], &sentinel, Some((&sentinel, "offline")));
            let messages = orders.messages.fetch_add(MESSAGES_PER_ROUND, SeqCst) + MESSAGES_PER_ROUND;
            let halfway = (messages - MESSAGES_PER_ROUND / 2) * senders as u64;
            let published = || records[..senders].iter().map(|it| it.lock().unwrap().published).sum::<u64>();
            wait_for(|| ensure(published() >= halfway, || format!("the devices have stalled in round {round}")));
            brokers[victim].signal(if round % 4 == 2 { "TERM" } else { "KILL" });
            brokers[victim].wait().expect("it ends");
            brokers[victim] = site.start_broker(victim);
            wait_for(|| all("has not finished", &|_, record| record.is_online && record.published == messages));
            wait_for(|| all("lacks messages", &|index, it| index >= senders || it.received.len() as u64 == messages));
            site.mqtt.into_iter().for_each(|port| check_statuses(port, &sentinel, &records));
        }
    });
    let has_double = |record: &Record| record.received.iter().any(|(number, times)| number % 2 == 0 && *times > 1);
    all("has got a QoS 2 message twice", &|_, record| !has_double(record)).unwrap();
    all("has lost its session", &|_, record| record.lost_sessions == 0).unwrap();
    let sum = |of: fn(&Record) -> u64| records.iter().map(|record| of(&record.lock().unwrap())).sum::<u64>();
    let (connections, messages) = (sum(|it| it.connections), sum(|it| it.received.len() as u64));
    let repeats = sum(|it| it.received.values().sum()) - messages;
    println!(
        "{count} devices, {rounds} restarts, {connections} connections, {messages} messages, {repeats} QoS 1 repeats"
    );
}
