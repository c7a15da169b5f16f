//! Reliable and durable events: delivered exactly once and in their publisher's order, despite failures of the links
//! and brokers in between.
//!
//! The broker at which the events are published, their **source**, retains them as a stream. Every other broker that
//! wants some of them is a **reader**. A reader has a cursor in the stream, and **fetches** the events after it
//! whenever it may have missed some. Brokers in between store nothing.
//!
//! Each event names the previous one for the same reader, so the reader detects a missing event immediately. The source
//! repeats the last position, without its event, until the reader acknowledges it.
//!
//! These rules provide the guarantee. The faults in `crates/tools/mutations` show why most of them are needed:
//!
//! 1. The source sends a **prompt** to every broker that has answered its scope, until that broker fetches. It sends a
//!    new one when either side has a new incarnation or has forgotten the other.
//! 2. A reader fetches only when the source has acknowledged all its filters. The source accepts only fetches that name
//!    its latest prompt and are newer than the previous fetch.
//! 3. A reader accepts a response message if it has everything before that message and not the message itself. It
//!    accepts only responses to fetches sent since its last resync, and no live events until it has caught up.
//! 4. A reader resyncs when a subscription was confirmed without the source, and when a broken path to the source returns.
//!    Meanwhile it accepts the messages in flight, unless they were computed from outdated filters.
//! 5. The source sends no live events to a reader that has not answered its current scope. That reader fetches again
//!    after it has answered.
//! 6. Before it evicts events, the source advances the readers that wanted none of them. A reader that lacks evicted
//!    events gets a gap.
//! 7. The source validates each reader's position, and reports a gap for one that its log never had or has
//!    lost. The reader continues where the source says, even at a lower position.
//!    The log's lineage makes that position exact, and makes the loss a gap for all other readers too.
//! 8. A source that stays unreachable is reported as a gap without an end, unless the [roster] explains its absence.
//!    The reader keeps its position, so this is only a [delay](gaps), until a second gap reports the loss.
//! 9. No wall clock decides what a durable subscription gets. After a restart, a reader fetches everything from a
//!    source that it has never read, and a source's downtime counts only towards an event's age.
//! 10. A source that restarts reports its unconfirmed reliable events, even to readers that never heard of them.
//!
//! On slow links, [pacing] keeps a backlog at its source, and the rules of a [fetch] ensure that no timeout
//! sends an event twice.
//!
//! # Owners
//!
//! The state is divided among these owners, lowest first. Each borrows only lower ones, and returns what higher ones
//! must know. [`Streams`](crate::stream_dispatch::Streams) passes the inputs to them.
//!
//! | owner | state |
//! | --- | --- |
//! | [`Journal`](crate::journal::Journal) | the log: its ledger, its unstored entries, its pending reads and its free space |
//! | [`Pacer`](pacing::Pacer) | the outboxes and their windows |
//! | [`Statements`](statements::Statements) | the statements that are repeated or awaited, and the unsupported brokers |
//! | [`Sources`](sources::Sources) | the streams that this broker serves, and the responses from them |
//! | [`Readers`](readers::Readers) | the cursors in the streams of other brokers |
//! | [`Archive`](archive::Archive) | the copy of the leaves' streams, which the replays hold, and its exchange between hubs |
//! | [`Roster`](roster::Roster) | the connected leaves, and the exchange of the roster between core brokers |
//! | [`Replays`](replay::Replays) | the replays of clients, and the feeds and relays for leaves; a second one has the reliable feeds |
//! | [`Rewinds`](rewinds::Rewinds) | the replays that bring slow clients their postponed events |
//! | [`OldLeaves`](old_leaves::OldLeaves) | the gaps that a core broker owes to leaves of release 0.1.7 |
//! | [`LeafStreams`](leaf::LeafStreams) | a leaf's feeds, and the copies that it has seen |
//! | [`Durables`](crate::durable::Durables) | the [owners](crate::durable#owners) of subscriptions, consumers, sessions, retention and retained messages |
//!
//! Each owner has a method `check_invariants`, which netsim calls between two inputs.
//!
//! One call goes upwards, through [`LocalRequester`](sources::LocalRequester): a source passes each message of a
//! response directly to a replay of the same broker.

pub(crate) mod archive;
pub(crate) mod base;
pub(crate) mod fetch;
pub(crate) mod gaps;
pub(crate) mod leaf;
pub(crate) mod numbered;
pub(crate) mod old_leaves;
pub(crate) mod pacing;
pub(crate) mod readers;
pub(crate) mod replay;
pub(crate) mod rewinds;
pub(crate) mod roster;
pub(crate) mod shared;
pub(crate) mod signals;
pub(crate) mod sources;
pub(crate) mod statements;

pub(crate) use replay::{Key, Namespace, ReplayOptions, ReplayRequest, Selection};
pub(crate) use roster::check_key;
