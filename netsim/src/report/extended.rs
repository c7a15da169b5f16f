//! The figures for which the released, exhaustive reports have no field.

use crate::oracle::history::History;
use crate::oracle::undetectable::Excused;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The number of checked operations on sessions, retained messages and idempotency keys, by kind.
pub(crate) type Exercised = BTreeMap<&'static str, u64>;

/// A [`Report`](crate::Report) or an [`Explored`](crate::Explored), with further figures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Extended<R> {
    /// The released report.
    #[serde(flatten)]
    pub report: R,
    /// The acknowledged events that a subscriber lacks without a gap, because no surviving process can know of the
    /// loss. No other figure counts these deliveries.
    pub undetectable: u64,
    /// The same deliveries, by their excuses.
    #[serde(skip)]
    pub(crate) excused: Excused,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) exercised: Exercised,
    /// The failing seeds of an exploration, by the kind of the schedule that failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) failed_kinds: BTreeMap<&'static str, Vec<u64>>,
}

impl<R> Extended<R> {
    /// Adds the figures of a finished world.
    pub(crate) fn of(report: R, world: crate::World) -> Extended<R> {
        let History { excused, exercised, .. } = world.oracle.history;
        Extended { report, undetectable: excused.values().sum(), excused, exercised, failed_kinds: [].into() }
    }

    /// The further figures alone, beside another report.
    pub(crate) fn with<T>(&self, report: T) -> Extended<T> {
        let (exercised, failed_kinds) = (self.exercised.clone(), self.failed_kinds.clone());
        Extended { report, undetectable: self.undetectable, excused: self.excused.clone(), exercised, failed_kinds }
    }
}

impl<R: fmt::Display> fmt::Display for Extended<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report.fmt(f)?;
        for (kind, seeds) in &self.failed_kinds {
            writeln!(f, "failed with --kind {kind}: seeds {seeds:?}")?;
        }
        if !self.exercised.is_empty() {
            writeln!(f, "exercised:")?;
        }
        for (operation, count) in &self.exercised {
            writeln!(f, "{count:>9} {}", operation.replace('_', " "))?;
        }
        if let count @ 1.. = self.undetectable {
            writeln!(f, "undetectable: {count} deliveries were lost where no surviving process could know it")?;
        }
        for (excuse, count) in &self.excused {
            writeln!(f, "{count:>9} see \"{}\" in docs/design/losses.md", excuse.entry())?;
        }
        Ok(())
    }
}
