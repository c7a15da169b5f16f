//! The consumers of the durable subscriptions. This module attaches and detaches them.
//!
//! A [`ConsumerSet`] has the open events of one subscription. [`delivery`] fills it from the log, [`redelivery`] handles
//! its failures, and [`CatchUp`] runs the reads that the subscriptions share. [`slices`] limits the work for one input.

mod catch_up;
mod delivery;
mod read_ahead;
mod redelivery;
mod set;
mod slices;

pub(crate) use delivery::StoredEvent;

use super::schedule::Schedule;
use super::stores::Stores;
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::envelope::Stream;
use crate::journal::{Deletion, Journal, OnCommit};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::streams::gaps::{Audience, Cause, Subscriptions, report};
use crate::{ClientId, ConsumerLimits, Gap, Position, Time};
use catch_up::CatchUp;
use set::{ConsumerSet, Counts};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// The consumers of each subscription.
    by_name: BTreeMap<Arc<str>, ConsumerSet>,
    /// The subscriptions that each client consumes, or consumed until another client took over.
    consumed: BTreeMap<ClientId, BTreeSet<Arc<str>>>,
    catch_up: CatchUp,
    /// The pending reads of open events, by number.
    rereads: BTreeMap<u64, Reread>,
    /// The subscriptions that open no events at the moment, each up to a position.
    paused: BTreeMap<Arc<str>, Position>,
}

/// A read of an open event that is no longer in memory.
#[derive(Debug)]
struct Reread {
    name: Arc<str>,
    needed: Position,
}

/// The terms on which a client consumes.
pub(super) struct Terms {
    pub(super) limits: ConsumerLimits,
    pub(super) is_shared: bool,
}

/// Attaching and detaching.
impl Consumers {
    pub(super) fn check_invariants(&self, schedule: &Schedule, journal: &Journal) -> Checked {
        for (name, set) in &self.by_name {
            let exists = journal.ledger().subscriptions.contains_key(name);
            ensure!(exists, "the consumers of {name} have outlived their subscription");
            let is_listed = |client| self.consumed.get(&client).is_some_and(|names| names.contains(name));
            ensure!(set.clients().all(is_listed), "a consumer of {name} would outlive its connection");
            let is_read = |read| self.rereads.contains_key(&read);
            ensure!(set.pending_read.is_none_or(is_read), "the consumers of {name} wait for a read that has ended");
            set.check_invariants().map_err(|violation| format!("{violation} in the subscription {name}"))?;
        }
        self.catch_up.check_invariants(schedule)
    }

