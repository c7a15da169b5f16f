//! The call `sync`, which waits for a leaf's uploads and then for the events of its durable subscriptions.
//!
//! 1. It ends when a durable feed has caught up since the call, and no backfill is behind. That also shows that the path
//!    is alive. A feed that had caught up before is therefore requested again.
//! 2. The reply follows the commit of those events.
//! 3. A source that is absent is not awaited. The reply counts those that may have further events.

use super::{Streams, lower};
use crate::envelope::Stream;
use crate::journal::OnCommit;
use crate::overlay::interest::Network;
use crate::streams::shared::core_of;
use crate::{ClientId, Refusal, RejectionKind, Reply, RequestId};
use enroute_types::Synced;
use std::time::Duration;

impl Streams {
    pub(super) fn on_sync(
        &mut self,
        caller: (ClientId, RequestId),
        timeout: Duration,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let earlier_feeds = Some(self.leaf_streams.completed_feeds());
        self.sources.on_wait_uploaded(caller, timeout, earlier_feeds, &mut self.pacer, &mut self.journal, net)?;
        if self.leaf_streams.has_caught_up() && self.leaf_streams.feed_progress(Stream::Durable, &net.cx).is_some() {
            self.leaf_streams.renew_feed(Stream::Durable, &mut net.cx);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn has_syncs(&self) -> bool {
        self.sources.has_syncing_calls()
    }

    /// Ends the calls that have their events, or have reached their deadline.
    pub(crate) fn review_syncs(&mut self, net: &mut Network) {
        if !self.has_syncs() {
            return;
        }
        let lower = lower!(self);
        let is_backfilling = self.durables.is_backfill_behind(lower, net);
        let is_behind = !net.has_confirmed_path()
            || self.leaf_streams.is_catching_up(&self.readers, &self.sources, net)
            || is_backfilling;
        let is_needed = self.leaf_streams.feed_progress(Stream::Durable, &net.cx).is_some();
        let completed = Some(self.leaf_streams.completed_feeds());
        let is_done = |earlier: Option<u64>| !is_behind && (!is_needed || earlier < completed);
        let now = net.cx.now;
        for call in self.sources.take_syncing_calls(|it| is_done(it.earlier_feeds) || it.deadline <= now, net) {
            let (client, request) = call.caller;
            if let Some(refusal) = self.journal.log_failure() {
                net.cx.refuse(client, request, refusal);
            } else if is_done(call.earlier_feeds) {
                let waiting = self.durables.count_waiting(&self.journal);
                let delayed_sources = self.leaf_streams.absent_sources().max(net.cx.delays.count_sources() as u64);
                let synced = Synced { waiting, delayed_sources };
                self.durables.when_stored(OnCommit::Reply(client, request, Reply::Synced(synced)), lower!(self), net);
            } else {
                let refusal = RejectionKind::NotSynced.refusal(self.describe_missing_events(net));
                net.cx.refuse(client, request, refusal);
            }
        }
    }

    fn describe_missing_events(&self, net: &Network) -> String {
        let hub = core_of(net);
        let cause = if !net.interest.has_path_to_core() {
            "this leaf is not connected to a hub; restore the uplink; the leaf's log has the address and the error"
                .into()
        } else if self.journal.holds_back_sources() {
            "this leaf's log is full; free space or run its consumers".into()
        } else if self.leaf_streams.feed_progress(Stream::Durable, &net.cx).is_none_or(|it| it.received == 0) {
            format!(
                "broker {hub} has not answered this leaf yet; keep the leaf connected for longer, or read that hub's status"
            )
        } else {
            format!("broker {hub} is still sending them; keep the leaf connected for longer, or read that hub's status")
        };
        format!("the uploads are stored, but the durable subscriptions may lack events: {cause}")
    }
}
