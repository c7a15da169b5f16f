//! The inputs that change what the archive covers, and its messages.

use super::Streams;
use crate::BrokerId;
use crate::envelope::{ArchiveMessage, EntryKind, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::base;
use crate::streams::shared::is_archiving;

impl Streams {
    /// Starts or stops archiving, if the log or the broker's rights have changed.
    pub(super) fn update_archive(&mut self, net: &mut Network) {
        let is_active = is_archiving(&self.journal, net);
        if is_active == self.replays.archive.is_active() {
            return;
        }
        self.replays.set_archiving(is_active, base!(self), net);
        self.roster.on_archiving_changed(&mut self.journal, net);
        let hubs = self.journal.ledger().roster.values().filter(|it| it.entry.has_archive()).map(|it| it.entry.id);
        for hub in hubs.collect::<Vec<_>>() {
            self.update_followed(hub, net);
        }
        let known = self.readers.durable_sources(&self.sources, &self.journal, &net.cx);
        for source in known.chain(self.journal.archive().heads.keys().copied()).collect::<Vec<_>>() {
            self.replays.reclassify(source, base!(self), net);
            self.check_stand_in(source, net);
        }
    }

    /// Follows a hub if the roster says that it archives.
    pub(crate) fn update_followed(&mut self, hub: BrokerId, net: &mut Network) {
        let has_archive = self.journal.roster_record(hub).is_some_and(|it| it.entry.has_archive());
        self.set_followed(hub, has_archive && !self.journal.is_retired(hub), net);
    }

    pub(crate) fn on_reachability_changed(&mut self, net: &mut Network) {
        self.replays.archive.update_tree(net);
        self.roster.reports.note_all_changed();
    }

    fn set_followed(&mut self, hub: BrokerId, has_archive: bool, net: &mut Network) {
        let archive = &mut self.replays.archive;
        let is_followed =
            has_archive && archive.is_active() && hub != net.cx.identity.id && !net.interest.is_restricted(hub);
        let has_changed = is_followed != archive.follows(hub);
        archive.set_followed(hub, is_followed, net);
        if has_changed {
            for (leaf, _) in
                self.readers.streams_served_by(hub).into_iter().filter(|it| it.0 != hub && it.1 == Stream::Durable)
            {
                self.replays.reclassify(leaf, base!(self), net);
            }
        }
    }

    pub(super) fn on_archive_message(&mut self, from: BrokerId, message: ArchiveMessage, net: &mut Network) {
        // The message can precede its sender's entry in the roster, and a restriction can follow that entry.
        let is_unlisted = self.journal.roster_record(from).is_none() && net.router.topology().route(from).is_some();
        if is_unlisted && !self.replays.archive.follows(from) || net.interest.is_restricted(from) {
            self.set_followed(from, true, net);
        }
        self.replays.archive.on_message(from, message, &mut self.pacer, &mut self.journal, net);
    }

    /// Handles the commit of the archive's next entry.
    pub(super) fn on_archived(&mut self, net: &mut Network) {
        let Some(entry) = self.replays.on_archived(base!(self), net) else { return };
        let is_new = !self.replays.archive.knows(entry.source);
        // Another hub may have a run that the leaf has lost. Only a fetch from that leaf can tell.
        let is_doubtful = entry.previous.incarnation < entry.at.incarnation
            && self.readers.is_above_offer(entry.source, entry.at)
            && self.sources.serves((entry.source, Stream::Durable));
        let is_handed_over = !self.replays.archive.covers(entry.source)
            && self.journal.roster_record(entry.source).is_some_and(|it| it.entry.is_former_hub());
        let may_be_covered = is_new || is_handed_over || self.replays.archive.lacks(entry.source);
        if may_be_covered || is_doubtful || entry.kind == EntryKind::Diverged {
            self.replays.reclassify(entry.source, base!(self), net);
        }
        if entry.kind == EntryKind::Diverged {
            // A lower position no longer shows that a reader has passed the entries so far.
            self.replays.refresh_bookmarks(self.replays.archive.last(), &base!(owned self), net);
        }
        if is_new {
            self.journal.note_source(entry.source, &mut net.cx);
        }
        self.answer_call_again(entry.source, entry.at, net);
        self.check_stand_in(entry.source, net);
        if entry.via.is_some() {
            self.review_absence(entry.source, net);
        }
    }
}
