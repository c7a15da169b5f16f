//! The control protocol of child processes, and the publisher and subscriber loops that all systems share.
//!
//! A child gets its role as a JSON argument. It prints `{"ready":ADDRESS}`, answers each [`Command`] line with one
//! line, and exits when its standard input ends.

use crate::platform::{self, Clock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Size of the send timestamp that every event carries.
pub const STAMP: usize = 8;
/// Number of events per batch.
const BATCH_SIZE: usize = 64;
/// Interval at which a paced publisher sends the events that are due.
const TICK: Duration = Duration::from_millis(1);
/// A subscriber stops waiting for more events after this long without any.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// The job of a child process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Broker, router or relay.
    Broker {
        /// The system's name.
        system: String,
        /// The port to listen on at 127.0.0.1.
        port: u16,
        /// Address of the previous broker in the chain.
        upstream: Option<String>,
        /// Directory for stored messages and certificates.
        data_dir: Option<PathBuf>,
    },
    /// Publishes on command.
    Publisher {
        /// The system's name.
        system: String,
        /// The broker's address.
        address: String,
        /// Size of an event in bytes.
        body: usize,
    },
    /// Subscribes and counts deliveries.
    Subscriber {
        /// The system's name.
        system: String,
        /// The broker's address.
        address: String,
        /// Number of connections, each of which gets every event.
        connections: usize,
    },
    /// Holds the background subscriptions. [`Command::Collect`] counts their matches.
    Foreign {
        /// The broker's address.
        address: String,
        /// Number of subscriptions.
        subscriptions: usize,
        /// Number of clients that they are spread over.
        clients: usize,
        /// Number of further brokers that those clients are spread over.
        brokers: usize,
    },
}

/// A request to a child process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Makes a publisher send events. The response is [`Sent`].
    Publish {
        /// The duration.
        seconds: f64,
        /// Events per second, or `None` for as fast as possible.
        rate: Option<f64>,
    },
    /// Makes a subscriber wait until all events have arrived or deliveries stop. The response is [`Arrived`].
    Collect {
        /// Number of events expected since the previous `Collect`.
        events: u64,
    },
    /// Asks an Enroute broker for its number of allocations so far.
    Allocations,
}

/// The first line from a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ready {
    /// A broker's listen address. Empty for other roles.
    pub ready: String,
}

/// A publisher's response.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sent {
    /// Number of events sent.
    pub events: u64,
    /// The time that sending took.
    pub seconds: f64,
}

/// A subscriber's response.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Arrived {
    /// Number of events received.
    pub events: u64,
    /// The time from the first event to the last.
    pub seconds: f64,
    /// p50, p99 and p99.9 of the latency of the events that have a timestamp.
    pub latency_microseconds: [f64; 3],
}

/// Reads the monotonic clock, which all processes of a machine share.
pub fn nanoseconds() -> u64 {
    platform::read(Clock::Monotonic).as_nanos() as u64
}

/// Appends the directory of a broker's certificate to its address.
pub fn with_trust(address: &str, directory: &Path) -> String {
    format!("{address}#{}", directory.display())
}

/// Splits the result of [`with_trust`] into the address and the certificate's path, if there is one.
pub fn read_trust(address: &str) -> (&str, Option<PathBuf>) {
    let (address, directory) = address.split_once('#').unwrap_or((address, ""));
    (address, (!directory.is_empty()).then(|| Path::new(directory).join("certificate.pem")))
}

/// Reports to the parent that this process is ready.
pub fn tell_ready(address: &str) {
    answer(&Ready { ready: address.to_owned() });
}

/// Prints one line.
pub fn answer(line: &impl Serialize) {
    let text = serde_json::to_string(line).expect("numbers and strings");
    let mut output = io::stdout().lock();
    // If the parent has exited, standard input ends too and stops this process.
    let _ = writeln!(output, "{text}").and_then(|()| output.flush());
}

/// The commands, until the standard input ends.
pub fn commands<T: DeserializeOwned>() -> impl Iterator<Item = T> {
    io::stdin().lock().lines().map_while(|line| serde_json::from_str(&line.ok()?).ok())
}

/// The publishing side of a system.
pub trait Sender {
    /// Sends one event per timestamp, blocking under backpressure. A timestamp of zero marks an event that is not
    /// timed.
    fn send(&mut self, moments: &[u64]);

    /// Sleeps between ticks.
    fn pass(&mut self, time: Duration) {
        std::thread::sleep(time); // sleep: paces the publisher
    }

