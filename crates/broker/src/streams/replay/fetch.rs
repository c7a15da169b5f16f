//! A replay's fetches from its sources, and the handling of their responses.

use super::standby::answer_timeout;
use super::{Barrier, Fetching, Key, Progress, Replays, Target};
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::event_id;
use crate::envelope::{
    Age, FeedGap, FeedItem, FetchResponse, FetchStatus, PositionKind, Request, Signal, Stream, barrier,
    with_response_limit,
};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::base::{Base, Fetcher, FilteredFetch};
use crate::streams::fetch::{Fetch, MAX_RESPONSE_SIZE, Step};
use crate::streams::gaps::Cause;
use crate::streams::readers::Cursor;
use crate::streams::shared::gap_of;
use crate::streams::signals::{Margin, transit_margin};
use crate::{BrokerId, EventId, Position};
use enroute_filter::Event;
use std::time::Duration;

const MAX_MEASURED_MARGIN: Duration = Duration::from_secs(30);
/// A feed reads this much further back than its starts, which another broker's clock has measured.
pub(super) const START_MARGIN: Duration = Duration::from_secs(60);
/// A source gets credit only while fewer deliveries than this are unacknowledged. Credit lets it exceed the window.
const MAX_BACKLOG_FOR_CREDIT: usize = 1_000;

impl Replays {
    /// The progress that a pending fetch belongs to, and its source.
    fn progress_of(&mut self, fetch_id: u64) -> Option<(BrokerId, &mut Progress)> {
        let (key, source) = self.fetches.get(&fetch_id)?;
        Some((*source, self.replays.get_mut(key)?.sources.get_mut(source)?))
    }

    /// Reports a leaf broker that does not answer its barrier, and continues with the events that its proxy has.
    fn expire_barrier(&mut self, key: &Key, source: BrokerId, journal: &Journal, net: &mut Network) {
        if self.has_barrier_expired(key, source, net)
            && let Some(replay) = self.replays.get_mut(key)
        {
            replay.sources.entry(source).and_modify(|progress| progress.barrier = Barrier::Done);
            self.overdue.insert(source);
            self.report_unreachable(key, source, Cause::Absence, journal, net);
        }
    }

    /// A roll call waits for its answer, however long a congested uplink takes.
    fn has_barrier_expired(&self, key: &Key, source: BrokerId, net: &Network) -> bool {
        let timeout = answer_timeout(source, self.overdue.contains(&source), net);
        let progress =
            self.replays.get(key).filter(|it| !it.target.is_roll_call()).and_then(|it| it.sources.get(&source));
        progress.is_some_and(|it| matches!(it.barrier, Barrier::Sent(at) if net.cx.now.since(at) >= timeout))
    }

    pub(super) fn close_fetch(&mut self, fetch_id: u64, cx: &mut Context) -> Option<(Key, BrokerId)> {
        cx.timers.set(Timer::RetryReplay(fetch_id), None);
        let (key, source) = self.fetches.remove(&fetch_id)?;
        let progress = self.replays.get_mut(&key)?.sources.get_mut(&source)?;
        progress.fetching = Fetching::Idle;
        Some((key, source))
    }
}

