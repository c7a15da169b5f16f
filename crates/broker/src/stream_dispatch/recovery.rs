//! Ends the [delays](crate::streams::gaps) of the readers that have caught up.
//!
//! Events reach a reader in many ways, so none of them announces the end of a delay. Instead, a check compares each
//! waiting reader's position with its source, soon after any input that may have moved one.

use super::{Streams, replays_in};
use crate::context::{Context, Delay, Timer, Waiter};
use crate::envelope::event_id;
use crate::envelope::{Inquiry, Origin, PositionKind, Signal, Stream, StreamMessage};
use crate::journal::{DelayChange, is_table};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::readers::Supply;
use crate::streams::replay::{Key, Namespace};
use crate::{BrokerId, ClientId, EventId, Gap, Position, Refusal, Reply, RequestId};
use enroute_covering::filter_overlaps;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The interval of checks without any input, which notice that a source is no longer expected.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

impl Streams {
    pub(super) fn check_delays(&mut self, local: &Recipients, net: &mut Network) {
        self.leaf_streams.inquiries.begin_check(&std::mem::take(&mut net.cx.delays.renewed));
        for (waiter, origin, delay) in net.cx.delays.begin_check(net.cx.now) {
            let supply = match &waiter {
                // The loss of an earlier waiter has ended it.
                _ if !net.cx.delays.is_open(&waiter, origin) => continue,
                _ if self.awaits_upload(&waiter, origin, delay, net) => continue,
                Waiter::Later => self.supply_of_stream(origin, net),
                Waiter::Stored | Waiter::Selected => self.supply_of_stored(origin, net),
                Waiter::Subscription(name) => self.supply_of_subscription(name, origin, net),
                Waiter::Client(client) => self.supply_of_client(*client, origin, delay, local, net),
                Waiter::Transfers => self.supply_of_network(None, delay, net),
                Waiter::Leaf(leaf, feed) => self.supply_of_leaf(*leaf, *feed, origin, delay, net),
            };
            match supply {
                Supply::Delayed => {}
                // The archive may be about to bring the last events of a retired leaf.
                Supply::Lost if self.replays.archive.is_catching_up() => {}
                Supply::Lost if net.cx.timers.is_running(Timer::ReportRetired(origin.0)) => {}
                Supply::Lost => self.end_in_loss(waiter, origin, delay, local, net),
                Supply::Complete => self.end_delay(waiter, origin, net),
            }
        }
        let awaited: BTreeSet<BrokerId> = net.cx.delays.open.values().flat_map(|it| it.keys().map(|it| it.0)).collect();
        self.replays.end_roll_calls(|only| awaited.contains(&only.unwrap_or(Inquiry::NETWORK.0)), base!(self), net);
        let cx = &mut net.cx;
        cx.delays.end_outages(|origin| self.readers.cursors().get(origin).is_some_and(|it| it.is_given_up()));
        // A leaf that has just connected gets some time for its prompt.
        let ages = awaited.iter().filter_map(|source| Some(self.journal.roster_record(*source)?.known_for(cx)));
        let waits = ages.map(|age| cx.config.subscribe_wait.saturating_sub(age)).filter(|it| !it.is_zero());
        let interval = waits.fold(IDLE_INTERVAL, Duration::min);
        cx.timers.set(Timer::CheckIdleDelays, (!cx.delays.open.is_empty()).then_some(cx.now + interval));
    }

    /// Whether the source is a leaf that has returned, and has yet to confirm that it has uploaded its backlog.
    fn awaits_upload(&mut self, waiter: &Waiter, (source, _): Origin, delay: Delay, net: &mut Network) -> bool {
        let has_proxy = self.readers.offer_of(source).is_some_and(|(proxy, _)| proxy != source);
        has_proxy
            && !matches!(*waiter, Waiter::Leaf(leaf, _) if leaf == source)
            && self.readers.can_fetch_from(source, &self.sources, net)
            && !self.replays.call_roll(Some(source), delay.reported_at, base!(self), net)
    }

