//! Producer ids. A publisher with one numbers its events, so that a retry after a missing receipt creates no duplicate.
//!
//! 1. Each claim on a producer id gets a higher fencing token than all earlier ones, and replaces them.
//! 2. A client that reconnects presents its token, and is refused if the id has a later claim.
//! 3. The log has the latest claim on each id that has events, so rule 2 also holds after a restart or a failover.

use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Claim, Claimant, Journal, Ledger, LogRecord, OnCommit, ProducerRecord};
use crate::{ClientId, Position, Problem, ProducerClaim, ProducerInfo, Refusal, RejectionKind, Reply, RequestId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most producer ids at one broker.
const MAX_PRODUCERS: usize = 65_536;

/// The claims of the connected clients. The ledger has the sequence numbers.
#[derive(Debug, Default)]
pub(super) struct Producers {
    /// The client that currently holds each producer id.
    holders: BTreeMap<Arc<str>, ClientId>,
    /// The last claim of each client, even if another client has taken that id over.
    claims: BTreeMap<ClientId, NamedClaim>,
    /// The clients whose sequence numbers may have holes.
    skipping: BTreeSet<ClientId>,
    /// The number of fencing tokens that this process has issued.
    issued_tokens: u64,
}

/// A claim with its producer id.
#[derive(Clone, Debug, Default)]
struct NamedClaim {
    name: Arc<str>,
    claim: Claim,
}

/// The place of an event in the sequence of its producer.
pub(super) enum Sequence {
    Next(Numbered),
    /// The log has an event with this number.
    Duplicate,
    /// The log lacks an earlier number.
    Skips(Refusal),
}

/// An event that continues the sequence of its producer.
pub(super) struct Numbered {
    pub(super) name: Arc<str>,
    pub(super) number: u64,
    claim: Claim,
    is_first: bool,
}

impl Numbered {
    /// Stores the digest of the producer's events so far, at growing intervals, so that a later run detects a different
    /// input early.
    pub(super) fn store_prefix(self, journal: &mut Journal, cx: &mut Context) {
        let Numbered { name, number, claim, is_first } = self;
        if is_first || number.is_power_of_two() {
            let mut prefixes = journal.ledger().producer_record(&name).unwrap_or_default().prefixes;
            prefixes.retain(|(earlier, _)| *earlier < number);
            prefixes.extend(journal.ledger().digests.get(&name).map(|digest| (number, *digest)));
            journal.store_producer(&name, &ProducerRecord { claim, prefixes }, cx);
        }
    }
}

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

pub(super) fn producer_info(name: &str, ledger: &Ledger) -> Option<ProducerInfo> {
    let mut info = ProducerInfo::default();
    (info.last, info.digest) = (*ledger.publishers.get(name)?, ledger.digests.get(name).copied());
    Some(info)
}

impl Producers {
    pub(super) fn check_invariants(&self) -> Checked {
        for (name, holder) in &self.holders {
            ensure!(
                self.claims.get(holder).is_some_and(|claimed| claimed.name == *name),
                "the holder of the producer id {name} has not claimed it"
            );
        }
        Ok(())
    }

    /// Frees a producer id. A client that still publishes under it is refused from then on.
    pub(super) fn delete(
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
        if self.holders.get(&name) != Some(&client) {
            self.holders.remove(&name);
        }
        journal.append(&LogRecord::ProducerDeleted { name }, None, OnCommit::Reply(client, request, Reply::Stored), cx);
        Ok(())
    }

    pub(super) fn allow_sequence_gaps(&mut self, client: ClientId) {
        self.skipping.insert(client);
    }

    pub(super) fn on_client_disconnected(&mut self, client: ClientId) {
        self.release(client);
        self.claims.remove(&client);
        self.skipping.remove(&client);
    }

    /// The producer id that a client holds, with its claim.
    fn held_by(&self, client: ClientId) -> Result<NamedClaim, Refusal> {
        let NamedClaim { name, claim } = self.claims.get(&client).cloned().unwrap_or_default();
        match self.holders.get(&name) {
            Some(holder) if *holder == client => Ok(NamedClaim { name, claim }),
            // The client that took the id over may have disconnected since.
            _ => Err(Refusal::TakenOver { name }),
        }
    }

    fn release(&mut self, client: ClientId) {
        if let Ok(NamedClaim { name, .. }) = self.held_by(client) {
            self.holders.remove(&name);
        }
    }

    /// The claim of the connected holder, or else the stored one.
    fn latest_claim(&self, name: &str, ledger: &Ledger) -> Option<Claim> {
        let held = self.holders.get(name).and_then(|holder| self.claims.get(holder));
        held.map(|held| held.claim).or_else(|| Some(ledger.producer_record(name)?.claim))
    }

    fn issue_token(&mut self, cx: &Context) -> Position {
        self.issued_tokens += 1;
        Position { incarnation: cx.identity.incarnation, number: self.issued_tokens }
    }

    /// Gives a producer id to a client that knows no tokens, and returns its last sequence number.
    pub(super) fn claim_unfenced(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<u64, Refusal> {
        let last = journal.ledger().publishers.get(name).copied().unwrap_or(0);
        let latest = self.latest_claim(name, journal.ledger());
        let (token, foreign_upto) = match latest.map(|claim| (claim.token, claim.claimant)) {
            Some((_, Claimant::Fenced)) => (self.issue_token(cx), last),
            // No client knows that token, so it can stay, which saves a commit.
            Some((token, Claimant::Unfenced { foreign_upto })) => (token, foreign_upto.min(last)),
            None => (self.issue_token(cx), 0),
        };
        let claim = Claim { token, claimant: Claimant::Unfenced { foreign_upto } };
        self.grant(client, name, claim, journal, cx).map(|_| last)
    }

    /// Restores the claim that has a token, or makes a new one.
    pub(super) fn claim_fenced(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        token: Option<Position>,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<Box<ProducerClaim>, Refusal> {
        let latest = self.latest_claim(name, journal.ledger());
        if token.zip(latest).is_some_and(|(token, latest)| token < latest.token) {
            // The client's next events are meant for this id, and must not count under its previous one.
            self.release(client);
            return Err(Refusal::TakenOver { name: name.clone() });
        }
        let token = token.unwrap_or_else(|| self.issue_token(cx));
        let claim = Claim { token, claimant: Claimant::Fenced };
        let record = self.grant(client, name, claim, journal, cx)?;
        let mut granted = Box::<ProducerClaim>::default();
        (granted.token, granted.prefixes) = (Some(token), record.prefixes);
        granted.stored = producer_info(name, journal.ledger()).unwrap_or_default();
        Ok(granted)
    }

    /// Gives a producer id to a client in place of its previous id, and takes it from its previous holder.
    fn grant(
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
        self.release(client);
        self.claims.insert(client, NamedClaim { name: name.clone(), claim });
        self.holders.insert(name.clone(), client);
        let record = ProducerRecord { claim, ..journal.ledger().producer_record(name).unwrap_or_default() };
        journal.store_producer(name, &record, cx);
        Ok(record)
    }

    /// Compares the number of a client's event with those that the log has of its producer id.
    pub(super) fn check_sequence(
        &mut self,
        client: ClientId,
        number: u64,
        ledger: &Ledger,
    ) -> Result<Sequence, Refusal> {
        let NamedClaim { name, claim } = self.held_by(client)?;
        let stored = ledger.publishers.get(&name).copied();
        if stored.is_some_and(|last| number <= last) {
            if matches!(claim.claimant, Claimant::Unfenced { foreign_upto } if (1..=foreign_upto).contains(&number)) {
                self.holders.remove(&name);
                return Err(Refusal::TakenOver { name });
            }
            return Ok(Sequence::Duplicate);
        }
        let last = stored.unwrap_or(0);
        if number != last + 1 && !self.skipping.contains(&client) {
            return Ok(Sequence::Skips(RejectionKind::OutOfSequence.refusal(format_args!(
                "the broker has {last} events of the producer '{name}' and cannot accept number {number}: an earlier \
                 event was refused, or was stored by another broker or before a restore"
            ))));
        }
        Ok(Sequence::Next(Numbered { name, number, claim, is_first: stored.is_none() }))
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
