//! Replays that read the [archive](crate::streams::archive) instead of asking each leaf.
//!
//! 1. A replay [scans](scan) the archive from its bookmark or from its start in time, and then gets each new entry.
//! 2. At the end of the archive, it has passed every head. It fetches from a direct source after that head.
//! 3. It keeps a position only for the sources that have delivered to it. That position drops the duplicates between
//!    the archive and a fetch, and between two hubs.
//! 4. A replay of the past also asks the covered sources once, for the events that they have not sent yet.
//! 5. If the archive has lost entries after a [bookmark](bookmarks), the replay gets one gap. A replay without a
//!    bookmark **detaches** the sources concerned, and fetches from each until it has reached the archive. Every
//!    replay does that for a range that the archive has never had.

mod archiver;
mod bookmarks;
mod scan;
mod search;

use super::{Key, Progress, Replay, Replays, Target};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::event_id;
use crate::envelope::{ArchiveEntry, EntryKind, FeedGap, LostRange, PositionKind, Stream, is_same_run};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::archive::{Archive, Item};
use crate::streams::base::Base;
use crate::streams::shared::gap_of;
use crate::{BrokerId, Gap, Position};
use std::collections::{BTreeMap, BTreeSet};

/// A position in the archive of each hub.
pub(super) type Bookmark = BTreeMap<BrokerId, Position>;

/// The progress of a replay in the archive.
#[derive(Debug, Default)]
pub(super) struct Reading {
    phase: Phase,
    /// The position up to which it has scanned. `None` while it still has to find its start in time.
    at: Option<Position>,
    /// The bookmark of the request, and the one that the receiver has now.
    given: Bookmark,
    sent: Bookmark,
    /// Whether only a bookmark tells how far the receiver has read.
    relies_on_bookmark: bool,
    pub(super) detached: BTreeMap<BrokerId, Detachment>,
    /// Whether it asks the covered sources too.
    pub(super) asks_all: bool,
    /// The sources of which the receiver names positions.
    pub(super) named: BTreeSet<BrokerId>,
    unmarked: Option<bookmarks::Unmarked>,
    search: search::Search,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    /// It has to scan, as soon as its window has room.
    Behind,
    /// It waits for the read with this number.
    Reading(u64),
    Live,
}

/// The reason for which a replay fetches from a covered source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detachment {
    /// The archive lacks some of its events.
    Incomplete,
    /// The source had deleted some of its events before they could be archived.
    Deleted,
    /// Its proxy has events that the archive is about to store. Either can bring them.
    Shortcut,
    /// The replay has skipped archived events that the source was to bring, so its absence is no loss either.
    Skipped,
}

/// The events that the archive lacks according to an entry.
fn gap_in(ArchiveEntry { source, previous, at, kind, .. }: ArchiveEntry) -> Option<Gap> {
    match kind {
        EntryKind::Gap(lost) => Some(gap_of(source, [previous, at], lost)),
        EntryKind::Missing => Some(gap_of(source, [previous, at], None)),
        EntryKind::Unreachable => Some(Gap::unreachable(event_id(source, at))),
        EntryKind::Diverged if previous < at => Some(gap_of(source, [previous, at], None)),
        EntryKind::Step | EntryKind::Diverged => None,
    }
}

impl Archive {
    /// Whether events of a covered source have passed this broker, and are not stored yet.
    fn is_behind_cursor(&self, source: BrokerId, base: &Base) -> bool {
        let cursor = base.readers.cursors().get(&(source, Stream::Durable));
        self.covers(source) && cursor.is_some_and(|it| self.stored_head(source, base.journal) < it.offset())
    }
}

impl Reading {
    /// Detaches a source of which the archive lacks events, and returns whether it was attached.
    fn detach(&mut self, source: BrokerId) -> bool {
        self.detached.get(&source) != Some(&Detachment::Skipped)
            && self.detached.insert(source, Detachment::Incomplete).is_none_or(|it| it == Detachment::Shortcut)
    }
}

impl Replay {
    /// Whether the replay gets a source's events from that source.
    pub(super) fn asks(&self, source: BrokerId, archive: &Archive) -> bool {
        match (self.target, &self.reading) {
            (Target::Archive, _) => self.sources.contains_key(&source),
            (Target::RollCall(Some(leaf)), _) => source == leaf,
            (_, None) => true,
            (_, Some(it)) => it.asks_all || !archive.covers(source) || it.detached.contains_key(&source),
        }
    }