    fn end_delay(&mut self, waiter: Waiter, origin: Origin, net: &mut Network) {
        let cx = &mut net.cx;
        cx.delays.remove(&waiter, origin);
        match waiter {
            Waiter::Stored => self.journal.record_delay(origin, DelayChange::Ended, cx),
            Waiter::Selected => self.journal.set_partial_outage(origin, None, cx),
            Waiter::Subscription(name) => self.end_delay_of_subscription(name, origin, cx),
            Waiter::Client(client) if !cx.delays.has(&waiter, origin.0) => {
                cx.reply(client, RequestId(0), Reply::SourceComplete(origin.0))
            }
            Waiter::Leaf(leaf, feed) => self.answer_inquiry(leaf, feed, origin, Supply::Complete, net),
            Waiter::Later | Waiter::Client(_) | Waiter::Transfers => {}
        }
    }

    fn end_in_loss(&mut self, waiter: Waiter, origin: Origin, delay: Delay, local: &Recipients, net: &mut Network) {
        let Delay { after, is_continued, .. } = delay;
        let (gap, cx) = (Gap::dismissed(event_id(origin.0, after)), &mut net.cx);
        cx.delays.remove(&waiter, origin);
        if cx.config.leaf
            && matches!(waiter, Waiter::Client(client) if !is_continued && local.clients.has_subscriptions(client))
        {
            self.leaf_streams.note_loss(origin, after, cx);
        }
        match waiter {
            Waiter::Later | Waiter::Stored | Waiter::Selected => self.lose_delayed_events(origin, after, local, net),
            Waiter::Subscription(name) => {
                self.durables.record_gap(&name, gap, &mut self.journal, cx);
                self.end_delay_of_subscription(name, origin, cx);
            }
            // A client may continue a lost delay on every connection, which must not count each time.
            Waiter::Client(client) if is_continued => report(gap, Cause::Absence, Audience::of([client]), cx),
            Waiter::Client(client) => report(gap, Cause::Loss, Audience::of([client]), cx),
            Waiter::Leaf(leaf, feed) => self.answer_inquiry(leaf, feed, origin, Supply::Lost, net),
            Waiter::Transfers => {}
        }
    }

    pub(super) fn end_delay_of_subscription(&mut self, name: Arc<str>, origin: Origin, cx: &mut Context) {
        let waiter = Waiter::Subscription(name.clone());
        cx.delays.remove(&waiter, origin);
        if !cx.delays.has(&waiter, origin.0) {
            self.journal.end_pending_delay(name, origin.0, cx);
        }
    }

    fn answer_inquiry(
        &mut self,
        leaf: BrokerId,
        feed: Option<Position>,
        (source, stream): Origin,
        supply: Supply,
        net: &mut Network,
    ) {
        if let Some(number) = feed.map_or(Some(0), |feed| Some(replays_in!(self, stream).serving(leaf, feed)?.1)) {
            let answer = Signal::Outcome { inquiry: Inquiry { source, feed }, number, is_lost: supply == Supply::Lost };
            self.pacer.send_message(leaf, (leaf, stream), &StreamMessage::Signal(answer), net);
        }
    }

    /// The state of a stream for the readers of this broker's cursor, or of this leaf's feed.
    fn supply_of_stream(&mut self, origin: Origin, net: &mut Network) -> Supply {
        match net.interest.uplink {
            Some(_) => {
                let feed = self.leaf_streams.feed_progress(origin.1, &net.cx);
                self.leaf_streams.inquiries.supply(origin, feed, &mut self.pacer, net)
            }
            None => self.readers.supply(origin, &self.sources, &self.journal, net),
        }
    }

    /// Whether this broker, and a leaf's feed if one is given, has all durable events from before the start of a delay.
    fn supply_of_network(&mut self, feed: Option<&Key>, delay: Delay, net: &mut Network) -> Supply {
        let is_complete = if net.interest.uplink.is_some() {
            self.leaf_streams.feed_progress(Stream::Durable, &net.cx).is_some()
                && self.supply_of_stream(Inquiry::NETWORK, net) != Supply::Delayed
        } else {
            !self.readers.awaits_absent_broker(delay.reported_at, &self.journal, net)
                && self.unread_sources(net).is_some_and(|unread| unread.is_empty())
                && self.replays.call_roll(None, delay.reported_at, base!(self), net)
                && feed.is_none_or(|feed| self.has_all_sources(feed, net))
        };
        if is_complete { Supply::Complete } else { Supply::Delayed }
    }

