//! Searches for cliffs: shapes of filter with which an event costs far more if there are many filters than if there are
//! few, although it matches the same ones.

mod brokers;
mod kinds;
mod shape;

use crate::Failure;
use crate::clock::thread_time;
use crate::driver::count;
use crate::random::Random;
use brokers::Subject;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use kinds::Role;
use shape::{FEW, HIGH_VALUES, LOW_VALUES, Shape};
use std::ops::Range;

/// A time is that of the fastest round.
const ROUNDS: usize = 3;
/// This many earlier events fill the samples of an index.
const EARLIER_EVENTS: usize = 2_048;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Seed of the shapes
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of shapes
    #[arg(long, default_value_t = 200, value_parser = count(1..))]
    shapes: usize,
    /// Number of the first shape
    #[arg(long, default_value_t = 0, value_parser = count(..1 << 30))]
    first: usize,
    /// Number of filters to compare with 100
    #[arg(long, default_value_t = 10_000, value_parser = count(100..))]
    filters: usize,
    /// Number of events
    #[arg(long, default_value_t = 200, value_parser = count(1..))]
    events: usize,
    /// Measures to take, separated by commas
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "work,index,subscriptions,set,remote,descending,risen,fallen"
    )]
    measures: Vec<Measure>,
    /// Kinds of selective test that the shapes take in turn, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "key,threshold,key,combination")]
    selective: Vec<Role>,
    /// The same as --selective range
    #[arg(long, conflicts_with = "selective")]
    without_keys: bool,
    /// Number of shapes to print
    #[arg(long, default_value_t = 10)]
    worst: usize,
    /// Fail if a ratio exceeds this
    #[arg(long, value_name = "RATIO")]
    max: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Measure {
    /// The counted work of the index, which is the same in every run
    Work,
    /// The time of an index that got the filters before any event, sorted by their selective values
    Index,
    /// The same with the filters in descending order
    Descending,
    /// The time of an index that got the filters in random order, while the events had lower values
    Risen,
    /// The same after higher values
    Fallen,
    /// The time of a broker's core that has the filters as subscriptions
    Subscriptions,
    /// The time of a core that has them in a filter set
    Set,
    /// The time of the publisher's core if another has them
    Remote,
}

/// The results for one shape.
struct Row {
    number: usize,
    shape: Shape,
    /// For each measure, the cost of an event with few filters and with many.
    costs: Vec<[f64; 2]>,
    /// The events that crossed the link and match nothing, with many filters.
    unwanted: usize,
}

impl Row {
    fn worst_ratio(&self) -> f64 {
        self.costs.iter().map(|[few, many]| many / few).fold(0.0, f64::max)
    }
}

/// Runs the search and prints the worst shapes.
///
/// # Errors
/// If a filter is refused, a result is wrong, or a ratio exceeds the maximum.
pub fn run(options: &Options) -> Result<(), String> {
    let mut rows = Vec::new();
    for number in (options.first..).take(options.shapes) {
        let role = if options.without_keys { Role::Range } else { options.selective[number % options.selective.len()] };
        let shape = Shape::draw(options.seed, number, role);
        let mut row = Row { number, shape, costs: Vec::new(), unwanted: 0 };
        measure(&mut row, options).map_err(|error| format!("shape {number} ({}): {error}", row.shape))?;
        rows.push(row);
    }
    rows.sort_by(|a, b| b.worst_ratio().total_cmp(&a.worst_ratio()));
    print(&rows, options);
    match options.max.filter(|max| rows[0].worst_ratio() > f64::from(*max)) {
        Some(max) => Err(format!("shape {} exceeds the ratio {max}: {:.300}", rows[0].number, rows[0].shape.text(0))),
        None => Ok(()),
    }
}

