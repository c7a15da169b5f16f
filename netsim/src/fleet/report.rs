//! The report of a fleet, with simulated and real figures side by side.

use super::HUBS;
use super::plan::Usage;
use crate::report::verdict::counted;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

/// The results of a fleet scenario.
#[derive(Clone, Debug, Serialize)]
pub struct FleetReport {
    pub leaves: usize,
    pub simulated: Outcome,
    pub real: Option<Outcome>,
    pub(super) month: Option<Month>,
}

/// The results of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub phases: Vec<Measurement>,
    pub publications: usize,
    pub deliveries: u64,
    pub redeliveries: u64,
    pub violations: Vec<String>,
}

/// The cost of one phase.
#[derive(Clone, Debug, Serialize)]
pub struct Measurement {
    pub phase: &'static str,
    pub seconds: f64,
    /// The mean TCP payload of an uplink, in both directions together.
    pub uplink_bytes: u64,
    pub max_uplink_bytes: u64,
    pub hubs: [HubUsage; HUBS],
}

/// The resources of one hub in one phase.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct HubUsage {
    /// The size of its log at the end.
    pub log_bytes: u64,
    /// The messages that it has sent and received on links. Only the simulator counts them.
    pub messages: Option<u64>,
    /// This and the memory are known only for real hubs on Linux.
    pub cpu_seconds: Option<f64>,
    /// The peak resident size since its last start.
    pub memory_bytes: Option<u64>,
}

/// The estimate for 30 days of everyday traffic.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Month {
    pub(super) usage: Usage,
    pub(super) site_megabytes: f64,
    pub(super) site_megabytes_with_headers: f64,
    pub(super) hub_log_megabytes: f64,
}

impl Measurement {
    /// Summarises a phase, given the byte count of each uplink before and after it.
    pub fn new(phase: &'static str, took: Duration, before: &[u64], after: &[u64], hubs: [HubUsage; HUBS]) -> Self {
        let bytes = after.iter().zip(before).map(|(after, before)| after - before);
        let uplink_bytes = bytes.clone().sum::<u64>() / after.len().max(1) as u64;
        Measurement {
            phase,
            seconds: took.as_secs_f64(),
            uplink_bytes,
            max_uplink_bytes: bytes.max().unwrap_or(0),
            hubs,
        }
    }

    /// Formats one figure of both hubs.
    fn of_hubs(&self, decimals: usize, figure: impl Fn(HubUsage) -> Option<f64>) -> String {
        self.hubs.map(|hub| figure(hub).map_or("-".into(), |figure| format!("{figure:.decimals$}"))).join(" / ")
    }
}

impl Outcome {
    /// The mean bytes of an uplink in all phases.
    pub fn uplink_bytes(&self) -> u64 {
        self.phases.iter().map(|phase| phase.uplink_bytes).sum()
    }

    fn column(&self, cell: impl Fn(&Measurement) -> String) -> Vec<String> {
        self.phases.iter().map(cell).collect()
    }

    /// The mean bytes of each phase, followed by their sum.
    fn bytes(&self) -> impl Iterator<Item = u64> {
        let total = self.violations.is_empty().then(|| self.uplink_bytes());
        self.phases.iter().map(|phase| phase.uplink_bytes).chain(total)
    }

    fn logs(&self) -> Vec<String> {
        self.column(|it| it.of_hubs(2, |hub| Some(hub.log_bytes as f64 / 1e6)))
    }
}

impl FleetReport {
    /// Whether every check has passed.
    pub fn is_good(&self) -> bool {
        self.runs().all(|(_, run)| run.violations.is_empty())
    }

    /// A warning if real brokers have played a phase that skips time.
    pub fn warning(&self) -> Option<String> {
        let phases = self.real.iter().flat_map(|real| &real.phases);
        let skipping =
            BTreeSet::from_iter(phases.map(|it| it.phase).filter(|it| ["suspend", "long-sleep"].contains(it)));
        (!skipping.is_empty()).then(|| {
            format!(
                "the real figures of `{}` and the total are too high: skipping time makes all leaves reconnect, and not \
                 only those that slept",
                Vec::from_iter(skipping).join("`, `")
            )
        })
    }

    fn write_verdict(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let violations = Vec::from_iter(self.runs().flat_map(|(_, run)| &run.violations));
        match violations.len() as u64 {
            0 => writeln!(f, "Verdict: no violation, so every message that was due has arrived.")?,
            count => {
                let violations = counted(count, "violation", "violations");
                writeln!(f, "Verdict: {violations} of a guarantee or a check. The list is at the end.")?;
            }
        }
        for (name, Outcome { publications, deliveries, .. }) in self.runs() {
            writeln!(f, "  Published at {name} brokers: {publications}. Delivered: {deliveries}.")?;
        }
        if let Some(first) = violations.first() {
            writeln!(f, "  First violation: {}", first.lines().next().unwrap_or_default())?;
        }
        writeln!(f)
    }

