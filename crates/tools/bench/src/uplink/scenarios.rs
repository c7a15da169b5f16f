//! The measurements. Each gives one row of the table.

use super::site::{Guarantee, Key, Setup, Site, System, start_link};
use super::{fleet, records};
use crate::Failure;
use clap::ValueEnum;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for a burst.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The headers of IPv4 and of TCP with timestamps.
const PACKET_HEADER_BYTES: u64 = 52;
const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The number of fresh events, of which the slowest is reported.
const ALARMS: usize = 10;
/// The most windows after a day offline.
const MAX_WINDOWS: usize = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    /// A burst of flights at 64 kbit/s
    Thin,
    /// A burst of flights at 1 Mbit/s
    Flights,
    /// The bytes for each reading of a burst
    Readings,
    /// The delay of fresh events while a backlog crosses the link
    Fresh,
    /// The bytes of an idle link
    Idle,
    /// A day's backlog, and a link that works for a few seconds at a time
    Windows,
    /// The bytes of one MQTT site among 30 other busy ones, always with the recommended configuration
    Fleet,
}

/// One cell of the table.
pub(super) struct Outcome {
    pub(super) text: String,
    /// Whether all events arrived and the link stayed up.
    pub(super) is_complete: bool,
}

/// The parameters of a scenario.
struct Size {
    bits_per_second: u64,
    /// The number of events, or of rounds.
    events: usize,
    /// The keep-alive, the length of a window, or the interval between fresh events or rounds.
    period: Duration,
}

impl Scenario {
    /// Whether the result depends on the CPU being free.
    pub(super) fn is_timed(self) -> bool {
        !matches!(self, Scenario::Idle | Scenario::Windows)
    }

    fn size(self, is_quick: bool) -> Size {
        // The periods are those of a full and of a quick run, in milliseconds.
        let (bits_per_second, events, periods) = match self {
            Scenario::Thin => (64_000, 600, [0, 0]),
            Scenario::Flights => (1_000_000, 5_000, [0, 0]),
            Scenario::Readings => (256_000, 1_000, [0, 0]),
            Scenario::Fresh => (1_000_000, 4_000, [770, 20]),
            Scenario::Idle => (1_000_000, 0, [60_000, 5_000]),
            Scenario::Windows => (256_000, 86_400, [10_000, 10_000]),
            Scenario::Fleet => (256_000, 60, [1_000, 200]),
        };
        let events = if is_quick { (events / 20).min(200) } else { events };
        Size { bits_per_second, events, period: Duration::from_millis(periods[usize::from(is_quick)]) }
    }

    pub(super) fn title(self, is_quick: bool) -> String {
        let Size { bits_per_second, events, period } = self.size(is_quick);
        let rate = format!("{} kbit/s", bits_per_second / 1_000);
        match self {
            Scenario::Thin | Scenario::Flights => format!("flights a second, {events} at {rate}"),
            Scenario::Readings => format!("bytes for each 57-byte reading, {events} at {rate}"),
            Scenario::Fresh => format!("longest delay of a fresh event behind {events} at {rate}"),
            Scenario::Idle => format!("idle month, keep-alive {period:?}"),
            Scenario::Windows => format!("{events} readings in windows of {period:?} at {rate}"),
            Scenario::Fleet => format!("bytes for each round of one MQTT site among {}", fleet_size(is_quick)),
        }
    }

    pub(super) async fn run(self, system: System, setup: Setup, is_quick: bool) -> Result<Outcome, Failure> {
        let Size { bits_per_second, events, period } = self.size(is_quick);
        if self == Scenario::Fleet {
            let link = start_link(bits_per_second).await?;
            let bytes = fleet::bytes_per_round(system, &setup, &link, [fleet_size(is_quick), events], period).await?;
            return Ok(Outcome { text: bytes.to_string(), is_complete: true });
        }
        let mut site = Site::start(system, &setup, bits_per_second, (self == Scenario::Idle).then_some(period)).await?;
        let closed_before = site.link.traffic().closed;
        let outcome = match self {
            Scenario::Thin | Scenario::Flights => flights(&mut site, events).await,
            Scenario::Readings => readings(&mut site, events).await,
            Scenario::Fresh => fresh(&mut site, events, period).await,
            Scenario::Idle => idle(&mut site, period, if is_quick { 1 } else { 4 }).await,
            Scenario::Windows => windows(&mut site, events, period).await,
            Scenario::Fleet => unreachable!("it has its own sites"),
        };
        let dropped = site.link.traffic().closed - closed_before;
        site.stop().await;
        let mut outcome = outcome?;
        if dropped > 0 || matches!(self, Scenario::Thin | Scenario::Flights) {
            outcome.text += &format!(", {dropped} dropped links");
            outcome.is_complete &= dropped == 0;
        }
        Ok(outcome)
    }
}