    /// Whether the bookmark of the request may have replaced the receiver's position in a source. Downtime then does not
    /// count towards the time window, or a clock that was set forward would hide the events after that position.
    pub(super) fn has_bookmark_for(&self, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
        let given =
            self.reading.as_ref().filter(|it| it.relies_on_bookmark).and_then(|it| it.given.get(&cx.identity.id));
        given.zip(journal.archive().heads.get(&source)).is_some_and(|(given, head)| head.first <= *given)
    }

    /// Whether the replay has yet to reach the end of the archive.
    pub(super) fn is_scanning(&self) -> bool {
        self.reading.as_ref().is_some_and(|it| it.phase != Phase::Live)
    }
}

impl Replays {
    /// The state of a new replay, if there is an archive to read. A bookmark stays valid after the archive is turned off.
    pub(super) fn begin_reading(&self, given: Bookmark, net: &Network) -> Option<Reading> {
        let is_useful = self.archive.is_active() || given.contains_key(&net.cx.identity.id);
        is_useful.then(|| Reading { sent: given.clone(), given, ..Reading::default() })
    }

    /// The replays that may ask a source.
    pub(super) fn askers_of(&self, source: BrokerId) -> Vec<Key> {
        let asks = |key: &&Key| self.replays.get(*key).is_some_and(|it| it.asks(source, &self.archive));
        match self.archive.covers(source) {
            true => self.askers.iter().filter(asks).cloned().collect(),
            false => self.replays.keys().filter(asks).cloned().collect(),
        }
    }

    pub(super) fn update_askers(&mut self, key: &Key) {
        let asks_any = |it: &Reading| it.asks_all || !it.detached.is_empty();
        match self.replays.get(key).is_some_and(|replay| replay.reading.as_deref().is_none_or(asks_any)) {
            true => self.askers.insert(key.clone()),
            false => self.askers.remove(key),
        };
    }

    /// Moves a replay to the head of a source that it is about to ask. Returns false if it must not fetch now.
    pub(super) fn pass_head(&mut self, key: &Key, source: BrokerId, base: &Base, net: &Network) -> bool {
        let Some(replay) = self.replays.get_mut(key).filter(|it| it.asks(source, &self.archive)) else { return false };
        let (head, window) = (base.journal.archive().head(source), replay.window_length(&net.cx));
        let Some(progress) = replay.sources.get_mut(&source) else { return false };
        if replay.target == Target::Archive {
            progress.offset = progress.offset.max(head.at);
            return self.archive.is_settled() || base.sources.has_whole_stream((source, Stream::Durable));
        }
        let Some(reading) = replay.reading.as_ref().filter(|it| !it.detached.contains_key(&source)) else {
            return true;
        };
        if reading.phase != Phase::Live {
            return source == net.cx.identity.id || net.router.topology().link_state(source).is_some();
        }
        let (at, is_covered) = (self.archive.stored_head(source, base.journal), self.archive.covers(source));
        // An archive learns of a restore late, or never if it is turned off.
        let is_abandoned = base.readers.is_above_offer(source, at)
            || is_same_run(at, progress.abandoned)
            || !is_same_run(at, progress.offset)
                && replay.trails.get(&source).is_some_and(|trail| trail.positions().any(|end| is_same_run(at, end)));
        let has_diverged = self.archive.has_diverged(source, base.journal);
        let applies = match progress.offset.is_unset() {
            false => !has_diverged && !is_abandoned,
            true if has_diverged => reading.relies_on_bookmark,
            true => is_covered || reading.relies_on_bookmark || net.cx.uptime().since(head.stored) <= window,
        };
        if applies && progress.offset < at {
            progress.offset = at;
            if !is_covered {
                self.send_position(key, event_id(source, at));
            }
        }
        true
    }

