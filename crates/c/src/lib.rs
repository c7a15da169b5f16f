//! The C interface of Enroute. The header `include/enroute.h` is generated from this crate and documents it.

// The whole crate is an interface to C and works with raw pointers. `pointers.rs` states their requirements.
#![allow(unsafe_code, non_camel_case_types)]

mod consumer;
mod event;
mod failure;
mod identity;
mod log;
mod node;
mod platform;
mod pointers;
mod poll;
mod publish;
mod request;
mod runtime;
mod topic;

pub use consumer::*;
pub use event::*;
pub use identity::*;
pub use log::*;
pub use node::*;
pub use publish::*;
pub use request::*;
pub use topic::*;

use ::enroute_client::{Builder, parse_address};
use ::enroute_node::{Client, Event, read_keypair};
use failure::{Failure, ffi_call, last_error};
use pointers::{bytes, handle, into_handle, optional_text, take_handle, text};
use poll::Prefetcher;
use std::ffi::{c_char, c_int};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The number of publications that a client buffers while it is disconnected.
const MAX_OFFLINE_PUBLICATIONS: usize = 1_000;

/// The result of a call. enroute_error() describes a failure.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum enroute_code {
    /// The call succeeded.
    ENROUTE_OK = 0,
    /// No event, reply or confirmation arrived before the timeout.
    ENROUTE_TIMEOUT = 1,
    /// The client is closed, the node has stopped, or a request has no more replies.
    ENROUTE_CLOSED = 2,
    /// An argument is invalid, such as an address, a filter, an event or a configuration.
    ENROUTE_INVALID = 3,
    /// The broker refused the operation, or a request has no responders.
    ENROUTE_REFUSED = 4,
    /// No broker is reachable, or the connection was lost.
    ENROUTE_UNREACHABLE = 5,
    /// Any other failure.
    ENROUTE_FAILED = 6,
}

/// A session with a broker.
#[derive(Debug)]
pub struct enroute_client {
    client: Client,
    /// Whether a publisher is open. A session has one producer id, so a second publisher would use the wrong numbers.
    has_publisher: Arc<AtomicBool>,
    prefetcher: Prefetcher,
}

impl enroute_client {
    fn new(client: Client) -> enroute_client {
        enroute_client { client, has_publisher: Arc::default(), prefetcher: Prefetcher::default() }
    }
}

/// Returns the message of this thread's last failed call. The string is valid until the next failed call.
#[unsafe(no_mangle)]
pub extern "C" fn enroute_error() -> *const c_char {
    last_error(|error| &error.message)
}

/// Returns a suggested remedy for this thread's last failed call, or an empty string. It is valid as long as the
/// message.
#[unsafe(no_mangle)]
pub extern "C" fn enroute_error_hint() -> *const c_char {
    last_error(|error| &error.hint)
}

/// Tells programs why this thread's last failed call was refused: "no_responders", "not_permitted", "unknown_name",
/// "taken_over", "no_storage", "log_full", "filter_change", "out_of_sequence", "not_uploaded", "not_synced" or
/// "upload_lost". For any other failure the string is empty. It is valid as long as the message.
#[unsafe(no_mangle)]
pub extern "C" fn enroute_error_kind() -> *const c_char {
    last_error(|error| &error.kind)
}

/// Describes the values that filters cannot see in the last event, request or reply that this thread has sent, and says
/// if the invitation of an embedded node keeps it from ever leaving. The string is empty if there is nothing to report,
/// and is valid until the thread tries to send another.
#[unsafe(no_mangle)]
pub extern "C" fn enroute_warning() -> *const c_char {
    failure::last_warning()
}

/// Connects to the first broker that answers. `addresses` is a comma-separated list, such as "192.0.2.1:7440".
/// The client reconnects automatically, and buffers up to 1,000 published events while it is disconnected. If
/// `offline` is true, the call succeeds even if no broker is reachable yet.
///
/// # Safety
/// `addresses` is a string, and `client` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_connect(
    addresses: *const c_char,
    offline: bool,
    client: *mut *mut enroute_client,
) -> enroute_code {
    // SAFETY: as the caller promises.
    unsafe { enroute_connect_as(addresses, offline, std::ptr::null(), std::ptr::null(), client) }
}

