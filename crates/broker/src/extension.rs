//! The extensible counterparts of [`Input`](crate::Input) and [`Config`](crate::Config), which are exhaustive and
//! therefore frozen. A driver passes them to [`process_ext`](crate::Broker::process_ext) and
//! [`configure`](crate::Broker::configure).

use crate::{Bound, BrokerId, ClientId, CommandExt, DeliveryToken, LinkId, LinkState, Placement, Position, RequestId};
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The extension of [`Config`](crate::Config).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigExt {
    /// The treatment of unacknowledged events when the log reaches a retention limit.
    pub retention: RetentionPolicy,
    /// The size limit of the log, if it has one. It limits the filter sets, which every checkpoint holds.
    pub retention_size: Option<u64>,
    /// The age limit of the log, if it has one. An absent source is expected for that long, and for at least seven days.
    /// Only this project's drivers set it, and it may change.
    #[doc(hidden)]
    pub retention_age: Option<Duration>,
    /// The map of retained messages.
    pub retained: RetainedConfig,
    /// Whether a leaf broker keeps the durable events that no other broker wants in its log, instead of sending them
    /// upstream. Replays and durable subscriptions still fetch them from there.
    pub keep_unwanted_local: bool,
    /// The heartbeat interval of a leaf's uplink. If it exceeds half of [`Config::lease`](crate::Config::lease), the
    /// leaf asks for leases of five intervals, and renews them just before every fourth heartbeat.
    pub keep_alive: Duration,
    /// The circumstances of this start. Without them, the log records no lineage, and the broker states no capabilities.
    pub run: Option<RunConfig>,
    /// The brokers with which a leaf broker shares its MQTT client ids.
    pub client_ids: ClientIds,
    /// The broker's name in the roster.
    pub name: String,
    /// Makes a core broker with a log keep a copy of the durable events of all leaves.
    pub archive: Option<ArchiveConfig>,
    /// A monotonic clock that outlasts the process: its id, which is not 0, and its reading at time 0. With it, the
    /// filters of sets keep their ages across a restart. Only this project's drivers set it, and it may change.
    #[doc(hidden)]
    pub boot_clock: Option<(u64, Duration)>,
    /// Replaces the limit on the events that wait for the holders of stored sessions without being stored. Only this
    /// project's driver sets it, and it may change.
    #[doc(hidden)]
    pub passing_bytes: Option<usize>,
    /// The most bytes of events that the tombstones of retained messages may have. Only this project's drivers set it,
    /// and it may change.
    #[doc(hidden)]
    pub tombstone_bytes: Option<usize>,
    /// The most bytes of its latest durable events that a broker keeps in memory, so that readers need not wait for the
    /// log. Default: [`Config::stream_bytes`](crate::Config::stream_bytes). Only this project's driver sets it, and it
    /// may change.
    #[doc(hidden)]
    pub durable_cache_bytes: Option<usize>,
    /// The estimated memory that the filters of other brokers may take. Only this project's drivers set it, and it may
    /// change.
    #[doc(hidden)]
    pub remote_filter_bytes: Option<usize>,
    /// The estimated memory that idempotency keys may take. Only this project's drivers set it, and it may change.
    #[doc(hidden)]
    pub key_bytes: Option<usize>,
    /// The memory that readers may hold ahead of their receivers, or `usize::MAX` if it is only counted. The driver must
    /// then answer each [`Token`](crate::output::Output::Token). Only this project's drivers set it, and it may change.
    #[doc(hidden)]
    pub reader_bytes: Option<usize>,
    /// The placement that the driver adds to this broker's link state. Only this project's drivers set it, and it may
    /// change.
    #[doc(hidden)]
    pub placement: Placement,
}

/// The estimated memory of a broker's stored state, in bytes. Only this project's driver uses it, and it may change.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMemory {
    /// Retained messages and their tombstones.
    pub retained: usize,
    /// The part of that which small messages take.
    pub small_retained: usize,
    /// Stored sessions, with their subscriptions and queues.
    pub sessions: usize,
    /// The filters of sets.
    pub filter_sets: usize,
    /// The stored form of tables.
    pub tables: usize,
    /// The events that wait for the holders of sessions. They are not stored, and are not part of the total.
    pub passing: usize,
    /// The cache of the latest durable events. The log has them too, and they are not part of the total.
    pub durable_cache: usize,
    /// The events that readers hold ahead of their receivers. A log has them too, and they are not part of the total.
    pub readers: usize,
    /// Idempotency keys. They have a share of their own, and are not part of the total.
    pub keys: usize,
}

