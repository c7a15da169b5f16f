//! QoS 0 messages that the broker has not answered yet. The client learns of no refusal, so only the log can report it.

use enroute_session::memory::Lease;
use enroute_session::{ClientError, Publication};
use futures::FutureExt;
use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

/// Maximum messages that are watched. More accumulate only behind one that waits for the disk.
const MAX_MESSAGES: usize = 16_384;
/// The capacity that an idle connection keeps.
const IDLE_CAPACITY: usize = 4;

/// The publications in order, each with its topic and its room in the memory.
#[derive(Default)]
pub(super) struct Unconfirmed(VecDeque<(Publication, String, Option<Lease>)>);

impl Unconfirmed {
    pub(super) fn push(&mut self, publication: Publication, topic: &str, lease: Option<Lease>) {
        if self.0.len() >= MAX_MESSAGES {
            self.0.pop_front();
        }
        self.0.push_back((publication, topic.to_owned(), lease));
    }

    /// Spares the connection a wake-up if its only message succeeds and has no lease to return. The next poll undoes that.
    pub(super) fn ignore_success(&self) {
        if self.0.len() == 1 && self.0[0].2.is_none() {
            self.0[0].0.wake_only_on_failure();
        }
    }

    /// Removes the messages that have their answers, and reports each refusal. It is ready when none is left.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, refused: impl Fn(&str, ClientError)) -> Poll<()> {
        while let Some((publication, topic, _)) = self.0.front_mut() {
            if let Err(error) = ready!(publication.poll_unpin(context)) {
                refused(topic, error);
            }
            self.0.pop_front();
        }
        self.0.shrink_to(IDLE_CAPACITY);
        Poll::Ready(())
    }
}
