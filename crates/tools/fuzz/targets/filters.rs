//! Fuzzes filters as text and as bytes. Parsing must not panic, and parsed filters must round-trip.
#![no_main]

use enroute_filter::{Filter, FormulaTest};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(filter) = Filter::from_bytes(bytes) {
        check(&filter);
    }
    // Brokers read single tests from the marks in announcements.
    if let Ok(test) = FormulaTest::from_bytes(bytes) {
        assert_eq!(FormulaTest::from_bytes(&test.to_bytes()).as_ref(), Ok(&test));
        let _ = test.bounds();
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(filter) = text.parse::<Filter>()
    {
        check(&filter);
    }
});

fn check(filter: &Filter) {
    let text = filter.to_string();
    assert_eq!(text.parse::<Filter>().as_ref(), Ok(filter), "{text}");
    assert_eq!(Filter::from_bytes(&filter.to_bytes()).as_ref(), Ok(filter), "{text}");
    assert!(filter.without_new_tests().encoding() <= 2, "{text}");
}
