//! The types that Enroute's brokers and clients exchange: ids, commands, replies, control messages and status.
//!
//! `enroute-wire` encodes these types. `enroute-broker` implements their behaviour and re-exports them.

mod arrays;
pub mod attribute;
mod client;
mod close_reason;
mod command;
mod control_batch;
mod dead_letter;
mod denial;
pub mod diagnostics;
mod handles;
mod ids;
mod leaf_message;
mod live;
mod message;
mod placement;
mod reply;
pub mod rights;
pub mod session_name;
pub mod software;
mod status;
mod subjects;
mod trace;
pub mod units;

pub use arrays::guard_arrays;
pub use client::{ConsumerLimits, Delivery, Gap, Home, MemberOptions, Mode, Purpose, Receipt, Refusal};
pub use close_reason::CloseReason;
pub use command::{Command, QUEUED_MESSAGES};
pub use control_batch::{ControlBatch, MAX_BATCH_BYTES, MAX_BATCH_MESSAGES};
pub use dead_letter::{guard_dead_letters, is_dead_letter, may_match_dead_letter};
pub use denial::{Denial, Right};
pub use handles::{Handles, MatchedSubscriptions};
pub use ids::{BrokerId, ClientId, EventId, LinkId, Position, RequestId, Role, Time, Version};
pub use leaf_message::{Attach, Detach, LeafMessage, MAX_PATH};
pub use live::{
    ASK_ATTRIBUTE, READER_ATTRIBUTE, TABLE_ATTRIBUTE, ask_filter, guard_tables, is_table_event, names_table,
    page_filter,
};
pub use message::{
    AnnouncedFilter, BrokerIncarnation, Digest, EventFrame, Interest, InterestPart, LinkEnd, LinkState, MAX_ADDRESSES,
    MAX_INVITATION, Message, Payload, RecordVersions, Routed, RoutedBody, Scope, ScopeRecord, is_replicated,
    replicated_start_nonce, start_nonce,
};
pub use placement::Placement;
pub use reply::{Reply, Synced};
pub use status::{
    BrokerStatus, Counters, DurableStatus, DurableSubscriptionStatus, GroupStatus, ImperfectStatus, LeafStatus,
    LinkStatus, MergingStatus, NO_PUBLISHERS, PredicateStatus, ReliableStatus, RootStatus, Status, UplinkStatus,
};
pub use subjects::KeyedEvent;
pub use subjects::RevocationInfo;
pub use subjects::{
    Attachment, CountersExt, DurableCommand, DurableInfo, DurableOptions, DurablePage, ExpensiveSubscription,
    FilterChange, PeekedEvent, Problem, ProducerClaim, ProducerInfo, RegionStatus, Rejection, RejectionKind,
    StartPosition, StatusExt, chain_digest,
};
pub use subjects::{DeviceConnection, DeviceInfo, DevicePage, DeviceSubscription, MqttStatus};
pub use subjects::{FilterBatch, FilterPage, NameHash, NamedFilter, RefusedFilter, SetCommand};
pub use subjects::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, SiteReport, Standing};
pub use subjects::{Nack, Retry};
pub use subjects::{
    OpenMode, OpenSession, SessionChange, SessionCommand, SessionEntry, SessionInfo, SessionNotice, SessionPage,
    SessionState, session_delivery,
};
pub use subjects::{RetainedPage, RetainedQuery, RetainedStatus};
pub use subjects::{StateBytes, StateCommand};
pub use trace::{AbsentSite, BrokerTrace, SubscriptionTrace, Trace, Verdict};

/// The name of a stored table's durable subscription is this prefix and the table's name.
pub const TABLE_SUBSCRIPTION_PREFIX: &str = "enroute.table.";
