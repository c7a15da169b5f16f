//! The counts of the oracle's checks and excused losses.

use crate::oracle::history::History;
use crate::oracle::undetectable::Excused;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The number of checked operations on sessions, retained messages and idempotency keys, by kind.
pub(crate) type Exercised = BTreeMap<&'static str, u64>;

/// The oracle's checks and excuses in one run or in many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// The acknowledged events that a subscriber lacks without a gap, because no surviving process can know of the
    /// loss. No other figure counts these deliveries.
    pub undetectable: u64,
    /// The same deliveries, by their excuses.
    #[serde(skip)]
    excused: Excused,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    exercised: Exercised,
}

impl Coverage {
    pub(super) fn of(History { excused, exercised, .. }: &History) -> Coverage {
        Coverage { undetectable: excused.values().sum(), excused: excused.clone(), exercised: exercised.clone() }
    }

    pub(crate) fn add(&mut self, other: &Coverage) {
        self.undetectable += other.undetectable;
        add_counts(&mut self.excused, &other.excused);
        add_counts(&mut self.exercised, &other.exercised);
    }
}

fn add_counts<K: Copy + Ord>(total: &mut BTreeMap<K, u64>, counts: &BTreeMap<K, u64>) {
    for (key, count) in counts {
        *total.entry(*key).or_default() += count;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
