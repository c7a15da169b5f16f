//! Measures the cost of expressions after an indexed test. It compares subscriptions such as `kind = 'k7' AND price * 3
//! > qty + 17` with the same subscriptions without the expression.
//!
//! Both engines match the same events alternately, and the fastest round counts.

use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use std::time::{Duration, Instant};

const EVENTS: u64 = 2_000;
const ROUNDS: usize = 15;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Number of subscriptions
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    subscriptions: u32,
    /// Numbers of subscriptions that share one indexed test, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000", value_parser = clap::value_parser!(u32).range(1..))]
    behind: Vec<u32>,
}

/// A name, the expression for each subscription number, and whether each subscription also has its own range.
type Shape = (&'static str, fn(u64) -> String, bool);

const SHAPES: [Shape; 7] = [
    ("one constant", |n| format!("price * 3 > qty + {}", n % 1_000), false),
    ("two constants", |n| format!("price * {} > qty + {}", 1 + n % 7, n % 1_000), false),
    ("fractions", |n| format!("price * {}.25 > {}.5", 1 + n % 7, n % 1_000), false),
    ("a product", |n| format!("price * qty > {n}"), false),
    ("two attributes", |n| format!("price > qty + {n}.5"), false),
    ("a range beside", |n| format!("price * 3 > qty + {}", n % 1_000), true),
    ("three kinds of formulas", three, false),
];

fn three(number: u64) -> String {
    match number % 3 {
        0 => format!("price * 3 > qty + {number}"),
        1 => format!("qty - {number} < price"),
        _ => format!("price - qty BETWEEN {} AND {}", number % 1_000, number % 1_000 + 50),
    }
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a filter cannot be parsed, or an event cannot be built.
pub fn run(options: &Options) -> Result<(), String> {
    println!("| behind one test | formulas | an event without | with | factor | an insertion | a removal |");
    println!("| ---: | --- | ---: | ---: | ---: | ---: | ---: |");
    for &behind in &options.behind {
        let kinds = u64::from(options.subscriptions.div_ceil(behind));
        for (name, formula, has_range) in SHAPES {
            let plain = |number: u64| {
                let range = if has_range { format!(" AND size > {}", number / kinds) } else { String::new() };
                format!("kind = 'k{}'{range}", number % kinds)
            };
            let count = u64::from(options.subscriptions);
            let (without, _) = build(count, plain)?;
            let with = |number| format!("{} AND {}", plain(number), formula(number / kinds * 7_919 % count));
            let (mut with, inserting) = build(count, with)?;
            let events = (0..EVENTS).map(|number| event(number, kinds, u64::from(behind)));
            let events: Vec<Event> = events.collect::<Result<_, _>>()?;
            let [plainly, evaluated] = fastest([&without, &with], &events);
            let start = Instant::now();
            // Reverse order is the worst case for a linear search from the front.
            assert!((0..count).rev().all(|number| with.remove(SubscriptionId(number))), "all were inserted");
            let (removing, factor) = (start.elapsed() / options.subscriptions, evaluated.div_duration_f64(plainly));
            println!(
                "| {behind} | {name} | {plainly:.1?} | {evaluated:.1?} | {factor:.1} | {inserting:.1?} | {removing:.1?} |"
            );
        }
    }
    Ok(())
}

/// Builds an engine with `count` subscriptions, and returns it with the mean insertion time.
fn build(count: u64, text: impl Fn(u64) -> String) -> Result<(Enindex, Duration), String> {
    let filters: Result<Vec<Filter>, _> = (0..count).map(|number| Filter::parse(&text(number))).collect();
    let filters = filters.map_err(|error| error.to_string())?;
    let (mut engine, start) = (Enindex::new(), Instant::now());
    for (number, filter) in (0..).zip(&filters) {
        engine.insert(SubscriptionId(number), Owner(number % 1_000), filter);
    }
    Ok((engine, start.elapsed().div_f64(count as f64)))
}

fn event(number: u64, kinds: u64, sizes: u64) -> Result<Event, String> {
    let builder = Event::builder().attribute("kind", format!("k{}", number * 7_919 % kinds));
    let builder = builder.attribute("price", (number * 104_729 % 100_000) as f64 / 100.0);
    let builder = builder.attribute("qty", (number * 1_299_709 % 500) as i64);
    builder.attribute("size", (number * 31 % sizes) as i64).build().map_err(|error| error.to_string())
}

/// Each engine's time per event in its fastest round.
fn fastest(engines: [&Enindex; 2], events: &[Event]) -> [Duration; 2] {
    let (mut scratch, mut found) = ([Scratch::default(), Scratch::default()], Vec::new());
    let mut fastest = [Duration::MAX; 2];
    for _ in 0..ROUNDS {
        for ((engine, scratch), fastest) in engines.iter().zip(&mut scratch).zip(&mut fastest) {
            let start = Instant::now();
            for event in events {
                engine.matches(event, scratch, &mut found);
            }
            *fastest = start.elapsed().div_f64(events.len() as f64).min(*fastest);
        }
    }
    fastest
}
