//! Every reserved byte, name, number and bit of the core.
//!
//! These values let one kind of message carry further kinds of data, which transit brokers need not decode. They are on
//! the wire or in the log, so none of them may change or be reused. Those that are private to `envelope` reach the
//! rest of the core only as named values.
//!
//! # Control messages in event frames
//!
//! The body starts with [`CONTROL_MARKER`], and its second byte is the kind.
//!
//! | kinds | protocol |
//! | --- | --- |
//! | 0 to 15; also with 16, 32 or 48 added | [streams](stream_kind) |
//! | 64 to 72 | [groups](group_kind) |
//! | 80, 81 | [lookups](lookup_kind) |
//! | 192 to 200 | [retained messages](retained_kind) |
//! | 190, 191 | [stored sessions](session_kind) |
//! | 88 to 94, 120 to 126 | feeds and relays: the stream kinds 72 to 78 with the durable flag |
//! | 128, 129 | a [packed](super::stream) message of the reliable or the durable stream; the stream kinds 69 to 71 and 79, and the reliable feed, have only this form |
//!
//! # Numbers that no event or client has
//!
//! | value | meaning |
//! | --- | --- |
//! | the sequence of a request's id, plus 1 to 3 | a [reply](reply_kind) to that request |
//! | sequences counting down from [`LAST_CONTROL_SEQUENCE`] | the id of a frame that carries no new event |
//! | prompt 0.0 | a [signal](signal_kind) |
//! | an echo of probe 0 | a [statement](super::Statement) |
//! | prompt numbers with [`PARTIAL_STREAM_BIT`] | a leaf broker that skips unwanted events |
//! | position 0.0 | downtime in a response, a further [item of a feed](super::FeedItem), or [no position](super::position) |
//! | the chain [`LOCAL_CHAIN`] in a copy | the event stays within its site |
//! | incarnation [`BARRIER_INCARNATION`] | a replay's barrier at a leaf broker |
//! | numbers of a replay's fetch with bits from [`RESPONSE_LIMIT_SHIFT`] | a limit on the size of the response |
//! | incarnations with [`BOOKMARK_BIT`] | a position in a hub's archive |
//! | feed numbers from [`FIRST_RELAY_NUMBER`] | a relay, not a feed |
//! | feed numbers with [`BRIEF_FEED_BIT`] | the request omits positions |
//! | a feed's position with the age [`DISPENSABLE`] | later requests may omit it; at 0.0, they must not |
//! | relay numbers with [`LIVE_RELAY_BIT`] | the relay needs no barriers |
//! | lookup numbers with [`HOME_BIT`] or [`DELETED_BIT`] | an announcement, not a query |
//! | a retained entry with the lowest or highest request number | it answers no request |
//! | client id [`INTAKE_CLIENT`] | the plain subscription of the intake of retained messages |
//! | session key [`CLEAN_START_KEY`] | the time of a clean start, which clients do not see |
//! | lease request numbers with bits from [`LEASE_SECONDS_SHIFT`] | a request for a longer lease |
//! | lease request numbers with [`MATCH_ALL_BIT`] | the leaf accepts a match-all filter |
//! | a stored gap of the subscription with the empty name | the start or end of a delay |
//! | broker id [`PARENT`] | at a leaf broker, the rest of the network |
//!
//! # Defined by `enroute-types`
//!
//! Clients and drivers need these too: the bits of the [start nonce](crate::start_nonce), the
//! [ids of requests](crate::EventId::of_request), and the end of a [gap without an end](crate::Gap::unreachable).

use crate::{BrokerId, ClientId, Position};

/// First byte of a control message. No encoded event starts with it.
pub(crate) const CONTROL_MARKER: u8 = 0xe5;

/// The ids of control frames count their sequences down from here, while events count up.
pub(crate) const LAST_CONTROL_SEQUENCE: u64 = u64::MAX - (1 << 60);
/// No event has a sequence from here on.
pub(super) const FIRST_CONTROL_SEQUENCE: u64 = 3 << 62;

