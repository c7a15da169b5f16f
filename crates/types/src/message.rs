//! Messages between brokers. `enroute-wire` encodes them.

use crate::{BrokerId, ControlBatch, Detach, EventId, LeafMessage, Version};
use bytes::Bytes;
use enroute_filter::{Conjunction, DecodeError};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// A control message to a neighbour. The link delivers these in order and without loss until it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Sent on a new link, in one or more parts: the versions of the sender's records of all reachable brokers.
    Offer {
        /// One entry for each origin.
        held: Vec<RecordVersions>,
        /// Whether this part is the last.
        last: bool,
    },
    /// The sender has sent every record that the receiver's offer lacked or had in an older version.
    Synced,
    /// The sender has processed everything up to the receiver's `Synced`.
    SyncedAck,
    /// A broker's link state, flooded.
    LinkState(Arc<LinkState>),
    /// A broker's scope, flooded.
    Scope(Arc<ScopeRecord>),
    /// End-to-end control messages, which may cross several brokers. See [`Routed`].
    Routed(ControlBatch),
    /// A message between a leaf broker and its parent. Their link carries no other kind.
    Leaf(LeafMessage),
}

/// The versions of one origin's records that a broker holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordVersions {
    /// The broker that the records describe.
    pub origin: BrokerId,
    /// The version of its link state.
    pub links: Version,
    /// The version of its scope, or the default version if no scope is held.
    pub scope: Version,
}

/// The maximum number of addresses in a link state.
pub const MAX_ADDRESSES: usize = 32;

/// The maximum size of an invitation in bytes. It fits into a hello.
pub const MAX_INVITATION: usize = 2 << 10;

/// The upper 48 bits of every start nonce. Release 0.1.7 sends no reliable or durable event to a broker without them.
const NONCE_PREFIX: u64 = 0xe5c0_57a9_a712;

/// The next bit, which is set in the start nonce of a replicated broker.
const REPLICATED_BIT: u16 = 1 << 15;

/// Builds a broker's start nonce from a random number.
pub fn start_nonce(random: u16) -> u64 {
    NONCE_PREFIX << 16 | u64::from(random & !REPLICATED_BIT)
}

/// As [`start_nonce`], for a broker whose log is replicated. A successor on another machine may replace such a broker at
/// any time, so it fences its replies, and other brokers wait for it during a failover.
pub fn replicated_start_nonce(random: u16) -> u64 {
    start_nonce(random) | u64::from(REPLICATED_BIT)
}

/// Whether the broker with this start nonce is replicated.
pub fn is_replicated(start_nonce: u64) -> bool {
    start_nonce >> 15 == replicated_start_nonce(0) >> 15
}

/// A broker's description of itself and its links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// The broker that created the record.
    pub origin: BrokerId,
    /// Its peer id in text form; `origin` is its hash.
    pub peer_id: Arc<str>,
    /// A random number chosen at each start. It distinguishes two runs that claim the same incarnation. See
    /// [`start_nonce`].
    pub start_nonce: u64,
    /// Version of this record.
    pub version: Version,
    /// Whether the broker has yet to try some of its configured peers.
    pub starting: bool,
    /// The multiaddresses at which it can be dialled, at most [`MAX_ADDRESSES`].
    pub addresses: Vec<String>,
    /// Its links that are in sync in both directions, sorted by neighbour.
    pub links: Vec<LinkEnd>,
    /// Its invitation to a closed network, of at most [`MAX_INVITATION`] bytes. It is opaque to this crate, and only
    /// signed records carry it.
    #[serde(skip)]
    pub invitation: Option<Bytes>,
    /// The public key from which other brokers derive the MAC key for control messages with this incarnation. Only
    /// signed records carry it.
    #[serde(skip)]
    pub letter_key: Option<[u8; 32]>,
    /// The origin's signature and the signed bytes. They are opaque to this crate and are forwarded unchanged.
    #[serde(skip)]
    pub seal: Option<Bytes>,
}

