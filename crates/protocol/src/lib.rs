//! What brokers and clients of Enroute say to each other: ids, requests and answers, messages, and the status.
//!
//! There are no bytes here, which are `enroute-wire`'s, and no behaviour, which is `enroute-broker`'s: that crate hands on all these names.

mod client;
mod close_reason;
mod control_batch;
mod dead_letter;
mod denial;
mod extension;
mod leaf_message;
mod message;
mod status;
mod trace;
mod types;

pub use client::{Command, Delivery, Gap, Home, Mode, Portion, Purpose, Receipt, Refusal, Reply, Sharing};
pub use close_reason::CloseReason;
pub use control_batch::{Letters, MAX_LETTERS, MAX_LETTERS_BYTES};
pub use dead_letter::{guard_dead_letters, is_dead_letter, may_match_dead_letter};
pub use denial::{Denial, Right};
pub use extension::RevocationInfo;
pub use extension::{
    Attachment, CommandExt, CountersExt, DurableCommand, DurableInfo, DurableOptions, DurablePage, FilterChange,
    PeekedEvent, Problem, ProducerInfo, Rejection, RejectionKind, ReplyExt, StartPosition, StatusExt, chain_digest,
};
pub use leaf_message::{Attach, Detach, LeafMessage, MAX_PATH};
pub use message::{
    AnnouncedFilter, Digest, EventFrame, Held, Interest, InterestPart, Life, LinkEnd, LinkState, MAX_ADDRESSES,
    MAX_INVITATION, Message, Payload, Routed, RoutedBody, Scope, ScopeRecord, is_reliable, start_nonce,
};
pub use status::{
    BrokerStatus, Counters, DurableStatus, DurableSubscriptionStatus, GroupStatus, ImperfectStatus, LeafStatus,
    LinkStatus, MergingStatus, NO_PUBLISHERS, PredicateStatus, ReliableStatus, RootStatus, Status, UplinkStatus,
};
pub use trace::{BrokerTrace, SubscriptionTrace, Trace, Verdict};
pub use types::{BrokerId, ClientId, EventId, LinkId, Position, RequestId, Role, Time, Version};