    fn has_all_sources(&mut self, key: &Key, net: &mut Network) -> bool {
        let sources: Vec<BrokerId> = self.readers.durable_sources(&self.sources, &self.journal, &net.cx).collect();
        sources.into_iter().all(|source| self.supply_of_replay(key, source, net) != Supply::Delayed)
    }

    /// Lets [`Waiter::Transfers`] wait for all durable events that have been published so far.
    pub(crate) fn await_network(net: &mut Network) {
        net.cx.begin_delay(Waiter::Transfers, Inquiry::NETWORK, Position::default());
    }

    pub(super) fn supply_of_replay(&mut self, key: &Key, source: BrokerId, net: &mut Network) -> Supply {
        match self.replays.relay_progress(key, &net.cx) {
            None => self.replays.supply(key, source, &base!(owned self), net),
            relay => self.leaf_streams.inquiries.supply((source, Stream::Durable), relay, &mut self.pacer, net),
        }
    }

    fn supply_of_stored(&mut self, origin: Origin, net: &mut Network) -> Supply {
        if !self.durables.has_durable_subscriptions() { Supply::Complete } else { self.supply_of_stream(origin, net) }
    }

    fn supply_of_subscription(&mut self, name: &Arc<str>, origin: Origin, net: &mut Network) -> Supply {
        let Some(subscription) = self.journal.ledger().subscriptions.get(name) else { return Supply::Complete };
        match self.durables.backfill_key(name).filter(|_| origin.1 == Stream::Durable) {
            Some(key) => self.supply_of_replay(&key, origin.0, net),
            None if subscription.details.backfill.is_some() => Supply::Delayed,
            None => self.supply_of_stored(origin, net),
        }
    }

    /// Gaps are addressed to clients, so a client waits until all of its subscriptions have the events.
    fn supply_of_client(
        &mut self,
        client: ClientId,
        origin: Origin,
        delay: Delay,
        local: &Recipients,
        net: &mut Network,
    ) -> Supply {
        if origin.1 == Stream::Reliable
            && let supply @ (Supply::Delayed | Supply::Lost) = self.supply_of_stream(origin, net)
        {
            return supply;
        }
        // The notice is about the source, whose durable events are given up later than its reliable ones.
        let (awaited, origin) = (origin, (origin.0, Stream::Durable));
        let replays: Vec<Key> = self.replays.replays_of(Namespace::of_client(client)).cloned().collect();
        let consumed = self.durables.consumed_by(client);
        let mut supply = self.supply_of_rewind(client, origin.0, local, net);
        if local.clients.has_subscriptions(client) || replays.is_empty() && consumed.is_empty() {
            supply = supply.max(self.supply_of_stream(origin, net));
        }
        for key in &replays {
            supply = supply.max(self.supply_of_replay(key, origin.0, net));
        }
        if consumed.is_empty() {
            supply
        } else {
            supply.max(self.supply_of_consumer(client, &consumed, awaited, delay, net))
        }
    }

    fn supply_of_consumer(
        &mut self,
        client: ClientId,
        names: &[Arc<str>],
        origin: Origin,
        delay: Delay,
        net: &mut Network,
    ) -> Supply {
        let (source, durable) = (origin.0, (origin.0, Stream::Durable));
        let supply = if net.cx.delays.has(&Waiter::Stored, source) {
            Supply::Delayed
        } else if self.journal.log_history().was_unreachable(event_id(source, delay.after))
            || self.journal.is_retired(source) && !self.replays.archive.covers(source)
        {
            Supply::Lost
        } else {
            names.iter().map(|name| self.supply_of_subscription(name, durable, net)).fold(Supply::Complete, Supply::max)
        };
        if supply == Supply::Delayed {
            return supply;
        }
        // If the log has the gap of a loss, the consumer gets that first.
        let last = delay.last_entry.unwrap_or(self.journal.last_appended());
        if let Some(open) = net.cx.delays.open.get_mut(&Waiter::Client(client)) {
            open.insert(origin, Delay { last_entry: Some(last), ..delay });
        }
        let is_delivered =
            last <= self.journal.last_stored() && names.iter().all(|name| self.durables.has_delivered_upto(name, last));
        if is_delivered { supply } else { Supply::Delayed }
    }

