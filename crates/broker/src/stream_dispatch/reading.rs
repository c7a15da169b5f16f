//! Passes the events and gaps that the cursors accept to subscriptions, replays and feeds.

use super::{Streams, lower, outlets, replays_in};
use crate::context::{Context, Restart, Timer, Waiter};
use crate::durable::Arrival;
use crate::envelope::event_id;
use crate::envelope::{
    Age, FetchResponse, FetchStatus, LostRange, Origin, PositionKind, SharedResponse, Stream, Verdict, is_same_run,
};
use crate::journal::CURSOR_STORE_INTERVAL;
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::subscribers::Passage;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::gaps::{Audience, Cause, OutageSelection, report, review_loss};
use crate::streams::readers::{FollowUp, GivenUp, HeldPrompt, Moved, Prompted, Skipped, Supply};
use crate::streams::shared::gap_of;
use crate::streams::sources::is_same_offer;
use crate::{BrokerId, EventId, Gap, Notice, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// The longest wait for a restarted source's roster entry. It is short, because new reliable events wait too.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);

impl Streams {
    /// Handles a prompt from a source or its proxy. A new prompt means that the sender has lost its state for
    /// this reader.
    pub(super) fn on_prompt(
        &mut self,
        origin: Origin,
        proxy: BrokerId,
        prompt: Position,
        local: &Recipients,
        net: &mut Network,
    ) {
        let present = net.router.topology().incarnation(origin.0);
        // The prompt can arrive before the link state that announces the new incarnation.
        match origin.1 {
            // A held prompt may be the only sign of its run, so that of another run must not replace it.
            Stream::Reliable
                if let Some(&HeldPrompt { prompt: held, .. }) = self.readers.held_prompts.get(&origin.0)
                    && held.incarnation != prompt.incarnation =>
            {
                self.end_reliable_stream(origin.0, prompt.incarnation, local, net);
                if held < prompt {
                    self.release_prompt(origin.0, local, net);
                }
            }
            Stream::Reliable
                if net.is_confirmed(origin.0)
                    && self.readers.awaits_roster(origin.0, prompt.incarnation, &self.journal) =>
            {
                self.readers.held_prompts.insert(origin.0, HeldPrompt { proxy, prompt });
                return self.on_source_restarted(origin.0, prompt.incarnation, local, net);
            }
            Stream::Reliable => self.end_reliable_stream(origin.0, prompt.incarnation, local, net),
            Stream::Durable => self.on_source_restarted(origin.0, prompt.incarnation, local, net),
        }
        let Some(is_new) = self.readers.admit_source(origin, &mut self.journal, net) else { return };
        if origin.1 == Stream::Durable && is_new {
            self.replays.classify(origin.0, Some((proxy, prompt)), base!(self), net);
            self.replays.add_replay_source(origin.0, base!(self), net);
        }
        if origin.1 == Stream::Reliable && self.readers.cursors().get(&origin).is_none_or(|it| it.prompt() != prompt) {
            // Until the cursor has the prompt, a feed can join it without a fetch.
            self.reliable_feeds.add_replay_source(origin.0, base!(self), net);
            self.old_leaves.on_reliable_stream(origin.0, &mut self.pacer, net);
        }
        let (known, read) = match self.readers.accept_prompt(origin, proxy, prompt, &mut self.pacer, &self.journal, net)
        {
            Prompted::Already => return,
            Prompted::TooLate(skipped) => return self.report_gap(origin, skipped, local, net),
            Prompted::Newly { known, read } => (known, read),
        };
        if origin.1 == Stream::Durable {
            self.replays.classify(origin.0, Some((proxy, prompt)), base!(self), net);
            self.durables.on_source_returned(event_id(origin.0, read), &mut self.journal, &mut net.cx);
            self.durables.extend_trail(origin.0, lower!(self), net);
        }
        if proxy != origin.0 {
            if !is_same_offer(known, prompt) {
                self.replays.note_new_offer(origin.0, net.cx.now);
            }
            self.replays.fetch_for_replays(origin.0, base!(self), net);
        } else if self.readers.is_source_reachable(origin, &self.sources, net) {
            self.roster.on_core_returned(origin.0, prompt.incarnation, &mut self.journal, net);
        }
        if known.incarnation != prompt.incarnation {
            replays_in!(self, origin.1).revalidate_replays(origin.0, read, known.is_entry(), base!(self), net);
        } else if origin.1 == Stream::Reliable {
            self.reliable_feeds.fetch_for_replays(origin.0, base!(self), net);
        }
        if !self.readers.is_source_reachable(origin, &self.sources, net) {
            // The route has vanished while the prompt was on its way.
            self.readers.watch_source(origin, net);
        }
        match present.filter(|&present| prompt.incarnation < present) {
            Some(present) => self.end_reliable_stream(origin.0, present, local, net),
            None => self.readers.fetch(origin, &mut self.pacer, &self.journal, net),
        }
    }

    /// Handles a sign of a source's new incarnation. If that broker records the scope of its reliable
    /// events, their gap waits for the prompt that states it. It also waits if the roster may still bring a goodbye, and
    /// for the events that precede a goodbye.
    pub(crate) fn on_source_restarted(
        &mut self,
        source: BrokerId,
        incarnation: u64,
        local: &Recipients,
        net: &mut Network,
    ) {
        self.readers.end_at_goodbye(source, &self.journal, &net.cx);
        let timer = Timer::EndReliableStream(Restart { source, ended: self.prompted_run(source), incarnation });
        if self.readers.awaits_roster(source, incarnation, &self.journal) {
            net.cx.timers.start(timer, net.cx.now + ROSTER_TIMEOUT);
        } else if self.sources.run_scopes.get((source, Stream::Reliable)).is_some()
            || self.readers.expects_rest_of_run(source, incarnation, &self.journal)
        {
            net.cx.timers.start(timer, net.cx.now + net.cx.config.subscribe_wait);
        } else {
            self.end_reliable_stream(source, incarnation, local, net);
        }
    }

    /// The incarnation of the prompt that the cursor in a source's reliable stream has.
    fn prompted_run(&self, source: BrokerId) -> u64 {
        self.readers.cursors().get(&(source, Stream::Reliable)).map_or(0, |it| it.prompt().incarnation)
    }

    /// Ends the wait that a restart has begun, unless the events of the earlier run are still arriving.
    pub(super) fn on_end_of_run_due(&mut self, restart: Restart, local: &Recipients, net: &mut Network) {
        let Restart { source, ended, incarnation } = restart;
        let is_expected = self.readers.expects_rest_of_run(source, incarnation, &self.journal);
        let moved_at = self.readers.moved_at((source, Stream::Reliable)).filter(|_| is_expected);
        if let Some(later) = moved_at.map(|at| at + net.cx.config.subscribe_wait).filter(|later| *later > net.cx.now) {
            return net.cx.timers.set(Timer::EndReliableStream(restart), Some(later));
        }
        // The source may have been reset meanwhile, and run with a lower incarnation.
        if self.readers.open_run(source, &self.sources, net).is_none_or(|run| run == ended) {
            self.end_reliable_stream(source, incarnation, local, net);
        }
        self.release_prompt(source, local, net);
    }

    /// Handles the prompt that has waited for a source's roster entry, if there is one.
    pub(super) fn release_prompt(&mut self, source: BrokerId, local: &Recipients, net: &mut Network) {
        if let Some(HeldPrompt { proxy, prompt }) = self.readers.held_prompts.remove(&source) {
            self.on_prompt((source, Stream::Reliable), proxy, prompt, local, net);
        }
    }

    /// Ends a source's reliable stream, because the source has a new incarnation. Events that have not arrived are
    /// reported as a gap. The durable stream continues.
    pub(crate) fn end_reliable_stream(
        &mut self,
        source: BrokerId,
        incarnation: u64,
        local: &Recipients,
        net: &mut Network,
    ) {
        self.readers.end_at_goodbye(source, &self.journal, &net.cx);
        if let Some(skipped) = self.readers.end_reliable(source, incarnation, net.cx.now) {
            self.report_gap((source, Stream::Reliable), skipped, local, net);
        }
    }

    /// Resyncs all streams that a broker serves. Events may have been missed, because a subscription was confirmed
    /// without that broker or the link to it broke.
    pub(crate) fn resync_streams(&mut self, proxy: BrokerId, net: &mut Network) {
        // A broker that has stopped has published nothing that a later subscription could miss.
        if !net.router.has_left(proxy) {
            // The leaves below a leaf get their filters from it, so they may have skipped events too.
            let lower = self.sources.partial_streams_from(proxy, net).into_iter().filter(|origin| origin.0 != proxy);
            for origin in self.readers.streams_served_by(proxy).into_iter().chain(lower) {
                self.readers.resync(origin, &mut self.pacer, &self.journal, net);
            }
        }
        self.watch_streams(proxy, net);
    }

    /// Handles a lease that was cancelled at or below a leaf. Until the revocation arrives, its holder skips the events
    /// that only newer filters match, although those count as acknowledged. A fetch follows the revocation.
    pub(crate) fn on_lease_cancelled(&mut self, leaf: BrokerId, net: &mut Network) {
        for origin in self.sources.partial_streams_from(leaf, net) {
            self.sources.prompt_again(origin, outlets!(self), net);
        }
    }

    /// Handles the loss of the route to a core broker, whose last events may still be in flight.
    pub(crate) fn on_route_lost(&mut self, proxy: BrokerId, net: &mut Network) {
        for origin in self.readers.streams_served_by(proxy) {
            self.readers.drain(origin, &mut self.pacer, &self.journal, net);
        }
        self.watch_streams(proxy, net);
    }

    pub(crate) fn on_route_returned(&mut self, reader: BrokerId, net: &Network) {
        self.sources.on_route_returned(reader, &self.pacer, net);
    }

    /// Starts the timeouts of the streams that a broker serves, because they have been interrupted.
    fn watch_streams(&mut self, proxy: BrokerId, net: &mut Network) {
        for origin in self.readers.streams_served_by(proxy) {
            self.readers.watch_source(origin, net);
        }
        self.reliable_feeds.check_replays_soon(&mut net.cx);
        self.replays.check_replays_soon(&mut net.cx);
        self.leaf_streams.on_unconfirmed(proxy, net);
    }

    /// Sends the fetches that were waiting for a broker to acknowledge this broker's filters.
    pub(crate) fn fetch_pending_streams(&mut self, proxy: BrokerId, net: &mut Network) {
        for origin in self.readers.streams_served_by(proxy) {
            if origin.1 == Stream::Durable && self.readers.is_source_reachable(origin, &self.sources, net) {
                // A source that was only cut off sends no new prompt.
                let after = event_id(origin.0, self.readers.cursors()[&origin].offset());
                self.durables.on_source_returned(after, &mut self.journal, &mut net.cx);
            }
            self.readers.fetch(origin, &mut self.pacer, &self.journal, net);
            if self.readers.reinstate(origin, &self.sources, net) && origin.1 == Stream::Durable {
                self.replays.add_replay_source(origin.0, base!(self), net);
            } else {
                replays_in!(self, origin.1).fetch_for_replays(origin.0, base!(self), net);
            }
        }
        self.readers.expect_prompt(proxy, &self.journal, net);
        self.replays.archive.prompt_neighbour(proxy, &mut self.pacer, &mut self.journal, net);
        self.replays.check_waiting_replays(base!(self), net);
    }

    pub(super) fn on_live_event(
        &mut self,
        id: EventId,
        stream: Stream,
        previous: Position,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (origin, step) = ((id.origin, stream), [previous, id.into()]);
        let before = self.offset_as_proxy(origin, net);
        let accepted = self.readers.accept_live(origin, step, event.len(), &mut self.pacer, &mut self.journal, net);
        let Some(follow_up) = accepted else { return };
        self.note_own_read(origin, before, &event, false, net);
        self.deliver_fetched(id, stream, event, None, local, net);
        self.readers.follow_up(origin, follow_up, &mut self.pacer, &self.journal, net);
    }

    /// Handles an event of a shared catch-up, which also serves the live readers that have fallen behind.
    pub(super) fn on_shared_response(
        &mut self,
        origin: Origin,
        frame: EventId,
        shared: SharedResponse,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(fetch_id) = self.readers.fetch_of_shared(origin, frame, &net.cx) else { return };
        let part = shared.into_part(net.cx.identity.id, fetch_id);
        match self.readers.cursors()[&origin].accepts_live() {
            true => self.on_live_event(event_id(origin.0, part.at), origin.1, part.previous, part.event, local, net),
            false => self.on_fetch_response(origin, part, local, net),
        }
    }

    /// Handles one message of a response, or a reminder of the last position.
    pub(super) fn on_fetch_response(
        &mut self,
        origin: Origin,
        part: FetchResponse,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (source, stream) = origin;
        let before = self.offset_as_proxy(origin, net);
        let Some((moved, follow_up)) = self.readers.accept_response(origin, &part, &self.journal, net) else {
            return;
        };
        self.note_own_read(origin, before, &part.event, part.status == FetchStatus::Gap, net);
        if let Some(Moved { from, age, skipped, has_left_run }) = moved {
            if let Some(skipped) = skipped {
                self.report_gap(origin, skipped, local, net);
            }
            if part.status != FetchStatus::Gap && part.event.is_empty() && is_same_run(from, part.at) {
                replays_in!(self, stream).note_advance(part.at.number.saturating_sub(from.number), &mut net.cx);
            }
            if part.status == FetchStatus::Gap && stream == Stream::Durable {
                self.replays.resume_live_replays(source, from, base!(self), net);
            } else if from.is_unset() {
                replays_in!(self, stream).refetch_before(event_id(source, part.at), base!(self), net);
            }
            net.cx.timers.start(Timer::StoreOffsets, net.cx.now + CURSOR_STORE_INTERVAL);
            if has_left_run {
                self.readers.store_cursor_trail(origin, &mut self.journal, &mut net.cx);
            }
            // A source that was restored to a run which the presented trail omits begins again with its first event.
            let is_repeat = stream == Stream::Durable && self.readers.cursors()[&origin].is_rereading();
            if !part.event.is_empty() && !is_repeat {
                self.deliver_fetched(event_id(source, part.at), stream, part.event, Some(age), local, net);
            }
        }
        if follow_up == FollowUp::GoLive {
            self.on_caught_up(origin, net);
        }
        self.readers.follow_up(origin, follow_up, &mut self.pacer, &self.journal, net);
    }

    /// Marks a cursor as caught up.
    fn on_caught_up(&mut self, origin: Origin, net: &mut Network) {
        let is_first = self.readers.mark_caught_up(origin);
        review_loss(origin, &self.journal, &mut net.cx);
        if origin.1 == Stream::Durable {
            self.replays.archive_last_position(origin.0, &base!(owned self));
        }
        let lacks_run = origin.1 == Stream::Reliable && !self.readers.has_stored_run(origin, &self.journal);
        if (is_first || lacks_run) && self.durables.has_durable_subscriptions() {
            // Without a stored position, a crash would make this broker fetch all events of the source, or report the
            // end of a run that has had none.
            self.readers.store_cursors_of(origin.0, &mut self.journal, &mut net.cx);
            net.cx.timers.start(Timer::StoreOffsets, net.cx.now + CURSOR_STORE_INTERVAL);
        }
    }

    /// Handles the source's verdict on the trail, and begins to fetch.
    pub(super) fn on_verdict(
        &mut self,
        from: BrokerId,
        origin: Origin,
        verdict: Verdict,
        local: &Recipients,
        net: &mut Network,
    ) {
        if !self.readers.accept_verdict(from, origin, &verdict, net.cx.now) {
            return;
        }
        if let Some(resume) = verdict.resume {
            if let Some(until) = verdict.lost_until {
                // Runs between the two positions may belong to yet another branch.
                let after = if is_same_run(resume, verdict.at) { verdict.at } else { verdict.at.min(resume) };
                let lost = Some(LostRange { after, until });
                let skipped = Skipped { between: [verdict.at, resume], lost, latest: net.cx.now };
                self.report_gap(origin, skipped, local, net);
            }
            self.readers.store_cursor_trail(origin, &mut self.journal, &mut net.cx);
            self.replays.resume_live_replays(origin.0, verdict.at, base!(self), net);
        }
        self.readers.fetch(origin, &mut self.pacer, &self.journal, net);
        self.replays.fetch_for_replays(origin.0, base!(self), net);
    }

    pub(super) fn on_give_up_due(&mut self, origin: Origin, local: &Recipients, net: &mut Network) {
        if let Some(given_up) = self.readers.give_up(origin, &self.sources, &mut self.journal, net) {
            self.report_given_up(origin, given_up, local, net);
        }
        if origin.1 == Stream::Durable
            && self.readers.cursors().get(&origin).is_some_and(|it| it.is_given_up() || it.is_final())
        {
            self.replays.archive_absence(origin.0, &base!(owned self));
        }
    }

    /// Reports a delay, or a loss if the source is no longer expected.
    pub(super) fn report_given_up(&mut self, origin: Origin, given_up: GivenUp, local: &Recipients, net: &mut Network) {
        let is_lost = self.readers.prospect(origin.0, &self.journal, net) == Supply::Lost;
        let stored =
            self.journal.partial_outage(origin).filter(|it| given_up.is_from_log && it.after == given_up.offset);
        // Those that have had the delay still need the loss.
        let stored = stored.filter(|it| it.is_lost || !is_lost);
        self.report_outage(origin, given_up, stored.map(|it| it.filter.clone()), local, net);
    }

    /// Reports that gap, except to the subscriptions that overlap `reported` and therefore have it already.
    pub(super) fn report_outage(
        &mut self,
        origin: Origin,
        GivenUp { offset, is_from_log }: GivenUp,
        reported: Option<Arc<Filter>>,
        local: &Recipients,
        net: &mut Network,
    ) {
        let (gap, now) = (Gap::unreachable(event_id(origin.0, offset)), net.cx.now);
        let is_lost = self.readers.prospect(origin.0, &self.journal, net) == Supply::Lost;
        let cause = if is_lost { Cause::Absence } else { Cause::Outage(origin.1) };
        let has_others = replays_in!(self, origin.1).report_given_up(origin.0, offset, cause, &base!(owned self), net);
        let history = self.journal.log_history();
        let is_news = !(is_from_log && history.was_unreachable(gap.after));
        if is_lost {
            // Earlier releases have stored no other gap for the loss.
            let reported = if is_news || history.is_delay(gap) { reported } else { Some(Arc::new(Filter::always())) };
            return self.report_dismissal(origin, offset, reported, local, net);
        }
        net.cx.begin_delay(Waiter::Later, origin, offset);
        let selection = OutageSelection::new(gap, reported, &self.journal);
        let wants = |filter: &Filter| is_news && selection.wants(filter);
        let mut audience = self.durables.audience(gap, |filter, _| wants(filter), &mut self.journal, &mut net.cx);
        let is_partial = is_news && !audience.has_all_subscriptions();
        if !is_from_log {
            self.old_leaves.queue_gap(origin.1, gap, now);
            audience.add(local.clients.subscribed_by(now, wants));
            audience.add(self.replays.begun_by(now, |filter| origin.1 == Stream::Reliable && wants(filter)));
        }
        report(gap, cause, Audience { has_others, ..audience }, &mut net.cx);
        if is_partial {
            selection.record(origin.1, &mut self.journal, &mut net.cx);
        }
        self.store_cursors(&mut net.cx);
    }

    /// Delivers an event to the leaves, and to the local subscriptions that existed when it was published. A live event
    /// has no `age`.
    pub(super) fn deliver_fetched(
        &mut self,
        id: EventId,
        stream: Stream,
        event: Bytes,
        age: Option<Age>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        if let Some(age) = age {
            self.readers.lags.note((id.origin, stream), age.running, net.cx.now);
        }
        let (origin, at) = ((id.origin, stream), Position::from(id));
        let latest = age.map_or(Time(u64::MAX), |age| self.readers.date_event(origin, age.running, &net.cx));
        let waited = || self.readers.leaf_delay(origin, at).unwrap_or_else(|| self.sources.delay_of(origin, at));
        let age = age.unwrap_or_else(|| Age { downtime: waited(), ..Age::default() });
        let proxy = self.readers.proxy_or_source(origin);
        match Event::from_bytes(event, &net.cx.config.limits) {
            // The cursor has moved past it, so it is not fetched again.
            Ok(event) if !net.interest.is_authorized(proxy, &event, &mut net.cx) => {}
            Ok(event) => {
                self.durables.retained.note_late(&event, latest, &self.journal, &net.cx);
                let was_pushed = |_: &_| proxy == net.cx.identity.id && self.sources.was_pushed(origin, id.into());
                let from = net.interest.leaves.link_to_source(id.origin).filter(was_pushed);
                let takers = replays_in!(self, stream).takers(id, Some(stream), &event, age, net);
                let passage = Passage { from, fed: &takers.fed, ..Passage::of(stream) };
                let mut counts = local.clients.deliver_with_age(id, &event, passage, latest, age.total(), net);
                let arrival = Arrival {
                    id,
                    stream: Some(stream),
                    is_reliable: stream == Stream::Reliable,
                    event: &event,
                    latest,
                    least_age: age.running,
                    age: age.total(),
                };
                counts.durable = self.durables.store_for_durable(arrival, &mut self.journal, &mut net.cx)
                    + replays_in!(self, stream).deliver_to(&takers, id, &event, age, base!(self), net);
                if stream == Stream::Reliable {
                    counts.durable += self.replays.deliver_to_replays(id, Some(stream), &event, age, base!(self), net);
                }
                net.cx.count_arrival(counts.total());
            }
            Err(error) => {
                let what = format!("event {id}: {error}");
                net.cx.out.push(Output::Notice(Notice::Unreadable { broker: id.origin, what }));
            }
        }
    }

    /// Reports lost events to the subscribers that may have wanted them.
    pub(super) fn report_gap(
        &mut self,
        (origin, stream): Origin,
        Skipped { between, lost, latest }: Skipped,
        local: &Recipients,
        net: &mut Network,
    ) {
        let gap = gap_of(origin, between, lost);
        let latest = latest.max(self.readers.published_by((origin, stream)));
        self.readers.note_gap((origin, stream), gap);
        self.old_leaves.queue_gap(stream, gap, latest);
        if stream == Stream::Reliable {
            self.reliable_feeds.pass_gap(origin, between, latest, &base!(owned self), net);
            self.readers.note_end_of_gap(origin, between, latest);
            return self.report_reliable_gap(gap, Cause::Loss, latest, local, &mut net.cx);
        }
        let cx = &mut net.cx;
        cx.queues.durable_gaps.push(gap);
        let prompt = self.readers.offer_of(origin).map_or_else(Position::default, |(_, prompt)| prompt);
        self.durables.note_rewind(origin, between, prompt, &mut self.journal, cx);
        let events = self.journal.gap_filter(gap);
        let mut audience = match self.journal.is_only_history(latest, cx) {
            true => self.durables.audience_of_history(gap, lost.is_none(), &mut self.journal),
            false => self.durables.audience(gap, |filter, _| events.concerns(filter), &mut self.journal, cx),
        };
        audience.add(local.clients.subscribed_by(latest, |filter| events.concerns(filter)));
        audience.has_others = self.replays.archive.covers(origin);
        report(gap, Cause::Loss, audience, cx);
        self.store_cursors(cx);
    }

    /// Reports a gap in reliable events to the subscriptions that existed at `latest`, unless they cannot match those.
    pub(super) fn report_reliable_gap(
        &mut self,
        gap: Gap,
        cause: Cause,
        latest: Time,
        local: &Recipients,
        cx: &mut Context,
    ) {
        let scope = self.sources.run_scopes.of_gap(Stream::Reliable, gap);
        let events = self.journal.gap_filter(gap);
        let may_match =
            |filter: &Filter| events.concerns(filter) && scope.as_ref().is_none_or(|scope| scope.overlaps(filter));
        // A history has no reliable events.
        let is_history = self.journal.is_only_history(latest, cx);
        let wants = |filter: &Filter, created| !is_history && created <= Some(latest) && may_match(filter);
        let mut audience = self.durables.audience(gap, wants, &mut self.journal, cx);
        audience.add(local.clients.subscribed_by(latest, may_match));
        audience.add(self.replays.begun_by(latest, may_match));
        report(gap, cause, audience, cx);
        self.store_cursors(cx);
    }

    /// Stores the cursors if the durable subscriptions need them. After a gap, that keeps a restart from repeating it.
    pub(super) fn store_cursors(&mut self, cx: &mut Context) {
        if self.durables.has_durable_subscriptions() {
            self.readers.store_cursors(&mut self.journal, cx);
        }
    }
}