impl LinkState {
    /// The approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        let addresses: usize = self.addresses.iter().map(|address| size_of::<String>() + address.len()).sum();
        let opaque = [&self.invitation, &self.seal].into_iter().flatten().map(Bytes::len).sum::<usize>();
        size_of::<LinkState>() + self.peer_id.len() + addresses + self.links.len() * size_of::<LinkEnd>() + opaque
    }

    /// Whether two records are equal apart from the fields that only signed records carry.
    pub fn has_same_content(&self, other: &LinkState) -> bool {
        let bare = |record: &LinkState| LinkState { invitation: None, letter_key: None, seal: None, ..record.clone() };
        bare(self) == bare(other)
    }

    /// The entry for the link to a neighbour, if there is one.
    pub fn link_to(&self, neighbour: BrokerId) -> Option<&LinkEnd> {
        self.links.binary_search_by_key(&neighbour, |link| link.neighbour).ok().map(|place| &self.links[place])
    }
}

/// One end of a link, as that end's broker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkEnd {
    /// The broker at the other end.
    pub neighbour: BrokerId,
    /// The cost, at least 1. Routing uses the larger of the costs that the two ends report.
    pub cost: u32,
    /// Equal at both ends if they refer to the same incarnations of the two brokers.
    pub nonce: u64,
}

/// A broker's announcement of the events that its clients may publish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeRecord {
    /// The broker that created the record.
    pub origin: BrokerId,
    /// The version of this record, counted separately from that of the link state.
    pub version: Version,
    /// The scope itself.
    pub scope: Scope,
    /// The origin's signature and the signed bytes. They are opaque to this crate and are forwarded unchanged. The
    /// signature stays valid if [`Scope::Anything`] replaces the filters.
    #[serde(skip)]
    pub seal: Option<Bytes>,
}

/// The events that a broker's clients may publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// The broker has no publishers.
    #[default]
    Nobody,
    /// A client publishes without an advertisement, or there are too many filters to list.
    Anything,
    /// The roots of the covering forest of all advertisements.
    Filters(Vec<AnnouncedFilter>),
}

impl Scope {
    /// The total size of its filters in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Scope::Nobody | Scope::Anything => 0,
            Scope::Filters(filters) => filters.iter().map(|filter| filter.0.len()).sum(),
        }
    }
}

/// A conjunction exactly as its origin encoded it. Digests cover these bytes, so they stay valid even if a later
/// release encodes differently.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnnouncedFilter(pub Bytes);

impl AnnouncedFilter {
    /// Encodes a conjunction.
    pub fn of(conjunction: &Conjunction) -> AnnouncedFilter {
        AnnouncedFilter(conjunction.to_bytes().into())
    }

    /// Decodes and validates the conjunction.
    ///
    /// # Errors
    /// The bytes are not a conjunction in canonical form.
    pub fn conjunction(&self) -> Result<Conjunction, DecodeError> {
        Conjunction::from_bytes(&self.0)
    }

    /// Decodes the conjunction for matching. An unreadable one matches everything, because anything narrower could lose
    /// events.
    pub fn or_always(&self) -> Conjunction {
        self.conjunction().unwrap_or_else(|_| Conjunction::always())
    }
}

/// A control message that travels end to end across any number of brokers, which hold it only briefly. Messages are
/// ordered, acknowledged, and retransmitted over new routes until the destination has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routed {
    /// The sender.
    pub source: BrokerIncarnation,
    /// The recipient as the sender knows it. Any other incarnation of that broker drops the message.
    pub destination: BrokerIncarnation,
    /// The number of brokers that have forwarded it.
    pub passed: u16,
    /// The content.
    pub body: RoutedBody,
    /// The MAC that authenticates the source to the destination. It is opaque to this crate and is forwarded unchanged.
    pub mac: Option<[u8; 16]>,
}

/// One run of a broker, from one start to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrokerIncarnation {
    /// The broker.
    pub broker: BrokerId,
    /// Its incarnation.
    pub incarnation: u64,
}