impl Replays {
    /// Adds a newly discovered source of durable events to all replays.
    pub(crate) fn add_replay_source(&mut self, source: BrokerId, base: &mut Base, net: &mut Network) {
        for key in self.askers_of(source) {
            if let Some(replay) =
                self.replays.get_mut(&key).filter(|it| it.target.leaf().is_none_or(|(leaf, _)| leaf != source))
            {
                replay.sources.entry(source).or_insert(Progress::by_time());
            }
        }
        self.fetch_for_replays(source, base, net);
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
        if !self.pass_head(key, source, base, net) {
            return;
        }
        let origin = (source, Stream::Durable);
        let proxy = base.readers.proxy_or_source(origin);
        let can_fetch = base.readers.is_reachable(source, base.sources, net)
            && !base.readers.cursors().get(&origin).is_some_and(Cursor::awaits_verdict)
            && net.interest.can_fetch_from(proxy, &net.router, &net.cx);
        let Some(replay) = self.replays.get_mut(key).filter(|replay| can_fetch && replay.can_read()) else {
            return;
        };
        let window = replay.window_length(net.cx.now);
        let filter = replay.filter.clone();
        let needs_barrier = proxy != source && replay.needs_barriers();
        let idle = |it: &&mut Progress| !it.is_live && matches!(it.fetching, Fetching::Idle);
        let Some(progress) = replay.sources.get_mut(&source).filter(idle) else { return };
        let mut number = base.readers.next_fetch_number();
        let portion = net.cx.reader_memory.portion() as u64;
        if proxy != net.cx.identity.id && portion < MAX_RESPONSE_SIZE {
            number = with_response_limit(number, portion);
        }
        (progress.fetching, progress.downtime) = (Fetching::Open(Fetch::with_filter(number)), Duration::ZERO);
        progress.active_at = net.cx.now;
        self.fetches.insert(number, (key.clone(), source));
        let retry = net.retry_delay(proxy, progress.retry.advance());
        let margin = transit_margin(progress.margin.length, source, net);
        progress.margin = Margin { sent_at: net.cx.now, length: margin };
        progress.barrier = match progress.barrier {
            _ if !needs_barrier => Barrier::Done,
            Barrier::NotSent => Barrier::Sent(net.cx.now),
            unchanged => unchanged,
        };
        let after = if progress.barrier == Barrier::Done { progress.offset } else { barrier(number) };

        net.cx.timers.set(Timer::RetryReplay(number), Some(net.cx.now + retry));
        // Events that the margin adds are skipped here, or by the leaf of a feed.
        let since = if source == net.cx.identity.id { window } else { window + margin };
        let start = replay.starts.earliest(|filter| !base.sources.cannot_match(origin, filter, net));
        let since = since.min(start + net.cx.now.since(replay.created) + margin + START_MARGIN);
        if proxy != source && replay.target.has_subscribers() {
            self.fetching_from_leaves.insert(source, key, &self.replays, net.cx.now);
        }
        base.send_fetch(self, FilteredFetch { origin, number, after, since, filter }, net);
    }