    fn supply_of_leaf(
        &mut self,
        leaf: BrokerId,
        feed: Option<Position>,
        origin: Origin,
        delay: Delay,
        net: &mut Network,
    ) -> Supply {
        match feed.map(|feed| replays_in!(self, origin.1).serving(leaf, feed)) {
            Some(Some((key, _))) if origin.1 == Stream::Reliable => {
                self.reliable_feeds.supply(&key, origin.0, &base!(owned self), net)
            }
            Some(Some((key, _))) if Inquiry::is_about_network(origin) => self.supply_of_network(Some(&key), delay, net),
            None => self.supply_of_stream(origin, net),
            Some(Some((key, _))) => self.supply_of_replay(&key, origin.0, net),
            // The feed or relay has ended, so the question needs no answer.
            Some(None) => Supply::Complete,
        }
    }

    /// Handles a leaf's question about a source.
    pub(super) fn on_inquiry(
        &mut self,
        leaf: BrokerId,
        stream: Stream,
        Inquiry { source, feed }: Inquiry,
        net: &mut Network,
    ) {
        let waiter = Waiter::Leaf(leaf, feed);
        if has_room(&waiter, 1, net) && feed.is_none_or(|feed| replays_in!(self, stream).serving(leaf, feed).is_some())
        {
            net.cx.begin_delay(waiter, (source, stream), Position::default());
        }
    }

    /// Continues the delays that the log has recorded.
    pub(super) fn restore_delays(&self, net: &mut Network) {
        for origin in self.journal.log_history().delays() {
            net.cx.begin_delay(Waiter::Stored, origin, Position::default());
        }
        let ledger = self.journal.ledger();
        for (&origin, outage) in ledger.notes.partial_outages.iter().filter(|(_, it)| !it.is_lost) {
            let selected = ledger.subscriptions.iter().filter(|(_, it)| filter_overlaps(&outage.filter, &it.filter));
            for waiter in selected.map(|(name, _)| Waiter::Subscription(name.clone())).chain([Waiter::Selected]) {
                net.cx.begin_delay(waiter, origin, outage.after);
            }
        }
        for (name, subscription) in ledger.subscriptions.iter().filter(|(name, _)| !is_table(name)) {
            for Gap { after, .. } in subscription.details.pending_gaps.iter().filter(|gap| gap.is_unreachable()) {
                let waiter = Waiter::Subscription(name.clone());
                // A stored gap without an end can also be a loss.
                let may_return = match net.cx.config.leaf {
                    true => Position::from(*after).is_unset(),
                    false => !self.journal.is_retired(after.origin),
                };
                let is_delay = subscription.details.backfill.is_some()
                    || may_return
                    || net.cx.delays.has(&Waiter::Selected, after.origin);
                if is_delay && !net.cx.delays.has(&waiter, after.origin) {
                    net.cx.begin_delay(waiter, (after.origin, Stream::Durable), (*after).into());
                }
            }
        }
    }
}

/// Continues the delays of a client's earlier connection. A plain subscription gets no events from before its start, so
/// its delays have become losses.
pub(super) fn await_sources(
    (client, request): (ClientId, RequestId),
    starts: Vec<EventId>,
    local: &Recipients,
    net: &mut Network,
) -> Result<(), Refusal> {
    if !has_room(&Waiter::Client(client), starts.len(), net) {
        return Err(Refusal::Limit { what: "awaited sources".into(), limit: net.cx.config.brokers as u64 });
    }
    for after in starts {
        match local.clients.has_subscriptions(client) {
            true => report(Gap::dismissed(after), Cause::Absence, Audience::of([client]), &mut net.cx),
            false => net.cx.continue_delay(client, after),
        }
    }
    net.cx.reply(client, request, Reply::Stored);
    Ok(())
}

fn has_room(waiter: &Waiter, more: usize, net: &Network) -> bool {
    net.cx.delays.open.get(waiter).map_or(0, |open| open.len()) + more <= net.cx.config.brokers
}