    fn runs(&self) -> impl Iterator<Item = (&'static str, &Outcome)> {
        std::iter::once(("simulated", &self.simulated)).chain(self.real.iter().map(|real| ("real", real)))
    }

    /// Writes a table with one row per phase, and the total if a column has one.
    fn table(&self, f: &mut Formatter<'_>, title: &str, columns: &[(&str, Vec<String>)]) -> fmt::Result {
        let phases = self.runs().map(|(_, run)| &run.phases).max_by_key(|phases| phases.len());
        let names = phases.into_iter().flatten().map(|it| it.phase).chain(["total"]);
        let rows = columns.iter().map(|(_, cells)| cells.len()).max().unwrap_or(0);
        writeln!(f, "\n{title}")?;
        for (row, name) in std::iter::once("phase").chain(names.take(rows)).enumerate() {
            let mut line = format!("  {name:10}");
            for (heading, cells) in columns {
                let width = cells.iter().map(String::len).fold(heading.len(), usize::max);
                let cell = row.checked_sub(1).map_or(*heading, |row| cells.get(row).map_or("", String::as_str));
                line += &format!("   {cell:>width$}");
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

impl Display for FleetReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.write_verdict(f)?;
        writeln!(f, "A fleet of {HUBS} hubs and {} leaves", self.leaves)?;
        let mut uplinks = Vec::new();
        for (name, run) in self.runs() {
            uplinks.push((name, run.bytes().map(|bytes| bytes.to_string()).collect()));
            uplinks.push(("max", run.column(|it| it.max_uplink_bytes.to_string())));
        }
        let messages = self.simulated.column(|it| it.of_hubs(0, |hub| Some(hub.messages? as f64)));
        let mut hubs = vec![("simulated messages", messages), ("simulated log, MB", self.simulated.logs())];
        if let Some(real) = &self.real {
            let ratio = |(real, simulated)| match simulated {
                0 => "-".into(),
                _ => format!("{:.2}", real as f64 / simulated as f64),
            };
            uplinks.push(("real / simulated", real.bytes().zip(self.simulated.bytes()).map(ratio).collect()));
            hubs.extend([
                ("real log, MB", real.logs()),
                ("CPU, s", real.column(|it| it.of_hubs(2, |hub| hub.cpu_seconds))),
                ("peak RSS, MiB", real.column(|it| it.of_hubs(0, |hub| Some(hub.memory_bytes? as f64 / 1_048_576.0)))),
                ("duration, s", real.column(|it| format!("{:.0}", it.seconds))),
            ]);
        }
        self.table(f, "Mean bytes of TCP payload per uplink", &uplinks)?;
        if let Some(warning) = self.warning() {
            writeln!(f, "  warning: {warning}")?;
        }
        self.table(f, "First hub / second hub", &hubs)?;
        if let Some(Month { usage, site_megabytes, site_megabytes_with_headers, hub_log_megabytes }) = self.month {
            let Usage { readings_per_hour, commands_per_hour } = usage;
            writeln!(
                f,
                "\n30 days with {readings_per_hour} readings and {commands_per_hour} commands per site and hour"
            )?;
            writeln!(
                f,
                "  one uplink   {site_megabytes:.1} MB, or up to {site_megabytes_with_headers:.1} MB with TCP/IP headers"
            )?;
            writeln!(f, "  a hub's log  {hub_log_megabytes:.0} MB before retention")?;
        }
        writeln!(f)?;
        for (name, Outcome { publications, deliveries, redeliveries, violations, .. }) in self.runs() {
            let verdict = if violations.is_empty() { "no violations" } else { "VIOLATIONS" };
            writeln!(
                f,
                "{name}: {publications} messages, {deliveries} deliveries, {redeliveries} redeliveries, {verdict}"
            )?;
            violations.iter().try_for_each(|violation| writeln!(f, "  {violation}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_figures_of_a_phase_that_skips_time_have_a_warning() {
        let text = |phase, is_real: bool| {
            let phases = vec![Measurement::new(phase, Duration::ZERO, &[0], &[1], Default::default())];
            let run = Outcome { phases, publications: 1, deliveries: 1, redeliveries: 0, violations: Vec::new() };
            FleetReport { leaves: 1, real: is_real.then(|| run.clone()), simulated: run, month: None }.to_string()
        };
        for phase in ["suspend", "long-sleep"] {
            assert!(text(phase, true).contains(&format!("warning: the real figures of `{phase}`")));
            assert!(!text(phase, false).contains("warning"));
        }
        assert!(text("sleep", true).starts_with("Verdict: no violation") && !text("sleep", true).contains("warning"));
    }
}
