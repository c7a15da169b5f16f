//! The reader's side: a cursor in each stream of another broker, and the fetches that bring it up to date.
//!
//! [`Readers`] decides which messages are accepted. Its caller delivers their events and gaps, and then lets it
//! [follow up](Readers::follow_up), so that nothing is acknowledged before it is delivered.

mod absence;
mod accept;
mod cursor;
mod draining;
mod ended;
mod invariants;
mod known;
mod lag;
mod shared;
mod stored;
#[cfg(test)]
mod tests;
mod trail;
mod unreachable;

pub(crate) use accept::{FollowUp, Moved, Prompted, Skipped};
pub(crate) use cursor::Cursor;
pub(crate) use ended::End;
pub(crate) use lag::ReplayLag;
pub(crate) use trail::request_prompt;
pub(crate) use unreachable::{GivenUp, Supply};

use super::fetch::{Fetch, Step};
use super::pacing::{PACED_ACK_DELAY, Pacer};
use super::signals::Margin;
use super::sources::Sources;
use crate::context::Timer;
use crate::envelope::{Origin, PositionKind, Request, Signal, Stream, StreamMessage};
use crate::journal::{Journal, StoredAnswer};
use crate::overlay::interest::Network;
use crate::overlay::routing::ScopeView;
use crate::{BrokerId, Position};
use cursor::Phase;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An acknowledgement is delayed by this long, so that it covers all events that arrive meanwhile.
const ACK_DELAY: Duration = Duration::from_millis(200);
/// An acknowledgement is sent immediately when this many bytes have arrived.
const ACK_THRESHOLD_BYTES: usize = 1 << 20;
/// With fewer bytes than this, an acknowledgement waits longer while the source sends probes.
const MIN_PACED_ACK_BYTES: usize = 16 << 10;

/// This broker's cursors in the streams of others.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    cursors: BTreeMap<Origin, Cursor>,
    /// The sources that have had a reliable stream.
    reliable: BTreeSet<BrokerId>,
    /// The streams of leaf brokers, indexed by their proxies.
    by_proxy: BTreeSet<(BrokerId, Origin)>,
    /// The number of the last fetch of a replay.
    last_filtered_fetch: u64,
    /// The prompts of reliable streams that [wait for the roster](Readers::awaits_roster).
    pub(crate) held_prompts: BTreeMap<BrokerId, HeldPrompt>,
    /// The leaves for which an answer about their stored events waits for a commit.
    pub(crate) uncommitted_answers: BTreeSet<BrokerId>,
    /// The answers to calls that are due when the archive has stored their positions, for each leaf.
    pub(crate) unarchived_answers: BTreeMap<BrokerId, StoredAnswer>,
    ends: ended::Ends,
    pub(crate) lags: lag::Lags,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldPrompt {
    pub(crate) proxy: BrokerId,
    pub(crate) prompt: Position,
}

impl Readers {
    pub(crate) fn cursors(&self) -> &BTreeMap<Origin, Cursor> {
        &self.cursors
    }

    pub(crate) fn reliable_streams(&self) -> impl Iterator<Item = Origin> {
        self.reliable.iter().map(|source| (*source, Stream::Reliable))
    }

    /// Whether a position is the first entry of its run that a cursor reaches.
    pub(crate) fn enters_run(&self, origin: Origin, at: Position) -> bool {
        let offset = self.cursors.get(&origin).map(|it| it.offset).unwrap_or_default();
        at.is_entry() && offset <= Position::start_of(at.incarnation)
    }

    /// Numbers a fetch of a replay.
    pub(crate) fn next_fetch_number(&mut self) -> u64 {
        self.last_filtered_fetch += 1;
        self.last_filtered_fetch
    }

    /// The number of streams that have to be fetched from a reachable broker.
    pub(crate) fn count_fetching(&self, net: &Network) -> u64 {
        let is_reachable = |broker: &BrokerId| net.router.topology().route(*broker).is_some();
        // A broker without publishers or retained events has nothing to fetch until that changes.
        let publishes = |broker: BrokerId| *net.router.topology().scope(broker) != ScopeView::Nobody;
        let asking = |(origin, cursor): &(&Origin, &Cursor)| {
            let proxy = cursor.proxy().unwrap_or(origin.0);
            cursor.needs_fetch(origin.0, net) && is_reachable(&proxy) && publishes(proxy)
        };
        self.cursors.iter().filter(asking).count() as u64
    }

