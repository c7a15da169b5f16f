//! Measures the MQTT throughput of Enroute, rumqttd and Mosquitto with the same client.
//!
//! Each publisher has one subscriber, and stays at most a window of messages ahead of it, so that no broker has a
//! reason to drop any. A run fails unless the number and the bytes of the received messages equal those sent. The
//! brokers take turns in each round.

use crate::Failure;
use crate::clock::process_seconds;
use crate::driver::count;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers::{data_directory, start_gateway, start_mosquitto, start_rumqttd};
use crate::table::{Rates, Sample};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message, Packet, Version};
use std::io;
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

/// The time without progress after which a message counts as lost.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Messages per write.
const BATCH_SIZE: usize = 50;
/// The number of distinct batches, which a publisher sends in a cycle. They exceed the QoS 1 window, so no packet id is
/// in use twice.
const BATCHES: usize = 40;
/// Maximum messages between all publishers and their subscribers, with QoS 0 and 1.
const WINDOWS: [usize; 2] = [8_000, 1_000];

const LOADS: [Load; 4] = [
    Load { name: "QoS 0, one topic", qos: 0, publishers: 1, topics: 1, is_json: false },
    Load { name: "QoS 0, 8 publishers, 800 topics", qos: 0, publishers: 8, topics: 100, is_json: false },
    Load { name: "QoS 0, 8 publishers, 800 topics, JSON", qos: 0, publishers: 8, topics: 100, is_json: true },
    Load { name: "QoS 1, one topic", qos: 1, publishers: 1, topics: 1, is_json: false },
];

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// The brokers, separated by commas; the table relates the first to the fastest of the others
    #[arg(long, value_delimiter = ',', value_enum, default_value = "enroute,rumqttd,mosquitto")]
    systems: Vec<System>,
    /// Seconds of publishing in each run
    #[arg(long, default_value = "0.5", value_parser = crate::driver::seconds)]
    seconds: Duration,
    /// Number of runs per broker and load
    #[arg(long, default_value_t = 5, value_parser = count(1..=100))]
    rounds: usize,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum System {
    Enroute,
    Rumqttd,
    Mosquitto,
}

struct Load {
    name: &'static str,
    qos: u8,
    publishers: usize,
    /// The topics of each publisher, which it uses in turn.
    topics: usize,
    /// Whether a payload is a sensor reading with five fields, instead of 300 opaque bytes.
    is_json: bool,
}

/// One publisher, its subscriber and its messages.
struct Pair {
    publisher: Client,
    subscriber: Client,
    /// The encoded packets of each write, and the bytes of their topics and payloads.
    batches: Vec<(Vec<u8>, usize)>,
}

/// The packets of one read.
#[derive(Default)]
struct Received {
    packets: usize,
    /// The bytes of topics and payloads.
    message_bytes: usize,
}

/// Closes a connection on drop, even while another thread reads from it.
struct Closer(TcpStream);

