//! A replay's fetches from its sources.

use super::source_read::{Barrier, Fetching, Opened};
use super::standby::answer_timeout;
use super::{Key, Progress, Replay, Replays};
use crate::context::{Context, Timer};
use crate::envelope::event_id;
use crate::envelope::{FeedGap, Request, Signal, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::{Base, FilteredFetch};
use crate::streams::fetch::Step;
use crate::streams::gaps::Cause;
use crate::streams::readers::{Cursor, has_filters};
use crate::{BrokerId, EventId, Position};
use std::time::Duration;

/// A feed reads this much further back than its starts, which another broker's clock has measured.
pub(super) const START_MARGIN: Duration = Duration::from_secs(60);

impl Replays {
    /// The progress that a pending fetch belongs to, and its source.
    pub(super) fn progress_of(&mut self, fetch_id: u64) -> Option<(BrokerId, &mut Progress)> {
        let (key, source) = self.fetches.get(&fetch_id)?;
        Some((*source, self.replays.get_mut(key)?.sources.get_mut(source)?))
    }

    /// Reports a leaf broker that does not answer its barrier, and continues with the events that its proxy has.
    fn expire_barrier(&mut self, key: &Key, source: BrokerId, base: &Base, net: &mut Network) {
        if self.has_barrier_expired(key, source, net)
            && let Some(replay) = self.replays.get_mut(key)
        {
            replay.sources.entry(source).and_modify(|progress| progress.read.barrier = Barrier::Done);
            self.overdue.insert(source);
            self.report_unreachable(key, source, Cause::Absence, base, net);
        }
    }

    /// A roll call waits for its answer, however long a congested uplink takes.
    fn has_barrier_expired(&self, key: &Key, source: BrokerId, net: &Network) -> bool {
        let timeout = answer_timeout(source, self.overdue.contains(&source), net);
        let progress =
            self.replays.get(key).filter(|it| !it.target.is_roll_call()).and_then(|it| it.sources.get(&source));
        progress.is_some_and(|it| matches!(it.read.barrier, Barrier::Sent(at) if net.cx.now.since(at) >= timeout))
    }

    pub(super) fn close_fetch(&mut self, fetch_id: u64, cx: &mut Context) -> Option<(Key, BrokerId)> {
        cx.timers.set(Timer::RetryReplay(fetch_id), None);
        let (key, source) = self.fetches.remove(&fetch_id)?;
        let progress = self.replays.get_mut(&key)?.sources.get_mut(&source)?;
        progress.read.fetching = Fetching::Idle;
        Some((key, source))
    }

    /// Adds a newly discovered source to all replays.
    pub(crate) fn add_replay_source(&mut self, source: BrokerId, base: &mut Base, net: &mut Network) {
        for key in self.askers_of(source) {
            self.add_source(&key, source, base, net);
        }
        self.fetch_for_replays(source, base, net);
    }

    pub(super) fn add_source(&mut self, key: &Key, source: BrokerId, base: &Base, net: &Network) {
        if self.needs_source(key, source, base, net)
            && let Some(replay) = self.replays.get_mut(key)
        {
            replay.sources.entry(source).or_insert(Progress::by_time());
        }
    }

    /// Lets all replays fetch from a source that may have become available.
    pub(crate) fn fetch_for_replays(&mut self, source: BrokerId, base: &mut Base, net: &mut Network) {
        for key in &self.askers_of(source) {
            self.fetch_for_replay(key, source, base, net);
        }
    }

    /// Fetches from all available sources, and checks whether the replay has caught up.
    pub(super) fn resume_replay(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        self.scan_archive(key, base, net);
        let sources = self.replays.get(key).map(|replay| replay.sources.keys().copied().collect());
        let sources: Vec<BrokerId> = sources.unwrap_or_default();
        for source in sources {
            self.fetch_for_replay(key, source, base, net);
        }
        self.check_caught_up(key, base, net);
    }

    pub(super) fn fetch_for_replay(&mut self, key: &Key, source: BrokerId, base: &mut Base, net: &mut Network) {
        let may_fetch = match self.stream {
            Stream::Reliable => self.pass_ended_runs(key, source, base, net),
            Stream::Durable => self.pass_head(key, source, base, net),
        };
        if !may_fetch {
            return;
        }
        let origin = (source, self.stream);
        let proxy = base.readers.proxy_or_source(origin);
        let can_fetch = self.can_reach(source, base, net)
            && !base.readers.cursors().get(&origin).is_some_and(Cursor::awaits_verdict)
            && has_filters(proxy, self.stream, net);
        let Some(replay) = self.replays.get_mut(key).filter(|replay| can_fetch && replay.can_read()) else {
            return;
        };
        let window = replay.window_length(&net.cx);
        let filter = replay.filter.clone();
        let needs_barrier = proxy != source && replay.needs_barriers();
        let idle = |it: &&mut Progress| !it.is_live && matches!(it.read.fetching, Fetching::Idle);
        let Some(progress) = replay.sources.get_mut(&source).filter(idle) else { return };
        let number = base.readers.next_fetch_number();
        let Opened { number, after, margin, timeout } =
            progress.read.open(origin, proxy, number, progress.offset, needs_barrier, net);
        self.fetches.insert(number, (key.clone(), source));
        net.cx.timers.set(Timer::RetryReplay(number), Some(net.cx.now + timeout));
        // Events that the margin adds are skipped here, or by the leaf of a feed.
        let since = if source == net.cx.identity.id { window } else { window + margin };
        let start = replay.starts.earliest(|filter| !base.sources.cannot_match(origin, filter, net));
        let since = since.min(start + net.cx.longest_since(replay.created) + margin + START_MARGIN);
        if proxy != source && replay.target.has_subscribers() {
            self.fetching_from_leaves.insert(source, key, &self.replays, net.cx.now);
        }
        base.send_fetch(self, FilteredFetch { origin, number, after, since, filter }, net);
    }

    /// Handles the timeout of a fetch. It is repeated only if its response cannot be on its way.
    pub(crate) fn on_replay_due(&mut self, fetch_id: u64, base: &mut Base, net: &mut Network) {
        let Some((source, progress)) = self.progress_of(fetch_id) else { return };
        let fetching = progress.read.fetching;
        let (origin, request) = ((source, self.stream), Request::Replay(net.cx.own_position(fetch_id)));
        let proxy = base.readers.proxy_or_source(origin);
        let is_local = proxy == net.cx.identity.id;
        let can_query = is_local || base.pacer.is_paced(proxy) && self.can_reach(source, base, net);
        let step = match fetching {
            Fetching::Open(fetch) => fetch.on_timeout(proxy, can_query, net),
            Fetching::Idle | Fetching::Resting(_) => Step::Repeat,
        };
        if let Step::Wait(until) = step {
            return net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(until));
        }
        let has_ended = is_local && !base.is_responding_to(self, origin, request, net);
        let has_expired = self.has_barrier_expired(&self.fetches[&fetch_id].0, source, net);
        let Some((_, progress)) = self.progress_of(fetch_id) else { return };
        if step == Step::Repeat || has_ended || has_expired {
            return self.repeat_fetch(fetch_id, base, net);
        }
        let retry = net.retry_delay(proxy, progress.read.retry.advance());
        net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(net.cx.now + retry));
        base.pacer.send_signal(proxy, origin, Signal::Query(request), net);
    }

    /// Handles the source's answer that no further message belongs to a fetch.
    pub(crate) fn on_replay_fetch_ended(&mut self, id: Position, base: &mut Base, net: &mut Network) {
        let is_open = self.progress_of(id.number).is_some_and(|(_, progress)| progress.read.fetching.is_open());
        if is_open && id.incarnation == net.cx.identity.incarnation {
            self.repeat_fetch(id.number, base, net);
        }
    }

    /// Replaces a fetch with one that continues after the position reached.
    pub(super) fn repeat_fetch(&mut self, fetch_id: u64, base: &mut Base, net: &mut Network) {
        let is_open = self.progress_of(fetch_id).is_some_and(|(_, progress)| progress.read.fetching.is_open());
        if let Some((key, source)) = self.close_fetch(fetch_id, &mut net.cx) {
            let origin = (source, self.stream);
            if is_open {
                base.readers.cancel_fetch(origin, fetch_id, base.sources, base.pacer, net);
            }
            if base.readers.proxy_or_source(origin) != source {
                // A former proxy reports its end only to a reader of the stream.
                base.readers.confirm_proxy(origin, base.pacer, base.journal, net);
            }
            self.expire_barrier(&key, source, base, net);
            self.fetch_for_replay(&key, source, base, net);
            self.check_caught_up(&key, base, net);
        }
    }

    /// Makes the live replays of a source fetch from it again, because this broker's cursor has crossed a gap. The
    /// source then reports to each replay what it lacks.
    pub(crate) fn resume_live_replays(&mut self, source: BrokerId, read: Position, base: &mut Base, net: &mut Network) {
        let until = base.readers.cursors().get(&(source, self.stream)).map_or(read, Cursor::offset);
        let mut ahead = Vec::new();
        for (key, replay) in self.replays.iter().filter(|_| until < read) {
            let progress = replay.sources.get(&source).filter(|it| it.is_live && it.passed == read);
            ahead.extend(progress.filter(|it| it.offset < read).map(|it| (key.clone(), it.offset)));
        }
        // The source has gone back to a lower position, and these replays already follow its new log. It cannot tell
        // them of the loss, because it knows their positions.
        for (key, offset) in ahead {
            let gap = FeedGap { after: read, until: event_id(source, until), age: Duration::ZERO, lost: None };
            self.report_gap(&key, gap, base.journal, net);
            self.send_position(&key, event_id(source, offset.max(until)));
        }
        self.suspend_live_replays(source, read);
        self.fetch_for_replays(source, base, net);
    }

    /// Makes the live replays fetch again if they are before a cursor's first position. The cursor has started by time,
    /// so it may have skipped old events that a leaf uploaded after their last response.
    pub(crate) fn refetch_before(&mut self, first: EventId, base: &mut Base, net: &mut Network) {
        for key in self.askers_of(first.origin) {
            // A reliable run can end before a fetch, so its feeds stay live if they want nothing older.
            let may_lack = |it: &&mut Replay| self.stream == Stream::Durable || !it.is_within_reach_of_cursor(&net.cx);
            let replay = self.replays.get_mut(&key).filter(may_lack);
            let progress = replay.and_then(|replay| replay.sources.get_mut(&first.origin));
            if let Some(progress) = progress.filter(|it| it.is_live && it.offset < first.into()) {
                progress.is_live = false;
                self.fetch_for_replay(&key, first.origin, base, net);
            }
        }
    }

    /// Makes the replays read this broker's own log again after `head`, where it has recorded a loss.
    pub(crate) fn refetch_own_replays(&mut self, head: Position, base: &mut Base, net: &mut Network) {
        self.suspend_live_replays(net.cx.identity.id, head);
        self.add_replay_source(net.cx.identity.id, base, net);
    }

    /// Makes the replays that are ahead of this broker's position `read` fetch from a restarted source again. The
    /// source may have lost the events in between, and it validates only the positions in fetches. Pending fetches are
    /// replaced if the source `was_known` in an earlier incarnation, whose responses may still arrive.
    pub(crate) fn revalidate_replays(
        &mut self,
        source: BrokerId,
        read: Position,
        was_known: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        for key in self.askers_of(source) {
            let replay = self.replays.get_mut(&key);
            let Some(progress) = replay.and_then(|replay| replay.sources.get_mut(&source)) else { continue };
            progress.is_live &= progress.offset <= read;
            progress.last_gap = None;
            if let Some(fetch_id) = progress.read.fetching.number().filter(|_| was_known) {
                self.close_fetch(fetch_id, &mut net.cx);
            }
            self.fetch_for_replay(&key, source, base, net);
        }
    }
}
