//! Measures the index on sets of rules for text. No event is matched twice, so lazy automata cannot learn the events.

use crate::Failure;
use crate::clock::thread_time;
use crate::workload::rule_sets::{Fields, Group, Kind, generate};
use clap::ValueEnum;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use std::path::PathBuf;

/// The number of events whose results are compared with a scan.
const CHECKED_EVENTS: usize = 10;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Rule sets to measure (default: all)
    #[arg(value_enum)]
    sets: Vec<Kind>,
    /// Number of events. The first tenth is reported separately
    #[arg(long, default_value_t = 10_000, value_parser = crate::driver::count(10..))]
    events: usize,
    /// Seed of the rules and events
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the rules, events and results into this directory, for the script `text-peers`
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a rule is refused, the index disagrees with a scan, or the export fails.
pub fn run(options: &Options) -> Result<(), String> {
    println!("| set | rules | parsing and adding one | matches | first events | later events |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    let sets = if options.sets.is_empty() { Kind::value_variants() } else { &options.sets };
    sets.iter().try_for_each(|kind| measure(*kind, options).map_err(|error| format!("{kind:?}: {error}")))
}

fn measure(kind: Kind, options: &Options) -> Result<(), Failure> {
    let set = generate(kind, options.events, options.seed);
    let text = |rule: &Vec<Group>| Vec::from_iter(rule.iter().map(|it| format!("({})", it.filter))).join(" AND ");
    let event =
        |fields: &Fields| fields.iter().fold(Event::builder(), |event, it| event.attribute(*it.0, it.1)).build();
    let texts: Vec<String> = set.rules.iter().map(text).collect();
    let events = set.events.iter().map(event).collect::<Result<Vec<_>, _>>()?;

    let (mut index, start) = (Enindex::new(), thread_time());
    let filters = texts.iter().map(|text| Filter::parse(text)).collect::<Result<Vec<_>, _>>()?;
    for (id, filter) in (0..).zip(&filters) {
        index.insert(SubscriptionId(id), Owner(0), filter);
    }
    let adding = (thread_time() - start).div_f64(filters.len() as f64);

    let (mut scratch, mut found, mut results) = (Scratch::default(), Vec::new(), Vec::with_capacity(events.len()));
    let [first, later] = <[_; 2]>::from(events.split_at(events.len() / 10)).map(|part| {
        let start = thread_time();
        for event in part {
            index.matches(event, &mut scratch, &mut found);
            results.push(Vec::from_iter(found.iter().map(|id| id.0 as usize)));
        }
        (thread_time() - start).div_f64(part.len() as f64)
    });
    for (event, result) in events.iter().zip(&mut results).take(CHECKED_EVENTS) {
        result.sort_unstable();
        if !(0..filters.len()).filter(|id| filters[*id].matches(event)).eq(result.iter().copied()) {
            return Err(format!("the index disagrees with a scan on {event:?}").into());
        }
    }

    let value = kind.to_possible_value().ok_or("the set has no name")?;
    let (name, matches) = (value.get_name(), results.iter().map(Vec::len).sum::<usize>() as f64 / events.len() as f64);
    println!("| {name} | {} | {adding:.0?} | {matches:.1} | {first:.1?} | {later:.1?} |", filters.len());
    if let Some(directory) = &options.export {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join(format!("{name}.json")), serde_json::to_vec(&(set, results))?)?;
    }
    Ok(())
}
