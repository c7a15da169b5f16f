//! The reader's side of a log's [lineage](crate::streams::lineage): it presents its trail, and follows the verdict.

use super::Cursor;
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{LostRange, Origin, Signal, Stream, StreamMessage, Trail, Verdict, Witness};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::{BrokerId, Position};

impl Streams {
    /// Asks a source to compare this broker's trail with its log, and repeats that while the source is reachable.
    pub(super) fn present_trail(&mut self, origin: Origin, proxy: BrokerId, net: &mut Network) {
        let (reader, timer) = (net.cx.identity.id, Timer::RetryFetch(origin.0, origin.1));
        let is_reachable = proxy == reader || net.router.topology().route(proxy).is_some();
        let Some(cursor) = self.cursors.get_mut(&origin).filter(|_| is_reachable) else {
            return net.cx.timers.set(timer, None);
        };
        let retry = net.retry_delay(if proxy == reader { origin.0 } else { proxy }, cursor.retry.advance());
        net.cx.timers.set(timer, Some(net.cx.now + retry));
        let witness = Witness { reader, invitation: cursor.invitation, at: cursor.offset, trail: cursor.trail.clone() };
        self.send_message(proxy, origin, &StreamMessage::Signal(Signal::Witness(witness)), net);
    }

    /// Handles the source's verdict on the trail, and begins to fetch.
    pub(in crate::streams) fn on_verdict(
        &mut self,
        from: BrokerId,
        origin: Origin,
        verdict: Verdict,
        local: &Recipients,
        net: &mut Network,
    ) {
        let is_asked =
            |it: &&mut Cursor| (it.proxy, it.invitation, it.offset) == (Some(from), verdict.invitation, verdict.at);
        let Some(cursor) = self.cursors.get_mut(&origin).filter(is_asked).filter(|it| it.awaits_verdict()) else {
            return;
        };
        (cursor.verified_in, cursor.retry, cursor.last_gap) = (cursor.invitation.incarnation, Backoff::INITIAL, None);
        if verdict.at == Position::default() {
            // The first fetch begins at a time, so later positions do not continue this trail.
            cursor.trail = Trail::default();
        }
        if let Some(resume) = verdict.resume {
            cursor.move_to(resume);
            if let Some(until) = verdict.lost_until {
                let lost = Some(LostRange { after: verdict.at, until });
                self.report_gap(origin, [verdict.at, resume], lost, net.cx.now, local, &mut net.cx);
            }
            self.store_trail(origin, &mut net.cx);
            self.resume_live_replays(origin.0, verdict.at, net);
        }
        self.fetch(origin, net);
        self.fetch_for_replays(origin.0, net);
    }

    /// Stores the trail of a durable stream, including the run that the cursor has entered. The event at the cursor is
    /// not stored yet, so the trail ends before it.
    pub(super) fn store_trail(&mut self, origin: Origin, cx: &mut Context) {
        if let Some(cursor) = self.cursors.get(&origin).filter(|_| origin.1 == Stream::Durable) {
            let trail = cursor
                .trail
                .positions()
                .chain([Position { number: cursor.offset.number.saturating_sub(1), ..cursor.offset }])
                .collect();
            self.storage.store_trail(origin.0, &trail, cx);
        }
    }
}
