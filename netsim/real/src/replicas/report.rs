//! The result of a run.

use super::FaultKind;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The most violations that are printed. One fault in a broker can cause thousands.
const MAX_PRINTED: usize = 20;

/// One fault, and its effect on the producers.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub(super) kind: FaultKind,
    pub(super) was_leader: bool,
    /// The longest time for which one of the producers received no acknowledgement.
    pub(super) stall: Duration,
}

/// The faults of a run, their effects, and the violations that were found.
#[derive(Clone, Debug, Default)]
pub struct ChaosReport {
    pub(super) seed: u64,
    pub(super) elapsed: Duration,
    pub(super) outcomes: Vec<Outcome>,
    /// Named counts, such as the number of acknowledged events.
    pub(super) counts: Vec<(&'static str, u64)>,
    /// How often each kind of file was damaged.
    pub(super) damaged_files: BTreeMap<String, u64>,
    pub(super) violations: Vec<String>,
}

impl ChaosReport {
    /// Whether the set kept all its promises, and recovered from every fault.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }

    /// The number of faults of this kind from which the set has recovered.
    pub fn count(&self, kind: FaultKind) -> usize {
        self.outcomes.iter().filter(|outcome| outcome.kind == kind).count()
    }

    /// The number of faults, and the median and the maximum of their stalls.
    fn stalls(&self, kind: FaultKind, was_leader: bool) -> String {
        let outcomes = self.outcomes.iter().filter(|it| (it.kind, it.was_leader) == (kind, was_leader));
        let mut stalls: Vec<f64> = outcomes.map(|outcome| outcome.stall.as_secs_f64()).collect();
        stalls.sort_by(f64::total_cmp);
        match stalls.last() {
            Some(longest) => format!("{:>9} {:>7.1} s {longest:>5.1} s", stalls.len(), stalls[stalls.len() / 2]),
            None => format!("{:>9} {:>9} {:>7}", 0, "-", "-"),
        }
    }
}

impl fmt::Display for ChaosReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {} faults in {} s\n", self.seed, self.outcomes.len(), self.elapsed.as_secs())?;
        writeln!(f, "{:22}{:>27}  {:>27}", "", "publishing stalled", "publishing stalled")?;
        writeln!(f, "{:22}  leaders    median longest  followers    median longest", "fault")?;
        for kind in FaultKind::ALL {
            writeln!(f, "{:22}{}  {}", kind.name(), self.stalls(kind, true), self.stalls(kind, false))?;
        }
        writeln!(f)?;
        for (name, count) in &self.counts {
            writeln!(f, "{name:40}{count:>9}")?;
        }
        for (kind, count) in &self.damaged_files {
            writeln!(f, "damaged {kind:32}{count:>9}")?;
        }
        if self.is_good() {
            return writeln!(f, "\nNo acknowledged event was lost, doubled or reordered.");
        }
        writeln!(f, "\nviolations: {}", self.violations.len())?;
        self.violations.iter().take(MAX_PRINTED).try_for_each(|violation| writeln!(f, "  {violation}"))
    }
}
