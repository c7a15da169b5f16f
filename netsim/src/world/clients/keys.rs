//! Clients that publish with idempotency keys, and the oracle's rules for them.
//!
//! 1. A log stores one event per owner and key within ten minutes of running time, unless it has lost the first.
//!    If the keys have a share of memory, this holds for each owner's latest keys that fit into an equal part of it.
//! 2. A repetition gets the id of a stored event with the same owner, key and content.
//! 3. A key is refused only if its owner has used it for other content.
//!
//! Each attempt is a separate publication for the other oracles, so they notice if a broker delivers a repetition.

use crate::World;
use crate::oracle::loss::stores;
use crate::oracle::{Checked, require};
use crate::world::clients::PendingRequest;
use enroute_filter::Event;
use enroute_types::{Command, EventId, KeyedEvent, Mode, Position, Purpose, RejectionKind, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

const KEY_LIFETIME: Duration = Duration::from_secs(600);
/// The memory of a key and of an owner, as the manual states it.
const KEY_BYTES: usize = 160;
const OWNER_BYTES: usize = 320;

/// The attempts, by publication number.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    attempts: BTreeMap<usize, Attempt>,
    /// The distinct contents. The index of each is its fingerprint.
    contents: Vec<Event>,
    /// The smallest share of memory that each host has had for its keys.
    shares: BTreeMap<usize, usize>,
}

#[derive(Debug)]
struct Attempt {
    client: usize,
    key: String,
    fingerprint: usize,
    /// The broker's running time at the attempt.
    ran: Duration,
    /// Whether it widens its broker's scope to "anything" if it is stored. A repetition does not.
    is_unadvertised: bool,
}

/// An earlier attempt with the same owner and key.
#[derive(Clone, Copy, Debug)]
struct Earlier {
    number: usize,
    has_same_content: bool,
    /// Its position, if the log has stored it.
    at: Option<Position>,
    /// Whether its key has expired or may have been evicted, or damage has taken its entry.
    may_be_forgotten: bool,
}

fn check_stored(earlier: &[Earlier]) -> Checked {
    require(earlier.iter().all(|it| it.at.is_none() || it.may_be_forgotten), "was stored twice under one key")
}

fn find_original(earlier: &[Earlier], at: Position) -> Result<usize, &'static str> {
    let original = earlier.iter().find(|it| it.has_same_content && it.at == Some(at));
    original.map(|it| it.number).ok_or("was dropped as a repetition of an event that is not stored")
}

fn check_reused(earlier: &[Earlier]) -> Checked {
    require(earlier.iter().any(|it| !it.has_same_content), "was refused although its key has no other content")
}

impl World {
    /// Publishes a durable event with an idempotency key. The client is the key's owner.
    pub(crate) fn publish_once(&mut self, client: usize, key: &str, content: &Event) {
        let (number, published_anything) = (self.oracle.publications(), self.clients[client].publishes_anything);
        let Some((pending, event)) = self.record_publication(client, content, Purpose::Event(Mode::Durable)) else {
            return;
        };
        let is_unadvertised = std::mem::replace(&mut self.clients[client].publishes_anything, published_anything);
        let (ran, keys) = (self.hosts[self.clients[client].host].disk.ran(self.now), &mut self.clients.keys);
        let fingerprint = keys.contents.iter().position(|it| it == content).unwrap_or_else(|| {
            keys.contents.push(content.clone());
            keys.contents.len() - 1
        });
        keys.attempts.insert(number, Attempt { client, key: key.into(), fingerprint, ran, is_unadvertised });
        self.mark_logs();
        self.metrics.count_publication(&event, self.now);
        let mut keyed = KeyedEvent::new(key, fingerprint as u64, event);
        keyed.owner = self.clients[client].name.to_string();
        self.ask_alone(client, pending, Command::PublishOnce(keyed));
    }

    pub(crate) fn note_key_share(&mut self, host: usize) {
        if let Some(share) = self.hosts[host].profile.key_bytes {
            self.clients.keys.shares.entry(host).and_modify(|least| *least = share.min(*least)).or_insert(share);
        }
    }

