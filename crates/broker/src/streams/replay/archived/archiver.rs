//! The replay that fills the archive from this hub's own leaves, and the classification of sources.

use crate::common::FOREVER;
use crate::envelope::{Age, ArchiveEntry, EntryKind, LostRange, PositionKind, Pushes, Signal, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::replay::{Key, Namespace, Progress, ReplayOptions, Replays, Selection, Target};
use crate::{BrokerId, EventId, Position};
use enroute_filter::Filter;
use std::time::Duration;

fn key() -> Key {
    (Namespace::ARCHIVE, "".into())
}

impl Replays {
    /// Starts or stops archiving. The caller classifies the sources afterwards.
    pub(crate) fn set_archiving(&mut self, is_active: bool, base: &mut Base, net: &mut Network) {
        self.archive.set_active(is_active, &mut net.cx);
        self.end_replay(&key(), base, net);
        if is_active {
            let all = Selection { filter: Filter::always(), since: FOREVER, after: Vec::new() };
            self.begin_replay(&key(), Target::Archive, all, ReplayOptions::MINIMAL, base, net);
        }
    }

    pub(crate) fn on_settle_due(&mut self, base: &mut Base, net: &mut Network) {
        let is_settled = self.archive.try_settle(net);
        self.archive.answer_servers(base.pacer, base.journal, net);
        if is_settled {
            for key in self.replays.keys().cloned().collect::<Vec<_>>() {
                self.resume_replay(&key, base, net);
            }
        }
    }

    /// Decides whether the archive covers a source, which a broker has offered with a prompt or which is absent.
    pub(crate) fn classify(
        &mut self,
        source: BrokerId,
        offer: Option<(BrokerId, Position)>,
        base: &mut Base,
        net: &mut Network,
    ) {
        let (own, head) = (net.cx.identity.id, base.journal.archive().heads.get(&source));
        if source == own || !self.archive.is_active() && !self.archive.covers(source) {
            return;
        }
        let former_hub = base.journal.roster_record(source).map(|it| &it.entry).filter(|it| it.is_former_hub());
        // Such a source was direct as a hub, and it may have left before its new offer has arrived here.
        let is_outdated = |(proxy, prompt): &(BrokerId, Position)| {
            *proxy == source && former_hub.is_some_and(|it| prompt.incarnation < it.incarnation)
        };
        let offer = offer.filter(|it| !is_outdated(it));
        let is_archived = match offer {
            Some((proxy, prompt)) => {
                proxy != source && (proxy == own || self.archive.follows(proxy)) && Pushes::of(prompt) == Pushes::All
            }
            None => {
                self.archive.covers(source)
                    || self.archive.lacks(source)
                    || head.is_some() && (!self.archive.knows(source) || former_hub.is_some())
            }
        };
        let has_room = base.journal.archive().heads.len() < net.cx.config.brokers;
        let can_continue = if head.is_some() { !self.archive.has_diverged(source, base.journal) } else { has_room };
        let is_covered = is_archived && self.archive.is_active() && can_continue;
        self.archive.set_lacking(source, is_archived && self.archive.is_active() && !is_covered);
        let is_own = is_archived && offer.is_some_and(|(proxy, _)| proxy == own);
        if let Some(head) = head.filter(|it| it.has_diverged && is_own && net.has_plain_feeds(source)) {
            base.pacer.send_signal(source, (source, Stream::Durable), Signal::Rejoin(head.at), net);
        }
        self.unarchived.extend(is_covered.then_some(source));
        if is_covered && self.archive.knows(source) && !self.archive.covers(source) {
            // A replay that waits for this source no longer asks it, so no response would end its wait.
            self.check_replays_soon(&mut net.cx);
        }
        if self.archive.set_covered(source, is_covered)
            && !base.readers.is_source_retired(source, base.journal, &net.cx)
        {
            // The source has to validate the positions that came from the archive.
            for progress in self.replays.values_mut().filter_map(|replay| replay.sources.get_mut(&source)) {
                progress.is_live = false;
            }
            self.add_replay_source(source, base, net);
        }
        let Some(archiver) = self.replays.get_mut(&key()) else { return };
        let previous = match is_covered && is_own {
            true => archiver.sources.insert(source, Progress::by_time()),
            false => archiver.sources.remove(&source),
        };
        if let Some(fetch_id) = previous.and_then(|it| it.read.fetching.number()) {
            self.close_fetch(fetch_id, &mut net.cx);
            base.readers.cancel_fetch((source, Stream::Durable), fetch_id, base.sources, base.pacer, net);
        }
    }

    /// Classifies a source by its current offer.
    pub(crate) fn reclassify(&mut self, source: BrokerId, base: &mut Base, net: &mut Network) {
        self.classify(source, base.readers.offer_of(source), base, net);
        self.fetch_for_replay(&key(), source, base, net);
    }

    /// Archives the position that this broker has read of a leaf. It may follow the last event that has not expired.
    pub(crate) fn archive_last_position(&mut self, source: BrokerId, base: &Base) {
        let progress = self.replays.get(&key()).and_then(|archiver| archiver.sources.get(&source));
        if let Some((progress, cursor)) = progress.zip(base.readers.cursors().get(&(source, Stream::Durable)))
            && progress.is_live
            && cursor.offset() != progress.passed
        {
            self.to_archive.push((ArchiveEntry::new(source, cursor.offset(), EntryKind::Step, Age::default()), None));
        }
    }

    /// Records that a source is given up, unless the archive has its stream up to its goodbye.
    pub(crate) fn archive_absence(&mut self, source: BrokerId, base: &Base) {
        let head = base.journal.archive().head(source).at;
        if self.archive.covers(source)
            && !base.journal.goodbye_of(source).is_some_and(|it| it.is_reached(Stream::Durable, head))
        {
            self.to_archive.push((ArchiveEntry::new(source, head, EntryKind::Unreachable, Age::default()), None));
        }
    }

    pub(in crate::streams::replay) fn archive_gap(
        &mut self,
        after: Position,
        until: EventId,
        lost: Option<LostRange>,
        age: Duration,
    ) {
        let kind = match lost {
            _ if after > until.into() => EntryKind::Diverged,
            None if after.is_unset() => EntryKind::Missing,
            _ => EntryKind::Gap(lost),
        };
        self.to_archive.push((ArchiveEntry::new(until.origin, until.into(), kind, Age::uptime(age)), None));
    }

    /// Appends what the replay has brought, and lets it continue if the disk keeps up.
    pub(crate) fn fill_archive(&mut self, base: &mut Base, net: &mut Network) {
        self.append_to_archive(base, net);
        if self.archive.is_active() && !base.journal.is_disk_behind(&net.cx) {
            self.acknowledge_replay(&key(), Namespace::ARCHIVE.delivery(u64::MAX), base, net);
        }
    }

    pub(crate) fn append_to_archive(&mut self, base: &mut Base, net: &mut Network) {
        for (mut entry, event) in std::mem::take(&mut self.to_archive) {
            if entry.age == Age::default() && event.is_some() {
                entry.age.downtime = base.sources.delay_of((entry.source, Stream::Durable), entry.at);
            }
            let head = base.journal.archive().head(entry.source);
            if entry.kind == EntryKind::Diverged {
                entry.previous = head.at;
                entry.at = head.at;
            }
            if !head.has_diverged {
                self.archive.append(entry, event, base.journal, &mut net.cx);
            }
        }
    }

    /// The number of positions that all feeds track.
    pub(crate) fn count_feed_positions(&self) -> usize {
        self.replays.values().filter(|it| it.target.is_feed()).map(|it| it.sources.len()).sum()
    }
}