/// Connects like enroute_connect(), with credentials for access rules and closed networks. `identity` is the
/// directory of a key that enroute_identity() or `enroute key` has created, or NULL for a temporary identity.
/// `invitation` is the line that `enroute invite` has printed for that key. With NULL, the file
/// `identity.invitation` in that directory is used if it exists.
///
/// # Safety
/// `addresses` is a string, `identity` and `invitation` are strings or NULL, and `client` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_connect_as(
    addresses: *const c_char,
    offline: bool,
    identity: *const c_char,
    invitation: *const c_char,
    client: *mut *mut enroute_client,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let addresses = unsafe { text(addresses) }?;
        // SAFETY: as the caller promises.
        let identity = unsafe { optional_text(identity) }?;
        // SAFETY: as the caller promises.
        let invitation = unsafe { optional_text(invitation) }?;
        let (first, others) = addresses.split_once(',').unwrap_or((addresses, ""));
        let mut builder = Builder::new(parse_address(first).map_err(Failure::invalid)?);
        for address in others.split(',').filter(|address| !address.is_empty()) {
            builder = builder.add_broker(parse_address(address).map_err(Failure::invalid)?);
        }
        if let Some(line) = invitation {
            builder = builder.invitation(line);
        }
        if let Some(directory) = identity {
            let keypair = read_keypair(Path::new(directory)).map_err(Failure::invalid)?;
            let hint = "create one with enroute_identity() or `enroute key --data-dir DIR`";
            let missing = || Failure::invalid(format_args!("{directory} has no key")).hint(hint);
            builder = builder.keypair(keypair.ok_or_else(missing)?);
            builder = builder.default_invitation(Path::new(directory)).map_err(Failure::invalid)?;
        }
        let connecting = builder
            .reconnect(true)
            .retry_initial_connect(offline)
            .waiting_publications(MAX_OFFLINE_PUBLICATIONS)
            .connect();
        let connected = runtime.block_on_connect(connecting)?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(client, enroute_client::new(connected)) }
    })
}

/// Waits until the client is connected. Call it before you retry a call that has returned ENROUTE_UNREACHABLE.
///
/// # Safety
/// `client` is a client that has not been closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_wait_connected(client: *const enroute_client, timeout_ms: i64) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        runtime.wait(timeout_ms, client.client.connected())??;
        Ok(())
    })
}

/// Subscribes to a filter, replacing any subscription of the same name. enroute_next() returns the events.
///
/// # Safety
/// `client` is a client that has not been closed. `name` and `filter` are strings.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_subscribe(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter) = unsafe { (handle(client)?, text(name)?, text(filter)?) };
        runtime.block_on(client.client.subscribe(name, filter.parse()?))?;
        Ok(())
    })
}

/// Removes a subscription.
///
/// # Safety
/// `client` is a client that has not been closed. `name` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_unsubscribe(client: *const enroute_client, name: *const c_char) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name) = unsafe { (handle(client)?, text(name)?) };
        Ok(runtime.block_on(client.client.unsubscribe(name))?)
    })
}

/// Publishes a best-effort event. `json` is an object with its attributes: nested objects become dotted names, and
/// nulls are dropped. If attributes cannot hold every value and digit, the text becomes the payload, and the call
/// fails if it has another. `payload` may be NULL if its length is 0. The call returns when the broker has accepted the
/// event. While the client is disconnected, the call buffers the event and returns immediately; see
/// enroute_unpublished().
///
/// # Safety
/// `client` is a client that has not been closed. `json` is a string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publish(
    client: *const enroute_client,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, json, payload) = unsafe { (handle(client)?, text(json)?, bytes(payload, payload_length)?) };
        let event = publish::read_flat(&client.client, json, payload)?;
        runtime.block_on(publish_best_effort(&client.client, event))
    })
}

/// Publishes a JSON object of up to 1 MiB as a document, from which enroute_event_document() restores its nesting,
/// nulls and key order. Otherwise the call behaves like enroute_publish().
///
/// # Safety
/// `client` is a client that has not been closed. `json` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publish_document(client: *const enroute_client, json: *const c_char) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { publish::read_event(&client.client, json, std::ptr::null(), 0) }?;
        runtime.block_on(publish_best_effort(&client.client, event))
    })
}

