//! Durable publishing: an event is stored first and then sent. A retry after a missing receipt creates no duplicate if the
//! event has the sequence number of a [producer](crate::durable::producers), or an idempotency key.

use super::Durables;
use crate::context::Context;
use crate::durable::lower::Lower;
use crate::durable::migrate::old_import_keys;
use crate::durable::producers::Sequence;
use crate::durable::stores::stores;
use crate::envelope::max_event_bytes;
use crate::journal::{KeyRecord, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::{ClientId, EventId, KeyedEvent, Receipt, Refusal, RejectionKind, Reply, RequestId};
use enroute_filter::Event;
use std::sync::Arc;

const MAX_KEY_BYTES: usize = 255;

/// Sends the receipt for a duplicate. The id of the original event is no longer known.
pub(super) fn acknowledge_duplicate(client: ClientId, request: RequestId, cx: &mut Context) {
    let id = EventId { origin: cx.identity.id, incarnation: cx.identity.incarnation, sequence: 0 };
    let receipt = Receipt { id, destinations: 0, complete: true };
    cx.reply(client, request, Reply::Published(receipt));
}

impl Durables {
    /// Gives a producer id to a client that knows no tokens.
    pub(crate) fn on_claim_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        match self.producers.claim_unfenced(client, &name, lower.journal, &mut net.cx) {
            // The publisher resumes after the last sequence number, so that number must be stored first.
            Ok(last) => self.when_stored(OnCommit::Reply(client, request, Reply::Publisher { last }), lower, net),
            Err(refusal) => net.cx.refuse(client, request, refusal),
        }
    }

    /// Appends a durable event, which is sent when it is stored. An event whose sequence number the broker already has
    /// is not stored again.
    pub(crate) fn publish_durably(
        &mut self,
        client: ClientId,
        request: RequestId,
        number: Option<u64>,
        event: &Event,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        lower.journal.check_storage(event.as_bytes().len(), &net.cx)?;
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a durable event".into(), limit: max_event_bytes() as u64 });
        }
        let sequence = number.map(|number| self.producers.check_sequence(client, number, lower.journal.ledger()));
        let numbered = match sequence.transpose()? {
            None => None,
            Some(Sequence::Next(numbered)) => Some(numbered),
            Some(Sequence::Duplicate) => {
                self.when_stored(OnCommit::Receipt(client, request), lower, net);
                return Ok(());
            }
            Some(Sequence::Skips(refusal)) => {
                lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                return Ok(());
            }
        };
        match self.retention.check_event(event, &mut self.sets, lower.journal, &mut net.cx) {
            // A successor may have the acknowledgements that make room.
            Err(refusal) if self.retention.is_full() || self.retention.has_full_sets() => {
                lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                return Ok(());
            }
            other => other?,
        }
        let (event, names) = (event.unshared(), self.subscriptions.add_to_backlog(event, lower.journal, &net.cx));
        let publisher = numbered.as_ref().map(|it| (it.name.clone(), it.number));
        let record = LogRecord::Published { publisher };
        stores!(self).append_published(
            &record,
            &event.clone(),
            OnCommit::Publish(client, request, event, names),
            lower.journal,
            net,
        );
        if let Some(numbered) = numbered {
            numbered.store_prefix(lower.journal, &mut net.cx);
        }
        Ok(())
    }

    /// Appends a durable event, unless the journal remembers its idempotency key.
    pub(super) fn publish_once(
        &mut self,
        (client, request): (ClientId, RequestId),
        keyed: KeyedEvent,
        lower: &mut Lower,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let KeyedEvent { key, fingerprint, event, owner, former_owner, .. } = keyed;
        let event = event.map(|event| net.cx.wall_clock.correct(event, net.cx.now));
        let Some(event) = event.filter(|_| (1..=MAX_KEY_BYTES).contains(&key.len())) else {
            let message = "an idempotency key must have 1 to 255 bytes, and come with an event";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        };
        lower.journal.check_log()?;
        let named = KeyRecord::new(&owner, &key, fingerprint, net.cx.uptime());
        let former = former_owner.map(|owner| KeyRecord::new(&owner, &key, fingerprint, net.cx.uptime()));
        let key = if former.is_some() { named.under_import_owner() } else { named };
        for candidate in [key].into_iter().chain(old_import_keys(named, former)) {
            let Some(at) = lower.journal.find_key(&candidate, &mut net.cx)? else { continue };
            self.when_stored(OnCommit::Reply(client, request, Reply::Duplicate(net.cx.own_id(at))), lower, net);
            return Ok(());
        }
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a durable event".into(), limit: max_event_bytes() as u64 });
        }
        local.clients.admit_event(client, &event, net)?;
        self.retained.check_retained(&event, lower.journal, &mut net.cx)?;
        lower.journal.check_storage(event.as_bytes().len(), &net.cx)?;
        self.retention.check_event(&event, &mut self.sets, lower.journal, &mut net.cx)?;
        let names = self.subscriptions.add_to_backlog(&event, lower.journal, &net.cx);
        let record = LogRecord::PublishedOnce(key);
        let action = OnCommit::Publish(client, request, event.unshared(), names);
        stores!(self).append_published(&record, &event, action, lower.journal, net);
        Ok(())
    }
}
