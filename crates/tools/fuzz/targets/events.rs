//! Fuzzes events as JSON, as documents and as bytes. Parsing must not panic, and parsed events must round-trip.
#![no_main]

use enroute_filter::{Event, JsonReader, Limits};
use libfuzzer_sys::fuzz_target;
use serde_json::value::{RawValue, Value};

fuzz_target!(|bytes: &[u8]| {
    let limits = Limits::default();
    if let Ok(event) = Event::from_bytes(bytes.to_vec().into(), &limits) {
        let _ = event.to_json();
        // The shape and the arrays of such an event may be anything.
        let document = event.to_document();
        assert!(serde_json::from_str::<&RawValue>(&document).is_ok() && !document.contains('\n'), "{document}");
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(event) = Event::from_document(text)
        && let Ok(original) = serde_json::from_str::<Value>(text)
    {
        assert_eq!(serde_json::from_str::<Value>(&event.to_document()).ok(), Some(original));
    }
    let reader = JsonReader { times: vec!["t".to_owned()], ..JsonReader::default() };
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(event) = reader.read(text)
    {
        assert_eq!(Event::from_bytes(event.as_bytes().clone(), &limits).as_ref(), Ok(&event));
        assert!(reader.read(&event.to_json()).is_ok(), "{}", event.to_json());
    }
});
