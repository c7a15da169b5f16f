//! Batches of routed control messages, and their encoding.
//!
//! Messages in a batch have much in common: one interest goes to many publishers, many brokers respond to one
//! publisher, or one broker acknowledges many others. The encoding stores each broker incarnation and each interest
//! part once.

use crate::{BrokerId, BrokerIncarnation, Interest, InterestPart, Payload, Routed, RoutedBody};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of messages in a [`ControlBatch`].
pub const MAX_BATCH_MESSAGES: usize = 1_024;

/// The maximum size of a [`ControlBatch`], counting each message at its worst-case size with nothing shared.
///
/// Counting shared data once per message prevents amplification: a small frame cannot make other brokers send or
/// process far more than they received. The limit is below that of a control frame, so a batch that was decoded can be
/// encoded again.
pub const MAX_BATCH_BYTES: usize = (1 << 20) - 64;

/// Worst-case encoded sizes of a message without its interest or path, of an interest part without its filters, of a
/// filter's length prefix, and of a broker id.
const MESSAGE_OVERHEAD: usize = 112;
const PART_OVERHEAD: usize = 40;
const LENGTH_PREFIX_SIZE: usize = 5;
const BROKER_ID_SIZE: usize = 9;

/// Routed control messages that cross a link together, within [`MAX_BATCH_MESSAGES`] and [`MAX_BATCH_BYTES`]. The
/// serialized form omits [`Routed::mac`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlBatch(pub Vec<Routed>);

/// The serialized form of a batch, in which messages refer to incarnations and interest parts by index.
#[derive(Debug, Serialize, Deserialize)]
struct Packed {
    /// Each broker with the difference between its incarnation and that of the previous entry.
    incarnations: Vec<(BrokerId, i64)>,
    parts: Vec<Arc<InterestPart>>,
    messages: Vec<PackedMessage>,
}

#[derive(Debug, Serialize, Deserialize)]
struct PackedMessage {
    source: u32,
    destination: u32,
    passed: u16,
    body: RoutedBody<u32>,
}

impl<P> RoutedBody<P> {
    /// The interest part in this message, if it has one.
    pub fn part(&self) -> Option<&P> {
        match self {
            RoutedBody::Data { payload: Payload::Interest(interest), .. } => Some(&interest.part),
            _ => None,
        }
    }

    /// Replaces the interest part, if there is one, with the result of `part`.
    pub fn map<Q>(self, part: impl FnOnce(P) -> Q) -> RoutedBody<Q> {
        self.try_map(|it| Some(part(it))).expect("there is something in place of each part")
    }

    /// Like [`RoutedBody::map`], but returns `None` if `part` does.
    fn try_map<Q>(self, part: impl FnOnce(P) -> Option<Q>) -> Option<RoutedBody<Q>> {
        Some(match self {
            RoutedBody::Data { epoch, sequence, payload } => {
                let payload = match payload {
                    Payload::Interest(Interest { scope_version, part: it }) => {
                        Payload::Interest(Interest { scope_version, part: part(it)? })
                    }
                    Payload::Resync { version } => Payload::Resync { version },
                    Payload::Detach(detach) => Payload::Detach(detach),
                };
                RoutedBody::Data { epoch, sequence, payload }
            }
            RoutedBody::Ack { epoch, received } => RoutedBody::Ack { epoch, received },
            RoutedBody::Restart { epoch } => RoutedBody::Restart { epoch },
        })
    }
}

impl Routed {
    /// Whether `broker`, which is about to send this message, is its author. The source alone does not prove that,
    /// because a message that the broker forwards can claim any source.
    pub fn is_written_by(&self, broker: BrokerId) -> bool {
        self.source.broker == broker && self.passed == 0
    }

    /// The worst-case encoded size, excluding the interest part.
    pub fn size_without_part(&self) -> usize {
        match &self.body {
            RoutedBody::Data { payload: Payload::Detach(detach), .. } => {
                MESSAGE_OVERHEAD + BROKER_ID_SIZE * detach.path.len()
            }
            _ => MESSAGE_OVERHEAD,
        }
    }
}

impl InterestPart {
    /// The worst-case encoded size.
    pub fn size(&self) -> usize {
        PART_OVERHEAD
            + self.added.iter().chain(&self.removed).map(|filter| LENGTH_PREFIX_SIZE + filter.0.len()).sum::<usize>()
    }
}

