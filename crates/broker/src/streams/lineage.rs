//! Detects that a source's log has gone back in time, and turns the abandoned future into a gap for every reader.
//!
//! 1. Each incarnation records a **run** in its log, and the durable stream moves to that record. A reader's position
//!    therefore shows every start that the reader has seen, even one without events.
//! 2. If an incarnation may have been used before, its sequence numbers begin at a random base. A position therefore
//!    names one run, although event ids and resume tokens have no field for it.
//! 3. A reader keeps a **trail**: the last position that it has read in each recent run of the source.
//! 4. The reader presents its trail to each new incarnation, and fetches nothing before the **verdict** arrives.
//! 5. The source compares the trail with its log. If the reader has followed an abandoned branch, the verdict returns it
//!    to the last position that both have, and names the lost range. No event of this log is then skipped or repeated.
//! 6. The source records that branch. Unless the loss is known, the record is a gap for everyone who reads past it.
//!    The record also leads other positions on the branch, such as those of leaves and resume tokens, to the fork.
//!
//! Only core brokers present trails. A client could otherwise cause a gap for everyone with an invented position. A
//! proxy passes the trails and verdicts of its leaves on, or answers itself if the path to the leaf cannot carry them.

use super::Streams;
use crate::capabilities::Capability;
use crate::envelope::{LostRange, Origin, Signal, Stream, StreamMessage, Verdict, Witness};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, Position};

/// The source's side.
impl Streams {
    /// Handles a trail at its source, or at the source's proxy. `from` is the reader or that proxy.
    pub(super) fn on_witness(
        &mut self,
        from: BrokerId,
        origin: Origin,
        witness: Witness,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Witness { reader, invitation, at, .. } = witness;
        let mut verdict = Verdict { reader, invitation, at, resume: None, lost_until: None };
        let is_invited = self.sources[origin].readers.get(&from).is_some_and(|it| it.invitation == invitation);
        if origin.1 != Stream::Durable || net.interest.uplink.is_none() && (from != reader || !is_invited) {
            return self.answer_stale_witness(from, origin, verdict, net);
        } else if origin.0 != net.cx.identity.id {
            return match net.supports(origin.0, Capability::Lineage) {
                true => self.send_message(origin.0, origin, &StreamMessage::Signal(Signal::Witness(witness)), net),
                false => self.send_verdict(from, origin, verdict, net),
            };
        }
        let findings = self.storage.positions(&net.cx).examine(&witness.trail, at);
        (verdict.resume, verdict.lost_until) = (findings.resume, findings.lost_until);
        if findings.branch.is_none() && verdict.resume.is_none() {
            return self.send_verdict(from, origin, verdict, net);
        }
        if let Some(branch) = findings.branch {
            self.storage.record_branch(branch, &mut net.cx);
        }
        // A deposed leader must not take the entries of its successor for an abandoned branch.
        self.send_verdict_when_stored(from, verdict, local, net);
    }

    /// Handles a trail for an invitation that no longer holds, as a fetch for it would be handled.
    fn answer_stale_witness(&mut self, from: BrokerId, origin: Origin, verdict: Verdict, net: &mut Network) {
        if origin == net.cx.own_stream(Stream::Durable) {
            self.resume_own_stream(net);
        } else if self.sources[origin].evicted.is_none() {
            self.send_message(from, origin, &StreamMessage::ProxyEnded { invitation: verdict.invitation }, net);
        }
    }

    pub(super) fn send_verdict(&mut self, to: BrokerId, origin: Origin, verdict: Verdict, net: &mut Network) {
        self.send_message(to, origin, &StreamMessage::Signal(Signal::Verdict(verdict)), net);
    }

    /// Moves the durable stream to the stored record of a run or a branch, and lets its readers fetch up to there.
    pub(super) fn on_milestone(&mut self, at: Position, loss: Option<LostRange>, net: &mut Network) {
        let own = net.cx.own_stream(Stream::Durable);
        if self.sources[own].evicted.is_none() {
            return;
        }
        let head = self.sources[own].head();
        self.sources[own].evict_up_to(at);
        self.sources[own].evicted = Some((at, net.cx.uptime()));
        self.make_readers_fetch(own, net);
        if net.interest.uplink.is_some() {
            self.send_stream_upstream(Stream::Durable, net);
        }
        if loss.is_some() {
            self.refetch_own_replays(head, net);
        }
    }
}
