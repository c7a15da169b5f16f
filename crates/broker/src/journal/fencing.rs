//! Fencing: the rules that keep a deposed leader of a replicated broker from doing harm.
//!
//! The core of a leader may run on after its successor has begun. It cannot know that, but none of its later entries is
//! ever reported as stored. An entry that is appended after a request has arrived, and is then stored, therefore proves
//! that the ledger was current at the request. Such an entry is a **fence**, and these things wait for one:
//!
//! 1. Every reply from the ledger: a producer's last number, the receipt of a duplicate, a listing, a retained message,
//!    and a refusal such as "unknown name".
//! 2. The first delivery to a consumer, because the successor may have the acknowledgement.
//! 3. The answer to a lookup, and the steps of a claim on a stored session.
//! 4. The report that a reader's position or trail is unknown, because the successor may have written it.
//! 5. A jump to a higher incarnation, which would displace the successor.
//! 6. The report that a replay has all events of this log, because the successor may have acknowledged more.
//!
//! No rule depends on a clock. A broker that is not replicated appends no fences.

use super::Journal;
use super::commit::{Deferral, OnCommit};
use super::entry::LogRecord;
use crate::context::Context;
use crate::is_replicated;
use crate::output::Output;
use crate::{ClientId, Position, Refusal, Reply, RequestId};

/// The fence of a failed log, which is never stored.
const NEVER: Position = Position { incarnation: u64::MAX, number: u64::MAX };

impl Journal {
    /// Whether this broker is replicated, so that a successor may have replaced it.
    pub(crate) fn is_fenced(&self, cx: &Context) -> bool {
        self.has_log && is_replicated(cx.identity.start_nonce)
    }

    /// Returns the position of a fence for the current input, or `None` if the broker needs no fences.
    pub(crate) fn fence(&mut self, cx: &mut Context) -> Option<Position> {
        if !self.is_fenced(cx) {
            return None;
        }
        // An entry that the driver has not seen yet cannot be stored before the current input arrived.
        let last_write = cx.out.iter().rfind(|it| matches!(it, Output::Append { .. } | Output::StoreIncarnation(_)));
        if self.unstored.is_empty() || !matches!(last_write, Some(Output::Append { .. })) {
            // An empty list of cursors has no effect.
            self.append(&LogRecord::Cursors(Vec::new()), None, OnCommit::Nothing, cx);
        }
        Some(if self.failed.is_some() { NEVER } else { self.last_appended() })
    }

    /// Queues an action behind a fence, or returns it if the broker needs no fences.
    pub(crate) fn defer(&mut self, action: OnCommit, cx: &mut Context) -> Option<OnCommit> {
        match self.queue_after_fence(action, cx) {
            Deferral::Ready(action) => return Some(action),
            Deferral::Failed(action) => self.refuse_action(&action, cx),
            Deferral::Queued => {}
        }
        None
    }

    /// As [`Journal::defer`], for a caller that has to know whether the log has failed.
    pub(crate) fn queue_after_fence(&mut self, action: OnCommit, cx: &mut Context) -> Deferral {
        match self.fence(cx) {
            None => Deferral::Ready(action),
            Some(NEVER) => Deferral::Failed(action),
            Some(at) => {
                self.unstored_bytes += action.bytes();
                self.unstored.push_back((at, action));
                Deferral::Queued
            }
        }
    }

    /// Sends a reply that depends on the ledger.
    pub(crate) fn reply_fenced(&mut self, client: ClientId, request: RequestId, reply: Reply, cx: &mut Context) {
        if let Some(OnCommit::Reply(.., reply)) = self.defer(OnCommit::Reply(client, request, reply), cx) {
            cx.reply(client, request, reply);
        }
    }

    /// As [`Journal::reply_fenced`], for a reply that can be large.
    pub(crate) fn reply_with_data_fenced(
        &mut self,
        client: ClientId,
        request: RequestId,
        reply: Reply,
        cx: &mut Context,
    ) {
        // Publishers alone stay below half of this limit, so they cannot starve the readers.
        let limit = 2 * cx.config.stream_bytes;
        if self.is_fenced(cx) && self.unstored_bytes > limit {
            let what = "bytes of replies that wait for the other replicas".into();
            cx.refuse(client, request, Refusal::Limit { what, limit: limit as u64 });
        } else {
            self.reply_fenced(client, request, reply, cx);
        }
    }

    /// Refuses a request because of what the ledger has or lacks. A limit protects the memory, so it does not wait.
    pub(crate) fn refuse_fenced(&mut self, client: ClientId, request: RequestId, refusal: Refusal, cx: &mut Context) {
        match refusal {
            Refusal::Limit { .. } if refusal.rejection().is_none() => cx.refuse(client, request, refusal),
            _ => self.reply_fenced(client, request, Reply::Refused(refusal), cx),
        }
    }
}
