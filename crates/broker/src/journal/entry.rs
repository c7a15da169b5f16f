//! The entries of the log.
//!
//! An entry is a [`LogRecord`] in bincode, followed by the event if it has one. Released variants never change, and new
//! ones are added at the end. A release that adds one raises [`LOG_FORMAT`], and writes it only to a log of that format.
//! The kinds from [`LogRecord::HistorySkipped`] on are exceptions, because many logs never need them. Earlier releases
//! refuse only the logs that have them.

use super::bundles::Deletion;
use super::ledger::Ledger;
use super::lineage::{Branch, Run};
use super::migrate;
use super::retained::RetainedRecord;
use crate::common::FOREVER;
use crate::envelope::ArchiveEntry;
use crate::envelope::{EventRange, Origin, Stream, Trail};
use crate::{BrokerId, EventId, Gap, Position, Recovered, Time};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bytes::Bytes;
use enroute_filter::{Event, Filter, Limits};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The newest format of the log that this release reads and writes. Format 1 has no lineage, roster,
/// archive, filter sets or tables.
pub const LOG_FORMAT: u32 = 2;

/// The most memory that a decoder may claim. No checkpoint is that long.
const MAX_CLAIM: usize = 1 << 30;

pub(super) const CONFIGURATION: Configuration<LittleEndian, Varint, Limit<MAX_CLAIM>> =
    bincode::config::standard().with_limit::<MAX_CLAIM>();

/// The record in an entry. A `name` is that of a durable subscription, and an `age` is the event's when it was
/// appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LogRecord {
    /// A durable event was published here. Its id has the entry's position.
    Published {
        /// The producer id and sequence number, if there are any.
        publisher: Option<(Arc<str>, u64)>,
    },
    /// An event arrived that a durable subscription matches.
    Received {
        id: EventId,
        /// The stream of its origin that it belongs to, if any.
        stream: Option<Stream>,
        /// Matching subscriptions that do not get it, because they are newer or get it from a backfill.
        excluded: Vec<Arc<str>>,
    },
    /// The streams of other brokers have been read up to these positions. With an event, this is a [note](super::notes).
    Cursors(Vec<(Origin, Position)>),
    /// Events that any durable subscription may have wanted are lost.
    GapForAll(Gap),
    /// An old form of [`LogRecord::Defined`]. It is never written, and [`read_entry`] converts it.
    Subscribed(migrate::Subscribed),
    /// A consumer acknowledged everything up to a position, and in early logs the positions in `acked`. That shortened
    /// the backlog by `events`, and the oldest remaining event was stored at `next`.
    Acknowledged { name: Arc<str>, upto: Position, acked: Vec<Position>, events: u64, next: Option<Time> },
    /// A subscription was deleted.
    Deleted { name: Arc<str> },
    /// The first entry of an incarnation, with the broker's total downtime so far.
    Started { downtime: Duration },
    /// As [`LogRecord::Acknowledged`], for the range after the first position of `range` and up to the second.
    AckedRange { name: Arc<str>, range: (Position, Position), events: u64, next: Option<Time> },
    /// A range of this log is lost, through damage or a restore.
    Lost { after: Position, until: Position },
    /// As [`LogRecord::Received`], for an event that was delayed on its way. Its time to live includes that delay.
    ReceivedLate { id: EventId, stream: Option<Stream>, excluded: Vec<Arc<str>>, age: Duration },
    /// A subscription was created, changed or moved. This is one entry, so that a crash cannot leave half of it.
    Defined { name: Arc<str>, filter: Filter, settings: Settings, seek: Option<Seek> },
    /// A subscription's backlog was counted again.
    Counted { name: Arc<str>, waiting: u64, oldest: Option<Time> },
    /// Retention deleted the log up to a position. An event is a note that lists [old bundles](super::set_bundles).
    Evicted { upto: Position, losses: Vec<Eviction> },
    /// Events that this one subscription may have wanted are lost.
    GapForOne { name: Arc<str>, gap: Gap },
    /// An older event was fetched from another broker for one subscription. Without the event, this restores its position.
    Backfilled { name: Arc<str>, id: EventId, age: Duration },
    /// A subscription has caught up with all other brokers.
    BackfillEnded { name: Arc<str> },
    /// An event became a dead letter. The entry holds the original event, for redelivery.
    DeadLettered { name: Arc<str>, id: EventId, age: Duration },
    /// The dead letter at position `from` was returned to its subscription. Without an event, it was skipped.
    Redelivered { name: Arc<str>, id: EventId, age: Duration, from: Position },
    /// A producer id was freed.
    ProducerDeleted { name: Arc<str> },
    /// Another broker has durable subscriptions, so the retention policy `refuse` keeps later events for it.
    RemoteHome(BrokerId),
    /// Another broker has durable events, and was in contact at this running time.
    SourceSeen { source: BrokerId, at: Time },
    /// The map of retained messages has changed.
    Retained(RetainedRecord),
    /// A stored session has changed. With an event, the entry also counts as [`LogRecord::Published`].
    Session(super::sessions::SessionRecord),
    /// As [`LogRecord::Published`], for an event with an idempotency key.
    PublishedOnce(super::keys::KeyRecord),
    /// Another broker has durable subscriptions, and was in contact at this running time.
    HomeSeen { home: BrokerId, at: Time },
    /// A source has gone back to an earlier incarnation, so its new events have lower positions than its lost ones.
    Rewound { source: BrokerId, from: Position, to: Position },
    /// An incarnation has begun to write. This kind and the following ones need format 2.
    Run(Run),
    /// A reader has seen entries that this log does not have.
    Abandoned(Branch),
    /// This broker has read these runs of a source.
    Trail { source: BrokerId, trail: Trail },
    /// This incarnation is about to acknowledge reliable events, or all readers have confirmed them.
    ReliableEvents { are_confirmed: bool },
    /// Later durable events of this leaf broker may match this filter.
    Advertised(Filter),
    /// A broker's entry in the roster has changed.
    Roster(Box<super::roster::RosterRecord>),
    /// The archive has a further entry, since this running time.
    Archived { entry: Box<ArchiveEntry>, stored: Time },
    /// Another hub's archive has been copied up to a position, or has to be copied again.
    Followed { hub: BrokerId, at: Option<Position> },
    /// This leaf's feed requests may omit the positions of these sources.
    Dispensable(BTreeSet<BrokerId>),
    /// A filter set was created. It is a subscription, whose filter `within` covers all of its named filters.
    SetCreated { name: Arc<str>, within: Filter, settings: Settings },
    /// Filters of a set were put, each encoded with its time, or removed. An [old bundle](super::set_bundles) has this form too.
    SetEdited { name: Arc<str>, edits: Vec<(Arc<str>, Option<Bytes>)> },
    /// A message of a set was queued, or became a dead letter.
    SetMessage(super::sets::SetMessage),
    /// The state of a subscription's consumer has changed.
    State(super::states::StateRecord),
    /// The event of the next entry skips the filters of sets that are newer than this time of a clock.
    SetCutoff { clock: u64, latest: Time },
    /// A backfill has ended without the history of a retired source, or that loss has been reported.
    HistorySkipped { name: Arc<str>, source: BrokerId, is_reported: bool },
    /// The ages of these events are [unknown](super::unknown_ages).
    UnknownAges(EventRange),
    /// Copies of waiting entries, as a [bundle](super::bundles).
    Bundle(Bytes),
    /// As [`LogRecord::Evicted`], if some entries survive in bundles.
    Carried(Box<Deletion>),
    /// Retention has deleted events that this leaf had not uploaded, or a wait for the upload has reported that.
    UploadLost { is_reported: bool },
}

