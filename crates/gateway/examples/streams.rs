//! Measures end-to-end latency over HTTP, with 1,000 streams whose filters differ. Each event matches three of them.
//!
//!     enroute run --http
//!     cargo run --release -p enroute-gateway --example streams -- 127.0.0.1:7480 10000

use std::error::Error;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval};

const STREAMS: u64 = 1_000;
const SECONDS: u64 = 10;
/// Interval between batches of events.
const TICK: Duration = Duration::from_millis(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let gateway = arguments.next().ok_or("the address of a gateway, such as 127.0.0.1:7480")?;
    let rate: u64 = arguments.next().ok_or("events a second, such as 10000")?.parse()?;
    let events = rate * SECONDS;
    let mut readers = Vec::new();
    for number in 0..STREAMS {
        // The `count` parameter ends a stream after its last event.
        let mine = |n: u64| (n..n + 3).any(|n| n % STREAMS == number);
        let count = (0..events).filter(|n| mine(n % STREAMS)).count();
        readers.push(tokio::spawn(read(open(&gateway, number, count).await?)));
    }
    let start = now();
    publish(&gateway, events, rate).await?;
    let mut delays = Vec::new();
    for reader in readers {
        delays.extend(reader.await??);
    }
    let took = (now() - start) as f64 / 1e6;
    delays.sort_unstable();
    let part = |share: f64| delays[((delays.len() - 1) as f64 * share) as usize] as f64 / 1e3;
    println!("{events} events published and {} delivered in {took:.1} s", delays.len());
    println!(
        "delay in ms: half {:.2}, 99 % {:.2}, 99.9 % {:.2}, all {:.2}",
        part(0.5),
        part(0.99),
        part(0.999),
        part(1.0)
    );
    Ok(())
}

/// Microseconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as u64)
}

/// Opens a stream and waits until its subscription is active.
async fn open(gateway: &str, number: u64, count: usize) -> io::Result<BufReader<TcpStream>> {
    let mut stream = BufReader::new(TcpStream::connect(gateway).await?);
    let filter =
        format!("n%20IN%20({number},{},{})", (number + STREAMS - 1) % STREAMS, (number + STREAMS - 2) % STREAMS);
    let request = format!("GET /v1/events?filter={filter}&count={count} HTTP/1.1\r\nhost: {gateway}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    if !line.contains("200") {
        return Err(io::Error::other(line));
    }
    while line != "\r\n" {
        line.clear();
        stream.read_line(&mut line).await?;
    }
    Ok(stream)
}

/// Reads a stream to its end and returns each event's latency in microseconds.
async fn read(mut stream: BufReader<TcpStream>) -> io::Result<Vec<u64>> {
    let mut delays = Vec::new();
    let mut line = String::new();
    // The last chunk is empty.
    while line != "0\r\n" {
        line.clear();
        if stream.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some((_, at)) = line.split_once("\"at\":") {
            let at: u64 = at.split(',').next().and_then(|at| at.parse().ok()).unwrap_or_default();
            delays.push(now().saturating_sub(at));
        }
    }
    Ok(delays)
}

/// Publishes at a constant rate, in one chunked request.
async fn publish(gateway: &str, events: u64, rate: u64) -> io::Result<()> {
    let mut stream = BufReader::new(TcpStream::connect(gateway).await?);
    stream.get_ref().set_nodelay(true)?;
    let head = format!("POST /v1/events HTTP/1.1\r\nhost: {gateway}\r\ntransfer-encoding: chunked\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let start = now();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut sent = 0;
    while sent < events {
        ticks.tick().await;
        let due = ((now() - start) * rate / 1_000_000).min(events);
        let lines: String = (sent..due).map(|n| format!("{{\"at\":{},\"n\":{}}}\n", now(), n % STREAMS)).collect();
        if !lines.is_empty() {
            stream.write_all(format!("{:x}\r\n{lines}\r\n", lines.len()).as_bytes()).await?;
        }
        sent = due;
    }
    stream.write_all(b"0\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_line(&mut answer).await?;
    if answer.contains("200") { Ok(()) } else { Err(io::Error::other(answer)) }
}
