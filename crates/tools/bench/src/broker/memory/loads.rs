//! The clients of the memory benchmark.

use super::server::Addresses;
use super::{Options, readers};
use crate::Failure;
use enroute_testkit::mqtt::{Client, Connect, Kind, Message, Packet, Version};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The time without progress after which a broker counts as stuck.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The receive buffer of a stalled client. A small one keeps the kernel from absorbing the load.
const STALLED_BUFFER_BYTES: u32 = 4 << 10;
/// A publisher waits for the broker after this many bytes.
const ROUND_BYTES: usize = 256 << 10;
/// The healthy subscriber gets bursts of this many messages, with this pause between them.
const BURST: u16 = 100;
const BURST_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// 1,000 clean sessions stop reading, and each one's topic gets 400 messages of 4 KiB.
    StalledSubscribers,
    /// 100 streams of server-sent events stop reading, and each one's topic gets 2,500 messages of 4 KiB.
    StalledBrowsers,
    /// 300 clients each publish three messages of 1 MB with QoS 1.
    LargePublishers,
    /// Many topics each get a retained message, and then lose it.
    Churn,
    /// 3,952 topics get a retained message of 64 KiB.
    Retained,
    /// See [`readers`].
    ReadersBehind,
}

impl Load {
    /// Connects the stalled clients.
    pub(super) fn prepare(self, addresses: &Addresses) -> Result<Vec<TcpStream>, Failure> {
        match (self, addresses.http) {
            (Load::StalledSubscribers, _) => {
                (0..1_000).map(|number| stalled_subscriber(addresses.mqtt, number)).collect()
            }
            (Load::StalledBrowsers, Some(http)) => (0..100).map(|number| stalled_browser(http, number)).collect(),
            (Load::StalledBrowsers | Load::LargePublishers | Load::Churn | Load::Retained | Load::ReadersBehind, _) => {
                Ok(Vec::new())
            }
        }
    }

    pub(super) fn run(self, addresses: &Addresses, options: &Options) -> Result<(), Failure> {
        let mqtt = addresses.mqtt;
        let retained = |topic: &str, payload: &[u8]| encode(Message { retain: true, ..Message::new(topic, payload) });
        let feed = |prefix: &str, topics: usize, messages: usize| {
            let message = |topic| encode(Message::new(&format!("{prefix}/{topic}"), &[b'x'; 4 << 10]));
            let round: Vec<_> = (0..topics).map(message).collect();
            publish(mqtt, prefix, round.iter().cycle().take(topics * messages))
        };
        match self {
            Load::StalledSubscribers => feed("feed", 1_000, 400),
            Load::StalledBrowsers => feed("page", 100, 2_500),
            Load::LargePublishers => publish_large(mqtt),
            Load::ReadersBehind => readers::catch_up(addresses, options.backlog),
            Load::Churn => {
                let job = |topic: String| [retained(&topic, b"running"), retained(&topic, b"")];
                publish(mqtt, "jobs", (0..options.topics).map(|number| format!("jobs/{number}/state")).flat_map(job))
            }
            Load::Retained => {
                publish(mqtt, "maps", (0..3_952).map(|number| retained(&format!("maps/{number}"), &[b'x'; 64 << 10])))
            }
        }
    }
}

fn encode(message: Message) -> Vec<u8> {
    message.encode(Version::V3)
}

fn connect(address: SocketAddr, id: &str) -> Result<Client, Failure> {
    let mut client = Client::open(address, TIMEOUT)?;
    client.connect(&Connect::new(id))?;
    Ok(client)
}

/// Sends packets in rounds, each of which ends with an acknowledged message.
fn publish(address: SocketAddr, id: &str, packets: impl Iterator<Item = impl AsRef<[u8]>>) -> Result<(), Failure> {
    let (mut client, mut packets) = (connect(address, id)?, packets.peekable());
    while packets.peek().is_some() {
        let mut round = Vec::new();
        while let Some(packet) = packets.next_if(|_| round.len() < ROUND_BYTES) {
            round.extend_from_slice(packet.as_ref());
        }
        round.extend(encode(Message { qos: 1, id: 1, ..Message::new("round", "") }));
        client.send_encoded(&round)?;
        client.expect(Kind::PubAck)?;
    }
    Ok(())
}

fn publish_large(address: SocketAddr) -> Result<(), Failure> {
    let payload = vec![b'x'; 1_000_000];
    let packets = (1..=3).flat_map(|id| encode(Message { qos: 1, id, ..Message::new("pictures", &payload) }));
    let packets = &packets.collect::<Vec<u8>>();
    let clients = (0..300).map(|number| connect(address, &format!("camera{number}"))).collect::<Result<Vec<_>, _>>()?;
    let send = |mut client: Client| {
        client.send_encoded(packets)?;
        (0..3).try_for_each(|_| client.expect(Kind::PubAck).map(drop))
    };
    thread::scope(|scope| {
        let runs: Vec<_> = clients.into_iter().map(|client| scope.spawn(move || send(client))).collect();
        Ok(runs.into_iter().try_for_each(|run| run.join().expect("a publisher does not panic"))?)
    })
}

fn narrow_socket(address: SocketAddr) -> Result<TcpStream, Failure> {
    let stream = tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(STALLED_BUFFER_BYTES)?;
        socket.connect(address).await?.into_std()
    })?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn stalled_subscriber(address: SocketAddr, number: usize) -> Result<TcpStream, Failure> {
    let mut client = Client::new(narrow_socket(address)?, Version::V3);
    client.connect(&Connect::new(&format!("stalled{number}")))?;
    client.subscribe(&format!("feed/{number}"), 0)?;
    Ok(client.socket().try_clone()?)
}

fn stalled_browser(address: SocketAddr, number: usize) -> Result<TcpStream, Failure> {
    let (mut stream, mut status) = (narrow_socket(address)?, [0; 12]);
    let headers = format!("Host: {address}\r\nAccept: text/event-stream\r\n");
    stream.write_all(format!("GET /v1/events?topic=page/{number} HTTP/1.1\r\n{headers}\r\n").as_bytes())?;
    stream.read_exact(&mut status)?;
    if status.ends_with(b"200") { Ok(stream) } else { Err("a stream was refused".into()) }
}

/// Publishes and receives numbered messages until the loads are over. It fails if one is missing.
pub(super) fn stay_healthy(addresses: &Addresses, is_over: &AtomicBool) -> Result<(), Failure> {
    let (mut publisher, mut subscriber) = (connect(addresses.mqtt, "alarms")?, connect(addresses.mqtt, "healthy")?);
    subscriber.subscribe("alarms", 1)?;
    let mut packet = Packet::default();
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        for id in 1..=BURST {
            publisher.queue(&encode(Message { qos: 1, id, ..Message::new("alarms", &format!("{id:200}")) }))?;
        }
        publisher.flush()?;
        for id in 1..=BURST {
            subscriber.receive_and_acknowledge(&mut packet)?;
            if packet.message()?.text().trim() != id.to_string() {
                return Err("a message is missing".into());
            }
            publisher.expect(Kind::PubAck)?;
        }
        subscriber.flush()?;
        if is_last {
            return Ok(());
        }
        thread::sleep(BURST_INTERVAL); // sleep: the rate of the healthy client
    }
}
