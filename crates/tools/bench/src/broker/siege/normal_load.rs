//! The well-behaved publisher and subscribers, and their measurements.

use super::Failure;
use enroute_client::{Builder, Client, SlowSubscriber, connect};
use enroute_filter::{Event, Filter, ValueRef};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until, timeout};

/// Typical filters on flights and weather.
const FILTERS: [&str; 6] = [
    "kind = 'flight' AND dest = 'SFO'",
    "kind = 'flight' AND dep_delay >= 60",
    "kind = 'weather' AND wind_gust >= 40",
    "carrier IN ('UA', 'DL') AND origin = 'EWR'",
    "tailnum PREFIX 'N3'",
    "kind IS NOT NULL",
];

/// The attribute with an event's sequence number, by which subscribers look up its send time.
const SEQUENCE_ATTRIBUTE: &str = "number";

/// A subscriber stops waiting after this long without a delivery.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Delivery counts and latencies of one or all subscribers.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) expected: usize,
    pub(super) received: usize,
    pub(super) duplicates: usize,
    delays: Vec<Duration>,
}

impl Counts {
    /// The latency at a quantile between 0 and 1.
    pub(super) fn delay(&self, share: f64) -> Duration {
        let place = (self.delays.len() as f64 * share) as usize;
        self.delays.get(place).or(self.delays.last()).copied().unwrap_or_default()
    }
}

/// The send time of each event.
type SendTimes = Arc<Mutex<Vec<Instant>>>;

/// Publishes the events at `rate` and measures their delivery to all subscribers. Calls `sample` periodically.
pub(super) async fn measure_delivery(
    address: &str,
    events: Vec<Event>,
    rate: f64,
    mut sample: impl FnMut(),
) -> Result<Counts, Failure> {
    let send_times = SendTimes::default();
    let mut subscribers = JoinSet::new();
    for text in FILTERS {
        let filter: Filter = text.parse()?;
        let expected = events.iter().filter(|event| filter.matches(event)).count();
        let client = Builder::new(address.parse()?).slow_subscriber(SlowSubscriber::DropOldest).connect().await?;
        client.subscribe("wanted", filter).await?;
        subscribers.spawn(receive(client, expected, Arc::clone(&send_times)));
    }
    let publishing = tokio::spawn(publish(connect(address.parse()?).await?, events, rate, send_times));
    let mut ticks = interval(Duration::from_millis(200));
    while !publishing.is_finished() {
        ticks.tick().await;
        sample();
    }
    publishing.await??;
    let mut all = Counts::default();
    while let Some(counts) = subscribers.join_next().await {
        let counts = counts?;
        all.expected += counts.expected;
        all.received += counts.received;
        all.duplicates += counts.duplicates;
        all.delays.extend(counts.delays);
    }
    sample();
    all.delays.sort_unstable();
    Ok(all)
}

async fn publish(client: Client, events: Vec<Event>, rate: f64, send_times: SendTimes) -> Result<(), Failure> {
    let begin = Instant::now();
    for (number, event) in events.into_iter().enumerate() {
        sleep_until(begin + Duration::from_secs_f64(number as f64 / rate)).await; // sleep: paces the publisher
        let event = event.to_builder().attribute(SEQUENCE_ATTRIBUTE, number as i64).build()?;
        send_times.lock().push(Instant::now());
        client.publish_nowait(event).await?;
    }
    client.close().await;
    Ok(())
}

async fn receive(client: Client, expected: usize, send_times: SendTimes) -> Counts {
    let mut counts = Counts { expected, ..Counts::default() };
    let mut seen = std::collections::HashSet::new();
    while counts.received < expected {
        let Ok(Some(delivery)) = timeout(DELIVERY_TIMEOUT, client.next()).await else { break };
        let Some(ValueRef::Int(number)) = delivery.event.get(SEQUENCE_ATTRIBUTE) else { continue };
        if !seen.insert(number) {
            counts.duplicates += 1;
            continue;
        }
        counts.received += 1;
        let published = send_times.lock()[number as usize];
        counts.delays.push(published.elapsed());
    }
    counts
}
