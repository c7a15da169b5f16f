//! The native module of the Python package `enroute-pubsub`.

#![cfg(feature = "extension")]
