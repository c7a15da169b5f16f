//! The arguments of commands and the contents of replies, by subject. They travel as JSON, and a reader ignores the fields
//! of a reply or a status that it does not know.

mod durable;
mod filter_set;
mod fleet;
mod keyed;
mod mqtt;
mod nack;
mod producer;
mod rejection;
mod retained;
mod revocation;
mod session;
mod state;
mod status;

pub use durable::{
    Attachment, DurableCommand, DurableInfo, DurableOptions, DurablePage, FilterChange, PeekedEvent, StartPosition,
};
pub use filter_set::{FilterBatch, FilterPage, NameHash, NamedFilter, RefusedFilter, SetCommand};
pub use fleet::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, SiteReport, Standing};
pub use keyed::KeyedEvent;
pub use mqtt::{DeviceConnection, DeviceInfo, DevicePage, DeviceSubscription, MqttStatus};
pub use nack::{Nack, Retry};
pub use producer::{ProducerClaim, ProducerInfo, chain_digest};
pub(crate) use rejection::describe_limit;
pub use rejection::{Rejection, RejectionKind};
pub use retained::{RetainedPage, RetainedQuery, RetainedStatus};
pub use revocation::RevocationInfo;
pub use session::{
    OpenMode, OpenSession, SessionChange, SessionCommand, SessionEntry, SessionInfo, SessionNotice, SessionPage,
    SessionState, session_delivery,
};
pub use state::{StateBytes, StateCommand};
pub use status::{CountersExt, ExpensiveSubscription, Problem, RegionStatus, StatusExt};
