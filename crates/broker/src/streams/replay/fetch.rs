//! A replay's fetches from its sources, and the handling of their responses.

use super::{Barrier, Key, Progress, Replay, Replays, Target};
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{Age, FetchResponse, FetchStatus, Stream, StreamMessage};
use crate::interest::Network;
use crate::streams::leaf_proxy::barrier;
use crate::streams::reader::Cursor;
use crate::streams::{Response, Streams, event_id};
use crate::{BrokerId, Position};
use enroute_filter::Event;
use std::time::Duration;

impl Replays {
    /// Reports a leaf broker that does not answer its barrier, and continues with the events that its proxy has.
    fn expire_barrier(&mut self, key: &Key, source: BrokerId, net: &mut Network) {
        let progress = self.replays.get_mut(key).and_then(|replay| replay.sources.get_mut(&source));
        if let Some(progress) = progress
            && matches!(progress.barrier, Barrier::Sent(at) if net.cx.now.since(at) >= net.cx.config.subscribe_wait)
        {
            progress.barrier = Barrier::Done;
            self.report_unreachable(key, source, net);
        }
    }

    fn close_fetch(&mut self, fetch_id: u64, cx: &mut Context) -> Option<(Key, BrokerId)> {
        cx.timers.set(Timer::RetryReplay(fetch_id), None);
        let (key, source) = self.fetches.remove(&fetch_id)?;
        let progress = self.replays.get_mut(&key)?.sources.get_mut(&source)?;
        progress.fetch_id = None;
        Some((key, source))
    }
}

impl Streams {
    /// Adds a newly discovered source of durable events to all replays.
    pub(in crate::streams) fn add_replay_source(&mut self, source: BrokerId, net: &mut Network) {
        let others = |it: &&mut Replay| it.target.leaf().is_none_or(|(leaf, _)| leaf != source);
        for replay in self.replays.replays.values_mut().filter(others) {
            replay.sources.entry(source).or_insert(Progress::after(Position::default()));
        }
        self.fetch_for_replays(source, net);
    }

    /// Lets all replays fetch from a source that may have become available.
    pub(in crate::streams) fn fetch_for_replays(&mut self, source: BrokerId, net: &mut Network) {
        let keys: Vec<Key> = self.replays.replays.keys().cloned().collect();
        for key in &keys {
            self.fetch_for_replay(key, source, net);
        }
    }

    /// Fetches from all available sources, and checks whether the replay has caught up.
    pub(in crate::streams) fn resume_replay(&mut self, key: &Key, net: &mut Network) {
        let sources = self.replays.replays.get(key).map(|replay| replay.sources.keys().copied().collect());
        let sources: Vec<BrokerId> = sources.unwrap_or_default();
        for source in sources {
            self.fetch_for_replay(key, source, net);
        }
        self.check_caught_up(key, net);
    }

    pub(super) fn fetch_for_replay(&mut self, key: &Key, source: BrokerId, net: &mut Network) {
        let origin = (source, Stream::Durable);
        let proxy = self.proxy_or_source(origin);
        let can_fetch = self.is_reachable(source, net) && net.interest.can_fetch_from(proxy, &net.router, &net.cx);
        let replays = &mut self.replays;
        let Some(replay) = replays.replays.get_mut(key).filter(|replay| can_fetch && replay.window.has_room()) else {
            return;
        };
        let (window, is_feed) = (replay.window_length(net.cx.now), replay.target.is_feed());
        let filter = replay.filter.clone();
        let needs_barrier = proxy != source && !is_feed && !replay.is_caught_up;
        let idle = |it: &&mut Progress| !it.is_live && it.fetch_id.is_none();
        let Some(progress) = replay.sources.get_mut(&source).filter(idle) else { return };
        replays.last_fetch += 1;
        (progress.fetch_id, progress.downtime) = (Some(replays.last_fetch), Duration::ZERO);
        replays.fetches.insert(replays.last_fetch, (key.clone(), source));
        let (number, retry) = (replays.last_fetch, progress.retry.advance());
        progress.barrier = match progress.barrier {
            _ if !needs_barrier => Barrier::Done,
            Barrier::NotSent => Barrier::Sent(net.cx.now),
            unchanged => unchanged,
        };
        let after = if progress.barrier == Barrier::Done { progress.offset } else { barrier(number) };

        net.cx.timers.set(Timer::RetryReplay(number), Some(net.cx.now + retry));
        // The source measures the window from the fetch's arrival, which is before the retry if the response counts.
        // Events that the margin adds are skipped here.
        let since = if is_feed || source == net.cx.identity.id { window } else { window + retry };
        let fetch_id = net.cx.own_position(number);
        match proxy == net.cx.identity.id {
            true => self.begin_response(Response::new(proxy, origin, fetch_id, Some(filter), after), since, net),
            false => {
                self.send_message(proxy, origin, &StreamMessage::ReplayFetch { fetch_id, after, since, filter }, net)
            }
        }
    }

    /// Retries a fetch that has got no response.
    pub(crate) fn on_replay_due(&mut self, fetch_id: u64, net: &mut Network) {
        if let Some((key, source)) = self.replays.close_fetch(fetch_id, &mut net.cx) {
            let origin = (source, Stream::Durable);
            if self.proxy_or_source(origin) != source {
                // A former proxy reports its end only to a reader of the stream.
                self.confirm_proxy(origin, net);
            }
            self.replays.expire_barrier(&key, source, net);
            self.fetch_for_replay(&key, source, net);
            self.check_caught_up(&key, net);
        }
    }