    /// Adds a consumer, which starts with the oldest unacknowledged event. It joins the others if all share the
    /// subscription, and otherwise replaces them.
    pub(super) fn attach(
        &mut self,
        name: &Arc<str>,
        client: ClientId,
        Terms { limits, is_shared }: Terms,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.detach(client, name, stores, journal, net);
        if self.by_name.get(name).is_some_and(|consumer| !consumer.is_shared || !is_shared) {
            self.end(name, None, &mut net.cx);
        }
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return };
        self.consumed.entry(client).or_default().insert(name.clone());
        let new = || ConsumerSet::new(is_shared, subscription.cursor(), net.cx.reader_memory.charge(0));
        let consumer = self.by_name.entry(name.clone()).or_insert_with(new);
        consumer.add(client, limits, net.cx.now);
        self.fence(client, name, journal, &mut net.cx);
        self.check_ack_timeout(client, name, stores.schedule, &mut net.cx);
        let offset_of = |name: &str| self.by_name.get(name).map(|set| set.offset);
        self.catch_up.expect_consumers(name, offset_of, stores.schedule, journal, &mut net.cx);
        self.dispatch(name, stores, journal, net);
    }

    /// Withholds the deliveries and gaps of a new consumer until a fence is stored.
    fn fence(&mut self, client: ClientId, name: &Arc<str>, journal: &mut Journal, cx: &mut Context) {
        if journal.defer(OnCommit::Admit(client, name.clone()), cx).is_none() {
            let fence = journal.last_appended();
            if let Some(consumer) = self.by_name.get_mut(name) {
                consumer.hold(client, fence);
            }
        } else {
            self.repeat_gaps(client, name, journal, cx);
        }
    }

    pub(super) fn admit(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if self.by_name.get_mut(name).is_some_and(|consumer| consumer.admit(client, journal.last_stored())) {
            self.repeat_gaps(client, name, journal, &mut net.cx);
        }
        self.dispatch(name, stores, journal, net);
    }

    /// Reports the unacknowledged gaps of a subscription to its new consumer.
    fn repeat_gaps(&self, client: ClientId, name: &str, journal: &Journal, cx: &mut Context) {
        if let Some((subscription, consumer)) = journal.ledger().subscriptions.get(name).zip(self.by_name.get(name)) {
            let read = consumer.gaps.iter().map(|stored| &stored.gap).filter(|gap| !journal.is_past_delay(**gap));
            for &gap in subscription.details.pending_gaps.iter().chain(read) {
                report(gap, Cause::Stored, Audience::of([client]), cx);
            }
        }
    }

    /// Detaches all consumers, and notifies all but `except`.
    pub(super) fn end(&mut self, name: &Arc<str>, except: Option<ClientId>, cx: &mut Context) {
        self.catch_up.remove(name);
        let consumer = self.by_name.remove(name);
        let others = consumer.iter().flat_map(ConsumerSet::clients).filter(|client| Some(*client) != except);
        cx.out.extend(others.map(|client| Output::TakenOver { client, name: name.clone() }));
    }

    /// Detaches a client from a subscription, and returns whether it was attached.
    pub(super) fn detach(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        self.remove(client, name, false, stores, journal, net)
    }

    fn remove(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        crashed: bool,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        let was_attached = self.take_out(client, name, crashed);
        if was_attached {
            self.dispatch(name, stores, journal, net);
        }
        was_attached
    }

    /// Removes a consumer without passing its events on, and returns whether it was attached.
    fn take_out(&mut self, client: ClientId, name: &str, crashed: bool) -> bool {
        let Some(consumer) = self.by_name.get_mut(name).filter(|it| it.has(client)) else { return false };
        if consumer.clients().all(|it| it == client) {
            self.catch_up.remove(name);
        }
        if consumer.is_shared {
            consumer.remove(client, crashed);
        } else {
            self.by_name.remove(name);
        }
        true
    }

    /// Detaches clients whose connections the broker is ending. That is no failure of their events, and none of them
    /// gets the events of another.
    pub(super) fn dismiss(
        &mut self,
        clients: &[ClientId],
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let mut changed = BTreeSet::new();
        for &client in clients {
            let names = self.consumed.get(&client).cloned().unwrap_or_default();
            changed.extend(names.into_iter().filter(|name| self.take_out(client, name, false)));
        }
        for name in changed {
            self.dispatch(&name, stores, journal, net);
        }
    }

    pub(super) fn on_client_disconnected(
        &mut self,
        client: ClientId,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        for name in self.consumed.remove(&client).unwrap_or_default() {
            self.remove(client, &name, true, stores, journal, net);
        }
    }
}

/// Changes of the backlogs.
impl Consumers {
    /// Drops the entries that were read ahead. They omit the events that only a new filter matches.
    pub(super) fn on_new_filter(&mut self, name: &str) {
        self.catch_up.remove(name);
    }

    /// Makes the consumers of a subscription take further events from the log, and not as they are stored.
    pub(super) fn fall_behind(&mut self, name: &str) {
        if let Some(set) = self.by_name.get_mut(name) {
            set.is_live = false;
        }
    }

    /// Closes the events of a subscription up to a position.
    pub(super) fn discard_upto(&mut self, name: &str, upto: Position, now: Time) {
        if let Some(set) = self.by_name.get_mut(name) {
            set.discard_upto(upto, now);
        }
    }

    /// Closes the events that retention deletes.
    pub(super) fn discard_deleted(&mut self, deletion: &Deletion, now: Time) {
        for (name, set) in &mut self.by_name {
            set.discard_upto(deletion.cursors.get(name).copied().unwrap_or(deletion.upto), now);
        }
    }

