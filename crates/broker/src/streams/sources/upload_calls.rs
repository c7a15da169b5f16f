//! The clients that wait until a leaf's durable events are [stored](super::upload) at the core brokers.
//!
//! 1. A call covers the log as it is then. While one waits, the leaf asks as it does under `refuse`, because an answer
//!    under `evict` omits the brokers that are absent.
//! 2. Only the answer to such a question **confirms** a position. The log does not record that position, and the
//!    recorded one may stem from another policy, so the first call of each run has to ask.
//! 3. A hub with an archive also confirms a position for the calls alone, without waiting for
//!    [every other hub](super::storage_poll).
//! 4. A call fails at its deadline.
//! 5. After retention has deleted unsent events, or the archive has passed over some, the next calls that would succeed
//!    fail instead, and so do those that wait beside them. They fail when the log has stored that, because a device is
//!    switched off right after its call. A crash in between fails them too.
//! 6. A `sync` goes on to wait for the [events of the other direction](crate::stream_dispatch).

use super::Sources;
use super::upload::Holdup;
use crate::context::Timer;
use crate::envelope::Awaited;
use crate::journal::{Deferral, Journal, OnCommit};
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{ClientId, Position, Refusal, RejectionKind, Reply, RequestId, Time};
use std::time::Duration;

/// The most calls that wait.
const MAX_CALLS: usize = 4_096;
/// A longer timeout counts as this, so that its deadline cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

const UPLOAD_LOST: &str = "the hubs have this leaf's durable events, except for some earlier ones; either its retention \
                           has deleted those, which a higher retention_size or retention_policy = \"refuse\" prevents, \
                           or it has accepted them after a reset or a restore with a slow clock, and no archive has them";

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct UploadCalls {
    /// No broker, reachable or not, needs this leaf for the events up to here.
    pub(super) confirmed: Position,
    /// The broker that the last answer of rule 3 has named.
    pub(super) awaited: Option<Awaited>,
    waiting: Vec<Call>,
    /// The calls of rule 6 whose events are confirmed.
    syncing: Vec<Call>,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) caller: (ClientId, RequestId),
    target: Position,
    pub(crate) deadline: Time,
    /// For a `sync`, the number of durable feeds that had caught up when it began.
    pub(crate) earlier_feeds: Option<u64>,
    /// Whether another call has reported a loss while this one was waiting.
    shares_loss: bool,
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
        earlier_feeds: Option<u64>,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        if net.interest.uplink.is_none() {
            let message = "this is a core broker, which uploads nothing: only a leaf can wait for its hubs";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        journal.check_log()?;
        if self.upload.calls.waiting.len() + self.upload.calls.syncing.len() >= MAX_CALLS {
            return Err(Refusal::Limit { what: "calls that wait for the upload".into(), limit: MAX_CALLS as u64 });
        }
        let deadline = net.cx.now + timeout.min(MAX_TIMEOUT);
        let target = journal.last_appended();
        self.upload.calls.waiting.push(Call { caller, target, deadline, earlier_feeds, shares_loss: false });
        self.answer_calls(journal, net);
        if self.upload.calls.waiting.last().is_some_and(|call| call.caller == caller) {
            self.hasten_upload(pacer, journal, net);
        }
        Ok(())
    }

    /// Handles the answer of rule 3.
    pub(super) fn on_answer_for_calls(
        &mut self,
        position: Option<Position>,
        awaited: Option<Awaited>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let calls = &mut self.upload.calls;
        calls.confirmed = calls.confirmed.max(position.unwrap_or_default());
        calls.awaited = awaited.filter(|_| !calls.is_empty());
        self.answer_calls(journal, net);
    }

    #[inline]
    pub(crate) fn has_syncing_calls(&self) -> bool {
        !self.upload.calls.syncing.is_empty()
    }

    /// Takes those calls of rule 6 that have ended.
    pub(crate) fn take_syncing_calls(&mut self, has_ended: impl Fn(&Call) -> bool, net: &mut Network) -> Vec<Call> {
        let ended = self.upload.calls.syncing.extract_if(.., |call| has_ended(call)).collect();
        self.schedule_deadline(net);
        ended
    }

    /// Ends the calls whose events are confirmed, or all of them if the log has failed.
    pub(crate) fn answer_calls(&mut self, journal: &mut Journal, net: &mut Network) {
        if self.upload.calls.is_empty() {
            return;
        }
        let (has_loss, mut failing) = (journal.ledger().carried.has_lost_upload, Vec::new());
        for call in std::mem::take(&mut self.upload.calls.waiting) {
            let (client, request) = call.caller;
            if let Some(refusal) = journal.log_failure() {
                net.cx.refuse(client, request, refusal);
            } else if self.has_events_between(self.upload.calls.confirmed, call.target, journal, &net.cx) {
                self.upload.calls.waiting.push(call);
            } else if has_loss || call.shares_loss {
                failing.push(call.caller);
            } else if call.earlier_feeds.is_some() {
                self.upload.calls.syncing.push(call);
            } else {
                journal.reply_fenced(client, request, Reply::Stored, &mut net.cx);
            }
        }
        if has_loss && !failing.is_empty() {
            journal.record_lost_upload(true, &mut net.cx);
            for call in &mut self.upload.calls.waiting {
                call.shares_loss = true;
            }
        }
        for (client, request) in failing {
            let refusal = RejectionKind::UploadLost.refusal(UPLOAD_LOST);
            let reply = OnCommit::Reply(client, request, Reply::Refused(refusal.clone()));
            if !matches!(journal.queue_until_stored(reply, &mut net.cx), Deferral::Queued) {
                net.cx.refuse(client, request, refusal);
            }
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
        self.upload.calls.syncing.retain(|call| call.caller.0 != client);
        if self.upload.calls.waiting.extract_if(.., |call| call.caller.0 == client).count() > 0 {
            self.on_calls_changed(journal, net);
        }
    }

    fn on_calls_changed(&mut self, journal: &Journal, net: &mut Network) {
        self.schedule_deadline(net);
        if self.upload.calls.is_empty() {
            self.upload.calls.awaited = None;
            self.resume_own_questions(journal, net);
        }
    }

    fn schedule_deadline(&self, net: &mut Network) {
        let UploadCalls { waiting, syncing, .. } = &self.upload.calls;
        net.cx.timers.set(Timer::UploadDeadline, waiting.iter().chain(syncing).map(|call| call.deadline).min());
    }
}