fn print(rows: &[Row], options: &Options) {
    let has_link = options.measures.contains(&Measure::Remote);
    let line = |first: &str, cells: Vec<String>, unwanted: &str| {
        println!(
            "| {first} | {} |{}",
            cells.join(" | "),
            if has_link { format!(" {unwanted} |") } else { String::new() }
        );
    };
    line("shape", options.measures.iter().map(|it| format!("{it:?}").to_lowercase()).collect(), "unwanted");
    line("---", vec!["---:".to_owned(); options.measures.len()], "---:");
    for (_, row) in rows.iter().enumerate().filter(|(rank, row)| *rank < options.worst || row.unwanted > 0) {
        let cells = row.costs.iter().map(|[few, many]| format!("{:.1} ({many:.1})", many / few));
        line(&format!("{}: {}", row.number, row.shape), cells.collect(), &row.unwanted.to_string());
    }
    for (name, rank) in [("median", rows.len() / 2), ("worst", rows.len() - 1)] {
        let ranked = |value: &dyn Fn(&Row) -> f64| {
            let mut all: Vec<f64> = rows.iter().map(value).collect();
            all.sort_by(f64::total_cmp);
            all[rank]
        };
        let cell = |at: usize| format!("{:.1}", ranked(&|row| row.costs[at][1] / row.costs[at][0]));
        line(name, (0..options.measures.len()).map(cell).collect(), &ranked(&|row| row.unwanted as f64).to_string());
    }
}

fn measure(row: &mut Row, options: &Options) -> Result<(), Failure> {
    let filters = row.shape.filters(options.filters)?;
    let events = (0..options.events).map(|number| row.shape.event(number)).collect::<Result<Vec<_>, _>>()?;
    let scan = |event: &Event| (0..FEW).filter(|id| filters[*id].matches(event)).collect();
    let expected: Vec<Vec<usize>> = events.iter().map(scan).collect();
    if expected[0].is_empty() {
        return Err("the first event matches nothing".into());
    }
    let (sizes, mut indexes, mut subscribed) = ([&filters[..FEW], &filters], None, None);
    for measure in &options.measures {
        let subscribe = || sizes.map(Subject::with_subscriptions);
        let mut check_and_time = |brokers: &mut [Subject; 2]| {
            brokers[0].check(&events, &expected)?;
            row.unwanted += brokers[1].check(&events, &expected)?;
            Ok::<_, Failure>(times(&events, |side, event| _ = brokers[side].publish(event)))
        };
        let after = |selective: Range<usize>| {
            let earlier = (0..EARLIER_EVENTS).map(|number| row.shape.earlier_event(number, selective.clone()));
            let earlier = earlier.collect::<Result<Vec<_>, _>>()?;
            time_indexes(&mut sizes.map(|filters| Index::during(&earlier, filters)), &events, &expected)
        };
        let costs = match measure {
            Measure::Work => {
                let [few, many] = indexes.get_or_insert_with(|| sizes.map(Index::ascending));
                [few.work(&events, &expected)?, many.work(&events, &expected)?]
            }
            Measure::Index => {
                time_indexes(indexes.get_or_insert_with(|| sizes.map(Index::ascending)), &events, &expected)?
            }
            Measure::Descending => time_indexes(&mut sizes.map(Index::descending), &events, &expected)?,
            Measure::Risen => after(LOW_VALUES)?,
            Measure::Fallen => after(HIGH_VALUES)?,
            Measure::Subscriptions => check_and_time(subscribed.get_or_insert_with(subscribe))?,
            Measure::Set => check_and_time(&mut sizes.map(Subject::with_set))?,
            Measure::Remote => {
                check_and_time(&mut subscribed.take().unwrap_or_else(subscribe).map(Subject::into_remote))?
            }
        };
        row.costs.push(costs);
    }
    Ok(())
}

/// Checks the results of two indexes, and returns their [`times`].
fn time_indexes(indexes: &mut [Index; 2], events: &[Event], expected: &[Vec<usize>]) -> Result<[f64; 2], Failure> {
    for index in &mut *indexes {
        index.work(events, expected)?;
    }
    Ok(times(events, |side, event| indexes[side].matches(event)))
}

/// Returns the microseconds for an event on each side. The sides take turns.
fn times(events: &[Event], mut handle: impl FnMut(usize, &Event)) -> [f64; 2] {
    let mut least = [f64::INFINITY; 2];
    for side in [0, 1].repeat(ROUNDS) {
        let start = thread_time();
        for event in events {
            handle(side, event);
        }
        least[side] = least[side].min((thread_time() - start).as_secs_f64() * 1e6 / events.len() as f64);
    }
    least
}

