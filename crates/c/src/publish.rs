//! Publishing with a delivery guarantee.

use crate::failure::{Failure, ffi_call, set_warning};
use crate::pointers::{bytes, handle, into_handle, required, take_handle, text, write};
use crate::runtime::Runtime;
use crate::topic::read_message;
use crate::{enroute_client, enroute_code};
use ::enroute_client::conversion::topics::{NO_LEVELS, lacks_levels};
use ::enroute_client::filter::{JsonEvents, JsonReader, JsonWarning};
use ::enroute_client::{Client, Event, Limits, Mode, Publisher};
use std::ffi::c_char;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// An idempotent producer, which stores each durable event exactly once.
#[derive(Debug)]
pub struct enroute_publisher {
    publisher: Mutex<Publisher>,
    client: Client,
    last: u64,
    _slot: PublisherSlot,
}

/// The right to be a client's only publisher.
#[derive(Debug)]
struct PublisherSlot(Arc<AtomicBool>);

impl Drop for PublisherSlot {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// Builds an event that a client is about to send, from a JSON document and a payload, and records its warning.
///
/// # Safety
/// As for [`text`] and [`bytes`].
pub(crate) unsafe fn read_event(
    client: &Client,
    json: *const c_char,
    payload: *const u8,
    length: usize,
) -> Result<Event, Failure> {
    // SAFETY: as the caller promises.
    let (json, payload) = unsafe { (text(json)?, bytes(payload, length)?) };
    let event = Event::from_document(json).map_err(Failure::invalid)?;
    warn(event.hidden_warning(), client, &event);
    with_payload(event, payload)
}

/// The same for an event without a shape.
pub(crate) fn read_flat(client: &Client, json: &str, payload: &[u8]) -> Result<Event, Failure> {
    let read = JsonEvents::new(JsonReader::default()).read(json).map_err(Failure::invalid)?;
    if let Some(warning) = read.warnings.iter().find(|warning| matches!(warning, JsonWarning::NoNumber { .. })) {
        return Err(Failure::invalid(format_args!("{:?} is not a finite number", warning.attribute())));
    }
    warn(read.warnings.first().map(ToString::to_string), client, &read.event);
    with_payload(read.event, payload)
}

fn with_payload(event: Event, payload: &[u8]) -> Result<Event, Failure> {
    if payload.is_empty() {
        return Ok(event);
    }
    if !event.payload().is_empty() {
        let failure =
            Failure::invalid("attributes cannot hold all values and digits, so the JSON needs the payload itself");
        return Err(failure.hint("shorten the JSON, or publish it without a payload"));
    }
    event.with_payload(payload, &Limits::default()).map_err(Failure::invalid)
}

/// Records the warnings about the values and the topic of an event, and the one if it can never leave an embedded node.
pub(crate) fn warn(about_values: Option<String>, client: &Client, event: &Event) {
    let about_topic = lacks_levels(event).then(|| format!("{NO_LEVELS}; use enroute_publish_topic()"));
    let warnings = about_values.into_iter().chain(about_topic).chain(client.confinement_warning(event));
    set_warning(warnings.reduce(|first, second| format!("{first}; {second}")).as_deref());
}

/// Publishes a durable event, and waits until the broker has stored it. `json` is a document, as for
/// enroute_publish_document(), and `payload` may be NULL if its length is 0. After ENROUTE_TIMEOUT or
/// ENROUTE_UNREACHABLE the event may still be stored, so a retry can duplicate it. enroute_publisher_open() avoids
/// that.
///
/// # Safety
/// `client` is a client that has not been closed. `json` is a string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publish_durable(
    client: *const enroute_client,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_event(&client.client, json, payload, payload_length) }?;
        runtime.wait(timeout_ms, client.client.publish_as(Mode::Durable, event))??;
        Ok(())
    })
}

/// Waits until the core brokers have stored all durable events that the client's broker, a leaf, has accepted so far.
/// After that, the device can be switched off. Events that no core broker wants, and local events, are stored nowhere
/// else. After ENROUTE_TIMEOUT, enroute_error() names what the leaf was waiting for, and the events stay in its log.
/// The call returns ENROUTE_REFUSED at a core broker, and at a leaf without `data_dir`.
///
/// # Safety
/// `client` is a client that has not been closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_wait_uploaded(client: *const enroute_client, timeout_ms: i64) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        Ok(runtime.block_on(client.client.wait_uploaded(unless_negative(timeout_ms)))?)
    })
}

