//! Runs random schedules, and shrinks those that fail. Each seed has schedules of several [kinds](ScheduleKind).

mod absences;
mod backlogs;
mod calls;
mod durable;
mod failovers;
mod groups;
mod hand_overs;
mod hubs;
mod kind;
mod mqtt;
mod operations;
mod ordinary;
mod races;
mod recovery;
mod replays;
mod requests;
mod schedule;
mod shrink;
mod sites;
mod slow_clients;
mod slow_links;
mod small_logs;
mod strains;
mod uploads;

pub use kind::ScheduleKind;
pub use schedule::schedule;
pub use slow_links::slow_link_schedule;

use super::in_parallel_while;
use crate::scenario::Step;
use crate::{Coverage, Report, Run, Scenario, ScenarioError, Verdict};
use serde::Serialize;
use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit on simulation events per broker in a small network. It is far above any schedule's need, so it only catches
/// message loops. In a line, each message crosses links in proportion to the brokers, so the limit grows with every ten.
const MAX_EVENTS_PER_BROKER: u64 = 50_000;
/// The limit also grows with the waits of a schedule, in which a leaf renews its lease twice a second.
const IDLE_EVENTS_PER_SECOND: u64 = 8;

thread_local! {
    /// Whether a panic on this thread is reported as a schedule's failure, which makes printing it unnecessary.
    static IS_PANIC_REPORTED: Cell<bool> = const { Cell::new(false) };
}

/// Installs a panic hook that does not print the panics which are reported as failures.
fn silence_reported_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !IS_PANIC_REPORTED.get() {
                hook(panic);
            }
        }));
    });
}

/// The parameters of an exploration.
#[derive(Clone, Debug)]
pub struct Explore {
    /// The number of seeds.
    pub seeds: u64,
    /// The first of the consecutive seeds.
    pub first_seed: u64,
    /// The number of brokers in each network, including leaves.
    pub brokers: usize,
    /// Stop after this many failing seeds.
    pub failures: usize,
    /// The most runs to spend on shrinking one schedule.
    pub shrink_runs: usize,
}

/// The results of an exploration.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Explored {
    /// The number of brokers in each network.
    pub brokers: usize,
    /// The first seed.
    pub first_seed: u64,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The number of publications in all runs.
    pub publications: u64,
    /// The delivery counts of all runs.
    pub total: Verdict,
    /// The virtual time of all runs, in microseconds.
    pub virtual_time_us: u64,
    /// The failing seeds, in order.
    pub failures: Vec<Failed>,
    /// The oracle's checks and excused losses in all runs.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The failing seeds, by the kind of the schedule that failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_kinds: BTreeMap<&'static str, Vec<u64>>,
}

/// A schedule that failed.
#[derive(Clone, Debug, Serialize)]
pub struct Failed {
    /// Its seed.
    pub seed: u64,
    /// The first violation.
    pub complaint: String,
    /// The number of steps before shrinking.
    pub steps: usize,
    /// The smallest scenario that was found with the same kind of violation.
    #[serde(skip)]
    pub shrunk: Scenario,
    /// The first such violation in the shrunk scenario.
    pub shrunk_complaint: String,
}

/// The result of one seed.
#[derive(Default)]
struct Outcome {
    publications: u64,
    total: Verdict,
    coverage: Coverage,
    virtual_time_us: u64,
    /// The schedule that failed, and its first violation.
    failure: Option<(ScheduleKind, Scenario, String)>,
}

impl Explore {
    /// Runs all seeds on all CPU cores. After each seed, it calls `progress` with the numbers of finished and failed
    /// seeds. The result does not depend on the number of cores.
    ///
    /// # Errors
    /// If the number of brokers is invalid.
    pub fn run(&self, progress: impl Fn(u64, usize) + Sync) -> Result<Explored, ScenarioError> {
        self.run_only(None, progress)
    }

