//! Ends the [delays](crate::streams::gaps) of the readers that have caught up.
//!
//! Events reach a reader in many ways, so none of them announces the end of a delay. Instead, a check compares each
//! waiting reader's position with its source, soon after any input that may have moved one.

use super::Streams;
use crate::capabilities::Capability;
use crate::context::{Delay, Timer, Waiter};
use crate::envelope::{Inquiry, Origin, Signal, Stream, StreamMessage};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::journal::{DelayChange, PartialOutage};
use crate::streams::readers::Supply;
use crate::streams::replay::{Key, Namespace};
use crate::streams::shared::core_of;
use crate::streams::shared::event_id;
use crate::{BrokerId, ClientId, EventId, Position, Refusal, Reply, ReplyExt, RequestId};
use enroute_covering::filter_overlaps;
use std::sync::Arc;
use std::time::Duration;

/// The interval of checks without any input, which notice that a source is no longer expected.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

impl Streams {
    pub(super) fn check_delays(&mut self, local: &Recipients, net: &mut Network) {
        self.leaf_streams.inquiries.begin_check(&std::mem::take(&mut net.cx.delays.renewed));
        for (waiter, origin, delay) in net.cx.delays.begin_check(net.cx.now) {
            let supply = match &waiter {
                Waiter::Stored | Waiter::Selected => self.supply_of_stored(origin, net),
                Waiter::Subscription(name) => self.supply_of_subscription(name, origin, net),
                Waiter::Client(client) => self.supply_of_client(*client, origin, delay, local, net),
                Waiter::Transfers => self.supply_of_network(None, delay, net),
                Waiter::Leaf(leaf, feed) => self.supply_of_leaf(*leaf, *feed, origin, delay, net),
            };
            match supply {
                Supply::Delayed => {}
                // The archive may be about to bring the last events of a retired leaf.
                Supply::Lost if self.replays.archive.is_catching_up(net) => {}
                Supply::Lost if net.cx.timers.is_running(Timer::ReportRetired(origin.0)) => {}
                Supply::Complete | Supply::Lost => self.end_delay(&waiter, origin, delay, supply == Supply::Lost, net),
            }
        }
        if !net.cx.delays.open.values().any(|open| open.contains_key(&Inquiry::NETWORK)) {
            self.replays.end_roll_call(base!(self), net);
        }
        let cx = &mut net.cx;
        cx.delays.end_outages(|origin| self.readers.cursors().get(origin).is_some_and(|it| it.is_given_up()), cx.now);
        cx.timers.set(Timer::CheckIdleDelays, (!cx.delays.open.is_empty()).then_some(cx.now + IDLE_INTERVAL));
    }

    fn end_delay(&mut self, waiter: &Waiter, origin: Origin, delay: Delay, is_lost: bool, net: &mut Network) {
        let ((source, stream), cx) = (origin, &mut net.cx);
        cx.delays.remove(waiter, origin);
        if let Some(outage) = cx.delays.outages.get_mut(&origin) {
            outage.is_final |= is_lost;
        }
        match *waiter {
            Waiter::Stored if is_lost => self.journal.record_delay(origin, DelayChange::Lost, cx),
            Waiter::Stored => self.journal.record_delay(origin, DelayChange::Ended, cx),
            Waiter::Subscription(ref name) if is_lost => {
                self.durables.lose_delayed_events(name, event_id(source, delay.after), &mut self.journal, cx)
            }
            Waiter::Selected => {
                let lost = self.journal.partial_outage(origin).filter(|_| is_lost).cloned();
                self.journal.set_partial_outage(origin, lost.map(|it| PartialOutage { is_lost, ..it }), cx);
            }
            Waiter::Subscription(_) | Waiter::Transfers => {}
            Waiter::Client(client) if is_lost => _ = cx.delays.lost.entry(client).or_default().insert(source),
            Waiter::Client(client) => {
                if !cx.delays.has(waiter, source) && !cx.delays.lost.get(&client).is_some_and(|it| it.contains(&source))
                {
                    cx.reply_ext(client, RequestId(0), ReplyExt::SourceComplete(source));
                }
            }
            Waiter::Leaf(leaf, feed) => {
                if let Some(number) = feed.map_or(Some(0), |feed| Some(self.replays.serving(leaf, feed)?.1)) {
                    let answer = Signal::Outcome { inquiry: Inquiry { source, feed }, number, is_lost };
                    self.pacer.send_message(leaf, (leaf, stream), &StreamMessage::Signal(answer), net);
                }
            }
        }
    }

    /// The state of a stream for the readers that get its events as they pass.
    fn supply_of_stream(&mut self, origin: Origin, net: &mut Network) -> Supply {
        match net.interest.uplink {
            Some(_) if self.leaf_streams.unaudited_since(net).is_some() => Supply::Delayed,
            Some(_) => self.leaf_streams.inquiries.supply(origin, None, &mut self.pacer, net),
            None => self.readers.supply(origin, &self.sources, &self.journal, net),
        }
    }

