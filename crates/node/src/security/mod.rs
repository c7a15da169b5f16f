//! Admission, authorization and message authentication.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`admission`] | which brokers and clients may connect |
//! | [`refusals`] | the peers and messages that were refused |
//! | [`access`] | the access rules: which events a client or leaf broker may publish and receive |
//! | [`signatures`], [`macs`] | prove which broker wrote a routing record or a control message |

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod macs;
pub(crate) mod refusals;
pub(crate) mod signatures;
