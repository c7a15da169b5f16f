//! Measures a broker with rules for text, when it matches on one thread and on all CPUs.
//!
//! Both brokers may use all CPUs for their other work, and their runs alternate. The benchmark fails unless all runs
//! deliver the same events with the same rules, in the same order.

use crate::Failure;
use crate::driver::count;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::network::free_port;
use crate::forward::servers::{data_directory, start_in_chain};
use crate::random::Random;
use crate::report::median;
use crate::table::with_spread;
use crate::workload::rule_sets::{Fields, Group, Kind, generate};
use clap::ValueEnum;
use enroute_client::{Mode, connect};
use enroute_filter::{Event, Filter};
use futures::future::{try_join, try_join_all};
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(300);
/// The name of the rule that the last event matches.
const END: &str = "end";

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Rule sets to measure
    #[arg(value_enum, default_values = ["searches", "classes", "gaps"])]
    sets: Vec<Rules>,
    /// Number of events. The cheap set `searches` gets ten times as many
    #[arg(long, default_value_t = 4_000, value_parser = count(1..=1_000_000))]
    events: usize,
    /// Number of pairs of runs
    #[arg(long, default_value_t = 3, value_parser = count(1..=100))]
    rounds: usize,
}

/// Rules for prose of about 2 kB.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Rules {
    /// 380 searches with ILIKE, which the index decides in one pass
    Searches,
    /// 50 regular expressions without literals, each of which reads the text
    Classes,
    /// 300 regular expressions with short literals and a counted gap
    Gaps,
}

impl Rules {
    fn texts(self, searches: &[Vec<Group>]) -> Vec<String> {
        let mut random = Random::new(1, 0);
        let mut letters = |count| String::from_iter((0..count).map(|_| char::from(*random.pick(b"aeioutrnscldmp"))));
        let search = |rule: &Vec<Group>| Vec::from_iter(rule.iter().map(|it| format!("({})", it.filter))).join(" AND ");
        match self {
            Rules::Searches => searches.iter().map(search).collect(),
            Rules::Classes => (0..50).map(|_| format!("text MATCHES '.*[{}]{{7}}[^a-z ].*'", letters(8))).collect(),
            Rules::Gaps => {
                (0..300).map(|_| format!("text MATCHES '.*{}.{{0,20}}{}[^a-z ].*'", letters(2), letters(2))).collect()
            }
        }
    }
}

/// The way in which the rules are registered and the events are published.
struct Setup {
    title: &'static str,
    is_set: bool,
    mode: Mode,
}

const SETUPS: [Setup; 3] = [
    Setup { title: "subscriptions", is_set: false, mode: Mode::BestEffort },
    Setup { title: "subscriptions, durable events", is_set: false, mode: Mode::Durable },
    Setup { title: "filter set, durable events", is_set: true, mode: Mode::Durable },
];

/// The delivered events, each with the names of its rules.
type Delivered = Vec<(Event, Vec<Arc<str>>)>;

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a broker fails, or two runs deliver different results.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    println!("| rules | as | one thread, events/s | all CPUs, events/s | ratio |");
    println!("| --- | --- | ---: | ---: | ---: |");
    options.sets.iter().try_for_each(|kind| compare(*kind, options).map_err(|error| format!("{kind:?}: {error}")))
}

fn compare(kind: Rules, options: &Options) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let set = generate(Kind::Substrings, options.events * if kind == Rules::Searches { 10 } else { 1 }, 1);
    let event =
        |fields: &Fields| fields.iter().fold(Event::builder(), |event, it| event.attribute(*it.0, it.1)).build();
    let mut events = set.events.iter().map(event).collect::<Result<Vec<_>, _>>()?;
    events.push(Event::builder().attribute("last", true).build()?);
    let mut rules = vec![(END.to_owned(), Filter::parse("last = TRUE")?)];
    for (number, text) in kind.texts(&set.rules).iter().enumerate() {
        rules.push((number.to_string(), text.parse()?));
    }
    let (name, mut expected) = (kind.to_possible_value().ok_or("the set has no name")?, None);
    let threads = [NonZero::<usize>::MIN, std::thread::available_parallelism()?];
    for setup in &SETUPS {
        let mut rates = [Vec::new(), Vec::new()];
        for side in (0..2 * options.rounds).map(|run| run % 2) {
            let run = async { tokio::time::timeout(TIMEOUT, measure(setup, threads[side], &rules, &events)).await? };
            let (rate, delivered) = runtime.block_on(run)?;
            if *expected.get_or_insert_with(|| delivered.clone()) != delivered {
                return Err(format!("{}: the deliveries on {} threads differ", setup.title, threads[side]).into());
            }
            rates[side].push(rate);
        }
        let ratio = median(rates[0].iter().zip(&rates[1]).map(|(one, all)| all / one));
        let [one, all] = rates.map(|rates| with_spread(rates.into_iter()));
        println!("| {} | {} | {one} | {all} | {ratio:.2} |", name.get_name(), setup.title);
    }
    Ok(())
}

/// Returns the events per second, and the deliveries.
async fn measure(
    setup: &Setup,
    threads: NonZero<usize>,
    rules: &[(String, Filter)],
    events: &[Event],
) -> Result<(f64, Delivered), Failure> {
    let directory = data_directory("parallel")?;
    let command = BrokerCommand::with_match_threads(&enroute_program(None)?, free_port()?, threads);
    let broker = start_in_chain(command, "Enroute", None, true, &directory)?;
    let (client, publisher) = try_join(connect(broker.address.parse()?), connect(broker.address.parse()?)).await?;
    let mut worker = None;
    if setup.is_set {
        let set = client.filter_set("rules").await?;
        if let Some(refused) = set.put_many(rules.to_vec()).await?.refused.first() {
            return Err(refused.reason.clone().into());
        }
        worker = Some(set.consumer().max_in_flight(1_024).await?);
    } else {
        try_join_all(rules.iter().map(|(name, filter)| client.subscribe(name, filter.clone()))).await?;
    }
    let publish = async {
        for event in events {
            publisher.publish_as_nowait(setup.mode, event.clone()).await?;
        }
        Ok::<_, Failure>(())
    };
    let (start, mut delivered) = (Instant::now(), Delivered::new());
    let receive = async {
        while delivered.last().is_none_or(|(_, names)| names.iter().all(|name| &**name != END)) {
            if let Some(worker) = &mut worker {
                let message = worker.next().await.ok_or("the worker has ended")??;
                delivered.push((message.event().clone(), message.matched().to_vec()));
                message.ack_nowait()?;
            } else {
                let delivery = client.next().await.ok_or("the connection has ended")?;
                delivered.push((delivery.event, delivery.subscriptions.to_vec()));
            }
        }
        Ok(())
    };
    try_join(publish, receive).await?;
    Ok((events.len() as f64 / start.elapsed().as_secs_f64(), delivered))
}
