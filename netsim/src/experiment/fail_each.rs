//! Runs a scenario once for each link or broker with that one failing, to find the critical ones.

use crate::experiment::in_parallel;
use crate::oracle::paths::parts;
use crate::report::print::{milliseconds, table};
use crate::{Delays, Report, Run, Scenario, ScenarioError, Step};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The results of all runs.
#[derive(Clone, Debug, Serialize)]
pub struct Failures {
    /// The scenario's name.
    pub name: String,
    /// The random seed.
    pub seed: u64,
    /// The run without a failure.
    pub whole: Report,
    /// The runs with a failure, worst first.
    pub failures: Vec<Failure>,
}

/// A run with one failure.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Failure {
    /// The two ends of the failed link, or the failed broker.
    pub what: Vec<String>,
    /// The brokers that lose their path to the majority.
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
}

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
    Run::new(scenario.clone(), seed)?;
    // The expected counts hold only for the intact network.
    scenario.steps.retain(|step| !matches!(step, Step::Expect { .. }));
    let settled = scenario.steps.iter().position(|step| matches!(step, Step::Settle { .. })).unwrap_or(0);
    let publishes = |step: &Step| matches!(step, Step::Publish { .. } | Step::Traffic(_) | Step::Replay { .. });
    let place = scenario.steps.iter().skip(settled).position(publishes).map(|place| place + settled);
    let place =
        place.ok_or_else(|| ScenarioError::value("the scenario must publish events after its first `settle` step"))?;
    let after_ms = quarter_ms(&scenario.steps[place]);
    let world = Run::new(scenario.clone(), seed)?.world;
    let names: Vec<String> = world.hosts.iter().map(|host| host.name.to_string()).collect();
    let links: Vec<[usize; 2]> = world.net.edges.iter().filter(|edge| !edge.is_loop()).map(|edge| edge.hosts).collect();
    let whole = parts(names.len(), links.iter().copied());
    let off = |without: &dyn Fn(&[usize; 2]) -> bool| {
        cut_off(&whole, &parts(names.len(), links.iter().copied().filter(|link| !without(link))))
    };
    let mut cases = vec![(Vec::new(), Vec::new())];
    if brokers {
        let core = (0..names.len()).filter(|&host| !world.net.is_leaf(host));
        cases.extend(core.map(|host| {
            let mut off = off(&|link| link.contains(&host));
            off.retain(|&other| other != host);
            (vec![host], off)
        }));
    } else {
        let mut seen = BTreeSet::new();
        let each = links.iter().filter(|link| seen.insert([link[0].min(link[1]), link[0].max(link[1])]));
        cases.extend(each.map(|link| (link.to_vec(), off(&|other| other == link))));
    }
    drop(world);
    let run = |number: usize| {
        let mut scenario = scenario.clone();
        let what: Vec<String> = cases[number].0.iter().map(|&host| names[host].clone()).collect();
        let step = match &what[..] {
            [from, to] => Some(Step::Cut { link: [from.clone(), to.clone()] }),
            [broker] => Some(Step::Crash { broker: broker.clone() }),
            _ => None,
        };
        scenario.steps.splice(place..place, step.map(|step| Step::Later { after_ms, step: Box::new(step) }));
        Run::new(scenario, seed).and_then(Run::run).map(|report| (what, report))
    };

    let kept = |number: usize| {
        run(number).map(|(what, report)| {
            let failure = Failure::of(what, cases[number].1.iter().map(|&host| names[host].clone()).collect(), &report);
            // Keep only the first report, because each one is about as large as its network.
            (failure, (number == 0).then_some(report))
        })
    };
    let mut results = in_parallel(cases.len(), kept, progress).into_iter();
    let whole = results.next().transpose()?.and_then(|(_, report)| report).unwrap_or_default();
    let mut failures = results.map(|result| Ok(result?.0)).collect::<Result<Vec<Failure>, ScenarioError>>()?;
    for failure in failures.iter_mut().filter(|failure| failure.lost <= whole.total.lost()) {
        // These losses also occur without the failure.
        failure.outage_us = 0;
    }
    failures.sort_by_key(|it| Reverse((it.complaints.len(), it.lost, it.outage_us, it.delays.p99_us)));
    Ok(Failures { name: scenario.name, seed, whole, failures })
}