    /// Handles the message that the sender of a prompt is no longer a leaf's proxy. The next proxy will prompt
    /// again. Returns false if the message is stale.
    pub(crate) fn on_proxy_ended(&mut self, origin: Origin, prompt: Position, net: &mut Network) -> bool {
        let cursor = self.cursors.get_mut(&origin).filter(|cursor| cursor.prompt == prompt);
        let Some((proxy, cursor)) = cursor.and_then(|cursor| Some((cursor.proxy.take()?, cursor))) else {
            return false;
        };
        cursor.resync();
        self.by_proxy.remove(&(proxy, origin));
        net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
        self.watch_source(origin, net);
        true
    }

    /// The broker that serves a stream: its proxy if it has one, and otherwise its source.
    pub(crate) fn proxy_or_source(&self, origin: Origin) -> BrokerId {
        self.cursors.get(&origin).and_then(Cursor::proxy).unwrap_or(origin.0)
    }

    /// The streams that a broker serves: its own, and then those of the leaves whose proxy it is.
    pub(crate) fn streams_served_by(&self, proxy: BrokerId) -> Vec<Origin> {
        let first = (proxy, (BrokerId(0), Stream::Reliable));
        let leaves = self.by_proxy.range(first..).take_while(|(by, _)| *by == proxy);
        Stream::ALL.map(|stream| (proxy, stream)).into_iter().chain(leaves.map(|(_, origin)| *origin)).collect()
    }

    /// Watches the sources that the log knows from earlier runs, which may never be heard from again.
    pub(crate) fn watch_stored_sources(&self, net: &mut Network) {
        let stored = self.cursors.iter().filter(|(_, cursor)| cursor.proxy.is_none());
        let origins: Vec<Origin> = stored.map(|(origin, _)| *origin).collect();
        for origin in origins {
            self.watch_source(origin, net);
        }
    }

    /// Checks with a fetch that a leaf's proxy is still in place, unless a fetch is pending anyway.
    pub(crate) fn confirm_proxy(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        if self.cursors.get(&origin).is_some_and(Cursor::is_live) {
            self.resync(origin, pacer, journal, net);
        }
    }