/// The content of a [`Routed`] message. `P` is an interest part, or its index in an encoded batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutedBody<P = Arc<InterestPart>> {
    /// A sequenced message on the channel from the source to the destination.
    Data {
        /// Identifies the channel. A source that restarts the channel uses a larger epoch.
        epoch: u64,
        /// The sequence number within the channel, starting at 1.
        sequence: u64,
        /// The message.
        payload: Payload<P>,
    },
    /// A cumulative acknowledgement for the channel in the opposite direction.
    Ack {
        /// The channel's epoch.
        epoch: u64,
        /// The sequence number of the last message that was received in order.
        received: u64,
    },
    /// Asks the destination to restart its channel, because the source has received messages without the channel's
    /// start.
    Restart {
        /// The epoch of the unusable channel.
        epoch: u64,
    },
}

/// The payload of a sequenced message. See [`RoutedBody`] for `P`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload<P = Arc<InterestPart>> {
    /// The source's interest in the events that the destination's clients may publish.
    Interest(Interest<P>),
    /// Requests a full sync, because the source's copy of the destination's interest has the wrong digest.
    Resync {
        /// The interest version whose digest did not match.
        version: u64,
    },
    /// A leaf has moved from below the destination to below the source.
    Detach(Detach),
}

/// An update of a broker's interest at one publishing broker, or of the interest between a leaf and its parent. A large
/// update is split into parts. See [`RoutedBody`] for `P`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest<P = Arc<InterestPart>> {
    /// The sequence number of the destination's scope that this update responds to. Between a leaf and its parent, it
    /// refers to the leaf's scope.
    pub scope_version: u64,
    /// The update itself, which is usually shared by many destinations.
    pub part: P,
}

/// One part of an [`Interest`] update. Each part is applied on arrival. The last part of a full sync removes the
/// filters that the sync did not list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InterestPart {
    /// The source's interest version within its incarnation. A leaf and its parent number the updates of each
    /// attachment instead.
    pub version: u64,
    /// Whether this is a full sync instead of a change to the previous version.
    pub whole: bool,
    /// The filters to add. They are applied first.
    pub added: Vec<AnnouncedFilter>,
    /// The filters to remove. They are applied second.
    pub removed: Vec<AnnouncedFilter>,
    /// Whether this is the last part of the update.
    pub last: bool,
    /// The digest of the complete set after the update. It is meaningful only if `last` is set.
    pub digest: Digest,
}

impl Interest {
    /// Creates an update for one scope version, with a part that is not shared.
    pub fn new(scope_version: u64, part: InterestPart) -> Interest {
        Interest { scope_version, part: Arc::new(part) }
    }
}

/// The digest of a set of filters. It is the wrapping sum of the 128-bit hashes of their bytes, so it can be updated
/// incrementally.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest(pub u128);

impl Digest {
    /// Returns the digest after adding a filter.
    pub fn with(self, filter: &AnnouncedFilter) -> Digest {
        Digest(self.0.wrapping_add(xxhash_rust::xxh3::xxh3_128(&filter.0)))
    }

    /// Returns the digest after removing a filter.
    pub fn without(self, filter: &AnnouncedFilter) -> Digest {
        Digest(self.0.wrapping_sub(xxhash_rust::xxh3::xxh3_128(&filter.0)))
    }
}

/// An event in transit between brokers. The header changes at each hop, and forwarding brokers do not inspect the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFrame {
    /// The number of brokers that it may still pass.
    pub hop_limit: u16,
    /// The destinations of this copy: sorted, unique and never empty. The copies that one broker sends have disjoint
    /// destinations. Between a leaf and its parent, the destination is the broker at the other end. Up to two
    /// destinations, the usual case, need no allocation.
    pub destinations: SmallVec<BrokerId, 2>,
    /// The event's id.
    pub id: EventId,
    /// The encoded [`enroute_filter::Event`], not yet validated.
    pub event: Bytes,
}
