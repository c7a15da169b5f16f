//! The JSON forms in which commands print an event.

use data_encoding::BASE64;
use enroute_client::{Delivery, EventId};
use enroute_filter::Event;
use serde::ser::Error;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::sync::Arc;

/// The choice of `--full` and `--document`.
#[derive(Clone, Copy)]
pub(crate) struct EventFormat {
    pub(crate) full: bool,
    pub(crate) document: bool,
}

/// An event as one line of output.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum EventLine<'a> {
    Content(Content<'a>),
    Full(FullEvent<'a>),
}

/// The flat attributes of an event, or its document.
pub(crate) struct Content<'a> {
    pub(crate) event: &'a Event,
    pub(crate) document: bool,
}

#[derive(Serialize)]
pub(crate) struct FullEvent<'a> {
    id: String,
    subscriptions: &'a [Arc<str>],
    /// The number of earlier deliveries from a shared durable subscription.
    #[serde(skip_serializing_if = "is_zero")]
    tries: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    document: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
}

impl EventFormat {
    pub(crate) fn line<'a>(
        self,
        id: EventId,
        event: &'a Event,
        subscriptions: &'a [Arc<str>],
        tries: u8,
    ) -> EventLine<'a> {
        let content = Content { event, document: self.document };
        if !self.full {
            return EventLine::Content(content);
        }
        let (attributes, document) = if self.document { (None, Some(content)) } else { (Some(content), None) };
        let bytes = event.payload();
        let payload = std::str::from_utf8(&bytes).ok().map(str::to_owned);
        let payload_base64 = payload.is_none().then(|| BASE64.encode(&bytes));
        let id = id.to_string();
        EventLine::Full(FullEvent { id, subscriptions, tries, attributes, document, payload, payload_base64 })
    }

    pub(crate) fn delivery(self, delivery: &Delivery, redeliveries: u8) -> EventLine<'_> {
        self.line(delivery.id, &delivery.event, &delivery.subscriptions, redeliveries)
    }
}

impl Serialize for Content<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.document {
            true => RawValue::from_string(self.event.to_document()).map_err(S::Error::custom)?.serialize(serializer),
            false => self.event.serialize(serializer),
        }
    }
}

fn is_zero(tries: &u8) -> bool {
    *tries == 0
}
