//! The calls of the layers above that concern one owner. They lend it the owners below.

use super::Durables;
use crate::context::Context;
use crate::durable::backfills::note_rewind;
use crate::durable::consumers::StoredEvent;
use crate::durable::lower::Lower;
use crate::durable::requests::Caller;
use crate::durable::retention::update_remote_homes;
use crate::durable::stores::stores;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::replay::Key;
use crate::streams::sources::Sources;
use crate::{BrokerId, ClientId, Nack, Position, Reply, RequestId};
use std::sync::Arc;

/// Consumers.
impl Durables {
    pub(crate) fn deliver_stored(
        &mut self,
        stored: StoredEvent,
        names: &[Arc<str>],
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.consumers.deliver_stored(stored, names, stores!(self), journal, net);
    }

    pub(crate) fn awaits_slice(&self) -> bool {
        self.consumers.awaits_slice()
    }

    pub(crate) fn run_slice(&mut self, journal: &mut Journal, net: &mut Network) {
        self.consumers.run_slice(stores!(self), journal, net);
    }

    pub(crate) fn reopen_consumer(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.consumers.reopen(client, name, stores!(self), journal, net);
    }

    pub(crate) fn on_consumer_ack(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        upto: Position,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.consumers.on_ack((client, request), name, upto, stores!(self), journal, net);
    }

    pub(crate) fn on_nack(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        nack: &Nack,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let caller = Caller { client, request, name: name.clone() };
        if let Err(refusal) = self.consumers.check_may_nack(&caller) {
            return net.cx.refuse(client, request, refusal);
        }
        net.cx.reply(client, request, Reply::Stored);
        self.consumers.on_nack(&caller, nack, stores!(self), journal, net);
    }

    /// Detaches a client from a subscription, and returns whether it was attached.
    pub(crate) fn detach_consumer(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        self.consumers.detach(client, name, stores!(self), journal, net)
    }

    pub(crate) fn consumed_by(&self, client: ClientId) -> Vec<Arc<str>> {
        self.consumers.consumed_by(client)
    }

    pub(crate) fn has_delivered_upto(&self, name: &str, upto: Position) -> bool {
        self.consumers.has_delivered_upto(name, upto)
    }
}

/// Backfills.
impl Durables {
    #[inline]
    pub(crate) fn has_backfills(&self) -> bool {
        !self.backfills.is_empty()
    }

    pub(crate) fn backfill_key(&self, name: &str) -> Option<Key> {
        self.backfills.key_of(name)
    }

    pub(crate) fn schedule_backfills(&mut self, journal: &Journal, cx: &mut Context) {
        self.backfills.schedule_interrupted(&mut self.schedule, journal, cx);
    }

    pub(crate) fn run_backfills(&mut self, lower: &mut Lower, net: &mut Network) -> bool {
        self.backfills.run(&self.consumers, stores!(self), lower, net)
    }

    pub(crate) fn acknowledge_backfills(&mut self, lower: &mut Lower, net: &mut Network) {
        self.backfills.acknowledge(lower, net);
    }

    pub(crate) fn review_backfills(&mut self, lower: &mut Lower, net: &mut Network) {
        self.backfills.review(&self.consumers, stores!(self), lower, net);
    }

    pub(crate) fn extend_trail(&self, source: BrokerId, lower: &mut Lower, net: &mut Network) {
        self.backfills.extend_trail(source, lower, net);
    }

    /// Handles the return of a source whose durable stream continues after an id.
    pub(crate) fn on_source_returned(&mut self, after: crate::EventId, journal: &mut Journal, cx: &mut Context) {
        self.backfills.report_skipped(after, &self.consumers, journal, cx);
    }

    pub(crate) fn note_rewind(
        &mut self,
        source: BrokerId,
        between: [Position; 2],
        prompt: Position,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if self.has_durable_subscriptions() {
            note_rewind(&mut self.backfills, source, between, prompt, journal, cx);
        }
    }
}

/// Homes.
impl Durables {
    pub(crate) fn announce_homes_to(&mut self, broker: BrokerId, cx: &mut Context) {
        if self.has_durable_subscriptions() {
            self.lookups.homes.announce_to(broker, &mut self.schedule, cx);
        }
    }

    pub(crate) fn forget_home(&mut self, broker: BrokerId) {
        self.lookups.homes.forget(broker);
    }

    pub(crate) fn record_contacts(&self, lower: &mut Lower, net: &mut Network) {
        self.lookups.homes.record_contacts(lower, net);
    }

    pub(crate) fn update_remote_homes(&self, sources: &Sources, journal: &mut Journal, net: &Network) {
        update_remote_homes(&self.lookups.homes, sources, journal, net);
    }
}