impl Drop for Closer {
    fn drop(&mut self) {
        // The broker may have closed the connection first.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a broker is not installed, or loses or changes a message.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    measure(options).map_err(|error| error.to_string())
}

fn measure(options: &Options) -> Result<(), Failure> {
    let directory = data_directory("mqtt")?;
    let brokers = options.systems.iter().map(|system| start(*system, &directory)).collect::<Result<Vec<_>, _>>()?;
    let mut table = Rates::new("load", "messages/s", &brokers);
    for (number, load) in LOADS.iter().enumerate() {
        // Each load has its own topics, because rumqttd keeps a log for every topic filter that it has seen.
        let prefix = format!("plant{number}");
        let mut samples = vec![Vec::new(); brokers.len()];
        // The first round warms up the brokers.
        for round in 0..=options.rounds {
            for (broker, samples) in brokers.iter().zip(&mut samples) {
                let sample = measure_load(broker, load, &prefix, round, options.seconds);
                let sample = sample.map_err(|error| format!("{}, {}: {error}", broker.name, load.name))?;
                samples.extend((round > 0).then_some(sample));
            }
        }
        table.add_row(load.name, &samples);
    }
    print!("{table}");
    Ok(())
}

fn start(system: System, directory: &Path) -> Result<Process, String> {
    let port = free_port()?;
    match system {
        System::Enroute => start_gateway("--mqtt", port, directory),
        System::Rumqttd => start_rumqttd(port, directory),
        System::Mosquitto => start_mosquitto("Mosquitto", port, directory),
    }
}

fn measure_load(broker: &Process, load: &Load, prefix: &str, round: usize, time: Duration) -> Result<Sample, Failure> {
    let connect = |number| {
        Pair::connect(&broker.address, load, &format!("{prefix}/line{number}"), &format!("{prefix}r{round}n{number}"))
    };
    let pairs = (0..load.publishers).map(connect).collect::<Result<Vec<_>, _>>()?;
    let (start, server, client) = (Instant::now(), broker.processor_seconds(), process_seconds());
    let messages = thread::scope(|scope| {
        let runs: Vec<_> = pairs.into_iter().map(|pair| scope.spawn(move || pair.run(load, start + time))).collect();
        runs.into_iter().map(|run| run.join().expect("the client does not panic")).sum::<Result<usize, Failure>>()
    })?;
    Ok(Sample {
        events: messages as f64,
        seconds: start.elapsed().as_secs_f64(),
        server_seconds: broker.processor_seconds() - server,
        client_seconds: process_seconds() - client,
    })
}

impl Pair {
    fn connect(address: &str, load: &Load, prefix: &str, id: &str) -> Result<Pair, Failure> {
        let mut subscriber = connect(address, &format!("{id}sub"))?;
        subscriber.subscribe(&format!("{prefix}/{}", if load.topics > 1 { "+" } else { "sensor0" }), load.qos)?;
        let mut batches = vec![(Vec::new(), 0); BATCHES];
        for number in 0..BATCHES * BATCH_SIZE {
            let topic = format!("{prefix}/sensor{}", number % load.topics);
            let payload = if load.is_json { reading(number) } else { "x".repeat(300) };
            let (packets, bytes) = &mut batches[number / BATCH_SIZE];
            let message = Message { qos: load.qos, id: number as u16 + 1, ..Message::new(&topic, &payload) };
            packets.extend(message.encode(Version::V3));
            *bytes += topic.len() + payload.len();
        }
        Ok(Pair { publisher: connect(address, &format!("{id}pub"))?, subscriber, batches })
    }

    /// Publishes until `end`, waits for the deliveries, and returns their number.
    fn run(self, load: &Load, end: Instant) -> Result<usize, Failure> {
        let Pair { mut publisher, mut subscriber, batches } = self;
        let window = WINDOWS[usize::from(load.qos)] / load.publishers;
        let (reporter, reports) = channel();
        let _closer = Closer(subscriber.socket().try_clone()?);
        thread::spawn(move || while receive(&mut subscriber).is_ok_and(|received| reporter.send(received).is_ok()) {});
        let (mut sent, mut acknowledged, mut received, mut sent_bytes, mut received_bytes) = (0, 0, 0, 0, 0);
        for (packets, bytes) in batches.iter().cycle() {
            publisher.send_encoded(packets)?;
            (sent, sent_bytes) = (sent + BATCH_SIZE, sent_bytes + bytes);
            let is_last = Instant::now() >= end;
            let awaited = if is_last { sent } else { (sent + BATCH_SIZE).saturating_sub(window) };
            while load.qos > 0 && acknowledged < awaited {
                acknowledged += receive(&mut publisher)?.packets;
            }
            while received < awaited {
                let report = reports.recv_timeout(TIMEOUT);
                let report = report.map_err(|_| format!("only {received} of {sent} messages arrived"))?;
                (received, received_bytes) = (received + report.packets, received_bytes + report.message_bytes);
            }
            if is_last {
                break;
            }
        }
        if (received, received_bytes) != (sent, sent_bytes) {
            return Err(
                format!("sent {sent} messages of {sent_bytes} bytes, got {received} of {received_bytes}").into()
            );
        }
        Ok(sent)
    }
}

/// Connects with a keep-alive interval that outlasts the run.
fn connect(address: &str, id: &str) -> io::Result<Client> {
    let mut client = Client::open(address, TIMEOUT)?;
    client.connect(&Connect { keep_alive: u16::MAX, ..Connect::new(id) })?;
    Ok(client)
}

/// Waits for a packet, and counts and acknowledges all that have arrived with it.
fn receive(client: &mut Client) -> io::Result<Received> {
    let (mut packet, mut received) = (Packet::default(), Received::default());
    while received.packets == 0 || client.has_packet() {
        client.receive_and_acknowledge(&mut packet)?;
        received.packets += 1;
        if packet.kind == Kind::Publish {
            let message = packet.message()?;
            received.message_bytes += message.topic.len() + message.payload.len();
        }
    }
    client.flush().map(|()| received)
}

fn reading(number: usize) -> String {
    let (temperature, humidity, time) = (15.0 + (number % 173) as f64 / 10.0, number % 61 + 30, 1_700_000_000 + number);
    format!(r#"{{"temperature":{temperature:.1},"humidity":{humidity},"battery":3.61,"state":"ok","time":{time}}}"#)
}
