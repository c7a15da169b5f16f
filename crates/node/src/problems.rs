//! Conditions that make the node degraded and that only its own tasks can detect, such as a damaged log.

use enroute_broker::Problem;
use parking_lot::Mutex;

/// The current problems, at most one of each kind.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<Vec<Problem>>);

impl Problems {
    /// Adds a problem, or replaces the one of its kind.
    pub(crate) fn report(&self, problem: Problem) {
        let mut all = self.0.lock();
        all.retain(|known| known.kind != problem.kind);
        all.push(problem);
    }

    /// Removes the problem of a kind.
    pub(crate) fn clear(&self, kind: &str) {
        self.0.lock().retain(|known| known.kind != kind);
    }

    pub(crate) fn all(&self) -> Vec<Problem> {
        self.0.lock().clone()
    }
}
