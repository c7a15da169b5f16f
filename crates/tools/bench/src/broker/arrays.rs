//! Compares filters that look for an element of an array with equality filters on the same values.
//!
//! Every subscription has its own value, and an event has five values that some subscription wants. The times are
//! thread CPU time in the fastest round, for the index alone and for a broker's core.

use crate::clock::thread_time;
use crate::random::Random;
use crate::steps::Core;
use enroute_filter::{Event, Filter, JsonReader};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use std::time::Duration;

const EVENTS: usize = 5_000;
const ROUNDS: usize = 9;
/// The number of values in an event.
const TAGS: usize = 5;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Number of subscriptions
    #[arg(long, default_value_t = 50_000, value_parser = crate::driver::count(TAGS as u64..))]
    subscriptions: usize,
}

/// A name, and the JSON text of each subscription's value.
type Values = (&'static str, fn(usize) -> String);

const VALUES: [Values; 3] = [
    ("user-000123", |number| format!(r#""user-{number:06}""#)),
    ("123", |number| number.to_string()),
    ("1700000123", |number| (1_700_000_000 + number).to_string()),
];

/// A way to write filters and events. `V` stands for a value, and `N` for its position in the event.
struct Form {
    filter: &'static str,
    /// The text of one value, and the text before and after the list of all five.
    element: &'static str,
    around: [&'static str; 2],
}

/// The first form is the baseline.
const FORMS: [Form; 5] = [
    Form { filter: "tagN = V", element: r#""tagN":V"#, around: ["{", "}"] },
    Form { filter: "tag0 = V", element: r#""tagN":V"#, around: ["{", "}"] },
    Form { filter: "V IN tags", element: "V", around: [r#"{"tags":["#, "]}"] },
    // Other brokers receive this in place of a membership. For numbers, it also matches longer ones.
    Form { filter: "tags[] CONTAINS 'V'", element: "V", around: [r#"{"tags":["#, "]}"] },
    Form { filter: "ANY(i IN items WHERE i.id = V)", element: r#"{"id":V}"#, around: [r#"{"items":["#, "]}"] },
];

/// The results for one form.
struct Measurement {
    matches: usize,
    /// The time per event in the index and in the core.
    times: [Duration; 2],
    /// The time per subscription in the core.
    subscribing: Duration,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a filter or an event cannot be parsed, or an event does not find exactly the subscriptions to its values.
pub fn run(options: &Options) -> Result<(), String> {
    println!("| V | filter | matches | index | factor | broker's core | factor | subscribing |");
    println!("| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |");
    for (name, value) in VALUES {
        let mut baseline = None;
        for form in &FORMS {
            let Measurement { matches, times, subscribing } = measure(form, value, options.subscriptions)?;
            let baseline = *baseline.get_or_insert(times);
            let [index, core] =
                [0, 1].map(|at| format!("{:.2?} | {:.1}", times[at], times[at].div_duration_f64(baseline[at])));
            println!("| {name} | `{}` | {matches} | {index} | {core} | {subscribing:.1?} |", form.filter);
        }
    }
    Ok(())
}

fn measure(form: &Form, value: fn(usize) -> String, count: usize) -> Result<Measurement, String> {
    let fill =
        |text: &str, number: usize| text.replace("tagN", &format!("tag{}", number % TAGS)).replace('V', &value(number));
    let is_substring = form.filter.contains("CONTAINS");
    let (mut index, mut core, mut subscribing) = (Enindex::new(), Core::new(), Duration::ZERO);
    for number in 0..count {
        let text = fill(form.filter, number).replace('"', if is_substring { "\"" } else { "'" });
        let filter = Filter::parse(&text).map_err(|error| error.render(&text))?;
        index.insert(SubscriptionId(number as u64), Owner(1), &filter);
        let start = thread_time();
        core.subscribe(number, filter);
        subscribing += thread_time() - start;
    }
    let (wanted, mut matches) = (if form.filter.starts_with("tag0") { 1 } else { TAGS }, 0);
    let (mut random, mut scratch, mut found) = (Random::new(1, 0), Scratch::default(), Vec::new());
    let mut events: Vec<Event> = Vec::new();
    for _ in 0..EVENTS {
        let numbers: [usize; TAGS] = std::array::from_fn(|position| random.below(count / TAGS) * TAGS + position);
        let [before, after] = form.around;
        let text = format!("{before}{}{after}", numbers.map(|number| fill(form.element, number)).join(","));
        let event = JsonReader::default().read(&text).map_err(|error| error.to_string())?;
        index.matches(&event, &mut scratch, &mut found);
        let has_wanted = numbers[..wanted].iter().all(|&number| found.contains(&SubscriptionId(number as u64)));
        if !has_wanted || (found.len() > wanted && !is_substring) {
            return Err(format!("{}: {text} matches {found:?}", form.filter));
        }
        if !core.delivers(&event) {
            return Err(format!("{}: {text} is not delivered", form.filter));
        }
        matches += found.len();
        events.push(event);
    }
    let times = [
        fastest(&events, |event| index.matches(event, &mut scratch, &mut found)),
        fastest(&events, |event| _ = core.delivers(event)),
    ];
    Ok(Measurement { matches: matches / EVENTS, times, subscribing: subscribing.div_f64(count as f64) })
}

/// Returns the time per event in the fastest round.
fn fastest(events: &[Event], mut handle: impl FnMut(&Event)) -> Duration {
    let round = |_| {
        let start = thread_time();
        for event in events {
            handle(event);
        }
        (thread_time() - start).div_f64(events.len() as f64)
    };
    (0..ROUNDS).map(round).min().unwrap_or_default()
}
