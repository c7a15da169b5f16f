//! RabbitMQ's side of `enroute-bench filtering`.
//!
//! It uses the fastest way that RabbitMQ offers for each step. The publisher speaks the stream protocol and gives each
//! message a filter value. The consumers speak AMQP 1.0, the only protocol with SQL filter expressions, and also name
//! their filter value if they have one, so that the broker skips chunks by their Bloom filters.

mod amqp;
/// Included by path, so that this program builds without Enroute.
#[path = "../../../src/broker/filtering/job.rs"]
mod job;
mod stream;

use crate::Failure;
use crate::role::{answer, commands, tell_ready};
use amqp::Consumer;
use job::{Flight, Job, Outcome, Ports};
use std::io::{self, BufReader, Read};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};
use stream::Publisher;

const STREAM: &str = "flights";
/// SASL PLAIN for RabbitMQ's default user, who can connect only over loopback.
const CREDENTIALS: &[u8] = b"\0guest\0guest";
/// Maximum unconfirmed messages in a live run. A larger window makes larger chunks, and the broker no faster.
const LIVE_WINDOW: usize = 1_024;
/// Maximum unconfirmed messages while the stream is filled for replays. The broker writes all waiting messages as one
/// chunk, and a replay can skip more of small chunks.
const FILL_WINDOW: usize = 256;
/// The time without any data after which events count as lost.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Reads the flights from standard input, and then runs jobs until it ends.
pub(crate) fn serve(ports: &str) -> Result<(), Failure> {
    let ports: Ports = serde_json::from_str(ports)?;
    let mut publisher = Publisher::connect(ports.stream)?;
    tell_ready("");
    let flights: Vec<Flight> = commands().next().ok_or("the flights are missing")?;
    let encode = |(number, flight): (usize, &Flight)| stream::entry(&flight.dest, &amqp::message(flight, number));
    let entries: Vec<Vec<u8>> = flights.iter().enumerate().map(encode).collect();
    answer(&());
    for job in commands() {
        answer(&run(&job, ports.amqp, &mut publisher, &entries)?);
    }
    Ok(())
}

fn run(job: &Job, port: u16, publisher: &mut Publisher, entries: &[Vec<u8>]) -> Result<Outcome, Failure> {
    let mut consumers = job.queries.iter().map(|_| Consumer::connect(port)).collect::<Result<Vec<_>, _>>()?;
    let mut start = Instant::now();
    for (consumer, query) in consumers.iter_mut().zip(&job.queries) {
        consumer.attach(query, job.is_replay)?;
    }
    if !job.is_replay {
        start = Instant::now();
    }
    let digests = std::thread::scope(|scope| {
        let pairs = consumers.iter_mut().zip(&job.queries);
        let threads: Vec<_> = pairs.map(|(consumer, query)| scope.spawn(|| consumer.receive(query.matches))).collect();
        publisher.publish(entries, job.events, if job.queries.is_empty() { FILL_WINDOW } else { LIVE_WINDOW })?;
        threads.into_iter().map(|thread| thread.join().expect("a consumer does not panic")).collect::<Result<_, _>>()
    })?;
    let seconds = start.elapsed().as_secs_f64();
    for consumer in consumers {
        consumer.close()?;
    }
    Ok(Outcome { seconds, digests })
}

fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(BufReader::with_capacity(256 << 10, socket))
}

/// Reads the rest of a frame that starts with its size. `counted` is the number of size bytes that the size includes.
fn read_frame(input: &mut impl Read, counted: usize, frame: &mut Vec<u8>) -> io::Result<()> {
    let mut size = [0; 4];
    input.read_exact(&mut size)?;
    frame.resize((u32::from_be_bytes(size) as usize).saturating_sub(counted), 0);
    input.read_exact(frame)
}

fn unexpected(frame: &[u8]) -> Failure {
    format!("RabbitMQ sent an unexpected frame: {}", frame.escape_ascii()).into()
}
