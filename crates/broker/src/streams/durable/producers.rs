//! Durable publishing: an event is stored first and then sent. A publisher with a producer id numbers its events, so
//! that a retry after a missing receipt creates no duplicate.

use super::{LogRecord, OnCommit, Storage};
use crate::context::Context;
use crate::envelope::{Age, Stream, max_event_bytes};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::subscribers::ANY_TIME;
use crate::{ClientId, EventId, Position, ProducerInfo, Receipt, Refusal, RejectionKind, Reply, ReplyExt, RequestId};
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// The most producer ids at one broker.
const MAX_PRODUCERS: usize = 65_536;

impl Storage {
    /// Frees a producer id. A client that still publishes under it is refused from then on.
    pub(super) fn delete_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        self.check_log()?;
        if !self.ledger.publishers.contains_key(&name) {
            return Err(RejectionKind::InvalidArgument.refusal(format_args!("this broker has no producer '{name}'")));
        }
        if self.producers.get(&name) != Some(&client) {
            self.producers.remove(&name);
        }
        self.append(&LogRecord::ProducerDeleted { name }, None, OnCommit::Reply(client, request, Reply::Stored), cx);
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
}

impl Streams {
    /// Gives a producer id to a client, and takes it from its previous holder.
    pub(crate) fn on_claim_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let known = self.storage.ledger.publishers.get(&name).copied();
        let is_full = known.is_none() && self.storage.ledger.publishers.len() >= MAX_PRODUCERS;
        let limit = Refusal::Limit {
            what: "producer ids of this broker (`enroute producer delete` frees one)".into(),
            limit: MAX_PRODUCERS as u64,
        };
        let refusal = self.storage.check_storage(0, &net.cx).and(if is_full { Err(limit) } else { Ok(()) });
        if let Err(refusal) = refusal {
            return net.cx.refuse(client, request, refusal);
        }
        self.storage.clients.entry(client).or_default().producer_id = Some(name.clone());
        self.storage.producers.insert(name, client);
        // The publisher resumes after the last sequence number, so that number must be stored first.
        self.when_stored(OnCommit::Reply(client, request, Reply::Publisher { last: known.unwrap_or(0) }), local, net);
    }

    pub(super) fn describe_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &str,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.storage.check_log()?;
        let info = self.storage.ledger.publishers.get(name).map(|last| {
            let mut info = ProducerInfo::default();
            (info.last, info.digest) = (*last, self.storage.ledger.digests.get(name).copied());
            info
        });
        self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Producer(info)), local, net);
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
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.storage.check_storage(event.as_bytes().len(), &net.cx)?;
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a durable event".into(), limit: max_event_bytes() as u64 });
        }
        let publisher = match number {
            Some(number) => Some((self.storage.producer_id_of(client)?, number)),
            None => None,
        };
        if let Some((name, number)) = &publisher {
            let last = self.storage.ledger.publishers.get(name).copied();
            if last.is_some_and(|last| *number <= last) {
                self.when_stored(OnCommit::Receipt(client, request), local, net);
                return Ok(());
            }
            let last = last.unwrap_or(0);
            if *number != last + 1 && !self.storage.clients.get(&client).is_some_and(|user| user.allows_sequence_gaps) {
                let refusal = RejectionKind::OutOfSequence.refusal(format_args!(
                    "the broker has {last} events of the producer '{name}' and cannot accept number {number}: an earlier \
                     event was refused, or was stored by another broker or before a restore"
                ));
                self.storage.refuse_fenced(client, request, refusal, &mut net.cx);
                return Ok(());
            }
        }
        self.storage.check_retention(event.as_bytes().len(), &mut net.cx)?;
        let (event, names) = (event.unshared(), self.storage.add_to_backlog(event, &net.cx));
        let record = LogRecord::Published { publisher };
        self.storage.append(
            &record,
            Some(&event.clone()),
            OnCommit::Publish(client, request, event, names),
            &mut net.cx,
        );
        Ok(())
    }

    /// Sends a local event that has been stored, and the receipt if a client published it.
    pub(super) fn publish_stored(
        &mut self,
        at: Position,
        publisher: Option<(ClientId, RequestId)>,
        event: &Event,
        names: &[Arc<str>],
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let id = net.cx.own_id(at);
        let here = local.clients.deliver_published_by(id, Some(Stream::Durable), event, None, ANY_TIME, net);
        let beyond = self.publish_in_stream(Stream::Durable, id, event, net)
            + local.groups.assign(id, event, &mut local.requests, net).copies;
        self.storage.deliver_stored(at, id, Duration::ZERO, event, names, net);
        self.deliver_to_replays(id, Some(Stream::Durable), event, Age::default(), net);
        if let Some(publisher) = publisher {
            net.cx.send_receipt(publisher, id, here.leaves.copies + beyond, true);
        }
    }
}

/// Sends the receipt for a duplicate. The id of the original event is no longer known.
pub(super) fn acknowledge_duplicate(client: ClientId, request: RequestId, cx: &mut Context) {
    let id = EventId { origin: cx.identity.id, incarnation: cx.identity.incarnation, sequence: 0 };
    let receipt = Receipt { id, destinations: 0, complete: true };
    cx.reply(client, request, Reply::Published(receipt));
}
