//! The clients that wait until a leaf's durable events are [stored](super::upload) at the core brokers.
//!
//! 1. A call covers the log as it is then. While one waits, the leaf asks as it does under `refuse`, because an answer
//!    under `evict` omits the brokers that are absent.
//! 2. Only the answer to such a question **confirms** a position. The log does not record that position, and the
//!    recorded one may stem from another policy, so the first call of each run has to ask.
//! 3. A call fails at its deadline.
//! 4. After retention has deleted unsent events, the next calls that would succeed fail instead. The log records that.

use super::Sources;
use super::upload::Holdup;
use crate::context::Timer;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{ClientId, Position, Refusal, RejectionKind, Reply, RequestId, Time};
use std::time::Duration;

/// The most calls that wait.
const MAX_CALLS: usize = 4_096;
/// A longer timeout counts as this, so that its deadline cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

const UPLOAD_LOST: &str = "this leaf's retention has deleted durable events before they were uploaded; the hubs have all \
                           that remain; to keep more, raise retention_size or set retention_policy = \"refuse\"";

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct UploadCalls {
    /// No broker, reachable or not, needs the events up to here.
    pub(super) confirmed: Position,
    waiting: Vec<Call>,
}

#[derive(Debug)]
struct Call {
    caller: (ClientId, RequestId),
    target: Position,
    deadline: Time,
}

impl UploadCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl Sources {
    /// Handles a call.
    pub(crate) fn on_wait_uploaded(
        &mut self,
        caller: (ClientId, RequestId),
        timeout: Duration,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        if net.interest.uplink.is_none() {
            let message = "this is a core broker, which uploads nothing: only a leaf can wait for its hubs";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        journal.check_log()?;
        if self.upload.calls.waiting.len() >= MAX_CALLS {
            return Err(Refusal::Limit { what: "calls that wait for the upload".into(), limit: MAX_CALLS as u64 });
        }
        let deadline = net.cx.now + timeout.min(MAX_TIMEOUT);
        self.upload.calls.waiting.push(Call { caller, target: journal.last_appended(), deadline });
        self.answer_calls(journal, net);
        if self.upload.calls.waiting.last().is_some_and(|call| call.caller == caller) {
            self.hasten_upload(pacer, journal, net);
        }
        Ok(())
    }

    /// Ends the calls whose events are confirmed, or all of them if the log has failed.
    pub(crate) fn answer_calls(&mut self, journal: &mut Journal, net: &mut Network) {
        if self.upload.calls.is_empty() {
            return;
        }
        let mut has_reported_loss = false;
        for call in std::mem::take(&mut self.upload.calls.waiting) {
            let (client, request) = call.caller;
            if let Some(refusal) = journal.log_failure() {
                net.cx.refuse(client, request, refusal);
            } else if self.has_events_between(self.upload.calls.confirmed, call.target, journal, &net.cx) {
                self.upload.calls.waiting.push(call);
            } else if journal.ledger().carried.has_lost_upload {
                net.cx.refuse(client, request, RejectionKind::UploadLost.refusal(UPLOAD_LOST));
                has_reported_loss = true;
            } else {
                journal.reply_fenced(client, request, Reply::Stored, &mut net.cx);
            }
        }
        if has_reported_loss {
            journal.record_lost_upload(true, &mut net.cx);
        }
        self.on_calls_changed(journal, net);
    }

    /// Fails the calls whose deadline has passed.
    pub(crate) fn on_calls_due(&mut self, pacer: &Pacer, journal: &Journal, net: &mut Network) {
        let Holdup { cause, remedy } = self.holdup(pacer, net);
        let message = format!("the durable events are not known to be stored at the hubs: {cause}; {remedy}");
        let now = net.cx.now;
        for Call { caller: (client, request), .. } in self.upload.calls.waiting.extract_if(.., |it| it.deadline <= now)
        {
            net.cx.refuse(client, request, RejectionKind::NotUploaded.refusal(&message));
        }
        self.on_calls_changed(journal, net);
    }

    /// Forgets the calls of a client that has disconnected.
    pub(crate) fn cancel_calls(&mut self, client: ClientId, journal: &Journal, net: &mut Network) {
        if self.upload.calls.waiting.extract_if(.., |call| call.caller.0 == client).count() > 0 {
            self.on_calls_changed(journal, net);
        }
    }

    fn on_calls_changed(&mut self, journal: &Journal, net: &mut Network) {
        let deadline = self.upload.calls.waiting.iter().map(|call| call.deadline).min();
        net.cx.timers.set(Timer::UploadDeadline, deadline);
        if deadline.is_none() {
            self.resume_own_questions(journal, net);
        }
    }
}
