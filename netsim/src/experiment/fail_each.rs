//! Runs a scenario once for each link or broker with that one failing, to find the critical ones.

use crate::experiment::in_parallel;
use crate::experiment::isolation::Layout;
use crate::report::latency::Subscriber;
use crate::report::print::{milliseconds, table};
use crate::scenario::Step;
use crate::{Delays, Histogram, Report, Run, Scenario, ScenarioError};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// A delivery is late if it takes this much longer than its subscriber's slowest one without a failure.
const LATE_US: u64 = 100_000;

/// The headings of the table of failures.
pub(crate) const HEAD: [&str; 10] = [
    "failure",
    "isolates",
    "missing",
    "missing (%)",
    "late",
    "lost",
    "outage (ms)",
    "p50 (ms)",
    "p99 (ms)",
    "max (ms)",
];

/// The results of all runs.
#[derive(Clone, Debug, Serialize)]
pub struct Failures {
    /// The scenario's name.
    pub name: String,
    /// The random seed.
    pub seed: u64,
    /// The run without a failure.
    #[serde(serialize_with = "write_whole")]
    pub whole: Report,
    /// The runs with a failure, worst first.
    pub failures: Vec<Failure>,
}

/// A run with one failure.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Failure {
    /// The two ends of the failed link, or the failed broker.
    pub what: Vec<String>,
    /// The brokers that lose their path to the largest remaining part of the network.
    pub cut_off: Vec<String>,
    /// The required deliveries.
    pub expected: u64,
    /// The required deliveries that were lost.
    pub lost: u64,
    /// The time after the failure during which published events missed a subscriber, in microseconds.
    pub outage_us: u64,
    /// The delivery latency.
    pub delays: Delays,
    /// The event bytes on the busiest link.
    pub busiest_bytes: u64,
    /// The violations.
    pub complaints: Vec<String>,
    /// The deliveries that are missing, against the run without a failure.
    pub missing: u64,
    /// The deliveries that are late, against the same run.
    pub late: u64,
}

type Deliveries = BTreeMap<Subscriber, Histogram>;

/// Runs a scenario without a failure, and once for each link or core broker. The failure happens during the first
/// publishing step after the first `settle`.
///
/// # Errors
/// If the scenario is invalid or publishes nothing.
pub fn fail_each(
    mut scenario: Scenario,
    seed: u64,
    brokers: bool,
    progress: impl Fn(usize, usize) + Sync,
) -> Result<Failures, ScenarioError> {
    let layout = Layout::of(&Run::new(scenario.clone(), seed)?.world);
    let cases = if brokers { layout.crashes() } else { layout.cuts() };
    // The expected counts hold only for the intact network.
    scenario.steps.retain(|step| !matches!(step, Step::Expect { .. }));
    let settled = scenario.steps.iter().position(|step| matches!(step, Step::Settle { .. })).unwrap_or(0);
    let publishes = |step: &Step| matches!(step, Step::Publish { .. } | Step::Traffic(_) | Step::Replay { .. });
    let place = scenario.steps.iter().skip(settled).position(publishes).map(|place| place + settled);
    let place =
        place.ok_or_else(|| ScenarioError::value("the scenario must publish events after its first `settle` step"))?;
    let Outcome { report: whole, deliveries: intact, parents } = run(&scenario, seed, None)?;
    let parts = layout.parts(None, &parents);
    progress(1, cases.len() + 1);
    let after_ms = duration_us(&whole, place) / 4_000;
    let fail = |number: usize| {
        let fault = cases[number];
        let what = layout.names(fault.brokers());
        let step = match &what[..] {
            [from, to] => Step::Cut { link: [from.clone(), to.clone()] },
            broker => Step::Crash { broker: broker.concat() },
        };
        let step = Step::Later { after_ms, step: Box::new(step) };
        // The report is not kept, because it is about as large as its network.
        let Outcome { report, deliveries, parents } = run(&scenario, seed, Some((place, step)))?;
        let cut_off = layout.names(&layout.cut_off(fault, &parts, &parents));
        let mut failure = Failure::of(what, cut_off, &report);
        if failure.lost <= whole.total.lost() {
            // These losses also occur without the failure.
            failure.outage_us = 0;
        }
        failure.count_impact(&intact, &deliveries);
        Ok(failure)
    };
    let results = in_parallel(cases.len(), fail, |done, all| progress(done + 1, all + 1));
    let mut failures = results.into_iter().collect::<Result<Vec<_>, ScenarioError>>()?;
    failures.sort_by_key(|it| Reverse((it.complaints.len(), it.missing, it.late, it.outage_us, it.delays.p99_us)));
    Ok(Failures { name: scenario.name, seed, whole, failures })
}

/// The results of one run.
struct Outcome {
    report: Report,
    deliveries: Deliveries,
    /// The uplink that each leaf uses in the end.
    parents: BTreeMap<usize, usize>,
}

fn run(scenario: &Scenario, seed: u64, failure: Option<(usize, Step)>) -> Result<Outcome, ScenarioError> {
    let mut run = Run::new(scenario.clone(), seed)?;
    run.injected = failure;
    run.world.metrics.latency.subscribers = Some(Deliveries::new());
    let (report, world) = run.run_and_keep()?;
    let parents = world.net.parents();
    Ok(Outcome { report, deliveries: world.metrics.latency.subscribers.unwrap_or_default(), parents })
}

/// The duration of a publishing step. A burst takes no time, so it counts until its last delivery.
fn duration_us(report: &Report, step: usize) -> u64 {
    let start = |step: usize| report.steps.get(step).map_or(report.virtual_time_us, |moment| moment.at_us);
    match start(step + 1) - start(step) {
        0 => report.settles.iter().find(|it| it.step > step).map_or(0, |it| it.took_us).min(report.delays.max_us),
        duration => duration,
    }
}

