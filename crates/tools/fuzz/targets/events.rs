//! Fuzzes events as JSON and as bytes. Parsing must not panic, and parsed events must round-trip.
#![no_main]

use enroute_filter::{Event, JsonReader, Limits};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let limits = Limits::default();
    if let Ok(event) = Event::from_bytes(bytes.to_vec().into(), &limits) {
        let _ = event.to_json();
    }
    let reader = JsonReader { times: vec!["t".to_owned()], ..JsonReader::default() };
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok((event, _)) = reader.read(text)
    {
        assert_eq!(Event::from_bytes(event.as_bytes().clone(), &limits).as_ref(), Ok(&event));
        assert!(reader.read(&event.to_json()).is_ok(), "{}", event.to_json());
    }
});
