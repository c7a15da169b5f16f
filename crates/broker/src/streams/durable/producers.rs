//! Durable publishing: an event is stored first and then sent. A publisher with a producer id numbers its events, so
//! that a retry after a missing receipt creates no duplicate.

use super::{Durables, Lower};
use crate::context::Context;
use crate::envelope::max_event_bytes;
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::journal::{Journal, KeyRecord, LogRecord, OnCommit};
use crate::{ClientId, EventId, KeyedEvent, ProducerInfo, Receipt, Refusal, RejectionKind, Reply, ReplyExt, RequestId};
use enroute_filter::Event;
use std::sync::Arc;

/// The most producer ids at one broker.
const MAX_PRODUCERS: usize = 65_536;
const MAX_KEY_BYTES: usize = 255;

impl Durables {
    /// Frees a producer id. A client that still publishes under it is refused from then on.
    pub(super) fn delete_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        journal.check_log()?;
        if !journal.ledger().publishers.contains_key(&name) {
            return Err(RejectionKind::InvalidArgument.refusal(format_args!("this broker has no producer '{name}'")));
        }
        if self.producers.get(&name) != Some(&client) {
            self.producers.remove(&name);
        }
        journal.append(&LogRecord::ProducerDeleted { name }, None, OnCommit::Reply(client, request, Reply::Stored), cx);
        Ok(())
    }

    fn producer_id_of(&self, client: ClientId) -> Result<Arc<str>, Refusal> {
        let name = self.clients.get(&client).and_then(|user| user.producer_id.clone()).unwrap_or_default();
        match self.producers.get(&name) {
            Some(producers) if *producers == client => Ok(name),
            // The client that took the id over may have disconnected since.
            _ => Err(Refusal::TakenOver { name }),
        }
    }

    /// Gives a producer id to a client, and takes it from its previous holder.
    pub(crate) fn on_claim_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let known = lower.journal.ledger().publishers.get(&name).copied();
        let is_full = known.is_none() && lower.journal.ledger().publishers.len() >= MAX_PRODUCERS;
        let limit = Refusal::Limit {
            what: "producer ids of this broker (`enroute producer delete` frees one)".into(),
            limit: MAX_PRODUCERS as u64,
        };
        let refusal = lower.journal.check_storage(0, &net.cx).and(if is_full { Err(limit) } else { Ok(()) });
        if let Err(refusal) = refusal {
            return net.cx.refuse(client, request, refusal);
        }
        self.clients.entry(client).or_default().producer_id = Some(name.clone());
        self.producers.insert(name, client);
        // The publisher resumes after the last sequence number, so that number must be stored first.
        self.when_stored(OnCommit::Reply(client, request, Reply::Publisher { last: known.unwrap_or(0) }), lower, net);
    }

    pub(super) fn describe_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &str,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        lower.journal.check_log()?;
        let info = lower.journal.ledger().publishers.get(name).map(|last| {
            let mut info = ProducerInfo::default();
            (info.last, info.digest) = (*last, lower.journal.ledger().digests.get(name).copied());
            info
        });
        self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Producer(info)), lower, net);
        Ok(())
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
        let publisher = match number {
            Some(number) => Some((self.producer_id_of(client)?, number)),
            None => None,
        };
        if let Some((name, number)) = &publisher {
            let last = lower.journal.ledger().publishers.get(name).copied();
            if last.is_some_and(|last| *number <= last) {
                self.when_stored(OnCommit::Receipt(client, request), lower, net);
                return Ok(());
            }
            let last = last.unwrap_or(0);
            if *number != last + 1 && !self.clients.get(&client).is_some_and(|user| user.allows_sequence_gaps) {
                let refusal = RejectionKind::OutOfSequence.refusal(format_args!(
                    "the broker has {last} events of the producer '{name}' and cannot accept number {number}: an earlier \
                     event was refused, or was stored by another broker or before a restore"
                ));
                lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                return Ok(());
            }
        }
        match self.check_retention(event.as_bytes().len(), lower.journal, &mut net.cx) {
            // A successor may have the acknowledgements that make room.
            Err(refusal) if self.retention.is_full => {
                lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                return Ok(());
            }
            other => other?,
        }
        let (event, names) = (event.unshared(), self.add_to_backlog(event, lower.journal, &net.cx));
        let record = LogRecord::Published { publisher };
        self.append_published(
            &record,
            &event.clone(),
            OnCommit::Publish(client, request, event, names),
            lower.journal,
            net,
        );
        Ok(())
    }
}

/// Sends the receipt for a duplicate. The id of the original event is no longer known.
pub(super) fn acknowledge_duplicate(client: ClientId, request: RequestId, cx: &mut Context) {
    let id = EventId { origin: cx.identity.id, incarnation: cx.identity.incarnation, sequence: 0 };
    let receipt = Receipt { id, destinations: 0, complete: true };
    cx.reply(client, request, Reply::Published(receipt));
}

impl Durables {
    /// Appends a durable event, unless the journal remembers its idempotency key.
    pub(super) fn publish_once(
        &mut self,
        (client, request): (ClientId, RequestId),
        keyed: KeyedEvent,
        lower: &mut Lower,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let KeyedEvent { key, fingerprint, event, owner, .. } = keyed;
        let Some(event) = event.filter(|_| (1..=MAX_KEY_BYTES).contains(&key.len())) else {
            let message = "an idempotency key must have 1 to 255 bytes, and come with an event";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        };
        lower.journal.check_log()?;
        let key = KeyRecord::new(&owner, &key, fingerprint, net.cx.uptime());
        if let Some(at) = lower.journal.find_key(&key)? {
            self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Duplicate(net.cx.own_id(at))), lower, net);
            return Ok(());
        }
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a durable event".into(), limit: max_event_bytes() as u64 });
        }
        local.clients.admit_event(client, &event, net)?;
        self.retained.check_retained(&event, lower.journal, &mut net.cx)?;
        lower.journal.check_storage(event.as_bytes().len(), &net.cx)?;
        self.check_retention(event.as_bytes().len(), lower.journal, &mut net.cx)?;
        let names = self.add_to_backlog(&event, lower.journal, &net.cx);
        let record = LogRecord::PublishedOnce(key);
        let action = OnCommit::Publish(client, request, event.unshared(), names);
        self.append_published(&record, &event, action, lower.journal, net);
        Ok(())
    }
}
