//! Durable publishing: an event is stored first and then sent. A publisher with a producer id numbers its events, so
//! that a retry after a missing receipt creates no duplicate.
//!
//! 1. Each claim on a producer id gets a higher fencing token than all earlier ones, and replaces them.
//! 2. A client that reconnects presents its token, and is refused if the id has a later claim.
//! 3. The log has the latest claim on each id that has events, so rule 2 also holds after a restart or a failover.

use super::{Durables, Lower};
use crate::context::Context;
use crate::envelope::max_event_bytes;
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::journal::{Claim, Claimant, Journal, KeyRecord, Ledger, LogRecord, OnCommit, ProducerRecord};
use crate::{ClientId, EventId, KeyedEvent, Position, Problem, ProducerClaim, ProducerInfo};
use crate::{Receipt, Refusal, RejectionKind, Reply, ReplyExt, RequestId};
use enroute_filter::Event;
use std::sync::Arc;

/// The most producer ids at one broker.
const MAX_PRODUCERS: usize = 65_536;
const MAX_KEY_BYTES: usize = 255;

/// Reports that four fifths of the producer ids are in use. They never expire, so only an operator can make room.
pub(super) fn producer_problem(ledger: &Ledger) -> Option<Problem> {
    let used = ledger.publishers.len();
    (used * 5 >= MAX_PRODUCERS * 4).then(|| {
        Problem::new(
            "producer_limit",
            format!("this broker stores {used} producer ids, and refuses new ones at {MAX_PRODUCERS}"),
            "reuse producer ids, and free the unused ones with `enroute producer delete`",
        )
    })
}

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

    /// The producer id that a client holds, with its claim.
    fn producer_id_of(&self, client: ClientId) -> Result<(Arc<str>, Claim), Refusal> {
        let claimed = self.clients.get(&client).and_then(|user| Some((user.producer_id.clone()?, user.claim)));
        let (name, claim) = claimed.unwrap_or_default();
        match self.producers.get(&name) {
            Some(holder) if *holder == client => Ok((name, claim)),
            // The client that took the id over may have disconnected since.
            _ => Err(Refusal::TakenOver { name }),
        }
    }

    fn release_producer(&mut self, client: ClientId) {
        if let Ok((name, _)) = self.producer_id_of(client) {
            self.producers.remove(&name);
        }
    }

    /// The claim of the connected holder, or else the stored one.
    fn latest_claim(&self, name: &str, ledger: &Ledger) -> Option<Claim> {
        let holder = self.producers.get(name).and_then(|holder| self.clients.get(holder));
        holder.map(|user| user.claim).or_else(|| Some(ledger.producer_record(name)?.claim))
    }

    fn issue_token(&mut self, cx: &Context) -> Position {
        self.issued_tokens += 1;
        Position { incarnation: cx.identity.incarnation, number: self.issued_tokens }
    }

    /// Gives a producer id to a client that knows no tokens.
    pub(crate) fn on_claim_producer(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let last = lower.journal.ledger().publishers.get(&name).copied().unwrap_or(0);
        let latest = self.latest_claim(&name, lower.journal.ledger());
        let (token, foreign_upto) = match latest.map(|claim| (claim.token, claim.claimant)) {
            Some((_, Claimant::Fenced)) => (self.issue_token(&net.cx), last),
            // No client knows that token, so it can stay, which saves a commit.
            Some((token, Claimant::Unfenced { foreign_upto })) => (token, foreign_upto.min(last)),
            None => (self.issue_token(&net.cx), 0),
        };
        let claim = Claim { token, claimant: Claimant::Unfenced { foreign_upto } };
        match self.grant_producer(client, &name, claim, lower.journal, &mut net.cx) {
            // The publisher resumes after the last sequence number, so that number must be stored first.
            Ok(_) => self.when_stored(OnCommit::Reply(client, request, Reply::Publisher { last }), lower, net),
            Err(refusal) => net.cx.refuse(client, request, refusal),
        }
    }

    /// Restores the claim that has a token, or makes a new one.
    pub(super) fn claim_fenced(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        token: Option<Position>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let latest = self.latest_claim(name, lower.journal.ledger());
        if token.zip(latest).is_some_and(|(token, latest)| token < latest.token) {
            // The client's next events are meant for this id, and must not count under its previous one.
            self.release_producer(client);
            return Err(Refusal::TakenOver { name: name.clone() });
        }
        let token = token.unwrap_or_else(|| self.issue_token(&net.cx));
        let claim = Claim { token, claimant: Claimant::Fenced };
        let record = self.grant_producer(client, name, claim, lower.journal, &mut net.cx)?;
        let mut granted = Box::<ProducerClaim>::default();
        (granted.token, granted.prefixes) = (Some(token), record.prefixes);
        granted.stored = producer_info(name, lower.journal.ledger()).unwrap_or_default();
        self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::ProducerClaim(granted)), lower, net);
        Ok(())
    }

    /// Gives a producer id to a client in place of its previous id, and takes it from its previous holder.
    fn grant_producer(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        claim: Claim,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<ProducerRecord, Refusal> {
        journal.check_storage(0, cx)?;
        let known = &journal.ledger().publishers;
        if !known.contains_key(name) && known.len() >= MAX_PRODUCERS {
            let what = "producer ids of this broker (`enroute producer delete` frees one)".into();
            return Err(Refusal::Limit { what, limit: MAX_PRODUCERS as u64 });
        }
        self.release_producer(client);
        let user = self.clients.entry(client).or_default();
        (user.producer_id, user.claim) = (Some(name.clone()), claim);
        self.producers.insert(name.clone(), client);
        let record = ProducerRecord { claim, ..journal.ledger().producer_record(name).unwrap_or_default() };
        journal.store_producer(name, &record, cx);
        Ok(record)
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
        let info = producer_info(name, lower.journal.ledger());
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
        let numbered = match number {
            Some(number) => Some((self.producer_id_of(client)?, number)),
            None => None,
        };
        let last = numbered.as_ref().and_then(|((name, _), _)| lower.journal.ledger().publishers.get(name).copied());
        if let Some(((name, claim), number)) = &numbered {
            if last.is_some_and(|last| *number <= last) {
                if matches!(claim.claimant, Claimant::Unfenced { foreign_upto } if (1..=foreign_upto).contains(number))
                {
                    self.producers.remove(name);
                    return Err(Refusal::TakenOver { name: name.clone() });
                }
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
        let publisher = numbered.as_ref().map(|((name, _), number)| (name.clone(), *number));
        let record = LogRecord::Published { publisher };
        self.append_published(
            &record,
            &event.clone(),
            OnCommit::Publish(client, request, event, names),
            lower.journal,
            net,
        );
        if let Some(((name, claim), number)) = numbered
            && (last.is_none() || number.is_power_of_two())
        {
            store_prefix(&name, claim, number, lower.journal, &mut net.cx);
        }
        Ok(())
    }
}

fn producer_info(name: &str, ledger: &Ledger) -> Option<ProducerInfo> {
    let mut info = ProducerInfo::default();
    (info.last, info.digest) = (*ledger.publishers.get(name)?, ledger.digests.get(name).copied());
    Some(info)
}

/// Stores the digest of a producer's events so far, so that a later run detects a different input early.
fn store_prefix(name: &str, claim: Claim, number: u64, journal: &mut Journal, cx: &mut Context) {
    let mut prefixes = journal.ledger().producer_record(name).unwrap_or_default().prefixes;
    prefixes.retain(|(earlier, _)| *earlier < number);
    prefixes.extend(journal.ledger().digests.get(name).map(|digest| (number, *digest)));
    journal.store_producer(name, &ProducerRecord { claim, prefixes }, cx);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_warns_before_the_ids_run_out() {
        let mut ledger = Ledger::default();
        ledger.publishers.extend((0..52_428).map(|number| (number.to_string().into(), 1)));
        assert!(producer_problem(&ledger).is_none());
        ledger.publishers.insert("one more".into(), 1);
        assert!(producer_problem(&ledger).is_some_and(|it| it.kind == "producer_limit"));
    }
}
