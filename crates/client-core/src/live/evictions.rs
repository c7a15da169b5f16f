//! Reports the rows that a stored table evicts at its limits. It may have had their only copy.

use enroute_types::Problem;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Like every loss, an eviction is a health problem for this long.
const PROBLEM_WINDOW: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(super) struct Evictions(Mutex<Option<LastEviction>>);

#[derive(Debug)]
struct LastEviction {
    table: String,
    total: u64,
    at: Instant,
}

impl Evictions {
    /// Records the number of rows that the table has evicted since its start.
    pub(super) fn record(&self, table: &str, total: u64) {
        if total > self.total() {
            *self.0.lock() = Some(LastEviction { table: table.to_owned(), total, at: Instant::now() });
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, |last| last.total)
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let last = self.0.lock();
        let LastEviction { table, total, .. } = last.as_ref().filter(|last| last.at.elapsed() < PROBLEM_WINDOW)?;
        let cause = format!("the stored table '{table}' is full, and has evicted {total} of its rows");
        let remedy = "raise its `max_size` or `max_rows`, restart the broker, and publish the missing rows again";
        Some(Problem::new("rows_evicted", cause, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_problem_lasts_for_an_hour_after_the_last_eviction() {
        let evictions = Evictions::default();
        for (total, is_problem) in [(0, false), (2, true), (2, true), (2, false), (3, true)] {
            evictions.record("inbox", total);
            assert_eq!(evictions.problem().is_some(), is_problem);
            assert_eq!(evictions.total(), total);
            tokio::time::advance(PROBLEM_WINDOW / 2).await;
        }
    }
}