/// Like enroute_wait_uploaded(), and also waits until the leaf's durable subscriptions have stored the events that its
/// hub can reach. It always needs a hub. `waiting` gets the number of events that those subscriptions have not
/// acknowledged, and `delayed_sources` that of the brokers which may have more, but are absent.
///
/// # Safety
/// `client` is a client that has not been closed. `waiting` and `delayed_sources` are writable or NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_sync(
    client: *const enroute_client,
    timeout_ms: i64,
    waiting: *mut u64,
    delayed_sources: *mut u64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        let synced = runtime.block_on(client.client.sync(unless_negative(timeout_ms)))?;
        // SAFETY: as the caller promises.
        unsafe { write(waiting, synced.waiting) };
        // SAFETY: as the caller promises.
        unsafe { write(delayed_sources, synced.delayed_sources) };
        Ok(())
    })
}

/// A negative time has no limit.
fn unless_negative(ms: i64) -> Duration {
    u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis)
}

/// Like enroute_publish_durable(), but the broker keeps the event in memory. It survives failed links, and not a
/// failure of that broker.
///
/// # Safety
/// As for enroute_publish_durable().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publish_reliable(
    client: *const enroute_client,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = unsafe { handle(client) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_event(&client.client, json, payload, payload_length) }?;
        runtime.wait(timeout_ms, client.client.publish_as(Mode::Reliable, event))??;
        Ok(())
    })
}

/// Claims the producer id `name`, taking it over from any other client. A client has one publisher at a time.
///
/// # Safety
/// `client` is a client that has not been closed. `name` is a string, and `publisher` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publisher_open(
    client: *const enroute_client,
    name: *const c_char,
    publisher: *mut *mut enroute_publisher,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name) = unsafe { (handle(client)?, text(name)?) };
        required(publisher)?;
        if client.has_publisher.swap(true, Ordering::Acquire) {
            let failure = Failure::invalid("this client already has a publisher");
            return Err(failure.hint("close it first, or use another client"));
        }
        let _slot = PublisherSlot(Arc::clone(&client.has_publisher));
        let opened = runtime.block_on(client.client.publisher(name))?;
        let opened = enroute_publisher {
            last: opened.last(),
            publisher: Mutex::new(opened),
            client: client.client.clone(),
            _slot,
        };
        // SAFETY: as the caller promises.
        unsafe { into_handle(publisher, opened) }
    })
}

/// Returns the number of events that the broker had under the producer id when the publisher was opened. A program that
/// restarts skips that many events of its input.
///
/// # Safety
/// `publisher` is a publisher that has not been closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publisher_last(publisher: *const enroute_publisher) -> u64 {
    // SAFETY: as the caller promises.
    unsafe { handle(publisher) }.map_or(0, |publisher| publisher.last)
}

impl enroute_publisher {
    fn publish(&self, event: Event, timeout_ms: i64, runtime: &Runtime) -> Result<(), Failure> {
        let mut is_queued = false;
        let stored = runtime.wait(timeout_ms, async {
            let publication = self.publisher.lock().await.publish_nowait(event).await?;
            is_queued = true;
            publication.await
        });
        if stored.is_err() && !is_queued {
            let failure = Failure::new(enroute_code::ENROUTE_UNREACHABLE, "the event could not be queued in time");
            return Err(failure.hint("publish it again when the broker has caught up"));
        }
        stored??;
        Ok(())
    }
}

/// Like enroute_publisher_publish(), for a message on an MQTT topic, as enroute_publish_topic() makes it.
///
/// # Safety
/// `publisher` is a publisher that has not been closed. `topic` is a string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publisher_publish_topic(
    publisher: *const enroute_publisher,
    topic: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let publisher = unsafe { handle(publisher) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_message(&publisher.client, topic, payload, payload_length, Mode::Durable) }?;
        publisher.publish(event, timeout_ms, runtime)
    })
}

/// Publishes the producer's next durable event, and waits until the broker has stored it. The arguments are those of
/// enroute_publish_durable(). After ENROUTE_TIMEOUT, do not publish the event again: it is queued, and the client
/// resends it until it is stored. After any other failure the event is not queued. That includes the failure of an
/// earlier event that had timed out; open the publisher again to learn where to resume.
///
/// # Safety
/// `publisher` is a publisher that has not been closed. `json` is a string. `payload` points to `payload_length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publisher_publish(
    publisher: *const enroute_publisher,
    json: *const c_char,
    payload: *const u8,
    payload_length: usize,
    timeout_ms: i64,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let publisher = unsafe { handle(publisher) }?;
        // SAFETY: as the caller promises.
        let event = unsafe { read_event(&publisher.client, json, payload, payload_length) }?;
        publisher.publish(event, timeout_ms, runtime)
    })
}

/// Frees a publisher. The broker keeps the producer id.
///
/// # Safety
/// `publisher` is NULL, or a publisher that has not been closed and that no other call uses.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_publisher_close(publisher: *mut enroute_publisher) {
    let _ = ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        runtime.dispose(unsafe { take_handle(publisher) });
        Ok(())
    });
}
