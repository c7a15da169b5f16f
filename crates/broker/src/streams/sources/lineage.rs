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
//! Only core brokers present trails, and a proxy passes the trails and verdicts of its leaves on. The position of a leaf's
//! feed in its hub counts as a trail once in each run. A client could otherwise cause a gap for everyone at will.

use super::Sources;
use super::outlets::Outlets;
use super::source::Moment;
use crate::context::Context;
use crate::envelope::{Origin, PositionKind, Signal, Stream, StreamMessage, Verdict, Witness};
use crate::journal::{Branch, Journal};
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::signals::send_verdict;
use crate::{BrokerId, Position};

impl Sources {
    /// Handles a trail at its source, or at the source's proxy. `from` is the reader or that proxy.
    ///
    /// Returns a verdict that has to wait for the log, with the branches that the caller has to record first.
    pub(crate) fn examine_witness(
        &mut self,
        from: BrokerId,
        origin: Origin,
        witness: Witness,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) -> Option<(Verdict, Vec<Branch>)> {
        let Witness { reader, prompt, at, .. } = witness;
        let mut verdict = Verdict { reader, prompt, at, resume: None, lost_until: None };
        let is_prompted = self.streams[origin].readers.get(&from).is_some_and(|it| it.prompt == prompt);
        if origin.1 != Stream::Durable || net.interest.uplink.is_none() && (from != reader || !is_prompted) {
            self.answer_stale_witness(from, origin, verdict, pacer, journal, net);
            return None;
        } else if origin.0 != net.cx.identity.id {
            pacer.send_message(origin.0, origin, &StreamMessage::Signal(Signal::Witness(witness)), net);
            return None;
        }
        let findings = journal.positions(&net.cx).examine(&witness.trail, at);
        (verdict.resume, verdict.lost_until) = (findings.resume, findings.lost_until);
        if findings.branches.is_empty() && verdict.resume.is_none() {
            send_verdict(from, origin, verdict, pacer, net);
            return None;
        }
        Some((verdict, findings.branches))
    }

    /// Examines the position of a leaf's feed in this broker's log. Returns the branches that the caller has to record.
    pub(crate) fn examine_feed(&mut self, at: Position, journal: &Journal, cx: &Context) -> Vec<Branch> {
        let positions = journal.positions(cx);
        if self.has_leaf_witness || !at.is_entry() || positions.contains(at) {
            return Vec::new();
        }
        // A leaf sends no trail. It has probably read the runs before its position, except those of this process.
        let before = positions.end_before(at.min(Position::start_of(cx.first_incarnation)));
        let trail = Some(positions.likely_fork(at).unwrap_or(before)).filter(Position::is_set).into_iter().collect();
        let branches = positions.examine(&trail, at).branches;
        self.has_leaf_witness = !branches.is_empty();
        branches
    }

    /// Handles a trail for a prompt that no longer holds, as a fetch for it would be handled.
    fn answer_stale_witness(
        &mut self,
        from: BrokerId,
        origin: Origin,
        verdict: Verdict,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        if origin == net.cx.own_stream(Stream::Durable) {
            self.resume_own_stream(pacer, journal, net);
        } else if !self.serves(origin) {
            pacer.send_message(from, origin, &StreamMessage::ProxyEnded { prompt: Some(verdict.prompt) }, net);
        }
    }

    /// Moves the durable stream to the stored record of a run or a branch, and lets its readers fetch up to there.
    /// Returns the previous head, if the stream has begun.
    pub(crate) fn on_milestone(&mut self, at: Position, outlets: &mut Outlets, net: &mut Network) -> Option<Position> {
        let own = net.cx.own_stream(Stream::Durable);
        if !self.serves(own) {
            return None;
        }
        let head = self.streams[own].head();
        self.streams[own].evict_up_to(at);
        self.streams[own].evicted = Some(Moment { at, time: net.cx.uptime() });
        self.make_readers_fetch(own, net);
        if net.interest.uplink.is_some() {
            self.send_stream_upstream(Stream::Durable, outlets, net);
        }
        Some(head)
    }
}
