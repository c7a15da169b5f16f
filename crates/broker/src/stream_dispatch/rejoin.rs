//! Brings a leaf back into the archive after a reset or a restore with a slow clock.
//!
//! An archive stores each stream in ascending order, so it cannot take events below its head.
//!
//! 1. The hub finds that when the leaf leads its fetch back. It then confirms nothing, and tells the leaf its head.
//! 2. The leaf jumps to an incarnation above that head, unless it has one.
//! 3. If it has events before its first such run that no hub has confirmed, it records that its next call has to fail.
//!    Another hub may find the same divergence later, which is no second loss.
//! 4. When that is stored, it names the position after which the archive continues. The archive records the range before
//!    it, which readers fetch from the leaf.

use super::Streams;
use crate::envelope::{Age, ArchiveEntry, EntryKind, Signal, Stream};
use crate::journal::{Deferral, OnCommit};
use crate::overlay::interest::Network;
use crate::streams::base::base;
use crate::streams::shared::core_of;
use crate::{EventId, Position};

impl Streams {
    /// Applies rules 2 and 3 at a leaf.
    pub(super) fn on_diverged_archive(&mut self, head: Position, net: &mut Network) {
        if !self.journal.records_lineage() {
            return;
        }
        let Some(start) = self.journal.positions(&net.cx).next_start(head) else {
            return net.router.request_jump(head.incarnation, &mut net.cx);
        };
        let resume = start.max(self.sources.uploaded());
        let is_reported = resume <= self.journal.ledger().carried.loss_reported_at;
        if !is_reported && self.sources.has_unstored_events(resume, &self.journal, &net.cx) {
            self.journal.record_lost_upload(false, &mut net.cx);
        }
        if let Deferral::Ready(_) = self.journal.queue_until_stored(OnCommit::Rejoin(resume), &mut net.cx) {
            self.ask_to_rejoin(resume, net);
        }
    }

    pub(super) fn ask_to_rejoin(&mut self, resume: Position, net: &mut Network) {
        if net.has_confirmed_path() && net.has_plain_feeds(core_of(net)) {
            self.pacer.send_signal(core_of(net), net.cx.own_stream(Stream::Durable), Signal::Rejoin(resume), net);
        }
    }

    /// Applies rule 4 at the hub. `frame` names the leaf and its run.
    pub(super) fn on_leaf_rejoining(&mut self, frame: EventId, resume: Position, net: &mut Network) {
        let leaf = frame.origin;
        let head = self.journal.archive().head(leaf);
        if !head.has_diverged || frame.incarnation < resume.incarnation {
            return;
        }
        if head.at < resume {
            let entry = ArchiveEntry::new(leaf, resume, EntryKind::Diverged, Age::default());
            self.replays.archive.append(entry, None, &mut self.journal, &mut net.cx);
        } else {
            // A copy from another hub has raised the head meanwhile.
            self.replays.reclassify(leaf, base!(self), net);
        }
    }
}