    /// Handles one message of a response to a replay's fetch.
    pub(in crate::streams) fn on_replay_response(&mut self, part: FetchResponse, net: &mut Network) {
        let Position { incarnation, number } = part.fetch_id;
        let replays = &mut self.replays;
        let Some((key, source)) = replays.fetches.get(&number).filter(|_| incarnation == net.cx.identity.incarnation)
        else {
            return;
        };
        let (key, source) = (key.clone(), *source);
        let Some(replay) = replays.replays.get_mut(&key) else { return };
        // No wall clock decides what durable subscriptions get.
        let window = if replay.target.is_feed() { Duration::MAX } else { replay.window_length(net.cx.now) };
        let is_relay = matches!(replay.target, Target::Relay(..));
        let Some(progress) = replay.sources.get_mut(&source) else { return };
        if progress.barrier != Barrier::Done {
            if matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp) {
                (progress.barrier, progress.retry) = (Barrier::Done, Backoff::INITIAL);
                self.replays.close_fetch(number, &mut net.cx);
                self.fetch_for_replay(&key, source, net);
            }
            return;
        }
        if let Some(downtime) = part.downtime() {
            progress.downtime = downtime;
            return;
        }
        let before = progress.offset;
        if part.previous > before {
            return self.on_replay_due(number, net);
        }
        if part.follows(before) {
            (progress.offset, progress.retry) = (part.at, Backoff::INITIAL);
            let (id, age) = (event_id(source, part.at), Age { running: part.age, downtime: progress.downtime });
            let is_too_old = progress.is_before_window && age.total() > window;
            progress.is_before_window &= is_too_old || part.event.is_empty();
            if is_too_old {
                // The event or the loss precedes the window.
            } else if part.status == FetchStatus::Gap {
                self.replays.report_gap(&key, before, id, net);
            } else if part.event.is_empty() {
                self.replays.send_mark(&key, id, Duration::ZERO, net);
            } else if let Ok(event) = Event::from_bytes(part.event, &net.cx.config.limits)
                && net.interest.is_authorized(self.proxy_or_source((source, Stream::Durable)), &event, &mut net.cx)
                && self.replays.replays.get(&key).is_some_and(|replay| replay.accepts(&event))
            {
                self.replays.deliver(&key, id, &event, true, age, net);
            }
        }
        if is_relay && part.status == FetchStatus::CaughtUp && part.at != Position::default() {
            // The leaf has no other way to learn that a source without new events is reachable.
            self.replays.send_mark(&key, event_id(source, part.at.max(before)), Duration::ZERO, net);
        }
        if matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp) {
            self.on_replay_response_end(&key, source, number, part.status == FetchStatus::CaughtUp, net);
        }
    }

    /// Handles the end of a response. If the source has sent all that it had, it becomes live, unless this broker's
    /// cursor has moved further meanwhile. In that case the replay fetches again after a delay.
    fn on_replay_response_end(&mut self, key: &Key, source: BrokerId, fetch_id: u64, is_all: bool, net: &mut Network) {
        let cursor = self.cursors.get(&(source, Stream::Durable));
        let read = cursor.map_or(Position::default(), Cursor::offset);
        let replay = self.replays.replays.get_mut(key);
        if let Some(progress) = replay.and_then(|replay| replay.sources.get_mut(&source)) {
            // If the cursor has not moved since the previous response, the range up to it holds no event.
            let had_passed = std::mem::replace(&mut progress.passed, read);
            progress.is_live = is_all && (read <= progress.offset || read == had_passed);
            if is_all {
                (progress.is_before_window, progress.is_reported) = (false, false);
            }
            if is_all && !progress.is_live {
                return net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(net.cx.now + progress.retry.delay()));
            }
            self.replays.close_fetch(fetch_id, &mut net.cx);
            self.fetch_for_replay(key, source, net);
            self.check_caught_up(key, net);
        }
    }

    /// Makes the live replays of a source fetch from it again, because this broker's cursor has crossed a gap. The
    /// source then reports to each replay what it lacks.
    pub(in crate::streams) fn resume_live_replays(&mut self, source: BrokerId, read: Position, net: &mut Network) {
        let until = self.cursors.get(&(source, Stream::Durable)).map_or(read, Cursor::offset);
        let mut ahead = Vec::new();
        for (key, replay) in self.replays.replays.iter().filter(|_| until < read) {
            let progress = replay.sources.get(&source).filter(|it| it.is_live && it.passed == read);
            ahead.extend(progress.filter(|it| it.offset < read).map(|it| (key.clone(), it.offset)));
        }
        // The source has gone back to a lower position, and these replays already follow its new log. It cannot tell
        // them of the loss, because it knows their positions.
        for (key, offset) in ahead {
            self.replays.report_gap(&key, read, event_id(source, until), net);
            self.replays.send_mark(&key, event_id(source, offset.max(until)), Duration::ZERO, net);
        }
        self.replays.suspend_live_replays(source, read);
        self.fetch_for_replays(source, net);
    }

    /// Makes the replays that are ahead of this broker's position `read` fetch from a restarted source again. The
    /// source may have lost the events in between, and it validates only the positions in fetches. Pending fetches are
    /// replaced if the source `was_known` in an earlier incarnation, whose responses may still arrive.
    pub(in crate::streams) fn revalidate_replays(
        &mut self,
        source: BrokerId,
        read: Position,
        was_known: bool,
        net: &mut Network,
    ) {
        let keys: Vec<Key> = self.replays.replays.keys().cloned().collect();
        for key in keys {
            let replay = self.replays.replays.get_mut(&key);
            let Some(progress) = replay.and_then(|replay| replay.sources.get_mut(&source)) else { continue };
            progress.is_live &= progress.offset <= read;
            if let Some(fetch_id) = progress.fetch_id.filter(|_| was_known) {
                self.replays.close_fetch(fetch_id, &mut net.cx);
            }
            self.fetch_for_replay(&key, source, net);
        }
    }
}
