//! The types that Enroute's brokers and clients exchange: ids, commands, replies, control messages and status.
//!
//! `enroute-wire` encodes these types. `enroute-broker` implements their behaviour and re-exports them.

mod arrays;
#[doc(hidden)]
pub mod attribute;
mod client;
mod close_reason;
mod control_batch;
mod dead_letter;
mod denial;
#[doc(hidden)]
pub mod diagnostics;
mod extension;
mod handles;
mod leaf_message;
mod live;
mod message;
mod placement;
#[doc(hidden)]
pub mod rights;
#[doc(hidden)]
pub mod session_name;
#[doc(hidden)]
pub mod software;
mod status;
mod trace;
mod types;

pub use arrays::guard_arrays;
pub use client::{Command, ConsumerLimits, Delivery, Gap, Home, MemberOptions, Mode, Purpose, Receipt, Refusal, Reply};
pub use close_reason::CloseReason;
pub use control_batch::{ControlBatch, MAX_BATCH_BYTES, MAX_BATCH_MESSAGES};
pub use dead_letter::{guard_dead_letters, is_dead_letter, may_match_dead_letter};
pub use denial::{Denial, Right};
pub use extension::KeyedEvent;
pub use extension::RevocationInfo;
pub use extension::{
    Attachment, CommandExt, CountersExt, DurableCommand, DurableInfo, DurableOptions, DurablePage,
    ExpensiveSubscription, FilterChange, PeekedEvent, Problem, ProducerClaim, ProducerInfo, RegionStatus, Rejection,
    RejectionKind, ReplyExt, StartPosition, StatusExt, chain_digest,
};
pub use extension::{DeviceConnection, DeviceInfo, DevicePage, DeviceSubscription, MqttStatus};
pub use extension::{FilterBatch, FilterPage, NameHash, NamedFilter, RefusedFilter, SetCommand};
pub use extension::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, Standing};
pub use extension::{Nack, Retry};
pub use extension::{
    OpenMode, OpenSession, SessionChange, SessionCommand, SessionEntry, SessionInfo, SessionNotice, SessionPage,
    SessionState, session_delivery,
};
pub use extension::{RetainedPage, RetainedQuery, RetainedStatus};
#[doc(hidden)]
pub use extension::{StateBytes, StateCommand};
pub use handles::{Handles, MatchedSubscriptions};
pub use leaf_message::{Attach, Detach, LeafMessage, MAX_PATH};
pub use live::{
    ASK_ATTRIBUTE, READER_ATTRIBUTE, TABLE_ATTRIBUTE, ask_filter, guard_tables, is_table_event, names_table,
    page_filter,
};
pub use message::{
    AnnouncedFilter, BrokerIncarnation, Digest, EventFrame, Interest, InterestPart, LinkEnd, LinkState, MAX_ADDRESSES,
    MAX_INVITATION, Message, Payload, RecordVersions, Routed, RoutedBody, Scope, ScopeRecord, extended_start_nonce,
    is_extended, is_reliable, is_replicated, replicated_start_nonce, start_nonce,
};
#[doc(hidden)]
pub use placement::Placement;
pub use status::{
    BrokerStatus, Counters, DurableStatus, DurableSubscriptionStatus, GroupStatus, ImperfectStatus, LeafStatus,
    LinkStatus, MergingStatus, NO_PUBLISHERS, PredicateStatus, ReliableStatus, RootStatus, Status, UplinkStatus,
};
pub use trace::{BrokerTrace, SubscriptionTrace, Trace, Verdict};
pub use types::{BrokerId, ClientId, EventId, LinkId, Position, RequestId, Role, Time, Version};

/// The name of a stored table's durable subscription is this prefix and the table's name.
#[doc(hidden)]
pub const TABLE_SUBSCRIPTION_PREFIX: &str = "enroute.table.";