    /// Opens no events of a subscription up to a position, until [`Consumers::resume`].
    pub(super) fn pause(&mut self, name: &Arc<str>, upto: Position) {
        self.paused.insert(name.clone(), upto);
    }

    pub(super) fn end_pause(&mut self) {
        // The entries that were read ahead may include deleted ones.
        for name in std::mem::take(&mut self.paused).into_keys() {
            self.catch_up.remove(&name);
        }
    }

    pub(super) fn resume(&mut self, stores: &mut Stores, journal: &mut Journal, net: &mut Network) {
        self.end_pause();
        for name in self.by_name.keys().cloned().collect::<Vec<_>>() {
            self.dispatch(&name, stores, journal, net);
        }
    }
}

/// Consumers as the audience of [gaps](crate::streams::gaps).
impl Consumers {
    pub(super) fn all_clients(&self) -> impl Iterator<Item = ClientId> {
        self.by_name.values().flat_map(ConsumerSet::clients)
    }

    pub(super) fn clients_of(&self, name: &str) -> impl Iterator<Item = ClientId> {
        self.by_name.get(name).into_iter().flat_map(|consumer| consumer.clients())
    }

    pub(super) fn audience_named<'a>(&self, names: Vec<Arc<str>>, journal: &'a mut Journal) -> Audience<'a> {
        let consumers = Audience::of(names.iter().flat_map(|name| self.clients_of(name)));
        Audience { stored: Some((Subscriptions::Named(names), journal)), ..consumers }
    }

    /// Reports a gap of one subscription to its current consumers and to the next ones.
    pub(super) fn record_gap(&self, name: &Arc<str>, gap: Gap, journal: &mut Journal, cx: &mut Context) {
        report(gap, Cause::of(gap, Stream::Durable), self.audience_named(vec![name.clone()], journal), cx);
    }
}

/// Queries.
impl Consumers {
    pub(super) fn is_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    /// Whether a connected client has ever attached.
    pub(super) fn knows(&self, client: ClientId) -> bool {
        self.consumed.contains_key(&client)
    }

    pub(super) fn has_any(&self, name: &str) -> bool {
        self.by_name.get(name).is_some_and(ConsumerSet::has_members)
    }

    /// The subscriptions that a client consumes.
    pub(super) fn consumed_by(&self, client: ClientId) -> Vec<Arc<str>> {
        let names = self.consumed.get(&client).into_iter().flatten();
        names.filter(|name| self.by_name.get(*name).is_some_and(|it| it.has(client))).cloned().collect()
    }

    /// Whether the consumers of a subscription have been sent its events up to a stored entry.
    pub(super) fn has_delivered_upto(&self, name: &str, upto: Position) -> bool {
        self.by_name.get(name).is_some_and(|consumer| {
            let is_sent = |at| consumer.get(at).is_some_and(|open| open.tries > 0);
            (consumer.is_live || consumer.offset >= upto) && consumer.open_upto(upto).into_iter().all(is_sent)
        })
    }

    /// The open events of a subscription up to a position.
    pub(super) fn open_upto(&self, name: &str, upto: Position) -> BTreeSet<Position> {
        self.by_name.get(name).into_iter().flat_map(|set| set.open_upto(upto)).collect()
    }

    /// The time when the oldest open event of a subscription was stored.
    pub(super) fn oldest(&self, name: &str) -> Option<Time> {
        self.by_name.get(name)?.oldest()
    }

    pub(super) fn is_open(&self, name: &str, at: Position) -> bool {
        self.by_name.get(name).is_some_and(|set| set.get(at).is_some())
    }

    pub(super) fn counts(&self, name: &str, now: Time) -> Counts {
        self.by_name.get(name).map(|set| set.counts(now)).unwrap_or_default()
    }

    /// The subscriptions with a stalled consumer, each after the time for which that has finished nothing.
    pub(super) fn stalled(&self, now: Time) -> impl Iterator<Item = (Duration, &Arc<str>)> {
        self.by_name.iter().filter_map(move |(name, set)| Some((set.counts(now).stalled?, name)))
    }
}