/// Waits until the broker has accepted the event, or the client is disconnected and has buffered it.
async fn publish_best_effort(client: &Client, event: Event) -> Result<(), Failure> {
    let publication = client.publish_nowait(event).await?;
    let mut connection = client.connection();
    tokio::select! {
        biased;
        receipt = publication => receipt.map(drop)?,
        _ = connection.wait_for(|connection| !connection.is_connected()) => {}
    }
    Ok(())
}

/// Waits up to `timeout_ms` milliseconds for the next event, or indefinitely if that is negative. Free the event with
/// enroute_event_free().
///
/// # Safety
/// `client` is a client that has not been closed. `event` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_next(
    client: *const enroute_client,
    timeout_ms: i64,
    event: *mut *mut enroute_event,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        let next = runtime.wait(timeout_ms, client.prefetcher.next_or(next_of(&client.client)))??;
        // SAFETY: as the caller promises.
        unsafe { into_handle(event, next) }
    })
}

async fn next_of(client: &Client) -> Result<enroute_event, Failure> {
    Ok(enroute_event::delivered(&client.next_message().await.ok_or_else(Failure::closed)?))
}

/// Returns a descriptor for poll(), which is readable while enroute_next() has an event or a failure to return. Call
/// that with a timeout of 0 then. Do not read or close the descriptor; enroute_close() closes it. On Windows, the call
/// fails.
///
/// # Safety
/// `client` is a client that has not been closed, and that no thread waits on yet. `descriptor` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_descriptor(client: *const enroute_client, descriptor: *mut c_int) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        pointers::required(descriptor)?;
        let source = client.client.clone();
        let next = move || {
            let source = source.clone();
            async move { next_of(&source).await }
        };
        let number = client.prefetcher.descriptor(runtime, next)?;
        // SAFETY: as the caller promises.
        unsafe { pointers::write(descriptor, number) };
        Ok(())
    })
}

/// Promises that this client publishes only events that match one of its advertisements, so that its broker fetches only
/// the subscriptions for those. The call replaces any advertisement of the same name. Other events are then refused.
///
/// # Safety
/// `client` is a client that has not been closed. `name` and `filter` are strings.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_advertise(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter) = unsafe { (handle(client)?, text(name)?, text(filter)?) };
        runtime.block_on(client.client.advertise(name, filter.parse()?))?;
        Ok(())
    })
}

/// Removes an advertisement.
///
/// # Safety
/// `client` is a client that has not been closed. `name` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_unadvertise(client: *const enroute_client, name: *const c_char) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name) = unsafe { (handle(client)?, text(name)?) };
        Ok(runtime.block_on(client.client.unadvertise(name))?)
    })
}

/// Returns the number of published events that the client has dropped because it was disconnected and its buffer was
/// full.
///
/// # Safety
/// `client` is a client that has not been closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_unpublished(client: *const enroute_client) -> u64 {
    // SAFETY: as the caller promises.
    unsafe { handle(client) }.map_or(0, |client| client.client.connection().borrow().unpublished())
}

/// Reports the losses since the client connected: the number of events that were dropped because it read too
/// slowly, and the number of gaps in reliable or durable events.
///
/// # Safety
/// `client` is a client that has not been closed. `dropped` and `gaps` are writable or NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_losses(
    client: *const enroute_client,
    dropped: *mut u64,
    gaps: *mut u64,
) -> enroute_code {
    ffi_call(|_| {
        // SAFETY: as the caller promises.
        let status = unsafe { handle(client) }?.client.connection().borrow().clone();
        // SAFETY: as the caller promises.
        unsafe {
            pointers::write(dropped, status.lost());
            pointers::write(gaps, status.gaps());
        }
        Ok(())
    })
}

/// Sends the pending events, closes the session and frees the client. If events are pending and no broker is
/// reachable, the call gives up after 12 seconds.
///
/// # Safety
/// `client` is NULL, or a client that has not been closed and that no other call uses.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_close(client: *mut enroute_client) {
    let _ = ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        if let Some(client) = unsafe { take_handle(client) } {
            runtime.block_on(async move {
                client.prefetcher.stop().await;
                client.client.close().await;
            });
        }
        Ok(())
    });
}
