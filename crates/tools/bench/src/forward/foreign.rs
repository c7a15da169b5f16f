//! The process that holds the background ("foreign") subscriptions, and the matcher that a broker is compared with.

use crate::Failure;
use crate::clock::thread_time;
use crate::forward::enroute::{MAX_IN_FLIGHT, broker_config};
use crate::forward::input::{Events, of_others};
use crate::forward::role::{Meter, serve_subscriber, tell_ready};
use crate::workload::Input;
use enroute_client::Client;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_node::{Compression, Node, Settings};
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime;

/// The matcher is timed over whole cycles of the events, for at least this long.
const MIN_MATCHER_TIME: Duration = Duration::from_millis(200);

/// Spreads the subscriptions evenly over clients, and counts their matches until standard input ends. With
/// `brokers`, this process runs that many brokers with a link to `address`, and the clients are theirs.
///
/// # Errors
/// If it cannot connect or subscribe.
pub fn serve(
    address: &str,
    clients: usize,
    brokers: usize,
    subscriptions: usize,
    input: Option<&Input>,
) -> Result<(), Failure> {
    let runtime = runtime::Builder::new_multi_thread().enable_all().build()?;
    let (meter, mut nodes, mut sessions) = (Arc::new(Meter::default()), Vec::new(), Vec::new());
    runtime.block_on(async {
        for _ in 0..brokers {
            // These brokers share the CPU, so their links would look slow and the measured broker would compress.
            let mut settings = Settings::default();
            settings.compression = Some(Compression::Off);
            let node =
                Node::builder().settings(settings).config(broker_config()).peer(address.parse()?).start().await?;
            node.joined(1).await?;
            nodes.push(node);
        }
        for number in 0..clients.max(brokers) {
            sessions.push(match nodes.get(number % brokers.max(1)) {
                Some(node) => node.client().await?,
                None => enroute_client::connect(address.parse()?).await?,
            });
        }
        let subscribe = |(number, filter): (usize, Filter)| {
            // One client subscribes after another, so that its requests travel in batches.
            let client = &sessions[number * sessions.len() / subscriptions];
            async move { client.subscribe(&number.to_string(), filter).await }
        };
        let filters = of_others(input, subscriptions);
        let mut placing = futures::stream::iter(filters.enumerate()).map(subscribe).buffer_unordered(MAX_IN_FLIGHT);
        while placing.next().await.transpose()?.is_some() {}
        Ok::<_, Failure>(())
    })?;
    for client in sessions {
        runtime.spawn(count_matches(client, Arc::clone(&meter)));
    }
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}

/// Records each matching subscription as one untimed event.
async fn count_matches(client: Client, meter: Arc<Meter>) {
    let mut untimed = Vec::new();
    while let Some(delivery) = client.next().await {
        untimed.resize(delivery.subscriptions.len(), 0);
        meter.take(&untimed);
    }
}

/// A matcher with the background subscriptions and the publisher's events, and nothing around it.
#[derive(Debug)]
pub struct Reference {
    index: Enindex,
    events: Vec<Event>,
    /// The number of matches of each event.
    matches: Vec<u64>,
    /// The index of the event that the publisher sends next.
    next: usize,
}

impl Reference {
    /// Indexes the first `subscriptions` of a workload.
    pub fn new(input: &Input, subscriptions: usize) -> Reference {
        let mut index = Enindex::new();
        for (id, filter) in (0..).zip(input.subscriptions().take(subscriptions)) {
            index.insert(SubscriptionId(id), Owner(0), &filter);
        }
        let mut source = Events::of(input);
        let events: Vec<Event> = (0..source.cycle_length()).map(|_| source.next(0)).collect();
        let (mut scratch, mut matching) = (Scratch::default(), Vec::new());
        let count = |event| {
            index.matches(event, &mut scratch, &mut matching);
            matching.len() as u64
        };
        let matches = events.iter().map(count).collect();
        Reference { index, events, matches, next: 0 }
    }

    /// The total number of matches of the publisher's next events.
    pub fn advance(&mut self, events: u64) -> u64 {
        let matches = self.matches.iter().cycle().skip(self.next).take(events as usize).sum();
        self.next = (self.next + events as usize) % self.matches.len();
        matches
    }

    /// The mean number of matches of an event.
    pub fn matches_per_event(&self) -> f64 {
        self.matches.iter().sum::<u64>() as f64 / self.matches.len() as f64
    }

    /// Measures the CPU time for matching an event, in microseconds.
    pub fn measure(&self) -> f64 {
        let (mut scratch, mut matching) = (Scratch::default(), Vec::new());
        let mut cycle = || {
            for event in &self.events {
                self.index.matches(event, &mut scratch, &mut matching);
            }
            self.events.len()
        };
        // The first cycle fills the CPU cache.
        cycle();
        let (start, mut events) = (thread_time(), 0);
        while thread_time() - start < MIN_MATCHER_TIME {
            events += cycle();
        }
        (thread_time() - start).as_secs_f64() * 1e6 / events as f64
    }
}