    pub(crate) fn resync(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.resync();
            self.fetch(origin, pacer, journal, net);
        }
    }

    /// Sends a fetch if the cursor has to catch up. If the source has not acknowledged all local filters yet, the fetch
    /// follows when it does. While a fetch is pending, a source that knows signals is only asked about it.
    pub(crate) fn fetch(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let (source, stream) = origin;
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.review_drain(origin, net);
        }
        let may_fetch = |it: &&Cursor| it.needs_fetch(source, net) && !matches!(it.phase, Phase::Draining(_));
        let proxy = self.cursors.get(&origin).filter(may_fetch).and_then(Cursor::proxy);
        if let Some(proxy) = proxy.filter(|_| self.cursors[&origin].awaits_verdict()) {
            return self.present_trail(origin, proxy, pacer, net);
        }
        let proxy = proxy.filter(|proxy| has_filters(*proxy, stream, net));
        let (Some(proxy), Some(cursor)) = (proxy, self.cursors.get_mut(&origin)) else {
            return net.cx.timers.set(Timer::RetryFetch(source, stream), None);
        };
        let retry = net.retry_delay(proxy, cursor.retry.advance());
        net.cx.timers.set(Timer::RetryFetch(source, stream), Some(net.cx.now + retry));
        if let Some(pending) = cursor.pending_fetch().filter(|_| pacer.is_paced(proxy)) {
            return pending.query(proxy, origin, pacer, net);
        } else if !journal.may_store(&net.cx) {
            // The response would be discarded.
            return;
        }
        cursor.last_fetch += 1;
        cursor.phase = Phase::Fetching(Fetch::of_cursor(cursor.last_fetch));
        let prompt = cursor.prompt;
        let fetch_id = net.cx.own_position(cursor.last_fetch);
        let after = cursor.offset;
        let since = journal.first_contact_span(stream, &net.cx).max(net.cx.longest_since(net.cx.started_at))
            + cursor.measured_margin;
        cursor.margin = Margin::with_implied(since, cursor.measured_margin, net.cx.now).filter(|_| after.is_unset());
        let stated = net.cx.statement();
        pacer.send_message(proxy, origin, &StreamMessage::Fetch { prompt, fetch_id, after, since, stated }, net);
    }

    /// Handles the timeout of a fetch, which is postponed while its response progresses.
    pub(crate) fn on_fetch_due(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let (pending, proxy) =
            (self.cursors.get(&origin).and_then(Cursor::pending_fetch), self.proxy_or_source(origin));
        match pending.map(|it| it.on_timeout(proxy, pacer.is_paced(proxy), net)) {
            Some(Step::Wait(until)) => net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), Some(until)),
            Some(Step::Query | Step::Repeat) | None => self.fetch(origin, pacer, journal, net),
        }
    }

    /// Handles the source's answer that no further message belongs to a fetch.
    pub(crate) fn on_fetch_ended(
        &mut self,
        origin: Origin,
        id: Position,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        let pending = self.cursors.get(&origin).and_then(Cursor::pending_fetch);
        if pending.is_some_and(|it| it.request(&net.cx) == Request::Fetch(id)) {
            self.fetch_more(origin, pacer, journal, net);
        }
    }

    /// Fetches the next part of a stream.
    fn fetch_more(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.phase = Phase::Behind;
            self.fetch(origin, pacer, journal, net);
        }
    }

    /// Sends a delayed acknowledgement, or delays it further if it would be a large share of a slow link's traffic.
    pub(crate) fn on_ack_due(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let is_probed = pacer.is_probed_by(self.proxy_or_source(origin), net.cx.now);
        let cursor = self.cursors.get(&origin).filter(|cursor| is_probed && cursor.bytes < MIN_PACED_ACK_BYTES);
        match cursor.map(|cursor| cursor.acked_at + PACED_ACK_DELAY).filter(|later| *later > net.cx.now) {
            Some(later) => net.cx.timers.set(Timer::SendAck(origin.0, origin.1), Some(later)),
            None => self.send_ack(origin, pacer, net),
        }
    }

    /// Sends the delayed acknowledgements of reliable events before a stop, so that their sources can clear their markers.
    pub(crate) fn acknowledge_reliable(&mut self, pacer: &mut Pacer, net: &mut Network) {
        let owing = self.cursors.iter().filter(|((_, stream), it)| *stream == Stream::Reliable && it.bytes > 0);
        for origin in owing.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            self.send_ack(origin, pacer, net);
        }
    }

    /// Acknowledges the cursor's position, so that the source need not retain earlier events for this broker.
    fn send_ack(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let (source, stream) = origin;
        net.cx.timers.set(Timer::SendAck(source, stream), None);
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            (cursor.bytes, cursor.acked_at) = (0, net.cx.now);
            let (upto, proxy) = (cursor.offset, cursor.proxy);
            if let Some(proxy) = proxy {
                pacer.send_message(proxy, origin, &StreamMessage::Ack { upto }, net);
            }
        }
    }

    /// This broker's position in each stream of another broker.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = (Origin, Position)> {
        self.cursors.iter().map(|(&origin, cursor)| (origin, cursor.offset))
    }

    /// Cancels a replay's fetch from a stream, wherever that is served.
    pub(crate) fn cancel_fetch(
        &self,
        origin: Origin,
        number: u64,
        sources: &mut Sources,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        let (proxy, request) = (self.proxy_or_source(origin), Request::Replay(net.cx.own_position(number)));
        if proxy == net.cx.identity.id {
            sources.cancel_response(proxy, origin, request, pacer, net);
        } else if net.router.topology().route(proxy).is_some() {
            pacer.send_signal(proxy, origin, Signal::Cancel(request), net);
        }
    }
}

/// Whether a broker has all the filters that it needs to answer a fetch of this one.
pub(crate) fn has_filters(proxy: BrokerId, stream: Stream, net: &Network) -> bool {
    // A broker without publishers gets no filters, but its reliable stream may have a gap to report. It then states its
    // empty scope. A scope that is only missing may be late, and its broker would answer with outdated filters.
    let topology = net.router.topology();
    let needs_none = stream == Stream::Reliable
        && topology.route(proxy).is_some()
        && topology.scope_record(proxy).is_some()
        && *topology.scope(proxy) == ScopeView::Nobody;
    needs_none || net.interest.can_fetch_from(proxy, &net.router, &net.cx)
}