/// Kinds of stream message.
pub(super) mod stream_kind {
    pub(crate) const PROMPT: u8 = 0;
    pub(crate) const FETCH: u8 = 1;
    pub(crate) const LIVE: u8 = 2;
    /// The first of four kinds, one for each status of a fetch response.
    pub(crate) const FETCH_RESPONSE: u8 = 3;
    pub(crate) const ACK: u8 = 7;
    pub(crate) const REPLAY: u8 = 8;
    /// The first of four kinds, as for [`FETCH_RESPONSE`].
    pub(crate) const REPLAY_RESPONSE: u8 = 9;
    pub(crate) const OFFER: u8 = 13;
    pub(crate) const PROXY_ENDED: u8 = 14;
    pub(crate) const SHARED_LIVE: u8 = 15;
    /// These three are always packed, and so are the following kinds of the reliable stream. Otherwise they would have
    /// the numbers of other protocols.
    pub(crate) const JOINED_FEED_EVENTS: u8 = 69;
    pub(crate) const SHARED_REPLAY_RESPONSES: u8 = 70;
    pub(crate) const SHARED_FEED_EVENTS: u8 = 71;
    pub(crate) const FEED: u8 = 72;
    pub(crate) const FEED_EVENT: u8 = 73;
    pub(crate) const FEED_GAP: u8 = 74;
    pub(crate) const RELAY: u8 = 75;
    pub(crate) const RELAY_ACK: u8 = 76;
    pub(crate) const RELAY_STATUS: u8 = 77;
    pub(crate) const SHARED_FEED_EVENT: u8 = 78;
    /// Always packed, which gives it the lane of its stream.
    pub(crate) const SHARED_RESPONSE: u8 = 79;
    /// Precedes the kind of a message of the reliable stream whose numbers are packed.
    pub(crate) const PACKED_RELIABLE: u8 = 128;
    pub(crate) const PACKED_DURABLE: u8 = 129;
    /// Added to the kind of a message about the durable stream.
    pub(crate) const DURABLE_FLAG: u8 = 16;
    /// Added to the kind if a broker id follows.
    pub(crate) const NAMED_FLAG: u8 = 32;
}

/// The ranges of kinds that decide a frame's [lane](crate::Lane). They include unused kinds, so that a kind of a later
/// release is forwarded in the right lane.
pub(super) mod kind_range {
    use std::ops::RangeInclusive;

    /// The stream kinds 0 to 15, with any of their flags.
    pub(crate) const STREAMS: RangeInclusive<u8> = 0..=63;
    /// The stream kinds 72 to 79, with the durable flag.
    pub(crate) const FEEDS: RangeInclusive<u8> = 88..=95;
    /// The same kinds with a broker id, and from 128 the packed messages of streams.
    pub(crate) const NAMED_FEEDS_AND_PACKED: RangeInclusive<u8> = 120..=143;
    /// The messages about retained messages.
    pub(crate) const RETAINED: RangeInclusive<u8> = 192..=207;
}

/// Kinds of signal.
pub(super) mod signal_kind {
    pub(crate) const PROBE: u64 = 1;
    pub(crate) const ECHO: u64 = 2;
    pub(crate) const QUERY: u64 = 3;
    pub(crate) const ENDED: u64 = 4;
    pub(crate) const CANCEL: u64 = 5;
    pub(crate) const CREDIT: u64 = 6;
    pub(crate) const HOLD: u64 = 7;
    pub(crate) const AUDIT: u64 = 8;
    pub(crate) const MISSED: u64 = 9;
    pub(crate) const AUDITED: u64 = 10;
    pub(crate) const STANDBY: u64 = 11;
    pub(crate) const WITNESS: u64 = 12;
    pub(crate) const VERDICT: u64 = 13;
    pub(crate) const CONTINUE_AUDIT: u64 = 14;
    pub(crate) const ROSTER: u64 = 15;
    pub(crate) const ARCHIVE: u64 = 16;
    pub(crate) const RECHECK: u64 = 17;
    pub(crate) const NARROW_MISSED: u64 = 18;
    pub(crate) const ASK_STORED: u64 = 19;
    pub(crate) const STORED: u64 = 20;
    pub(crate) const CLEARED: u64 = 21;
    pub(crate) const UNKNOWN_AGES: u64 = 25;
    pub(crate) const INQUIRY: u64 = 40;
    pub(crate) const OUTCOME: u64 = 41;
    pub(crate) const PARTITION: u64 = 42;
    pub(crate) const LAG: u64 = 43;
    pub(crate) const REJOIN: u64 = 44;
    /// No probe has this number. Its echo is a statement.
    pub(crate) const NO_PROBE: u64 = 0;
    /// The number of an announcement of standby that answers no question.
    pub(crate) const UNASKED: u64 = 0;
}

/// Kinds of group message.
pub(super) mod group_kind {
    pub(crate) const DELIVER: u8 = 64;
    pub(crate) const FULL: u8 = 65;
    pub(crate) const GONE: u8 = 66;
    pub(crate) const UNWANTED: u8 = 67;
    pub(crate) const START_RUN: u8 = 68;
    pub(crate) const CONTINUE_RUN: u8 = 69;
    pub(crate) const CONFIRMATION: u8 = 70;
    pub(crate) const PROBE: u8 = 71;
    pub(crate) const ABSENT: u8 = 72;
}

/// Kinds of lookup message.
pub(super) mod lookup_kind {
    pub(crate) const QUERY: u8 = 80;
    pub(crate) const ANSWER: u8 = 81;
}