impl StoredMemory {
    /// The memory of all stored state.
    pub fn total(&self) -> usize {
        self.retained + self.sessions + self.filter_sets + self.tables
    }
}

/// The stored state that a broker still accepts when it refuses any other. Only this project's driver uses it, and it may
/// change.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryReserve {
    /// Whether it accepts stored sessions, their subscriptions, and durable subscriptions.
    pub admits_subscribers: bool,
    /// Whether it accepts small retained messages.
    pub admits_small_retained: bool,
}

/// The retention limits of a log with an archive. Health compares them with the archive's growth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveConfig {
    /// The size limit, in bytes.
    pub retention_size: u64,
    /// The age limit.
    pub retention_age: Duration,
}

/// The brokers among which an MQTT client id has one session and one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClientIds {
    /// All brokers. A client can resume its session anywhere.
    #[default]
    Network,
    /// This leaf broker and the leaves below it. Connecting never uses the uplink.
    Site,
}

/// The facts about a start that only the driver knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunConfig {
    /// A random number that identifies the run.
    pub random: u64,
    /// Whether the wall clock is not set, or is behind an incarnation that the broker has had.
    pub is_clock_behind: bool,
    /// Whether the end of the log is known to be lost, as after a restore.
    pub is_restored: bool,
    /// Whether the wall clock was not set at the last stop or at this start, or has gone back in between. Only this
    /// project's drivers set it, and it may change.
    #[doc(hidden)]
    pub is_downtime_unknown: bool,
}

/// The treatment of unacknowledged events when the log reaches a retention limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetentionPolicy {
    /// Delete them, count them, and report a gap to their consumers.
    #[default]
    Evict,
    /// Keep them. While the log exceeds its size limit, the broker refuses durable events.
    Refuse,
}

/// The settings of the map of retained messages. Tombstones count towards both limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedConfig {
    /// The most topics. Default: 1,000,000.
    pub max_messages: usize,
    /// The most bytes of their events. Default: 256 MiB.
    pub max_bytes: usize,
    /// Whether a broker with a log keeps the map from its recovery on, before a client asks for it. Retention then
    /// waits until the map has the retained messages in that log. Default: false.
    pub is_kept_from_start: bool,
    /// Whether a leaf copies only the messages that its clients subscribe to or look up. With
    /// [`ConfigExt::keep_unwanted_local`], those that no client wants also leave it only every ten minutes. A core
    /// broker ignores this. Default: false.
    pub is_wanted_only: bool,
}

impl Default for RetainedConfig {
    fn default() -> RetainedConfig {
        RetainedConfig {
            max_messages: 1_000_000,
            max_bytes: 256 << 20,
            is_kept_from_start: false,
            is_wanted_only: false,
        }
    }
}

