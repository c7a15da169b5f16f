//! Makes a producer send its queued records now.
//!
//! librdkafka ignores `linger.ms` only while a flush is waiting. The safe `Producer::flush` never waits inside
//! librdkafka, so the threads that send usually miss it, and it then sleeps for 100 ms.

#![allow(unsafe_code, reason = "the blocking flush has no safe form")]

use rdkafka::ClientContext;
use rdkafka::client::Client;

/// It delays only a shutdown.
const TIMEOUT_MS: i32 = 250;

/// Blocks until another thread has served all delivery reports, or for a short time.
pub(super) fn flush<C: ClientContext>(producer: &Client<C>) {
    // SAFETY: the borrow keeps the handle alive, and any thread may call this function on a live handle.
    unsafe { rdkafka::bindings::rd_kafka_flush(producer.native_ptr(), TIMEOUT_MS) };
}
