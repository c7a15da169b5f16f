//! The native module of the Python package `enroute-pubsub`.
//!
//! No function here waits for the network. Each returns an [`operation::Operation`], which Python polls on its own
//! thread, so the blocking API and the asyncio API share this module. Three rules keep it safe:
//!
//! 1. Rust's threads never take the GIL. They only signal a [`waker::Waker`].
//! 2. No Python code runs while a lock is held, because the garbage collector could drop an object that takes it.
//! 3. Everything that belongs to a session is [`runtime::ProcessBound`], so a forked child neither uses nor drops it.

#![cfg(feature = "extension")]

mod client;
mod consumer;
mod encode;
mod event;
mod failure;
mod filter;
mod filter_set;
mod flat;
mod live;
mod log;
mod operation;
mod outbox;
mod runtime;
mod start;
mod waker;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<client::Client>()?;
    module.add_class::<client::Replies>()?;
    module.add_class::<consumer::Consumer>()?;
    module.add_class::<consumer::Message>()?;
    module.add_class::<encode::TopicMessage>()?;
    module.add_class::<event::Event>()?;
    module.add_class::<filter::Filter>()?;
    module.add_class::<filter_set::FilterSet>()?;
    module.add_class::<live::LiveQuery>()?;
    module.add_class::<operation::Operation>()?;
    module.add_class::<waker::LoopSignal>()?;
    module.add_class::<waker::Waker>()?;
    module.add_function(wrap_pyfunction!(event::is_traceparent, module)?)?;
    module.add_function(wrap_pyfunction!(log::start_log, module)?)?;
    module.add_function(wrap_pyfunction!(log::take_log, module)?)?;
    module.add_function(wrap_pyfunction!(runtime::after_fork, module)?)?;
    module.add_function(wrap_pyfunction!(start::connect, module)?)?;
    module.add_function(wrap_pyfunction!(start::start_node, module)?)
}