/// A quarter of a publishing step's duration, or 0 if that is unknown.
fn quarter_ms(step: &Step) -> u64 {
    match step {
        Step::Publish { count, gap_us, .. } => count.saturating_mul(*gap_us) / 4_000,
        Step::Traffic(traffic) => (traffic.seconds * 250.0) as u64,
        Step::Replay { limit: Some(limit), gap_us, .. } => gap_us.saturating_mul(*limit as u64) / 4_000,
        _ => 0,
    }
}

/// The brokers that are separated from the majority of their former component. The network may have been partitioned
/// before.
fn cut_off(before: &[usize], after: &[usize]) -> Vec<usize> {
    let mut sizes: BTreeMap<(usize, usize), usize> = BTreeMap::new();
    for (before, after) in before.iter().zip(after) {
        *sizes.entry((*before, *after)).or_default() += 1;
    }
    let mut largest: BTreeMap<usize, (usize, Reverse<usize>)> = BTreeMap::new();
    for ((before, after), size) in sizes {
        let best = largest.entry(before).or_insert((size, Reverse(after)));
        *best = (*best).max((size, Reverse(after)));
    }
    (0..before.len()).filter(|&broker| largest[&before[broker]].1 != Reverse(after[broker])).collect()
}

impl Failure {
    fn of(what: Vec<String>, cut_off: Vec<String>, report: &Report) -> Failure {
        let verb = if what.len() == 2 { "cut" } else { "crash" };
        let fault = report.incidents.iter().find(|incident| incident.what.starts_with(verb));
        Failure {
            what,
            cut_off,
            expected: report.total.expected,
            lost: report.total.lost(),
            outage_us: fault.map_or(0, |fault| fault.outage_us),
            delays: report.delays,
            busiest_bytes: report.links.iter().map(|line| line.tally.event_bytes).max().unwrap_or(0),
            complaints: report.complaints.clone(),
        }
    }

    /// The name of the failed link or broker.
    pub(crate) fn name(&self) -> String {
        self.what.join(" - ")
    }

    fn cells(&self) -> Vec<String> {
        let Delays { p50_us, p99_us, max_us, .. } = self.delays;
        let name = if self.what.is_empty() { "none".to_owned() } else { self.name() };
        let off = match &self.cut_off[..] {
            [] => "-".to_owned(),
            [one] => one.clone(),
            [one, more @ ..] => format!("{one} and {} more", more.len()),
        };
        let share = format!("{:.2}", 100.0 * self.lost as f64 / self.expected.max(1) as f64);
        let numbers = [self.outage_us, p50_us, p99_us, max_us].map(milliseconds);
        [name, off, self.lost.to_string(), share].into_iter().chain(numbers).collect()
    }
}

impl Failures {
    /// Whether no run had a violation.
    pub fn is_good(&self) -> bool {
        self.whole.is_good() && self.failures.iter().all(|failure| failure.complaints.is_empty())
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (brokers, runs) = (self.whole.brokers, self.failures.len());
        writeln!(f, "{}: {brokers} brokers, seed {}; {runs} runs with one failure each\n", self.name, self.seed)?;
        let head = ["failure", "isolates", "lost", "lost (%)", "outage (ms)", "p50 (ms)", "p99 (ms)", "max (ms)"];
        let whole = Failure::of(Vec::new(), Vec::new(), &self.whole);
        let lines: Vec<Vec<String>> = [&whole].into_iter().chain(&self.failures).map(Failure::cells).collect();
        table(f, &head, &lines)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bridges_split_a_component() {
        let links = [[0, 1], [1, 2], [2, 0], [3, 4]];
        let whole = parts(5, links.into_iter());
        let off = |without: usize| {
            let rest = links.iter().enumerate().filter(|(place, _)| *place != without).map(|(_, link)| *link);
            cut_off(&whole, &parts(5, rest))
        };
        assert_eq!([0, 1, 2, 3].map(off), [vec![], vec![], vec![], vec![4]]);
    }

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
        assert!(worst.lost > 0 && others.iter().all(|it| it.cut_off.is_empty() && it.lost < worst.lost), "{failures}");
        assert_eq!(failures.whole.total.lost(), 0);
        let brokers = fail_each(scenario, 1, true, |_, _| {}).expect("a good scenario");
        assert_eq!(brokers.failures.iter().filter(|it| !it.cut_off.is_empty()).count(), 1, "{brokers}");
    }
}