impl Failure {
    fn of(what: Vec<String>, cut_off: Vec<String>, report: &Report) -> Failure {
        let name = format!("{} {}", if what.len() == 2 { "cut" } else { "crash" }, what.join(" - "));
        let fault = report.incidents.iter().find(|incident| incident.what == name);
        Failure {
            what,
            cut_off,
            expected: report.total.expected,
            lost: report.total.lost(),
            outage_us: fault.map_or(0, |fault| fault.outage_us),
            delays: report.delays,
            busiest_bytes: report.links.iter().map(|line| line.tally.event_bytes).max().unwrap_or(0),
            complaints: report.complaints.clone(),
            missing: 0,
            late: 0,
        }
    }

    fn count_impact(&mut self, intact: &Deliveries, failed: &Deliveries) {
        let none = Histogram::default();
        for (subscriber, usual) in intact {
            let usual = usual.delays();
            let now = failed.get(subscriber).unwrap_or(&none);
            self.missing += usual.deliveries.saturating_sub(now.delays().deliveries);
            self.late += now.count_above(usual.max_us + LATE_US);
        }
    }

    /// The name of the failed link or broker.
    pub(crate) fn name(&self) -> String {
        self.what.join(" - ")
    }

    fn cells(&self, deliveries: u64) -> Vec<String> {
        let Failure { missing, late, .. } = *self;
        let Delays { p50_us, p99_us, max_us, .. } = self.delays;
        let name = if self.what.is_empty() { "none".to_owned() } else { self.name() };
        let off = match &self.cut_off[..] {
            [] => "-".to_owned(),
            [one] => one.clone(),
            [one, more @ ..] => format!("{one} and {} more", more.len()),
        };
        let share = format!("{:.2}", 100.0 * missing as f64 / deliveries.max(1) as f64);
        let numbers = [self.outage_us, p50_us, p99_us, max_us].map(milliseconds);
        [name, off, missing.to_string(), share, late.to_string(), self.lost.to_string()]
            .into_iter()
            .chain(numbers)
            .collect()
    }
}

impl Failures {
    /// Whether no run had a violation.
    pub fn is_good(&self) -> bool {
        self.whole.is_good() && self.failures.iter().all(|failure| failure.complaints.is_empty())
    }

    /// The rows below [`HEAD`], beginning with the run without a failure.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Vec<String>> {
        let none = Failure::of(Vec::new(), Vec::new(), &self.whole).cells(1);
        [none].into_iter().chain(self.failures.iter().map(|failure| failure.cells(self.whole.delays.deliveries)))
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (brokers, runs) = (self.whole.brokers, self.failures.len());
        writeln!(f, "{}: {brokers} brokers, seed {}; {runs} runs with one failure each\n", self.name, self.seed)?;
        table(f, &HEAD, &self.rows().collect::<Vec<_>>())?;
        let whole = Failure::of(Vec::new(), Vec::new(), &self.whole);
        let parting = self.failures.iter().filter(|failure| !failure.cut_off.is_empty()).count();
        writeln!(f, "\n{parting} of {runs} failures partition the network")?;
        let wrong: Vec<String> = [&whole]
            .into_iter()
            .chain(&self.failures)
            .flat_map(|failure| failure.complaints.iter().map(|complaint| format!("{}: {complaint}", failure.name())))
            .collect();
        writeln!(f, "\nviolations: {}", wrong.len())?;
        wrong.iter().take(40).try_for_each(|line| writeln!(f, "  {line}"))
    }
}

/// Writes the figures of the run without a failure. The JSON of `fail-each` has neither its usage nor its coverage.
fn write_whole<S: Serializer>(report: &Report, serializer: S) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(None)?;
    macro_rules! entries {
        ($($field:ident)*) => {
            $(map.serialize_entry(stringify!($field), &report.$field)?;)*
        };
    }
    entries!(
        real name seed brokers virtual_time_us publications refused unanswered unjudged partial total delays
        delay_counts incidents steps places clients links load_span_us events calm_publications calm_crossings
        calm_shortest calm_shared_tree stretch flooding seconds control tables settles closes complaints
    );
    map.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_is_the_worst_link_to_lose() {
        let text = "
            topology = { names = ['a', 'b', 'c', 'd'], links = [['a', 'b'], ['b', 'c'], ['c', 'a'], ['c', 'd']] }
            clients_per_broker = 1
            subscriptions_per_client = 3
            step = [{ do = 'settle' }, { do = 'traffic', seconds = 4, rate = 50 }]";
        let scenario = Scenario::parse(text).expect("a scenario");
        let failures = fail_each(scenario.clone(), 1, false, |_, _| {}).expect("a good scenario");
        assert!(failures.is_good(), "{failures}");
        let [worst, others @ ..] = &failures.failures[..] else { panic!("{failures}") };
        assert_eq!((worst.name().as_str(), &worst.cut_off[..]), ("c - d", &["d".to_owned()][..]), "{failures}");
        assert_eq!(others.len(), 3);
        let expected = failures.whole.total.expected;
        assert!(others.iter().all(|it| it.expected == expected), "all runs must have the same traffic: {failures}");
        assert!(worst.lost > 0 && others.iter().all(|it| it.cut_off.is_empty() && it.lost < worst.lost), "{failures}");
        assert_eq!(failures.whole.total.lost(), 0);
        let brokers = fail_each(scenario, 1, true, |_, _| {}).expect("a good scenario");
        assert_eq!(brokers.failures.iter().filter(|it| !it.cut_off.is_empty()).count(), 1, "{brokers}");
    }
}