    /// Whether a client's attempts among these publications exceed its part of its broker's share.
    fn may_be_evicted(&self, client: usize, publications: Range<usize>) -> bool {
        let (Keys { attempts, shares, .. }, host) = (&self.clients.keys, self.clients[client].host);
        shares.get(&host).is_some_and(|share| {
            let owners = attempts.values().map(|it| it.client).filter(|&it| self.clients[it].host == host);
            let own = attempts.range(publications).filter(|(_, it)| it.client == client).count();
            (own * KEY_BYTES + OWNER_BYTES) * BTreeSet::from_iter(owners).len() > *share
        })
    }

    /// The attempts before a publication, if it has a key.
    fn earlier_attempts(&self, number: usize) -> Option<Vec<Earlier>> {
        let attempts = &self.clients.keys.attempts;
        let (own, latest) = (attempts.get(&number)?, number);
        let disk = &self.hosts[self.clients[own.client].host].disk;
        let describe = |(&number, attempt): (&usize, &Attempt)| {
            let event = &self.oracle.reliable.get(number)?.event;
            let at = disk.log.entries().find(|entry| stores(&entry.bytes, event)).map(|entry| entry.at);
            let may_be_forgotten = own.ran >= attempt.ran + KEY_LIFETIME
                || self.may_be_evicted(own.client, number..latest)
                || at.is_some_and(|at| disk.losses.is_damaged(at));
            Some(Earlier { number, has_same_content: attempt.fingerprint == own.fingerprint, at, may_be_forgotten })
        };
        let same_key = attempts.range(..number).filter(|(_, it)| it.client == own.client && it.key == own.key);
        Some(same_key.filter_map(describe).collect())
    }

    /// Checks the reply to a publication if it has a key. Returns true if the reply needs no further checks.
    pub(super) fn on_keyed_reply(&mut self, number: usize, reply: &Reply) -> bool {
        let Some(earlier) = self.earlier_attempts(number) else { return false };
        match reply {
            Reply::Published(_) => {
                let Attempt { client, is_unadvertised, .. } = self.clients.keys.attempts[&number];
                let client = &mut self.clients[client];
                client.publishes_anything |= is_unadvertised && client.advertisements.is_empty();
                self.oracle.history.count("keys_stored");
                self.report(format_args!("publication {number}"), check_stored(&earlier));
                false
            }
            Reply::Refused(refusal) if refusal.rejection().is_some_and(|it| it.kind == RejectionKind::KeyReused) => {
                self.oracle.history.count("keys_refused");
                self.oracle.refused(number, self.now);
                self.report(format_args!("publication {number}"), check_reused(&earlier));
                true
            }
            _ => false,
        }
    }

    /// Checks the reply to a repetition. It acknowledges the original, whose own receipt a crash may have taken.
    pub(super) fn on_duplicate(&mut self, pending: Option<PendingRequest>, id: EventId) {
        let Some(PendingRequest::Publication { number, .. }) = pending else {
            return self.complain(format!("a duplicate of {id} was reported without a publication"));
        };
        let original = find_original(&self.earlier_attempts(number).unwrap_or_default(), id.into());
        self.oracle.history.count("keys_repeated");
        self.oracle.refused(number, self.now);
        if let Ok(original) = original
            && self.oracle.reliable.get(original).is_some_and(|it| it.id.is_none())
        {
            self.oracle.history.count("keys_recovered");
            self.oracle.reliable.answered(original, id, self.oracle.history.moment());
        }
        self.report(format_args!("publication {number}"), original.map(drop));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_must_agree_with_the_log() {
        let at = Position { incarnation: 1, number: 1 };
        let stored = Earlier { number: 0, has_same_content: true, at: Some(at), may_be_forgotten: false };
        let allowed = |it| [check_stored(&[it]).is_ok(), find_original(&[it], at).is_ok(), check_reused(&[it]).is_ok()];
        assert_eq!(allowed(stored), [false, true, false]);
        assert_eq!(allowed(Earlier { at: None, ..stored }), [true, false, false]);
        assert_eq!(allowed(Earlier { has_same_content: false, ..stored }), [false, false, true]);
        assert_eq!(allowed(Earlier { may_be_forgotten: true, ..stored }), [true, true, false]);
    }
}
