//! The JSON forms in which commands print an event.

use data_encoding::BASE64;
use enroute_client::consumer::PublishTime;
use enroute_client::{Delivery, EventId};
use enroute_filter::{Event, Limits};
use std::io::Write;
use std::sync::Arc;

/// The choice of `--full`, `--age` and `--document`.
#[derive(Clone, Copy)]
pub(crate) struct EventFormat {
    pub(crate) full: bool,
    pub(crate) age: bool,
    pub(crate) document: bool,
}

/// An event with the fields that `--full` adds.
pub(crate) struct EventLine<'a> {
    pub(crate) id: EventId,
    pub(crate) event: &'a Event,
    pub(crate) subscriptions: &'a [Arc<str>],
    /// The filters of a set that have matched. The line then has the full form, because it is of no use without them.
    pub(crate) matched: &'a [Arc<str>],
    /// The number of earlier deliveries from a shared durable subscription.
    pub(crate) tries: u8,
    /// The time from which `--age` counts, if it is known.
    pub(crate) published: Option<PublishTime>,
}

impl EventFormat {
    /// Appends one JSON object. This avoids serde, because [`Event::write_json`] is much faster.
    pub(crate) fn write(self, line: &EventLine<'_>, out: &mut Vec<u8>) {
        if !self.full && line.matched.is_empty() {
            return self.write_content(line.event, out);
        }
        // Writing to memory cannot fail.
        let _ = write!(out, r#"{{"id":"{}","#, line.id);
        if let Some(published) = line.published.filter(|_| self.age) {
            let _ = write!(out, r#""age_ms":{},"#, published.age_ms());
        }
        out.extend_from_slice(br#""subscriptions":"#);
        let _ = serde_json::to_writer(&mut *out, line.subscriptions);
        if !line.matched.is_empty() {
            out.extend_from_slice(br#","matched":"#);
            let _ = serde_json::to_writer(&mut *out, line.matched);
        }
        if line.tries > 0 {
            let _ = write!(out, r#","tries":{}"#, line.tries);
        }
        out.extend_from_slice(if self.document { br#","document":"# } else { br#","attributes":"# });
        // The payload follows, so the fields that only a large document has would appear twice.
        let omits_fields = self.full && !self.document && line.event.is_expandable();
        let stored = omits_fields.then(|| line.event.with_payload(&[], &Limits::default()).ok()).flatten();
        self.write_content(stored.as_ref().unwrap_or(line.event), out);
        let payload = line.event.payload();
        if let Ok(text) = std::str::from_utf8(&payload) {
            out.extend_from_slice(br#","payload":"#);
            let _ = serde_json::to_writer(&mut *out, text);
        } else {
            let _ = write!(out, r#","payload_base64":"{}""#, BASE64.encode_display(&payload));
        }
        out.push(b'}');
    }

    pub(crate) fn text(self, line: &EventLine<'_>) -> String {
        let mut json = Vec::new();
        self.write(line, &mut json);
        String::from_utf8_lossy(&json).into_owned()
    }

    fn write_content(self, event: &Event, out: &mut Vec<u8>) {
        match self.document {
            true => out.extend_from_slice(event.to_document().as_bytes()),
            false => event.write_json(out),
        }
    }
}

impl EventLine<'_> {
    /// A durable delivery names its subscription, and then any filters of that set.
    pub(crate) fn new(
        delivery: &Delivery,
        is_durable: bool,
        tries: u8,
        published: Option<PublishTime>,
    ) -> EventLine<'_> {
        let names = &*delivery.subscriptions;
        let (subscriptions, matched) = names.split_at_checked(1).filter(|_| is_durable).unwrap_or((names, &[]));
        EventLine { id: delivery.id, event: &delivery.event, subscriptions, matched, tries, published }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::BrokerId;
    use serde_json::{Value, json};

    #[test]
    fn the_full_form_has_a_long_value_only_in_its_payload() {
        let record = json!({"n": 1, "trace": "x".repeat(70_000)});
        let event = Event::from_document(&record.to_string()).unwrap();
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 };
        let line = EventLine { id, event: &event, subscriptions: &[], matched: &[], tries: 0, published: None };
        let print = |full| -> Value {
            serde_json::from_str(&EventFormat { full, age: false, document: false }.text(&line)).unwrap()
        };
        assert_eq!(print(false), record);
        assert_eq!(print(true)["attributes"], json!({"n": 1}));
        assert_eq!(print(true)["payload"], record.to_string());
    }
}
