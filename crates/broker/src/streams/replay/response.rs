//! Gives the receiver of a replay what the responses to its fetches bring.

use super::source_read::{Barrier, Content, Fetching, Found, Outcome, Sequel};
use super::{Key, Replay, Replays, Target};
use crate::context::{Context, Timer};
use crate::envelope::{Age, FeedGap, FeedItem, FetchResponse, FetchStatus, PositionKind, Stream, event_id};
use crate::overlay::interest::Network;
use crate::streams::base::{Base, Fetcher};
use crate::streams::readers::Cursor;
use crate::streams::shared::gap_of;
use crate::{BrokerId, EventId, Position};
use enroute_filter::Event;

impl Replay {
    /// Whether a response's event or gap is older than the time window.
    fn is_too_old(&self, Found { age, content, .. }: &Found, has_bookmark: bool, cx: &Context) -> bool {
        // A source's clock may overstate its downtime. The limit bounds the older events that a true downtime adds.
        let may_follow_request =
            self.options.doubts_downtime && (age.running..=cx.config.stream_age).contains(&cx.now.since(self.created));
        let counted = match content {
            _ if has_bookmark => age.running,
            Content::Event(_) => self.options.counted(*age),
            Content::Position | Content::Gap(_) => age.total(),
        };
        // No wall clock decides what a feed gets.
        !self.target.is_feed() && !may_follow_request && counted > self.window_length(cx)
    }
}

impl Fetcher for Replays {
    fn has_fetch(&self, number: u64) -> bool {
        self.fetches.contains_key(&number)
    }

    fn on_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network) {
        let Position { incarnation, number } = part.fetch_id;
        let fetch = self.fetches.get(&number).filter(|_| incarnation == net.cx.identity.incarnation);
        let Some((key, source)) = fetch.cloned() else { return };
        let Some(replay) = self.replays.get_mut(&key) else { return };
        let origin = (source, self.stream);
        let keeps_up = replay.grants_credit();
        let must_be_on_time = replay.target.has_subscribers() && source != net.cx.identity.id;
        let is_caught_up = part.status == FetchStatus::CaughtUp;
        let is_dispensable = is_caught_up
            && matches!(replay.target, Target::Feed(..))
            && base.sources.cannot_match(origin, &replay.filter, net);
        let needs_end = is_caught_up && part.at.is_set() && self.relay_needs_end(&key, source);
        let Some((_, progress)) = self.progress_of(number) else { return };
        let before = progress.offset;
        progress.is_dispensable = is_dispensable;
        let awaited_barrier = progress.read.barrier != Barrier::Done;
        let outcome = progress.read.on_message(part, before, must_be_on_time, keeps_up, &net.cx);
        if awaited_barrier {
            self.overdue.remove(&source);
        }
        let (found, sequel) = match outcome {
            Outcome::Nothing => return,
            Outcome::PastBarrier => {
                self.close_fetch(number, &mut net.cx);
                return self.fetch_for_replay(&key, source, base, net);
            }
            Outcome::Repeat => return self.repeat_fetch(number, base, net),
            Outcome::Read(found, sequel) => (found, sequel),
        };
        if let Some(found) = found {
            self.on_found(&key, source, found, is_dispensable, base, net);
        }
        match sequel {
            Sequel::End { at, is_all } => {
                let is_brief = self.replays.get(&key).is_some_and(|replay| replay.target.is_brief());
                if is_dispensable && !(is_brief && before.is_unset()) {
                    self.send_item(&key, FeedItem::Dispensable(event_id(source, at)));
                }
                if needs_end {
                    self.send_position(&key, event_id(source, at));
                }
                self.on_end_of_response(&key, source, number, is_all, base, net);
            }
            Sequel::More(_) if self.is_full(&key) => self.cut_fetch(number, base, net),
            Sequel::More(Some(credit)) => credit.grant(base.readers.proxy_or_source(origin), origin, base.pacer, net),
            Sequel::More(None) => {}
        }
    }
}

impl Replays {
    /// Whether this is a relay whose leaf has no other way to learn that a source without new events is reachable. A
    /// bookmark stands for the position of a covered source, unless the leaf waits to hear of that source.
    fn relay_needs_end(&self, key: &Key, source: BrokerId) -> bool {
        let Some(replay) = self.replays.get(key).filter(|it| matches!(it.target, Target::Relay(..))) else {
            return false;
        };
        let has_bookmark =
            replay.reading.as_ref().is_some_and(|it| self.archive.covers(source) && !it.named.contains(&source));
        !has_bookmark || replay.sources.get(&source).is_none_or(|it| it.is_reported)
    }