    /// Like [`Explore::run`]. With a `kind`, each seed runs only its schedule of that kind.
    ///
    /// # Errors
    /// As [`Explore::run`].
    pub fn run_only(
        &self,
        kind: Option<ScheduleKind>,
        progress: impl Fn(u64, usize) + Sync,
    ) -> Result<Explored, ScenarioError> {
        schedule(self.first_seed, self.brokers)?;
        silence_reported_panics();
        let outcomes = self.outcomes(kind, progress);
        let mut explored = Explored { brokers: self.brokers, first_seed: self.first_seed, ..Explored::default() };
        for outcome in outcomes {
            explored.take(&outcome);
            if let Some((kind, scenario, complaint)) = outcome.failure {
                explored.failed_kinds.entry(kind.name()).or_default().push(scenario.seed);
                explored.failures.push(self.shrink_failure(scenario, complaint));
            }
            if explored.failures.len() >= self.failures {
                break;
            }
        }
        Ok(explored)
    }

    /// Runs the seeds, and returns their outcomes in order.
    fn outcomes(&self, kind: Option<ScheduleKind>, progress: impl Fn(u64, usize) + Sync) -> Vec<Outcome> {
        let failed = AtomicUsize::new(0);
        // Seeds start in order, so all seeds before a failing one are complete at the end.
        let is_needed = |number| (number as u64) < self.seeds && failed.load(Ordering::Relaxed) < self.failures;
        let work = |number| {
            let outcome = explore(self.first_seed.wrapping_add(number as u64), self.brokers, kind);
            failed.fetch_add(usize::from(outcome.failure.is_some()), Ordering::Relaxed);
            outcome
        };
        in_parallel_while(is_needed, work, |done| progress(done as u64, failed.load(Ordering::Relaxed)))
    }

    fn shrink_failure(&self, scenario: Scenario, complaint: String) -> Failed {
        let (seed, steps) = (scenario.seed, scenario.steps.len());
        let is_same =
            |other: &String| kind(other) == kind(&complaint) && subscription(other) == subscription(&complaint);
        let shrunk = shrink::shrink(scenario, self.shrink_runs, |scenario| complaints(scenario).iter().any(is_same));
        let shrunk_complaint = complaints(&shrunk).into_iter().find(is_same).unwrap_or_default();
        Failed { seed, complaint, steps, shrunk, shrunk_complaint }
    }
}

impl Explored {
    /// Whether no seed failed.
    pub fn is_good(&self) -> bool {
        self.failures.is_empty()
    }

    fn take(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.publications += outcome.publications;
        self.total.add(&outcome.total);
        self.coverage.add(&outcome.coverage);
        self.virtual_time_us += outcome.virtual_time_us;
    }
}

/// Runs a scenario, and converts a panic to a violation.
fn run(scenario: &Scenario) -> Result<Report, String> {
    let run = || {
        let mut run = Run::new(scenario.clone(), scenario.seed)?;
        let brokers = run.world_mut().broker_count() as u64;
        let waits = scenario.steps.iter().map(|step| if let Step::Wait { ms, .. } = step { *ms } else { 0 });
        let per_broker =
            MAX_EVENTS_PER_BROKER * brokers.div_ceil(10) + waits.sum::<u64>() / 1_000 * IDLE_EVENTS_PER_SECOND;
        run.world_mut().set_max_events(per_broker * brokers);
        run.world.readers.are_unlisted = true;
        run.run()
    };
    IS_PANIC_REPORTED.set(true);
    let result = catch_unwind(AssertUnwindSafe(run));
    IS_PANIC_REPORTED.set(false);
    match result {
        Ok(Ok(report)) => Ok(report),
        Ok(Err(error)) => Err(format!("the scenario cannot be run: {error}")),
        Err(panic) => Err(format!("panic: {}", words(&*panic))),
    }
}

fn words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned())).unwrap_or_else(|| "no message".into())
}

fn complaints(scenario: &Scenario) -> Vec<String> {
    run(scenario).map_or_else(|complaint| vec![complaint], |report| report.complaints)
}

fn explore(seed: u64, brokers: usize, only: Option<ScheduleKind>) -> Outcome {
    let mut outcome = Outcome::default();
    for kind in only.map_or_else(|| ScheduleKind::of_seed(seed).collect(), |kind| vec![kind]) {
        let (scenario, report) = match kind.generate(seed, brokers) {
            Ok(scenario) => {
                let report = run(&scenario);
                (scenario, report)
            }
            Err(error) => (Scenario { seed, ..Scenario::default() }, Err(error.to_string())),
        };
        let complaint = report.map_or_else(Some, |report| {
            outcome.coverage.add(&report.coverage);
            outcome.publications += report.publications as u64;
            outcome.total.add(&report.total);
            outcome.virtual_time_us += report.virtual_time_us;
            report.first_violation()
        });
        if let Some(complaint) = complaint {
            outcome.failure = Some((kind, scenario, complaint));
            break;
        }
    }
    outcome
}