/// The delivery options of a subscription. See [`DurableOptions`](crate::DurableOptions).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) key: Option<Arc<str>>,
    pub(crate) max_attempts: u8,
    pub(crate) backoff: Duration,
    pub(crate) max_backoff: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            key: None,
            max_attempts: 16,
            backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(60),
        }
    }
}

/// A move of a subscription's cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Seek {
    /// To the entry that records the move.
    End,
    /// To a position after which this log has all events of the subscription.
    Local(Position),
    /// To an earlier position. Durable events of other brokers are fetched again instead of being read from this log.
    Network { after: Position, reach: BackfillRange },
}

/// The part of the past that a backfill fetches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackfillRange {
    /// The age of the oldest event to fetch, or `None` for all that are retained.
    pub(crate) since: Option<Duration>,
    /// The broker's running time plus downtime when `since` was measured.
    pub(crate) measured_at: Duration,
    /// An event after which its origin continues, whatever `since` says.
    pub(crate) after: Option<EventId>,
}

impl BackfillRange {
    /// The age of the oldest event to fetch, when the broker's running time plus downtime is `lifetime`.
    pub(crate) fn length(&self, lifetime: Duration) -> Duration {
        self.since.map_or(FOREVER, |since| since.min(FOREVER) + lifetime.saturating_sub(self.measured_at))
    }
}

/// The effect of retention on one subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Eviction {
    pub(crate) name: Arc<str>,
    /// Unacknowledged events that were deleted.
    pub(crate) events: u64,
    /// Deleted events that had expired anyway.
    pub(crate) expired: u64,
    pub(crate) dead_letters: u64,
    /// Set if events were deleted, or a gap that no consumer has acknowledged.
    pub(crate) gap: Option<Gap>,
}

/// An entry that has been read from the log.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) at: Position,
    /// The broker's running time when it was stored.
    pub(crate) stored: Time,
    pub(crate) record: LogRecord,
    pub(crate) event: Option<Event>,
}

impl Recovered {
    /// The first entry that this release does not know. A driver must not start a broker with such a log, because the
    /// broker would lack a part of its state.
    pub fn unknown_entry(&self) -> Option<Position> {
        self.entries.iter().find(|entry| read_entry(&entry.bytes).is_none()).map(|entry| entry.at)
    }

    /// Whether the checkpoint has a part that this release does not know, to which the same applies. This decodes the
    /// whole checkpoint.
    pub fn has_unknown_checkpoint(&self) -> bool {
        Ledger::from_checkpoint(&self.checkpoint).is_none()
    }
}

/// Encodes an entry.
pub(super) fn to_bytes(record: &LogRecord, event: Option<&Event>) -> Bytes {
    let event = event.map_or(&[][..], |event| event.as_bytes());
    let mut bytes = Vec::with_capacity(64 + event.len());
    encode(record, &mut bytes);
    bytes.extend(event);
    bytes.into()
}

/// Decodes an entry, or returns `None` if this release does not know it.
pub(crate) fn read_entry(bytes: &Bytes) -> Option<(LogRecord, Option<Event>)> {
    let (record, rest) = decode(bytes)?;
    let event = bytes.slice(bytes.len() - rest.len()..);
    let event = if event.is_empty() { None } else { Some(Event::from_bytes(event, &Limits::default()).ok()?) };
    Some((migrate::record(record), event))
}

pub(super) fn encode<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, bytes, CONFIGURATION).expect("writing to memory cannot fail");
}

pub(super) fn encoded_len<T: Serialize>(value: &T) -> usize {
    let mut size = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut size, CONFIGURATION).expect("counting cannot fail");
    size.bytes_written
}

/// Decodes the value at the start of `bytes`, and returns the rest with it.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok()?;
    Some((value, &bytes[used..]))
}
