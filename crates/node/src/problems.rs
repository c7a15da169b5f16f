//! The conditions that make a node degraded, as its tasks report them.

use enroute_types::Problem;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use tokio::sync::{mpsc, oneshot};

type Source = Box<dyn Fn() -> Vec<Problem> + Send + Sync>;
type Counter = Box<dyn Fn() -> u64 + Send + Sync>;

/// The current problems.
#[derive(Default)]
pub(crate) struct Problems {
    /// At most one of each kind.
    reported: Mutex<Vec<Problem>>,
    pub(crate) of_gateway: Mutex<Option<Source>>,
    pub(crate) of_tables: Mutex<Vec<Source>>,
    /// The number of rows that each stored table has evicted.
    pub(crate) evicted_rows: Mutex<Vec<Counter>>,
    /// The task of each stored table, which answers when it has accepted its losses.
    pub(crate) stored_tables: Mutex<BTreeMap<String, mpsc::Sender<oneshot::Sender<()>>>>,
    /// Whether durable events are waiting for disk space.
    pub(crate) is_disk_full: AtomicBool,
}

impl Problems {
    /// Adds a problem, or replaces the one of its kind.
    pub(crate) fn report(&self, problem: Problem) {
        let mut all = self.reported.lock();
        all.retain(|known| known.kind != problem.kind);
        all.push(problem);
    }

    /// Removes the problem of a kind.
    pub(crate) fn clear(&self, kind: &str) {
        self.reported.lock().retain(|known| known.kind != kind);
    }

    pub(crate) fn all(&self) -> Vec<Problem> {
        let mut all = self.reported.lock().clone();
        all.extend(self.of_gateway.lock().as_ref().map(|source| source()).unwrap_or_default());
        all.extend(self.of_tables.lock().iter().flat_map(|source| source()));
        all
    }
}