/// The kind of a violation: its first words, without numbers, names and times.
fn kind(complaint: &str) -> String {
    let text = match complaint.strip_prefix("at ").and_then(|rest| rest.split_once(" us: ")) {
        Some((_, text)) => text,
        None => complaint,
    };
    let bare =
        |word: &str| if word.contains(|letter: char| letter.is_ascii_digit()) { "#".into() } else { word.to_owned() };
    text.split_whitespace().take(6).map(bare).collect::<Vec<String>>().join(" ")
}

/// The durable subscription that a violation names, as in "for orders at broker 2".
fn subscription(complaint: &str) -> Option<&str> {
    complaint.rsplit_once(" at broker ")?.0.rsplit_once(" for ").map(|(_, name)| name)
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brokers = self.brokers;
        let first = self.first_seed;
        let seeds = self.seeds;
        let last = first.wrapping_add(seeds.saturating_sub(1));
        writeln!(f, "{seeds} schedules on {brokers} brokers, seeds {first} to {last}")?;
        let Verdict { expected, received, optional, .. } = self.total;
        let (publications, lost) = (self.publications, self.total.lost());
        writeln!(f, "{:.0} s of virtual time, {publications} publications", self.virtual_time_us as f64 / 1e6)?;
        writeln!(
            f,
            "deliveries: {expected} expected, {received} received, {lost} lost to faults, {optional} optional"
        )?;
        let Verdict { duplicates, missed, wrong, .. } = self.total;
        writeln!(
            f,
            "{duplicates} duplicates, {missed} missed, {wrong} unexpected; {} seeds failed",
            self.failures.len()
        )?;
        for Failed { seed, complaint, steps, shrunk, shrunk_complaint } in &self.failures {
            writeln!(f, "seed {seed}, {steps} steps: {complaint}")?;
            let brokers = shrunk.topology.names.len() + shrunk.leaf_plans.len();
            writeln!(f, "  shrunk to {} steps on {brokers} brokers: {shrunk_complaint}", shrunk.steps.len())?;
        }
        for (kind, seeds) in &self.failed_kinds {
            writeln!(f, "failed with --kind {kind}: seeds {seeds:?}")?;
        }
        self.coverage.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_schedule_shrinks_to_a_file_with_the_same_violation() {
        let explore = Explore { seeds: 1, first_seed: 4, brokers: 6, failures: 1, shrink_runs: 300 };
        let mut scenario = schedule(4, 6).expect("a good size");
        let client = scenario.clients[0].name.clone();
        scenario.steps.insert(60, Step::Expect { client, received: 1_000_000 });
        let complaint = complaints(&scenario).remove(0);
        let failed = explore.shrink_failure(scenario, complaint);
        assert!(failed.shrunk.steps.len() < 20 && failed.shrunk.clients.len() == 1, "{}", failed.shrunk.to_toml());
        assert!(failed.shrunk_complaint.contains("instead of 1000000"), "{}", failed.shrunk_complaint);
        let read = Scenario::parse(&failed.shrunk.to_toml()).expect("what was written");
        assert_eq!(complaints(&read), complaints(&failed.shrunk));
    }

    #[test]
    fn violations_are_classified_by_their_words() {
        let one = "at 5 us: client 3 missed publication 88 of client 1, event b#2";
        let other = "client 7 missed publication 1 of client 12, event c";
        assert_eq!(kind(one), kind(other));
        assert_ne!(kind(one), kind("client 3 got publication 88 twice"));
        let lost = "durable publication 4 was not delivered or reported for orders at broker 2";
        assert_eq!([lost, one].map(subscription), [Some("orders"), None]);
        assert_eq!(kind("at 99 us: b03 differs from a fresh build: x"), "# differs from a fresh build:");
    }
}