impl Outcome {
    /// Reports a figure if all records have arrived, and otherwise how many have.
    fn of(site: &Site, keys: &[Key], figure: String) -> Outcome {
        let arrived = site.arrivals.times(keys).len();
        let is_complete = arrived == keys.len();
        Outcome { text: if is_complete { figure } else { format!("{arrived} of {} arrive", keys.len()) }, is_complete }
    }
}

fn fleet_size(is_quick: bool) -> usize {
    if is_quick { 3 } else { 31 }
}

async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await; // sleep: a scenario runs in real time
}

/// Measures from the first publication to the last arrival.
async fn flights(site: &mut Site, count: usize) -> Result<Outcome, Failure> {
    let records = tokio::task::block_in_place(|| records::flights(count));
    let start = Instant::now();
    let keys = site.publish(Guarantee::Durable, &records).await?;
    site.arrivals.wait_for(&keys, TIMEOUT).await;
    let end = site.arrivals.times(&keys).into_iter().max().unwrap_or(start);
    Ok(Outcome::of(site, &keys, format!("{:.0}", count as f64 / (end - start).as_secs_f64())))
}

/// Counts the TCP payload of both directions, until the last acknowledgements have crossed.
async fn readings(site: &mut Site, count: usize) -> Result<Outcome, Failure> {
    const SETTLING_TIME: Duration = Duration::from_secs(1);
    pause(SETTLING_TIME).await;
    let before = site.link.traffic().bytes;
    let keys = site.publish(Guarantee::Durable, &records::readings(count)).await?;
    site.arrivals.wait_for(&keys, TIMEOUT).await;
    pause(SETTLING_TIME).await;
    Ok(Outcome::of(site, &keys, format!("{:.1}", (site.link.traffic().bytes - before) as f64 / count as f64)))
}

/// Builds a backlog while the link is down, and publishes alarms once it flows.
async fn fresh(site: &mut Site, count: usize, interval: Duration) -> Result<Outcome, Failure> {
    site.link.cut();
    let mut keys = site.publish(Guarantee::Durable, &records::bulky(count)).await?;
    pause(interval).await;
    site.link.heal();
    site.arrivals.wait_for(&keys[..count / 20], TIMEOUT).await;
    let mut published = Vec::new();
    for number in 0..ALARMS {
        published.push(Instant::now());
        keys.extend(site.publish(Guarantee::BestEffort, &[format!(r#"{{"alarm":{number}}}"#)]).await?);
        pause(interval).await;
    }
    site.arrivals.wait_for(&keys, TIMEOUT).await;
    let delays = site.arrivals.times(&keys[count..]).into_iter().zip(published).map(|(end, start)| end - start);
    Ok(Outcome::of(site, &keys, format!("{:.2} s", delays.max().unwrap_or_default().as_secs_f64())))
}

/// Extrapolates some keep-alive intervals, and then checks that an event still crosses. A metered link is billed for
/// headers too, so each packet gets those of TCP and IP, and a bare TCP acknowledgement unless a reply carries it.
async fn idle(site: &mut Site, keep_alive: Duration, intervals: u32) -> Result<Outcome, Failure> {
    pause(keep_alive / 4).await;
    let before = site.link.traffic();
    pause(keep_alive * intervals).await;
    let after = site.link.traffic();
    let packets = 2 * (after.packets - before.packets) - (after.replies - before.replies);
    let bytes = after.bytes - before.bytes + packets * PACKET_HEADER_BYTES;
    let megabytes = bytes as f64 * MONTH.div_duration_f64(keep_alive * intervals) / 1e6;
    let keys = site.publish(Guarantee::Durable, &records::readings(1)).await?;
    site.arrivals.wait_for(&keys, TIMEOUT).await;
    Ok(Outcome::of(site, &keys, format!("{megabytes:.1} MB")))
}

/// Publishes while the link is down, and then opens it for one window at a time, with pauses of half a window.
async fn windows(site: &mut Site, count: usize, window: Duration) -> Result<Outcome, Failure> {
    site.link.cut();
    let keys = site.publish(Guarantee::Durable, &records::readings(count)).await?;
    let (mut windows, mut is_done) = (0, false);
    while !is_done && windows < MAX_WINDOWS {
        site.link.cut();
        pause(window / 2).await;
        site.link.heal();
        windows += 1;
        is_done = site.arrivals.wait_for(&keys, window).await;
    }
    let mut outcome = Outcome::of(site, &keys, "all arrive".into());
    outcome.text += &format!(" in {windows} windows");
    Ok(outcome)
}
