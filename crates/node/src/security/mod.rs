//! Admission, authorization and message authentication.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`admission`], [`invitation`] | which brokers and clients may connect |
//! | [`membership`] | keeps a closed broker closed across restarts |
//! | [`revocations`], [`expiry`] | end invitations that are no longer valid |
//! | [`access`] | the access rules: which events a client or leaf broker may publish and receive |
//! | [`signatures`], [`macs`] | prove which broker wrote a routing record or a control message |

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod expiry;
pub(crate) mod invitation;
pub(crate) mod macs;
pub(crate) mod membership;
pub(crate) mod revocations;
pub(crate) mod signatures;
