//! One period in which this replica runs the broker.

use super::status::PROBLEM_KINDS;
use super::view::View;
use crate::Error;
use enroute_node::replication::ReplicatedStorage;
use enroute_node::{Node, NodeBuilder};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How often the set's problems and the use of memory are copied to the node.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The right to run the broker, from an election until this replica is deposed.
///
/// Drop it when the node and its gateways have stopped. The next tenure does not begin before that.
pub struct Tenure {
    pub(super) view: Arc<View>,
    pub(super) storage: Option<ReplicatedStorage>,
    /// Halts the node. It is also cancelled when the node has stopped by itself.
    pub(super) halt: CancellationToken,
    pub(super) _released: DropGuard,
}

impl Tenure {
    /// Starts the broker with the set's key, on the replicated log. Returns `None` if the tenure has already ended.
    ///
    /// # Errors
    /// [`Error::Node`] if the node cannot start, for example because of a setting. Another tenure would fail too.
    pub async fn start(&mut self, builder: NodeBuilder) -> Result<Option<Arc<Node>>, Error> {
        let Some(storage) = self.storage.take().filter(|_| !self.halt.is_cancelled()) else { return Ok(None) };
        let builder = builder.keypair(self.view.set.keypair().clone());
        let node = Arc::new(builder.start_replicated(storage).await?);
        tokio::spawn(report_to_node(self.view.clone(), Arc::downgrade(&node), self.halt.clone()));
        Ok(Some(node))
    }

    /// Waits until the tenure has ended. The node is then stopping, and acknowledges nothing more. Cancel safe.
    pub async fn ended(&self) {
        self.halt.cancelled().await;
    }
}

impl fmt::Debug for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tenure").field("ended", &self.halt.is_cancelled()).finish_non_exhaustive()
    }
}

/// Makes the broker's status include the problems of its set, and the memory of replication.
async fn report_to_node(view: Arc<View>, node: Weak<Node>, halt: CancellationToken) {
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    while halt.run_until_cancelled(ticks.tick()).await.is_some()
        && let Some(node) = node.upgrade()
    {
        node.report_replication_memory(view.buffered_bytes() as u64);
        let problems = view.set_status().problems;
        for kind in PROBLEM_KINDS {
            match problems.iter().find(|problem| problem.kind == kind) {
                Some(problem) => node.report_problem(kind, &problem.cause, &problem.remedy),
                None => node.clear_problem(kind),
            }
        }
    }
}