    /// Moves a replay to a position of a response, and passes on the event or the gap there.
    fn on_found(
        &mut self,
        key: &Key,
        source: BrokerId,
        found: Found,
        is_dispensable: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let is_old = replay.is_too_old(&found, replay.has_bookmark_for(source, base.journal, &net.cx), &net.cx);
        let Some(progress) = replay.sources.get_mut(&source) else { return };
        let Found { at, age, content } = found;
        let before = std::mem::replace(&mut progress.offset, at);
        if at < before {
            progress.abandoned = before;
            progress.unmatched_upto = Position::default();
        }
        let precedes_window = progress.is_before_window && is_old;
        progress.is_before_window &= precedes_window || !matches!(content, Content::Event(_));
        let (id, is_gap) = (event_id(source, at), matches!(content, Content::Gap(_)));
        let is_unwanted = before < at
            && at <= progress.unmatched_upto
            && replay.starts.all_follow(age.running, net.cx.now.since(replay.created));
        let mut delivered = None;
        match content {
            _ if precedes_window => {}
            Content::Gap(None) if is_unwanted => self.send_position(key, id),
            Content::Gap(lost)
                if !lost.zip(progress.last_gap).is_some_and(|(it, gap)| before < at && it.repeats(gap)) =>
            {
                progress.last_gap = Some(gap_of(source, [before, at], lost));
                self.report_scoped_gap(key, FeedGap { after: before, until: id, age: age.running, lost }, base, net);
            }
            Content::Gap(_) | Content::Position if is_dispensable => {}
            Content::Gap(_) | Content::Position => self.send_position(key, id),
            Content::Event(event) => {
                let event = Event::from_bytes(event, &net.cx.config.limits).ok();
                delivered = event.filter(|event| self.deliver_fetched(key, id, event, age, base, net));
            }
        }
        if !is_gap && source != net.cx.identity.id && self.stream == Stream::Durable {
            self.keep_read_ahead(key, before, id, delivered.map(|event| (event, age)), &mut net.cx);
        }
    }

    /// Delivers the event of a response, and returns whether it is for the replay.
    fn deliver_fetched(
        &mut self,
        key: &Key,
        id: EventId,
        event: &Event,
        age: Age,
        base: &Base,
        net: &mut Network,
    ) -> bool {
        let origin = (id.origin, self.stream);
        let is_wanted = net.interest.is_authorized(base.readers.proxy_or_source(origin), event, &mut net.cx)
            && self.replays.get(key).is_some_and(|replay| replay.accepts(event));
        if is_wanted {
            self.deliver(key, id, event, true, age, net);
            let is_counted = !base.readers.lags.is_late(origin, net.cx.now);
            self.note_lag(key, id.origin, age.running, is_counted, net.cx.now);
        }
        is_wanted
    }

    /// Handles the end of a response. If the source has sent all that it had, it becomes live, unless this broker's
    /// cursor has moved further meanwhile. In that case the replay fetches again after a delay.
    fn on_end_of_response(
        &mut self,
        key: &Key,
        source: BrokerId,
        fetch_id: u64,
        is_all: bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        if let Some((_, progress)) = self.progress_of(fetch_id)
            && std::mem::take(&mut progress.needs_mark)
        {
            let id = event_id(source, progress.offset);
            self.send_position(key, id);
        }
        let read = base.readers.cursors().get(&(source, self.stream)).map_or(Position::default(), Cursor::offset);
        let Some(progress) = self.replays.get_mut(key).and_then(|replay| replay.sources.get_mut(&source)) else {
            return;
        };
        progress.read.fetching = progress.read.fetching.number().map_or(Fetching::Idle, Fetching::Resting);
        // If the cursor has not moved since the previous response, the range up to it holds no event.
        let had_passed = std::mem::replace(&mut progress.passed, read);
        progress.is_live = is_all && (read <= progress.offset || read == had_passed);
        if is_all {
            progress.is_before_window = false;
            progress.is_reported = false;
        }
        if progress.is_live {
            self.fetching_from_leaves.remove(source, key);
        } else if is_all {
            return net.cx.timers.set(Timer::RetryReplay(fetch_id), Some(net.cx.now + progress.read.retry.delay()));
        }
        self.reattach(key, source, base);
        self.close_fetch(fetch_id, &mut net.cx);
        self.fetch_for_replay(key, source, base, net);
        self.check_caught_up(key, base, net);
    }
}