/// Kinds of message about retained messages.
pub(super) mod retained_kind {
    pub(crate) const ANNOUNCE: u8 = 192;
    pub(crate) const ACK: u8 = 193;
    pub(crate) const PULL: u8 = 194;
    pub(crate) const ENTRY: u8 = 195;
    pub(crate) const OFFER: u8 = 196;
    pub(crate) const LOOKUP: u8 = 197;
    pub(crate) const FOUND: u8 = 198;
    pub(crate) const CHECK: u8 = 199;
    pub(crate) const LACKING: u8 = 200;
}

/// Kinds of packet about stored sessions.
pub(super) mod session_kind {
    pub(crate) const SEGMENT: u8 = 190;
    pub(crate) const DECLINED: u8 = 191;
}

/// Kinds of reply, as the distance of the frame's sequence from that of the request.
pub(super) mod reply_kind {
    pub(crate) const ANSWER: u64 = 1;
    pub(crate) const RESPONDERS: u64 = 2;
    pub(crate) const GROUP_RESPONDERS: u64 = 3;
}

/// Marks the offer of a stream whose unwanted events the leaf broker keeps to itself.
pub(super) const PARTIAL_STREAM_BIT: u64 = 1 << 31;
/// The incarnation of a barrier's position. No stream has it.
pub(super) const BARRIER_INCARNATION: u64 = u64::MAX;
/// Marks the copy of a local event, which no feed brings.
pub(crate) const LOCAL_CHAIN: Position = Position { incarnation: u64::MAX, number: 0 };
/// Marks the incarnation of a position in a hub's archive. No clock reaches it.
pub(super) const BOOKMARK_BIT: u64 = 1 << 49;
/// Relays are numbered from here, and feeds from 1.
pub(super) const FIRST_RELAY_NUMBER: u64 = 1 << 63;
/// Marks the relay of a replay that starts now or has caught up.
pub(super) const LIVE_RELAY_BIT: u64 = 1 << 62;
/// The number of a replay's fetch may have the logarithm of a size from this bit on.
pub(super) const RESPONSE_LIMIT_SHIFT: u32 = 56;
/// Marks a feed whose request omits the dispensable positions.
pub(super) const BRIEF_FEED_BIT: u64 = 1 << 62;
/// The age of a position that a leaf's later requests may omit. Other positions have none.
pub(super) const DISPENSABLE: std::time::Duration = std::time::Duration::from_micros(1);
/// The bits of a lease request's number from here up are the wanted duration in seconds, or 0 for the default.
pub(super) const LEASE_SECONDS_SHIFT: u32 = 32;
/// Marks the lease requests of a leaf that accepts a match-all filter in place of filters that cost too much. A bit in its
/// statement would not do, because it can arrive after the scope, which the parent answers with all filters.
pub(super) const MATCH_ALL_BIT: u64 = 1 << 31;
/// Marks a lookup by a broker that has the durable subscription.
pub(super) const HOME_BIT: u64 = 1 << 63;
/// Marks a lookup by a broker that has deleted the durable subscription.
pub(super) const DELETED_BIT: u64 = 1 << 62;
/// The subscriber of the intake of retained messages at a leaf. No driver counts this far.
pub(crate) const INTAKE_CLIENT: ClientId = ClientId(0x7e7a << 48);
/// The key of a hidden value of a session that began with a clean start. The value is the stamp of that claim.
pub(crate) const CLEAN_START_KEY: &str = "\u{1}clean";
/// Marks the name of a stored session where the log lists durable subscriptions.
pub(crate) const SESSION_NAME_PREFIX: &str = "\u{1}session\u{1}";
/// A leaf broker stores the subscriptions of the rest of the network under this id, which no broker has.
pub(crate) const PARENT: BrokerId = BrokerId(0);

/// Reserved attribute names: those of events, and the marks that only announced filters have.
pub(crate) mod attribute {
    pub(crate) use enroute_types::attribute::*;

    /// Clients may not filter on an attribute that starts with this character. It sorts before all others.
    pub(crate) const INTERNAL_PREFIX: char = '\u{1}';
    /// Starts the attribute that marks the announced filter of a group.
    pub(crate) const GROUP_PREFIX: &str = "\u{1}group\u{1}";
    /// Starts the attribute that carries an [expression test](super::super::test_marks). It sorts after a group's
    /// marker.
    pub(crate) const TEST_PREFIX: &str = "\u{1}test\u{1}";
    /// The mark with which release 0.1.7 replaces the tests of a filter, for a broker whose statement it lacks.
    pub(crate) const WIDENED_MARK: &str = "\u{1}test\u{1}!";
    /// The maps of retained messages require its absence, which tells their interest from that of any client.
    pub(crate) const NOT_FOR_MAPS: &str = "enroute.not_for_maps";
}
