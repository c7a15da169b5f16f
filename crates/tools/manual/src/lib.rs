//! Compiles each Rust block of the READMEs and of every page below `docs` as a doctest, without running it.
//!
//! A block is the body of an asynchronous function that can use `?`, `Duration`, the root of `enroute`, and a
//! connected `client`.

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/examples.rs"));