    /// Handles the timeout of a fetch. It is repeated only if its response cannot be on its way.
    pub(crate) fn on_replay_due(&mut self, fetch_id: u64, base: &mut Base, net: &mut Network) {
        let Some((source, &mut Progress { fetching, .. })) = self.progress_of(fetch_id) else { return };
        let (origin, request) = ((source, Stream::Durable), Request::Replay(net.cx.own_position(fetch_id)));
        let proxy = base.readers.proxy_or_source(origin);
        let is_local = proxy == net.cx.identity.id;
        let can_query = is_local || base.pacer.is_paced(proxy) && base.readers.is_reachable(source, base.sources, net);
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
        let retry = net.retry_delay(proxy, progress.retry.advance());
        net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(net.cx.now + retry));
        base.pacer.send_signal(proxy, origin, Signal::Query(request), net);
    }

    /// Handles the source's answer that no further message belongs to a fetch.
    pub(crate) fn on_replay_fetch_ended(&mut self, id: Position, base: &mut Base, net: &mut Network) {
        let is_open = self.progress_of(id.number).is_some_and(|(_, progress)| progress.fetching.is_open());
        if is_open && id.incarnation == net.cx.identity.incarnation {
            self.repeat_fetch(id.number, base, net);
        }
    }

    /// Replaces a fetch with one that continues after the position reached.
    fn repeat_fetch(&mut self, fetch_id: u64, base: &mut Base, net: &mut Network) {
        let is_open = self.progress_of(fetch_id).is_some_and(|(_, progress)| progress.fetching.is_open());
        if let Some((key, source)) = self.close_fetch(fetch_id, &mut net.cx) {
            let origin = (source, Stream::Durable);
            if is_open {
                base.readers.cancel_fetch(origin, fetch_id, base.sources, base.pacer, net);
            }
            if base.readers.proxy_or_source(origin) != source {
                // A former proxy reports its end only to a reader of the stream.
                base.readers.confirm_proxy(origin, base.pacer, base.journal, net);
            }
            self.expire_barrier(&key, source, base.journal, net);
            self.fetch_for_replay(&key, source, base, net);
            self.check_caught_up(&key, base, net);
        }
    }

    /// Handles one message of a response to a replay's fetch.
    fn on_replay_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network) {
        let Position { incarnation, number } = part.fetch_id;
        let Some((key, source)) = self.fetches.get(&number).filter(|_| incarnation == net.cx.identity.incarnation)
        else {
            return;
        };
        let (key, source) = (key.clone(), *source);
        let Some(replay) = self.replays.get_mut(&key) else { return };
        // A source's clock may overstate its downtime. The limit bounds the older events that a true downtime adds.
        let may_follow_request = replay.options.doubts_downtime
            && (part.age..=net.cx.config.stream_age).contains(&net.cx.now.since(replay.created));
        // No wall clock decides what durable subscriptions get.
        let window = if replay.target.is_feed() { Duration::MAX } else { replay.window_length(net.cx.now) };
        // A bookmark stands for the position of a covered source, unless the leaf waits to hear of that source.
        let is_implied =
            replay.reading.as_ref().is_some_and(|it| self.archive.covers(source) && !it.named.contains(&source))
                && replay.sources.get(&source).is_some_and(|it| !it.is_reported);
        let is_relay = matches!(replay.target, Target::Relay(..)) && !is_implied;
        let keeps_up = replay.can_read() && replay.window.len() < MAX_BACKLOG_FOR_CREDIT;
        let is_brief = replay.target.is_brief();
        let is_dispensable = part.status == FetchStatus::CaughtUp
            && matches!(replay.target, Target::Feed(..))
            && base.sources.cannot_match((source, Stream::Durable), &replay.filter, net);
        let has_bookmark = replay.has_bookmark_for(source, base.journal, &net.cx);
        let has_margin = replay.target.has_subscribers() && source != net.cx.identity.id;
        let Some(progress) = replay.sources.get_mut(&source) else { return };
        progress.active_at = net.cx.now;
        if progress.barrier != Barrier::Done {
            self.overdue.remove(&source);
            if matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp) {
                (progress.barrier, progress.retry) = (Barrier::Done, Backoff::INITIAL);
                // The barrier has measured the round trip to the leaf, which only its proxy knows otherwise.
                progress.margin.length = (2 * net.cx.now.since(progress.margin.sent_at)).min(MAX_MEASURED_MARGIN);
                self.close_fetch(number, &mut net.cx);
                self.fetch_for_replay(&key, source, base, net);
            } else {
                progress.barrier = Barrier::Sent(net.cx.now);
            }
            return;
        }
        let Fetching::Open(fetch) = &mut progress.fetching else { return };
        let begins_by_time = has_margin && progress.offset.is_unset() && fetch.heard_at().is_none();
        if let Some(waited) = progress.margin.exceeded_by(net.cx.now).filter(|_| begins_by_time) {
            // The fetch may have arrived so late that the response begins after the start of the window.
            progress.margin.length = 2 * waited;
            return self.repeat_fetch(number, base, net);
        }
        fetch.note(&part, net.cx.now);
        let credit = if keeps_up { fetch.take_credit(part.fetch_id) } else { None };
        if let Some(downtime) = part.downtime() {
            progress.downtime = downtime;
            return;
        }
        let before = progress.offset;
        if part.previous > before {
            return self.repeat_fetch(number, base, net);
        }
        if part.follows(before) {
            (progress.offset, progress.retry) = (part.at, Backoff::INITIAL);
            if part.at < before {
                progress.abandoned = before;
            }
            let (id, age) = (event_id(source, part.at), Age { running: part.age, downtime: progress.downtime });
            let counted = if part.event.is_empty() { age.total() } else { replay.options.counted(age) };
            let counted = if has_bookmark { age.running } else { counted };
            let is_too_old = progress.is_before_window && counted > window && !may_follow_request;
            progress.is_before_window &= is_too_old || part.event.is_empty();
            let is_known_loss =
                part.lost.zip(progress.last_gap).is_some_and(|(lost, gap)| before < part.at && lost.repeats(gap));
            let mut delivered = None;
            if is_too_old {
                // The event or the loss precedes the window.
            } else if part.status == FetchStatus::Gap && !is_known_loss {
                progress.last_gap = Some(gap_of(source, [before, part.at], part.lost));
                self.report_gap(
                    &key,
                    FeedGap { after: before, until: id, age: part.age, lost: part.lost },
                    base.journal,
                    net,
                );
            } else if part.event.is_empty() {
                if !is_dispensable {
                    self.send_position(&key, id);
                }
            } else if let Ok(event) = Event::from_bytes(part.event, &net.cx.config.limits)
                && net.interest.is_authorized(
                    base.readers.proxy_or_source((source, Stream::Durable)),
                    &event,
                    &mut net.cx,
                )
                && self.replays.get(&key).is_some_and(|replay| replay.accepts(&event))
            {
                self.deliver(&key, id, &event, true, age, net);
                let is_counted = !base.readers.lags.is_late((source, Stream::Durable), net.cx.now);
                self.note_lag(&key, source, age.running, is_counted, net.cx.now);
                delivered = Some((event, age));
            }
            if part.status != FetchStatus::Gap && source != net.cx.identity.id {
                self.keep_read_ahead(&key, before, id, delivered, &mut net.cx);
            }
        }
        if is_dispensable && !(is_brief && before.is_unset()) {
            self.send_item(&key, FeedItem::Dispensable(event_id(source, part.at.max(before))));
        }
        if is_relay && part.status == FetchStatus::CaughtUp && part.at.is_set() {
            // The leaf has no other way to learn that a source without new events is reachable.
            self.send_position(&key, event_id(source, part.at.max(before)));
        }
        if matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp) {
            if let Some((_, progress)) = self.progress_of(number)
                && std::mem::take(&mut progress.needs_mark)
            {
                let id = event_id(source, progress.offset);
                self.send_position(&key, id);
            }
            self.on_replay_response_end(&key, source, number, part.status == FetchStatus::CaughtUp, base, net);
        } else if self.is_full(&key) {
            self.cut_fetch(number, base, net);
        } else if let Some(credit) = credit {
            let origin = (source, Stream::Durable);
            credit.grant(base.readers.proxy_or_source(origin), origin, base.pacer, net);
        }
    }

    /// Handles the end of a response. If the source has sent all that it had, it becomes live, unless this broker's
    /// cursor has moved further meanwhile. In that case the replay fetches again after a delay.
    fn on_replay_response_end(
        &mut self,
        key: &Key,
        source: BrokerId,
        fetch_id: u64,
        is_all: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        let cursor = base.readers.cursors().get(&(source, Stream::Durable));
        let read = cursor.map_or(Position::default(), Cursor::offset);
        let replay = self.replays.get_mut(key);
        if let Some(progress) = replay.and_then(|replay| replay.sources.get_mut(&source)) {
            progress.fetching = progress.fetching.number().map_or(Fetching::Idle, Fetching::Resting);
            // If the cursor has not moved since the previous response, the range up to it holds no event.
            let had_passed = std::mem::replace(&mut progress.passed, read);
            progress.is_live = is_all && (read <= progress.offset || read == had_passed);
            if is_all {
                (progress.is_before_window, progress.is_reported) = (false, false);
            }
            if progress.is_live {
                self.fetching_from_leaves.remove(source, key);
            } else if is_all {
                return net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(net.cx.now + progress.retry.delay()));
            }
            self.reattach(key, source, base);
            self.close_fetch(fetch_id, &mut net.cx);
            self.fetch_for_replay(key, source, base, net);
            self.check_caught_up(key, base, net);
        }
    }

    /// Makes the live replays of a source fetch from it again, because this broker's cursor has crossed a gap. The
    /// source then reports to each replay what it lacks.
    pub(crate) fn resume_live_replays(&mut self, source: BrokerId, read: Position, base: &mut Base, net: &mut Network) {
        let until = base.readers.cursors().get(&(source, Stream::Durable)).map_or(read, Cursor::offset);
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
            let progress = self.replays.get_mut(&key).and_then(|replay| replay.sources.get_mut(&first.origin));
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
            if let Some(fetch_id) = progress.fetching.number().filter(|_| was_known) {
                self.close_fetch(fetch_id, &mut net.cx);
            }
            self.fetch_for_replay(&key, source, base, net);
        }
    }
}

impl Fetcher for Replays {
    fn has_fetch(&self, number: u64) -> bool {
        self.fetches.contains_key(&number)
    }

    fn on_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network) {
        self.on_replay_response(part, base, net);
    }
}