    /// Lets the archive serve a source again, if a replay's fetches have reached its head.
    pub(super) fn reattach(&mut self, key: &Key, source: BrokerId, base: &Base) {
        let Some(Replay { reading: Some(reading), sources, .. }) = self.replays.get_mut(key) else { return };
        let has_head = |it: &Progress| {
            it.offset >= self.archive.stored_head(source, base.journal)
                || self.archive.has_diverged(source, base.journal)
        };
        if sources.get(&source).is_some_and(has_head) && reading.detached.remove(&source).is_some() {
            self.update_askers(key);
        }
    }

    /// Ends the shortcuts of a replay to the sources whose events the archive has stored.
    pub(super) fn end_shortcuts(&mut self, key: &Key, base: &Base) {
        let reading = self.replays.get_mut(key).and_then(|replay| replay.reading.as_mut());
        let Some(reading) = reading.filter(|it| it.phase == Phase::Live && !it.detached.is_empty()) else { return };
        reading
            .detached
            .retain(|source, it| *it != Detachment::Shortcut || self.archive.is_behind_cursor(*source, base));
        self.update_askers(key);
    }

    /// Passes a newly stored entry to the replays that have reached the end of the archive, and returns its source.
    pub(crate) fn on_archived(&mut self, base: &mut Base, net: &mut Network) -> Option<ArchiveEntry> {
        let item = self.archive.take_stored()?;
        let keys: Vec<Key> = match &item.event {
            Some(event) => self.index.matches(event),
            None if item.entry.kind == EntryKind::Step => Vec::new(),
            None => self.replays.keys().cloned().collect(),
        };
        for key in &keys {
            let Some(replay) = self.replays.get_mut(key) else { continue };
            let has_room = replay.can_receive();
            let Some(reading) = &mut replay.reading else { continue };
            if reading.phase == Phase::Live {
                reading.at = Some(self.archive.last());
                match has_room {
                    true => self.visit(key, &item, base, net),
                    false => reading.phase = Phase::Behind,
                }
            }
        }
        let entry = item.entry;
        self.archive.commit(item, base.journal);
        bookmarks::schedule(&mut net.cx);
        Some(entry)
    }

