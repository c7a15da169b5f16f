//! Measures the throughput of any MQTT broker, from one publisher to one subscriber, with 300-byte messages.
//!
//!     enroute run --mqtt
//!     cargo run --release -p enroute-gateway --example mqtt -- 127.0.0.1:1883 0 1000000
//!
//! The arguments are the QoS and the number of messages. With `idle` instead of a QoS, it keeps that many subscribed
//! devices connected until Enter is pressed.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Instant;

const PAYLOAD_BYTES: usize = 300;
/// Number of messages per write.
const BATCH_SIZE: u64 = 50;
/// Maximum messages in flight for each QoS, low enough that none is dropped.
const MAX_IN_FLIGHT: [u64; 3] = [20_000, 500, 500];

static SENT: AtomicU64 = AtomicU64::new(0);
static ACKNOWLEDGED: AtomicU64 = AtomicU64::new(0);
static RECEIVED: AtomicU64 = AtomicU64::new(0);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let broker = arguments.next().ok_or("the address of a broker, such as 127.0.0.1:1883")?;
    let what = arguments.next().ok_or("0 or 1 for the quality of service, or idle")?;
    let count: u64 = arguments.next().ok_or("how many")?.parse()?;
    if what == "idle" {
        let devices: Result<Vec<TcpStream>, _> =
            (0..count).map(|n| subscriber(&broker, &format!("devices/{n}"), 0)).collect();
        println!("{} devices", devices?.len());
        return Ok(io::stdin().read_exact(&mut [0]).or(Ok::<_, io::Error>(()))?);
    }
    let qos: u8 = what.parse()?;
    let mut subscriber = subscriber(&broker, "measured/topic", qos)?;
    let mut publisher = connect(&broker, "publisher")?;
    let mut answers = publisher.try_clone()?;
    let start = Instant::now();
    let receive = thread::spawn(move || read_packets(&mut subscriber, count, &RECEIVED));
    let acknowledge =
        thread::spawn(move || if qos > 0 { read_packets(&mut answers, count, &ACKNOWLEDGED) } else { Ok(()) });
    let ahead = MAX_IN_FLIGHT[usize::from(qos.min(2))];
    while SENT.load(Relaxed) < count {
        let sent = SENT.load(Relaxed);
        let done =
            if qos > 0 { ACKNOWLEDGED.load(Relaxed).min(RECEIVED.load(Relaxed)) } else { RECEIVED.load(Relaxed) };
        if sent + BATCH_SIZE > done + ahead {
            thread::yield_now();
            continue;
        }
        let bytes: Vec<u8> =
            (sent..(sent + BATCH_SIZE).min(count)).flat_map(|n| message("measured/topic", qos, n)).collect();
        publisher.write_all(&bytes)?;
        SENT.store((sent + BATCH_SIZE).min(count), Relaxed);
    }
    receive.join().map_err(|_| "the subscriber")??;
    acknowledge.join().map_err(|_| "the publisher")??;
    let took = start.elapsed().as_secs_f64();
    println!("QoS {qos}: {count} messages in {took:.2} s, {:.0} a second", count as f64 / took);
    Ok(())
}

fn text(text: &str) -> Vec<u8> {
    let mut bytes = (text.len() as u16).to_be_bytes().to_vec();
    bytes.extend_from_slice(text.as_bytes());
    bytes
}

fn packet(first: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len();
    let mut bytes =
        if length < 128 { vec![first, length as u8] } else { vec![first, length as u8 | 0x80, (length >> 7) as u8] };
    bytes.extend_from_slice(content);
    bytes
}

fn message(topic: &str, qos: u8, number: u64) -> Vec<u8> {
    let mut content = text(topic);
    if qos > 0 {
        content.extend_from_slice(&((number % 65_535) as u16 + 1).to_be_bytes());
    }
    content.resize(content.len() + PAYLOAD_BYTES, b'x');
    packet(0x30 | qos << 1, &content)
}

fn connect(broker: &str, client: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(broker)?;
    stream.set_nodelay(true)?;
    let content = [text("MQTT"), vec![4, 2, 0, 0], text(client)].concat();
    stream.write_all(&packet(0x10, &content))?;
    stream.read_exact(&mut [0; 4])?;
    Ok(stream)
}

fn subscriber(broker: &str, topic: &str, qos: u8) -> io::Result<TcpStream> {
    let mut stream = connect(broker, topic)?;
    stream.write_all(&packet(0x82, &[vec![0, 1], text(topic), vec![qos]].concat()))?;
    stream.read_exact(&mut [0; 5])?;
    Ok(stream)
}

/// Counts packets and acknowledges messages with a QoS above 0.
fn read_packets(stream: &mut TcpStream, count: u64, counter: &AtomicU64) -> io::Result<()> {
    let (mut read, mut chunk) = (Vec::new(), vec![0; 256 << 10]);
    while counter.load(Relaxed) < count {
        let length = stream.read(&mut chunk)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        read.extend_from_slice(&chunk[..length]);
        let (mut at, mut answers, mut packets) = (0, Vec::new(), 0);
        while let Some((first, content, end)) = next(&read[at..]) {
            if first & 0xf0 == 0x30 && first & 6 != 0 {
                let topic = usize::from(content[0]) << 8 | usize::from(content[1]);
                answers.extend(packet(0x40, &content[2 + topic..4 + topic]));
            }
            (at, packets) = (at + end, packets + 1);
        }
        read.drain(..at);
        stream.write_all(&answers)?;
        counter.fetch_add(packets, Relaxed);
    }
    Ok(())
}

/// Returns the header byte, content and total length of the first packet, if it is complete.
fn next(bytes: &[u8]) -> Option<(u8, &[u8], usize)> {
    let low = usize::from(*bytes.get(1)?);
    let (length, begin) = if low < 128 { (low, 2) } else { (low & 0x7f | usize::from(*bytes.get(2)?) << 7, 3) };
    Some((bytes[0], bytes.get(begin..begin + length)?, begin + length))
}