#[derive(Default)]
struct Index {
    index: Enindex,
    scratch: Scratch,
    found: Vec<SubscriptionId>,
}

impl Index {
    fn ascending(filters: &[Filter]) -> Index {
        let mut new = Index::default();
        new.insert(filters, 0..filters.len());
        new
    }

    fn descending(filters: &[Filter]) -> Index {
        let mut new = Index::default();
        new.insert(filters, (0..filters.len()).rev());
        new
    }

    /// Adds the filters in random order, and matches the `earlier` events after the first tenth of them.
    fn during(earlier: &[Event], filters: &[Filter]) -> Index {
        let mut random = Random::new(0, 0);
        let mut ids = Vec::from_iter(0..filters.len());
        ids.sort_by_cached_key(|_| random.next_u64());
        let (first, later) = ids.split_at(ids.len() / 10);
        let mut new = Index::default();
        new.insert(filters, first.iter().copied());
        for event in earlier {
            new.matches(event);
        }
        new.insert(filters, later.iter().copied());
        new
    }

    fn insert(&mut self, filters: &[Filter], ids: impl Iterator<Item = usize>) {
        for id in ids {
            self.index.insert(SubscriptionId(id as u64), Owner(0), &filters[id]);
        }
    }

    fn matches(&mut self, event: &Event) {
        self.index.matches(event, &mut self.scratch, &mut self.found);
    }

    /// Checks the results, and returns the mean work for an event, including one unit for each of its attributes.
    fn work(&mut self, events: &[Event], expected: &[Vec<usize>]) -> Result<f64, Failure> {
        let mut work = 0;
        for (event, expected) in events.iter().zip(expected) {
            self.matches(event);
            work += event.attribute_count() + self.index.work(&self.scratch);
            self.found.sort_unstable();
            if !self.found.iter().map(|id| id.0 as usize).eq(expected.iter().copied()) {
                return Err(format!("the index disagrees with a scan of the first filters on {event:?}").into());
            }
        }
        Ok(work as f64 / events.len() as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(shapes: usize, filters: usize, measures: Vec<Measure>) -> Options {
        Options {
            seed: 1,
            shapes,
            first: 0,
            filters,
            events: 25,
            measures,
            selective: vec![Role::Key],
            without_keys: false,
            worst: 3,
            max: None,
        }
    }

    #[test]
    fn ten_times_the_filters_cause_little_more_work() {
        assert_eq!(run(&Options { max: Some(3), ..options(16, 1_000, vec![Measure::Work]) }), Ok(()));
    }

    #[test]
    fn more_combinations_cause_little_more_work() {
        let selective = vec![Role::Combination];
        assert_eq!(run(&Options { selective, max: Some(3), ..options(12, 1_000, vec![Measure::Work]) }), Ok(()));
    }

    #[test]
    fn the_order_of_the_filters_and_earlier_values_change_no_result() {
        let measures = vec![Measure::Descending, Measure::Risen, Measure::Fallen];
        let selective = vec![Role::Threshold, Role::Combination];
        assert_eq!(run(&Options { selective, ..options(2, 300, measures) }), Ok(()));
    }

    #[test]
    fn more_tests_than_an_older_broker_gets_cause_nothing_unwanted() {
        let mut row = Row { number: 4, shape: Shape::draw(1, 4, Role::Key), costs: Vec::new(), unwanted: 0 };
        measure(&mut row, &options(1, 1_000, vec![Measure::Remote])).unwrap();
        assert_eq!(row.unwanted, 0, "{}", row.shape);
    }

    #[test]
    fn brokers_agree_with_a_scan_and_send_nothing_unwanted() {
        let options = options(1, FEW, vec![Measure::Subscriptions, Measure::Set, Measure::Remote]);
        let roles = [Role::Key, Role::Key, Role::Key, Role::Range, Role::Threshold, Role::Combination];
        for (number, role) in roles.into_iter().enumerate() {
            let mut row = Row { number, shape: Shape::draw(1, number, role), costs: Vec::new(), unwanted: 0 };
            measure(&mut row, &options).unwrap();
            assert_eq!(row.unwanted, 0, "{}", row.shape);
        }
    }
}