    /// Whether this broker, and a leaf's feed if one is given, has all durable events from before the start of a delay.
    fn supply_of_network(&mut self, feed: Option<&Key>, delay: Delay, net: &mut Network) -> Supply {
        let is_complete = if net.interest.uplink.is_some() {
            let own_feed = self.leaf_streams.feed_progress(&net.cx);
            self.leaf_streams.inquiries.supply(Inquiry::NETWORK, Some(own_feed), &mut self.pacer, net)
                != Supply::Delayed
                || self.unread_sources(net).is_some() && !net.supports(core_of(net), Capability::Inquiries)
        } else {
            !self.readers.awaits_absent_broker(delay.reported_at, &self.journal, net)
                && self.unread_sources(net).is_some_and(|unread| unread.is_empty())
                && self.replays.call_roll(delay.reported_at, base!(self), net)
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

    fn supply_of_replay(&mut self, key: &Key, source: BrokerId, net: &mut Network) -> Supply {
        match self.replays.relay_progress(key, &net.cx) {
            None => self.replays.supply(key, source, &base!(owned self), net),
            relay => self.leaf_streams.inquiries.supply((source, Stream::Durable), relay, &mut self.pacer, net),
        }
    }

    fn supply_of_stored(&mut self, origin: Origin, net: &mut Network) -> Supply {
        if !self.durables.has_durable_subscriptions() {
            Supply::Complete
        } else if net.interest.uplink.is_some() && origin.1 == Stream::Durable {
            let feed = self.leaf_streams.feed_progress(&net.cx);
            self.leaf_streams.inquiries.supply(origin, Some(feed), &mut self.pacer, net)
        } else {
            self.supply_of_stream(origin, net)
        }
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
        if origin.1 == Stream::Reliable {
            return self.supply_of_stream(origin, net);
        }
        let replays: Vec<Key> = self.replays.replays_of(Namespace::of_client(client)).cloned().collect();
        let consumed = self.durables.consumed_by(client);
        let mut supply = Supply::Complete;
        if local.clients.has_subscriptions(client) || replays.is_empty() && consumed.is_empty() {
            supply = self.supply_of_stream(origin, net);
        }
        for key in &replays {
            supply = supply.max(self.supply_of_replay(key, origin.0, net));
        }
        if consumed.is_empty() {
            supply
        } else {
            supply.max(self.supply_of_consumer(client, &consumed, origin, delay, net))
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
        if net.cx.delays.has(&Waiter::Stored, origin.0) {
            return Supply::Delayed;
        } else if self.journal.log_history().was_unreachable(event_id(origin.0, delay.after))
            || self.journal.is_retired(origin.0) && !self.replays.archive.covers(origin.0)
        {
            return Supply::Lost;
        }
        let stored = names.iter().map(|name| self.supply_of_subscription(name, origin, net)).max();
        if let Some(supply @ (Supply::Delayed | Supply::Lost)) = stored {
            return supply;
        }
        let last = delay.last_entry.unwrap_or(self.journal.last_appended());
        if let Some(open) = net.cx.delays.open.get_mut(&Waiter::Client(client)) {
            open.insert(origin, Delay { last_entry: Some(last), ..delay });
        }
        let is_delivered =
            last <= self.journal.last_stored() && names.iter().all(|name| self.durables.has_delivered_upto(name, last));
        if is_delivered { Supply::Complete } else { Supply::Delayed }
    }

    fn supply_of_leaf(
        &mut self,
        leaf: BrokerId,
        feed: Option<Position>,
        origin: Origin,
        delay: Delay,
        net: &mut Network,
    ) -> Supply {
        match feed.map(|feed| self.replays.serving(leaf, feed)) {
            Some(Some((key, _))) if Inquiry::is_about_network(origin) => self.supply_of_network(Some(&key), delay, net),
            None => self.supply_of_stream(origin, net),
            Some(Some((key, _))) => self.supply_of_replay(&key, origin.0, net),
            // The feed or relay has ended, so the question needs no answer.
            Some(None) => Supply::Complete,
        }
    }

    /// Handles a leaf's question about a source.
    pub(super) fn on_inquiry(
        &self,
        leaf: BrokerId,
        stream: Stream,
        Inquiry { source, feed }: Inquiry,
        net: &mut Network,
    ) {
        let waiter = Waiter::Leaf(leaf, feed);
        if has_room(&waiter, 1, net) && feed.is_none_or(|feed| self.replays.serving(leaf, feed).is_some()) {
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
    }
}

/// Continues the delays of a client's earlier connection.
pub(super) fn await_sources(
    (client, request): (ClientId, RequestId),
    starts: Vec<EventId>,
    net: &mut Network,
) -> Result<(), Refusal> {
    if !has_room(&Waiter::Client(client), starts.len(), net) {
        return Err(Refusal::Limit { what: "awaited sources".into(), limit: net.cx.config.brokers as u64 });
    }
    for after in starts {
        net.cx.begin_delay(Waiter::Client(client), (after.origin, Stream::Durable), after.into());
    }
    net.cx.reply(client, request, Reply::Stored);
    Ok(())
}

fn has_room(waiter: &Waiter, more: usize, net: &Network) -> bool {
    net.cx.delays.open.get(waiter).map_or(0, |open| open.len()) + more <= net.cx.config.brokers
}