/// Assigns consecutive indexes to distinct values.
#[derive(Debug)]
struct Interner<T> {
    list: Vec<T>,
    indexes: BTreeMap<T, u32>,
}

impl<T: Clone + Ord> Interner<T> {
    fn new() -> Interner<T> {
        Interner { list: Vec::new(), indexes: BTreeMap::new() }
    }

    fn of(&mut self, value: &T) -> u32 {
        *self.indexes.entry(value.clone()).or_insert_with(|| {
            self.list.push(value.clone());
            self.list.len() as u32 - 1
        })
    }
}

impl Packed {
    fn of(messages: &[Routed]) -> Packed {
        let (mut incarnations, mut parts) = (Interner::new(), Interner::<Arc<InterestPart>>::new());
        // Consecutive messages usually share one part, so a pointer comparison saves most lookups.
        let mut last: Option<(Arc<InterestPart>, u32)> = None;
        let mut index_of = |part: Arc<InterestPart>| {
            let index = match &last {
                Some((last, index)) if Arc::ptr_eq(last, &part) => *index,
                Some(_) | None => parts.of(&part),
            };
            last = Some((part, index));
            Some(index)
        };
        let pack = |Routed { source, destination, passed, body, mac: _ }: &Routed| PackedMessage {
            source: incarnations.of(source),
            destination: incarnations.of(destination),
            passed: *passed,
            body: body.clone().try_map(&mut index_of).expect("each part has a place"),
        };
        let messages = messages.iter().map(pack).collect();
        let mut before = 0;
        let difference = |BrokerIncarnation { broker, incarnation }: BrokerIncarnation| {
            (broker, incarnation.wrapping_sub(std::mem::replace(&mut before, incarnation)).cast_signed())
        };
        Packed { incarnations: incarnations.list.into_iter().map(difference).collect(), parts: parts.list, messages }
    }

    /// Returns `None` if a message has an index that is out of range.
    fn unpack(self) -> Option<Vec<Routed>> {
        let mut incarnation = 0_u64;
        let incarnations: Vec<BrokerIncarnation> = (self.incarnations.into_iter())
            .map(|(broker, difference)| {
                incarnation = incarnation.wrapping_add_signed(difference);
                BrokerIncarnation { broker, incarnation }
            })
            .collect();
        let incarnation_at = |index: u32| incarnations.get(index as usize).copied();
        let part = |index: u32| self.parts.get(index as usize).cloned();
        let unpack = |PackedMessage { source, destination, passed, body }| {
            let (source, destination) = (incarnation_at(source)?, incarnation_at(destination)?);
            Some(Routed { source, destination, passed, body: body.try_map(part)?, mac: None })
        };
        self.messages.into_iter().map(unpack).collect()
    }
}

fn check_count(count: usize) -> Result<(), String> {
    if count <= MAX_BATCH_MESSAGES {
        Ok(())
    } else {
        Err(format!("{count} letters at once, at most {MAX_BATCH_MESSAGES} may be"))
    }
}

fn check_bytes(messages: &[Routed]) -> Result<(), String> {
    let (mut bytes, mut last) = (0, None::<(&Arc<InterestPart>, usize)>);
    for message in messages {
        bytes += message.size_without_part();
        if let Some(part) = message.body.part() {
            let size = last.filter(|(last, _)| Arc::ptr_eq(last, part)).map_or_else(|| part.size(), |(_, size)| size);
            bytes += size;
            last = Some((part, size));
        }
        if bytes > MAX_BATCH_BYTES {
            return Err(format!("letters of more than {MAX_BATCH_BYTES} bytes at once, each with all that it says"));
        }
    }
    Ok(())
}

impl Serialize for ControlBatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        check_count(self.0.len()).and_then(|()| check_bytes(&self.0)).map_err(ser::Error::custom)?;
        Packed::of(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ControlBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ControlBatch, D::Error> {
        let packed = Packed::deserialize(deserializer)?;
        check_count(packed.messages.len()).map_err(de::Error::custom)?;
        let missing = || de::Error::custom("a letter names a broker or an interest that is missing");
        let messages = packed.unpack().ok_or_else(missing)?;
        check_bytes(&messages).map_err(de::Error::custom)?;
        Ok(ControlBatch(messages))
    }
}
