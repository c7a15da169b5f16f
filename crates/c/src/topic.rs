//! MQTT topics.

use crate::failure::{Failure, ffi_call};
use crate::pointers::{bytes, handle, optional_text, text, write_text};
use crate::publish::warn;
use crate::{enroute_client, enroute_code};
use ::enroute_client::conversion::topics;
use ::enroute_client::{Client, Event, Filter, Limits, Mode};
use std::ffi::c_char;

/// Publishes a message to an MQTT topic, and waits for the broker's receipt. Subscribers receive the payload byte for
/// byte. A `durable` message is stored as by enroute_publish_durable(), and has QoS 1.
///
/// # Safety
/// `client` is a client that has not been closed. `topic` is a string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publish_topic(
    client: *const enroute_client,
    topic: *const c_char,
    payload: *const u8,
    payload_length: usize,
    durable: bool,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = &unsafe { handle(client) }?.client;
        let mode = if durable { Mode::Durable } else { Mode::BestEffort };
        // SAFETY: as the caller promises.
        let event = unsafe { read_message(client, topic, payload, payload_length, mode) }?;
        runtime.wait(timeout_ms, client.publish_as(mode, event))??;
        Ok(())
    })
}

/// # Safety
/// `topic` is a string. `payload` points to `payload_length` bytes.
pub(crate) unsafe fn read_message(
    client: &Client,
    topic: *const c_char,
    payload: *const u8,
    payload_length: usize,
    mode: Mode,
) -> Result<Event, Failure> {
    // SAFETY: as the caller promises.
    let topic = unsafe { text(topic) }?;
    // SAFETY: as the caller promises.
    let payload = unsafe { bytes(payload, payload_length) }?;
    let message = topics::message(topic, payload.to_vec().into(), mode).map_err(Failure::invalid)?;
    warn(message.warning, client, &message.event);
    Ok(message.event)
}

/// Writes the filter for an MQTT topic filter, such as "home/+/celsius", to a buffer. Every function that takes a filter
/// accepts it. Unless `filter` is NULL, events must match that too. If the buffer is too small, the call returns
/// ENROUTE_INVALID, and enroute_error() states the size that it needs.
///
/// # Safety
/// `pattern` is a string, and `filter` is a string or NULL. `buffer` points to `size` writable bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_topic_filter(
    pattern: *const c_char,
    filter: *const c_char,
    buffer: *mut c_char,
    size: usize,
) -> enroute_code {
    ffi_call(|_| {
        // SAFETY: as the caller promises.
        let (pattern, filter) = unsafe { (text(pattern)?, optional_text(filter)?) };
        let mut combined = ::enroute_client::topic::filter(pattern).map_err(Failure::invalid)?;
        if let Some(filter) = filter {
            combined = combined.and(&filter.parse::<Filter>()?, &Limits::default()).map_err(Failure::invalid)?;
        }
        // SAFETY: as the caller promises.
        unsafe { write_text(buffer, size, &format!("{combined:#}")) }
    })
}
