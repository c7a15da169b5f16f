//! Received events.

use crate::failure::{self, ffi_call};
use crate::pointers::{self, handle, take_handle};
use ::enroute_client::consumer::{AckHandle, Message, PublishTime};
use ::enroute_client::{Event, EventId, ValueRef, topic};
use std::ffi::{CString, c_char};
use std::sync::{Mutex, OnceLock, PoisonError};

/// A received event.
#[derive(Debug)]
pub struct enroute_event {
    pub(crate) event: Event,
    /// A reply has no id.
    pub(crate) id: Option<EventId>,
    pub(crate) redeliveries: u8,
    /// Set for an event of a consumer, until it is acknowledged or rejected.
    pub(crate) unsettled: Mutex<Option<AckHandle>>,
    published: Option<PublishTime>,
    id_text: CString,
    json: CString,
    /// Created on first use.
    document: OnceLock<CString>,
    /// Created on first use.
    topic: OnceLock<CString>,
    payload: Vec<u8>,
    subscription: CString,
    traceparent: CString,
}

impl enroute_event {
    pub(crate) fn new(event: &Event) -> enroute_event {
        enroute_event {
            event: event.unshared(),
            id: None,
            redeliveries: 0,
            unsettled: Mutex::default(),
            published: None,
            id_text: CString::default(),
            json: failure::c_text(&event.to_json()),
            document: OnceLock::new(),
            topic: OnceLock::new(),
            payload: event.payload().to_vec(),
            subscription: CString::default(),
            traceparent: failure::c_text(event.get("traceparent").and_then(ValueRef::as_str).unwrap_or_default()),
        }
    }

    pub(crate) fn delivered(delivery: &Message) -> enroute_event {
        enroute_event {
            id: Some(delivery.id),
            published: delivery.publish_time(),
            id_text: failure::c_text(&delivery.id.to_string()),
            subscription: failure::c_text(delivery.subscriptions.first().map_or("", |name| name)),
            ..enroute_event::new(&delivery.event)
        }
    }
}

/// Returns the event's attributes as a flat JSON object. The string is valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_json(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.map_or(c"".as_ptr(), |event| event.json.as_ptr())
}

/// Returns the event as a nested JSON object: the published document, or else the payload if that is a JSON object, or
/// else the attributes nested at their dots. The string is valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_document(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    let Ok(event) = (unsafe { handle(event) }) else { return c"".as_ptr() };
    event.document.get_or_init(|| failure::c_text(&event.event.to_document())).as_ptr()
}

/// Returns the event's MQTT topic if it has one that agrees with its levels, and otherwise an empty string. The string
/// is valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_topic(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    let Ok(event) = (unsafe { handle(event) }) else { return c"".as_ptr() };
    event.topic.get_or_init(|| failure::c_text(topic::of(&event.event).unwrap_or_default())).as_ptr()
}

/// Returns the name of a subscription that the event matches. The string is valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_subscription(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.map_or(c"".as_ptr(), |event| event.subscription.as_ptr())
}

/// Returns the event's payload and sets its length. The bytes are valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed. `length` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_payload(event: *const enroute_event, length: *mut usize) -> *const u8 {
    // SAFETY: as the caller promises.
    let payload = unsafe { handle(event) }.map_or(&[][..], |event| &event.payload);
    // SAFETY: as the caller promises.
    unsafe { pointers::write(length, payload.len()) };
    payload.as_ptr()
}

/// Returns the event's id, which stays the same when the event is redelivered. A reply has an empty id. The string is
/// valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_id(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.map_or(c"".as_ptr(), |event| event.id_text.as_ptr())
}

/// Returns the event's W3C trace context, or an empty string. A publisher sets it as the member "traceparent" of the
/// event's JSON. The string is valid until the event is freed.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_traceparent(event: *const enroute_event) -> *const c_char {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.map_or(c"".as_ptr(), |event| event.traceparent.as_ptr())
}

/// Returns the number of earlier deliveries of an event from a shared durable subscription, and 0 for any other event.
/// After a broker restart, the number is 1 even if there was no earlier delivery.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_redeliveries(event: *const enroute_event) -> u32 {
    // SAFETY: as the caller promises.
    unsafe { handle(event) }.map_or(0, |event| event.redeliveries.into())
}

/// Returns the milliseconds since a durable event was published, including any wait at a broker that was offline. It
/// returns -1 if the age is unknown.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_age_ms(event: *const enroute_event) -> i64 {
    // SAFETY: as the caller promises.
    let published = unsafe { handle(event) }.ok().and_then(|event| event.published);
    published.map_or(-1, |published| published.age_ms().cast_signed())
}

/// Frees an event. If you have not called enroute_ack() or enroute_nack(), this rejects an event of a shared durable
/// subscription, and acknowledges one of a queue group.
///
/// # Safety
/// `event` is NULL, or an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_event_free(event: *mut enroute_event) {
    // SAFETY: as the caller promises.
    let Some(event) = (unsafe { take_handle(event) }) else { return };
    let mut unsettled = event.unsettled.into_inner().unwrap_or_else(PoisonError::into_inner);
    if unsettled.is_some() {
        let _ = ffi_call(|runtime| {
            runtime.block_on(async {
                if let Some(unstored) = unsettled.take().filter(|handle| !handle.is_durable()) {
                    unstored.ack_nowait();
                }
            });
            Ok(())
        });
        // The call fails in a forked child, which must not settle its parent's event.
        std::mem::forget(unsettled);
    }
}
