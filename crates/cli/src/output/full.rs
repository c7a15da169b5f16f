//! An event as `--full` prints it.

use data_encoding::BASE64;
use enroute_client::{Delivery, EventId};
use enroute_filter::Event;
use serde::Serialize;
use std::sync::Arc;

#[derive(Serialize)]
pub(crate) struct FullEvent<'a> {
    id: String,
    subscriptions: &'a [Arc<str>],
    /// The number of earlier deliveries from a shared durable subscription.
    #[serde(skip_serializing_if = "is_zero")]
    tries: u8,
    attributes: &'a Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
}

impl<'a> FullEvent<'a> {
    pub(crate) fn new(id: EventId, event: &'a Event, subscriptions: &'a [Arc<str>]) -> FullEvent<'a> {
        let bytes = event.payload();
        let payload = std::str::from_utf8(&bytes).ok().map(str::to_owned);
        let payload_base64 = payload.is_none().then(|| BASE64.encode(&bytes));
        FullEvent { id: id.to_string(), subscriptions, tries: 0, attributes: event, payload, payload_base64 }
    }

    pub(crate) fn of(delivery: &'a Delivery, redeliveries: u8) -> FullEvent<'a> {
        FullEvent { tries: redeliveries, ..FullEvent::new(delivery.id, &delivery.event, &delivery.subscriptions) }
    }
}

fn is_zero(tries: &u8) -> bool {
    *tries == 0
}
