//! What stands in the log, entry by entry, and what the entries before a place come to.
//!
//! An entry is a [`What`] in bincode, and behind it the event if there is one. Variants and fields are only added, at the end.

use super::done::{Done, before};
use super::history::History;
use crate::streams::{Origin, Stream};
use crate::{EventId, Gap, Position, Time};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bytes::Bytes;
use enroute_filter::{Event, Filter, Limits};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What a decoder may claim; no checkpoint is so long.
const MAX_CLAIM: usize = 1 << 30;

const CONFIGURATION: Configuration<LittleEndian, Varint, Limit<MAX_CLAIM>> =
    bincode::config::standard().with_limit::<MAX_CLAIM>();

/// What an entry says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum What {
    /// An event was published here durably; its id has the entry's position.
    Published {
        /// Who published it, if it has a name, and its number there.
        publisher: Option<(Arc<str>, u64)>,
    },
    /// An event that a durable subscription wants has come.
    Received {
        id: EventId,
        /// The stream of its origin that it belongs to, if any.
        stream: Option<Stream>,
        /// Durable subscriptions that it matches, but which are newer than the event.
        too_new: Vec<Arc<str>>,
    },
    /// So far the streams of others have been read.
    Reached(Vec<(Origin, Position)>),
    /// Events that durable subscriptions may have wanted cannot be had any more.
    Missing(Gap),
    /// A durable subscription begins, or has another filter.
    Subscribed { name: Arc<str>, filter: Filter },
    /// A durable subscription has been taken up to here, and in logs of earlier versions some events behind that; that was so many events, and
    /// the next one was stored then.
    Acknowledged { name: Arc<str>, upto: Position, done: Vec<Position>, events: u64, next: Option<Time> },
    /// A durable subscription has ended.
    Forgotten { name: Arc<str> },
    /// The first entry of a life. In all its lives so far the broker has been away for so long, between them.
    Began { away: Duration },
    /// Of a shared durable subscription all has been dealt with behind the first position and up to the second one; the rest is as when it is
    /// acknowledged.
    Done { name: Arc<str>, piece: (Position, Position), events: u64, next: Option<Time> },
    /// A range of this log is lost, through damage or a restore.
    Lost { after: Position, until: Position },
}

/// An entry that has been read from the log.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) at: Position,
    /// When it was stored, in the broker's running time.
    pub(crate) stored: Time,
    pub(crate) what: What,
    pub(crate) event: Option<Event>,
}

/// The bytes of an entry.
pub(super) fn to_bytes(what: &What, event: Option<&Event>) -> Bytes {
    let event = event.map_or(&[][..], |event| event.as_bytes());
    let mut bytes = Vec::with_capacity(64 + event.len());
    encode(what, &mut bytes);
    bytes.extend(event);
    bytes.into()
}

/// None if they are no entry that this version knows.
pub(super) fn read(bytes: &Bytes) -> Option<(What, Option<Event>)> {
    let (what, used) = bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok()?;
    let event = bytes.slice(used..);
    let event = if event.is_empty() { None } else { Some(Event::from_bytes(event, &Limits::default()).ok()?) };
    Some((what, event))
}

fn encode<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, bytes, CONFIGURATION).expect("memory takes everything");
}

/// A durable subscription, as far as the log knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) filter: Arc<Filter>,
    /// What has been dealt with.
    pub(crate) done: Done,
    /// Events that have been gathered since.
    pub(crate) waiting: u64,
    /// When the first of them was stored, in the broker's running time.
    pub(crate) oldest: Option<Time>,
}

impl Subscription {
    fn new(filter: Arc<Filter>, begin: Position) -> Subscription {
        Subscription { filter, done: Done::upto(begin), waiting: 0, oldest: None }
    }

    /// Some of it has been dealt with: so many events, and the next one was stored then.
    fn settle(&mut self, piece: (Position, Position), events: u64, next: Option<Time>) {
        self.done.add(piece);
        self.waiting = self.waiting.saturating_sub(events);
        self.oldest = next.filter(|_| self.waiting > 0);
    }

    /// An event is stored for it.
    pub(super) fn gather(&mut self, stored: Time) {
        self.waiting += 1;
        self.oldest.get_or_insert(stored);
    }
}

/// What all entries so far come to: with it begins each part of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// Whether there are durable events of this broker.
    pub(crate) publishes: bool,
    /// The last number of each publisher that has a name.
    pub(crate) publishers: BTreeMap<Arc<str>, u64>,
    pub(crate) subscriptions: BTreeMap<Arc<str>, Subscription>,
    /// How far the streams of others have been read.
    pub(crate) reached: BTreeMap<Origin, Position>,
    /// For how long the broker has been away between its lives, as far as clocks can tell.
    pub(crate) away: Duration,
    /// Follows the released fields in a checkpoint.
    #[serde(skip)]
    pub(crate) history: History,
}

impl Ledger {
    /// None if it is not one that this version knows. A log that begins has none.
    pub(super) fn from_checkpoint(bytes: &[u8]) -> Option<Ledger> {
        if bytes.is_empty() {
            return Some(Ledger::default());
        }
        let (mut ledger, used): (Ledger, _) = bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok()?;
        if used < bytes.len() {
            ledger.history = decode(&bytes[used..])?;
        }
        Some(ledger)
    }

    pub(super) fn to_checkpoint(&self) -> Bytes {
        let mut bytes = Vec::new();
        encode(self, &mut bytes);
        encode(&self.history, &mut bytes);
        bytes.into()
    }

    /// Another entry follows.
    pub(super) fn apply(&mut self, at: Position, what: &What) {
        match what {
            What::Published { publisher } => {
                self.publishes = true;
                if let Some((name, number)) = publisher {
                    self.publishers.insert(name.clone(), *number);
                }
            }
            What::Received { id, stream: Some(stream), .. } => {
                self.reached.insert((id.origin, *stream), (*id).into());
            }
            What::Received { stream: None, .. } | What::Missing(_) => {}
            What::Reached(positions) => self.reached.extend(positions.iter().copied()),
            What::Subscribed { name, filter } => {
                let filter = Arc::new(filter.clone());
                let subscription = self.subscriptions.entry(name.clone());
                let new = || Subscription::new(filter.clone(), at);
                subscription.or_insert_with(new).filter = filter.clone();
            }
            What::Acknowledged { name, upto, done, events, next } => {
                if let Some(subscription) = self.subscriptions.get_mut(name) {
                    subscription.settle((Position::default(), *upto), *events, *next);
                    done.iter().for_each(|&at| subscription.done.add((before(at), at)));
                }
            }
            What::Done { name, piece, events, next } => {
                let subscription = self.subscriptions.get_mut(name);
                subscription.into_iter().for_each(|it| it.settle(*piece, *events, *next));
            }
            What::Forgotten { name } => drop(self.subscriptions.remove(name)),
            What::Began { away } => self.away = *away,
            What::Lost { after, until } => self.history.note_gap(*after, *until),
        }
        self.history.note_entry(at, self.away);
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok()?;
    (used == bytes.len()).then_some(value)
}
