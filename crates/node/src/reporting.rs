//! Problems that only the program around a node can detect.

use crate::Node;
use enroute_broker::Problem;

impl Node {
    /// Marks the node as degraded until [`Node::clear_problem`] is called with the same kind. Status, metrics and the
    /// dashboard show the problem. It replaces an earlier problem of the same kind.
    ///
    /// `kind` is a stable identifier in snake case, such as `certificate_expiring`. `cause` describes the condition to
    /// an operator, and `remedy` the action that ends it.
    pub fn report_problem(&self, kind: &str, cause: impl Into<String>, remedy: impl Into<String>) {
        self.context.problems.report(Problem::new(kind, cause, remedy));
    }

    /// Removes the problem of this kind, if there is one.
    pub fn clear_problem(&self, kind: &str) {
        self.context.problems.clear(kind);
    }
}