/// An input that [`Input`](crate::Input) has no variant for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum InputExt {
    /// A client's extension command.
    Command {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The request.
        command: CommandExt,
        /// The events that the client may read, or `None` for all. The broker refuses to attach it to a durable
        /// subscription, or to show it one, whose filter this does not cover.
        readable: Option<Filter>,
    },
    /// The read rights of a leaf broker. Groups choose its members only for events that it may read. The driver sends
    /// this after [`Input::LinkUp`](crate::Input::LinkUp), and again whenever the rights change.
    LeafRights {
        /// The link to the leaf broker.
        link: LinkId,
        /// The filters that an event must all match. An empty list lifts the restriction.
        readable: Vec<Filter>,
    },
    /// Whether a rule or an invitation restricts a leaf broker. Such a leaf keeps its stored sessions apart from those
    /// of the network. The driver sends this together with [`InputExt::LeafRights`].
    LeafTrust {
        /// The link to the leaf broker.
        link: LinkId,
        /// Whether there is any event that the leaf may not read or may not publish.
        is_restricted: bool,
    },
    /// The filters of a leaf broker's invitation. The leaf may subscribe to more, and is sent nothing for those events.
    /// Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    LeafBound {
        /// The link to the leaf broker.
        link: LinkId,
        /// The filters, which hold for as long as the link.
        bound: Arc<Bound>,
    },
    /// Makes a leaf broker keep the events that this bound does not let it publish at its site. The driver sends this
    /// before the uplink is up. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    KeepForbiddenLocal(Option<Arc<Bound>>),
    /// Whether this broker's own invitation has filters. A leaf then shows no filter of another broker. The driver sends
    /// this before the uplink is up. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    Confined(bool),
    /// The oldest part of the log exceeds a retention limit. The driver deletes it when
    /// [`Release`](crate::output::Output::Release) allows that, and repeats this input about once a second until then.
    RetentionDue {
        /// The last position in that part.
        upto: Position,
        /// Whether the log exceeds its size limit, and not only its age limit.
        is_over_size: bool,
    },
    /// The disk is nearly full. As [`InputExt::RetentionDue`], but under either policy the broker releases the oldest part
    /// only if no reader needs it. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    RoomNeeded { upto: Position },
    /// Entries of the log are lost, through damage or a restore from a backup. The driver reports each loss after
    /// [`Input::Recovered`](crate::Input::Recovered). The broker records it in the log and ignores repetitions.
    LogGap {
        /// The last position before the loss.
        after: Position,
        /// The last position that may be lost. For a lost tail, that is number 0 of the current incarnation.
        until: Position,
    },
    /// The part of the log that receives new entries has this format from now on. Until a driver reports
    /// [`LOG_FORMAT`](crate::LOG_FORMAT), the broker writes only the entries and checkpoints of format 1. A
    /// driver reports the format after [`Input::Recovered`](crate::Input::Recovered), and again when it has raised it.
    LogFormat(u32),
    /// The driver is about to close the links, and sends no further input. The broker outputs the reliable events that
    /// it has held back for slow links, warns of those that it cannot send, and says goodbye.
    Stopping,
    /// The room that the disk has for further events, above the driver's reserve. The broker refuses durable events that
    /// do not fit. The driver sends this before the [`Input::Stored`](crate::Input::Stored) whose entries it accounts
    /// for, and repeats it about once a second while room is scarce.
    DiskRoom {
        /// The room, in bytes.
        bytes: u64,
    },
    /// Another copy of the log, such as a replica's, has runs that end at these positions, oldest first. The broker treats
    /// them as a reader's trail: it records a gap for whatever its own log lacks, and ignores repetitions. This needs
    /// [`LOG_FORMAT`](crate::LOG_FORMAT).
    LogCopy(Vec<Position>),
    /// A fact for the roster. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    Membership(Box<Membership>),
    /// A message with a link state whose origin has a placement. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    PlacedLinkState { link: LinkId, record: Arc<LinkState>, placement: Placement },
    /// Replaces the fixed costs of the links to neighbours. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    FixedCosts(BTreeMap<BrokerId, u32>),
    /// The driver has disconnected the clients and is closing the links to leaves. It sends [`InputExt::Stopping`] when
    /// the broker has left. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    Leaving,
    /// The driver has time for a slice of the work that the core would otherwise leave to a timer. Only
    /// this project's drivers send it, and it may change.
    #[doc(hidden)]
    Idle,
    /// The driver is ending the connections of these clients, and reports their disconnection next. The events that they
    /// hold have not failed. Only this project's drivers send it, and it may change.
    #[doc(hidden)]
    Dismissed(Vec<ClientId>),
    /// Clients have taken the deliveries of these tokens, or the driver has discarded them. Only this project's drivers
    /// send it, and it may change.
    #[doc(hidden)]
    Taken(Vec<DeliveryToken>),
}

/// A decision of the driver's admission control. Times are seconds since 1970. Only this project's drivers use it, and
/// it may change.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub enum Membership {
    /// The driver sends this after the [`Input::LinkUp`](crate::Input::LinkUp) of a leaf and before any of its
    /// messages, and again if the leaf gets another invitation. It must drop the events that the invitation forbids.
    Admitted { link: LinkId, invitation: Option<LeafInvitation> },
    /// A leaf was refused. The invitation is given only if this network has issued it to that peer.
    Refused { peer_id: String, name: String, invitation: Option<LeafInvitation>, reason: String },
    /// A peer's invitations up to this time are revoked. The driver repeats this after each start.
    Revoked { peer_id: String, at: u64 },
    /// The renewed invitations that the driver now has for leaves, each with its peer id.
    Renewals(Vec<(String, LeafInvitation)>),
}

/// The invitation of a leaf, with `None` for a filter that permits everything. Only this project's drivers use it, and
/// it may change.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct LeafInvitation {
    pub issued_at: u64,
    pub expires_at: u64,
    pub team: Option<String>,
    pub publish: Option<Filter>,
    pub subscribe: Option<Filter>,
}
