//! The content-based network of SIENA: how a best-effort event finds its subscribers.
//!
//! | module | question |
//! | --- | --- |
//! | [`routing`] | Which link leads to a broker? |
//! | [`mesh`] | Which links should exist? |
//! | [`interest`] | Which brokers and leaves want an event? |
//! | [`subscribers`] | Which local clients want it? |
//!
//! Each module uses only those above it in this table. None knows about streams, groups or MQTT. The crate's
//! documentation describes the protocol, and `docs/design/papers.md` leads from the papers to these modules.

pub(crate) mod interest;
pub mod mesh;
pub(crate) mod routing;
pub(crate) mod subscribers;
