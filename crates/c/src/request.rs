//! Request-reply.

use crate::consumer::Source;
use crate::failure::{Failure, ffi_call};
use crate::pointers::{handle, into_handle, required};
use crate::publish::read_event;
use crate::{enroute_client, enroute_code, enroute_consumer, enroute_event};
use ::enroute_client::Delivery;
use std::ffi::c_char;
use std::time::Duration;

/// Sends a request and waits for the first reply, which you free with enroute_event_free(). The request's arguments are
/// those of enroute_publish_durable(). If no subscription matches, the call returns ENROUTE_REFUSED without waiting for
/// the timeout, and enroute_error_kind() is "no_responders".
///
/// # Safety
/// `client` is a client that has not been closed. `json` is a string. `payload` points to `payload_length` bytes.
/// `reply` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_request(
    client: *const enroute_client,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
    reply: *mut *mut enroute_event,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_event(&client.client, json, payload, payload_length) }?;
        required(reply)?;
        let limit = u64::try_from(timeout_ms).map_or(Duration::MAX, Duration::from_millis);
        let first = runtime.block_on(client.client.request(event, limit))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(reply, enroute_event::new(&first)) }
    })
}

/// Sends a request, and returns a consumer of all its replies. enroute_consumer_next() returns ENROUTE_CLOSED once
/// every recipient has replied. The timeout applies only to sending.
///
/// # Safety
/// As for enroute_request(). `replies` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_request_all(
    client: *const enroute_client,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
    replies: *mut *mut enroute_consumer,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_event(&client.client, json, payload, payload_length) }?;
        required(replies)?;
        let answers = runtime.wait(timeout_ms, client.client.request_all(event))??;
        // SAFETY: as the caller promises.
        unsafe { into_handle(replies, enroute_consumer::new(Source::Replies(answers))) }
    })
}

/// Returns whether the event is a request, whose sender waits for enroute_reply().
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_is_request(event: *const enroute_event) -> bool {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.is_ok_and(|event| event.id.is_some_and(|id| id.is_request()))
}

/// Replies to a request that this client has received. The other arguments are those of enroute_publish_durable().
///
/// # Safety
/// `client` is a client that has not been closed, and `request` is an event that has not been freed. `json` is a
/// string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_reply(
    client: *const enroute_client,
    request: *const enroute_event,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, request) = unsafe { (handle(client)?, handle(request)?) };
        // SAFETY: as the caller promises.
        let reply = unsafe { read_event(&client.client, json, payload, payload_length) }?;
        let Some(id) = request.id.filter(|id| id.is_request()) else {
            return Err(Failure::invalid("the event is not a request").hint("test it with enroute_event_is_request()"));
        };
        let request = Delivery { id, event: request.event.clone(), subscriptions: Default::default() };
        runtime.wait(timeout_ms, client.client.reply(&request, reply))??;
        Ok(())
    })
}
