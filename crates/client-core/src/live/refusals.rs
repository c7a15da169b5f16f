//! Reports the readers that a named table refuses at its limits.

use enroute_live::limiting_setting;
use enroute_types::Problem;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// For this long, a refusal is a health problem, and no further one is logged.
const PROBLEM_WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<Option<LastRefusal>>);

#[derive(Debug)]
struct LastRefusal {
    problem: Problem,
    at: Instant,
    logged_at: Instant,
}

impl Refusals {
    pub(super) fn record(&self, table: &str, reason: &str) {
        let Some(setting) = limiting_setting(reason) else { return };
        let (mut last, at) = (self.0.lock(), Instant::now());
        let logged_at = last.as_ref().map(|last| last.logged_at).filter(|logged_at| at < *logged_at + PROBLEM_WINDOW);
        if logged_at.is_none() {
            tracing::warn!(table, setting, "refused a reader, because {reason}");
        }
        let cause = format!("readers of the table '{table}' were refused at its `{setting}`: {reason}");
        let problem = Problem::new("client_limit", cause, "raise that setting, and restart the broker");
        *last = Some(LastRefusal { problem, at, logged_at: logged_at.unwrap_or(at) });
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        self.0.lock().as_ref().filter(|last| last.at.elapsed() < PROBLEM_WINDOW).map(|last| last.problem.clone())
    }
}