    /// Waits until all events have left this process.
    fn finish(&mut self) {}
}

/// Executes publish commands until standard input ends.
pub fn serve_publisher(sender: &mut impl Sender) {
    for command in commands() {
        let Command::Publish { seconds, rate } = command else { continue };
        let (start, mut events) = (nanoseconds(), 0);
        let end = start + (seconds * 1e9) as u64;
        match rate {
            None => {
                while nanoseconds() < end {
                    sender.send(&[0; BATCH_SIZE]);
                    events += BATCH_SIZE as u64;
                }
            }
            Some(rate) => events = send_paced(sender, start, end, rate),
        }
        sender.finish();
        answer(&Sent { events, seconds: (nanoseconds() - start) as f64 / 1e9 });
    }
}

/// Sends the events that are due at each tick. A delayed event is stamped with its due time, which avoids coordinated
/// omission.
fn send_paced(sender: &mut impl Sender, start: u64, end: u64, rate: f64) -> u64 {
    let (mut events, mut due) = (0_u64, start);
    let mut moments = Vec::new();
    while due < end {
        due += TICK.as_nanos() as u64;
        let now = nanoseconds();
        if now < due {
            sender.pass(Duration::from_nanos(due - now));
        }
        let target = ((due - start) as f64 / 1e9 * rate) as u64;
        while events < target {
            let now = nanoseconds();
            // A sleep can overshoot by two ticks. Any longer delay was caused by backpressure.
            let moment = if now > due + 3 * TICK.as_nanos() as u64 { due } else { now };
            moments.clear();
            moments.resize(((target - events) as usize).min(BATCH_SIZE), moment);
            sender.send(&moments);
            events += moments.len() as u64;
        }
    }
    events
}

/// Counts and times the deliveries on all connections of a subscriber.
#[derive(Debug, Default)]
pub struct Meter {
    state: Mutex<Counts>,
    /// Signalled when the awaited number of events has arrived.
    reached: Condvar,
}

#[derive(Debug, Default)]
struct Counts {
    events: u64,
    first: u64,
    last: u64,
    latencies: Vec<u32>,
    /// Number of events that `collect` is waiting for.
    awaited: Option<u64>,
}

impl Meter {
    /// Records received events, given their send timestamps.
    pub fn take(&self, moments: &[u64]) {
        let mut counts = self.lock();
        let before = counts.events;
        counts.events += moments.len() as u64;
        if counts.awaited.is_some_and(|awaited| counts.events >= awaited) {
            self.reached.notify_one();
        }
        // Reading the clock for every event would penalise systems that deliver events one by one.
        if moments.iter().all(|&moment| moment == 0)
            && before > 0
            && before / BATCH_SIZE as u64 == counts.events / BATCH_SIZE as u64
        {
            return;
        }
        let now = nanoseconds();
        if before == 0 {
            counts.first = now;
        }
        counts.last = now;
        let latency = |&moment: &u64| u32::try_from(now.saturating_sub(moment)).unwrap_or(u32::MAX);
        counts.latencies.extend(moments.iter().filter(|&&moment| moment != 0).map(latency));
    }

    /// Waits until `events` have arrived or deliveries stop, then resets the counters.
    fn collect(&self, events: u64) -> Arrived {
        let mut counts = self.lock();
        counts.awaited = Some(events);
        while counts.events < events {
            let before = counts.events;
            let (woken, wait) = self.reached.wait_timeout(counts, IDLE_TIMEOUT).unwrap_or_else(PoisonError::into_inner);
            counts = woken;
            if wait.timed_out() && counts.events == before {
                break;
            }
        }
        let mut counts = std::mem::take(&mut *counts);
        counts.latencies.sort_unstable();
        let percentile = |share: f64| {
            let index = (counts.latencies.len() as f64 * share) as usize;
            counts.latencies.get(index).map_or(0.0, |&latency| f64::from(latency) / 1e3)
        };
        Arrived {
            events: counts.events,
            seconds: counts.last.saturating_sub(counts.first) as f64 / 1e9,
            latency_microseconds: [0.5, 0.99, 0.999].map(percentile),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Executes collect commands until standard input ends. Other threads feed the meter.
pub fn serve_subscriber(meter: &Meter) {
    for command in commands() {
        if let Command::Collect { events } = command {
            answer(&meter.collect(events));
        }
    }
}

/// The send timestamp at the start of another system's message.
pub fn moment_of(message: &[u8]) -> u64 {
    message.first_chunk().map_or(0, |stamp| u64::from_le_bytes(*stamp))
}
