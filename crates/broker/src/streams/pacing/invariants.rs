//! The invariants of the outboxes.

use super::Pacer;
use crate::common::invariants::{Checked, ensure};
use crate::envelope::Stream;

impl Pacer {
    pub(crate) fn check_invariants(&self) -> Checked {
        for (&broker, peer) in &self.peers {
            for (stream, outbox) in Stream::ALL.into_iter().zip(&peer.outboxes) {
                ensure!(
                    outbox.window.is_consistent(),
                    "the window for {broker} has confirmed bytes that it has not sent"
                );
                ensure!(
                    outbox.fronts.lists(outbox.queues.keys().copied().filter(|flow| flow.is_replay())),
                    "the outbox for {broker} has not indexed exactly the replays that wait"
                );
                for (&flow, queue) in &outbox.queues {
                    ensure!(!queue.is_empty(), "the outbox for {broker} has an empty queue for {flow:?}");
                    ensure!(
                        queue
                            .iter()
                            .map(|it| &it.outgoing)
                            .all(|it| (it.to, it.origin.1, it.flow) == (broker, stream, flow)),
                        "the outbox for {broker} has a foreign message in the queue for {flow:?}"
                    );
                }
            }
        }
        Ok(())
    }
}