    /// Delivers the event or the gap of an entry, unless the replay does not want it or has passed it.
    fn visit(&mut self, key: &Key, item: &Item, base: &mut Base, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let (ArchiveEntry { source, previous, at, kind, via, .. }, index) = (item.entry, base.journal.archive());
        let is_wanted = item.event.as_ref().map_or(kind != EntryKind::Step, |event| replay.accepts(event));
        if !is_wanted || replay.target.leaf().is_some_and(|(leaf, _)| leaf == source) {
            return;
        }
        let detachment = replay.reading.as_ref().and_then(|it| it.detached.get(&source).copied());
        let detachment = detachment.filter(|it| *it != Detachment::Shortcut);
        let is_detached = detachment.is_some();
        if !is_detached && gap_in(item.entry).is_some_and(|gap| !replay.is_concerned(gap, base.journal, net)) {
            return;
        }
        let (age, is_feed) = (item.age(base.journal, &net.cx), replay.target.is_feed());
        // No wall clock decides what durable subscriptions get.
        let ignores_clocks = is_feed || replay.has_bookmark_for(source, base.journal, &net.cx);
        let counted = if item.event.is_some() { replay.options.counted(age) } else { age.total() };
        let is_old = if ignores_clocks { age.running } else { counted } > replay.window_length(&net.cx);
        let is_new =
            replay.options.subscribed_for.is_some_and(|it| age.running <= it + net.cx.longest_since(replay.created));
        let Some(reading) = &mut replay.reading else { return };
        let mut progress = replay.sources.get(&source).copied().unwrap_or(Progress::by_time());
        let head = index.head(source).at;
        if head < progress.offset && base.readers.is_above_offer(source, progress.offset) {
            // The archive has never had the replay's run, which a restore has abandoned. The source leads it back.
            if self.archive.covers(source) && reading.detach(source) {
                replay.sources.insert(source, Progress { is_live: false, ..progress });
                self.update_askers(key);
                self.check_replay_soon(key, &mut net.cx);
            }
            return;
        }
        let is_read = via.and_then(|via| Some(index.is_read_elsewhere(item.at, via, *reading.given.get(&via.0)?)));
        let is_ordered = !self.archive.has_diverged(source, base.journal)
            || reading.relies_on_bookmark && progress.offset.is_unset()
            || base.journal.is_retired(source);
        let is_news = match kind {
            EntryKind::Step | EntryKind::Gap(_) | EntryKind::Missing => {
                progress.offset < at
                    && !(progress.offset.incarnation < at.incarnation && is_same_run(at, progress.abandoned))
            }
            EntryKind::Unreachable => {
                // A replay that asks all sources notices an absence by itself, but does not expect a retired source.
                let resumes_across_retirement = reading.relies_on_bookmark && base.journal.is_retired(source);
                // One that has read beyond the head, at the source or at another hub, lacks the rest of that source too.
                let lacks_rest = base.readers.is_source_retired(source, base.journal, &net.cx)
                    && !base
                        .journal
                        .goodbye_of(source)
                        .is_some_and(|it| it.is_reached(Stream::Durable, progress.offset));
                (progress.offset <= at || lacks_rest)
                    && (!reading.asks_all || resumes_across_retirement)
                    && self.archive.covers(source)
                    && index.head(source).last == item.at
            }
            EntryKind::Diverged => previous < at && progress.offset < at,
        };
        if !is_news || is_read == Some(true) || is_old && progress.is_before_window {
            return;
        } else if !is_ordered {
            // The source brings this entry instead. Until then, a bookmark would claim that the replay has passed it.
            if !progress.is_live && reading.detach(source) {
                self.update_askers(key);
            }
            return;
        }
        // A replay that has read into a deleted range may have all its events.
        if matches!(kind, EntryKind::Missing | EntryKind::Diverged)
            || kind == EntryKind::Gap(None) && previous < progress.offset
        {
            if reading.detach(source) {
                // A lower position may be one in the log that has replaced the archived one.
                if kind != EntryKind::Diverged || progress.offset.is_unset() {
                    progress.offset = progress.offset.max(previous);
                }
                if via.is_none() && kind != EntryKind::Diverged {
                    reading.detached.insert(source, Detachment::Deleted);
                }
            }
            replay.sources.insert(source, Progress { is_live: false, ..progress });
            self.update_askers(key);
            return self.check_replay_soon(key, &mut net.cx);
        }
        // A client gets what the archive has left of an absent source, and a feed waits for all of it. A subscription
        // waits if the hole may have events that were published after it began.
        let has_hole = is_detached && progress.offset < previous;
        let awaits_hole = has_hole
            && (detachment == Some(Detachment::Skipped) || detachment == Some(Detachment::Incomplete) && is_new);
        let is_awaited = if is_feed || awaits_hole {
            !base.journal.is_retired(source)
        } else {
            base.readers.is_reachable(source, base.sources, net)
        };
        if has_hole && (is_awaited || kind == EntryKind::Unreachable) || is_detached && is_awaited && !is_feed {
            if item.event.is_some() {
                reading.detached.insert(source, Detachment::Skipped);
            }
            return;
        }
        if is_detached {
            reading.detached.remove(&source);
        }
        self.mark_before(key, source, base, net);
        if has_hole {
            // A subscription from the start ignores a source's retention, but this source may still have the events.
            let may_remain = detachment == Some(Detachment::Incomplete) && !base.journal.is_retired(source);
            let lost = may_remain.then_some(LostRange { after: progress.offset, until: previous });
            let gap = FeedGap { after: progress.offset, until: event_id(source, previous), age: age.running, lost };
            self.report_gap(key, gap, base.journal, net);
        }
        let at = at.max(progress.offset);
        let (before, id) = (progress.offset.max(previous), event_id(source, at));
        (progress.offset, progress.is_before_window) = (at, false);
        progress.is_reported &= kind == EntryKind::Unreachable;
        if let Some(replay) = self.replays.get_mut(key) {
            replay.sources.insert(source, progress);
        }
        match (kind, &item.event) {
            (EntryKind::Gap(lost), _) => {
                self.report_gap(key, FeedGap { after: before, until: id, age: age.running, lost }, base.journal, net)
            }
            (EntryKind::Unreachable, _) => {
                self.send_position(key, id);
                self.report_unreachable(key, source, base.readers.cause_of_absence(source), base, net);
            }
            (_, Some(event)) if !is_expired(event, age.total()) => self.deliver(key, id, event, true, age, net),
            _ => {}
        }
        if is_detached {
            self.update_askers(key);
        }
    }
}
