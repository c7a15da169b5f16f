//! Fuzzes filters together with a document: one filter per line, and then the document. The index must agree with the
//! filters, and neither covering nor the constraints that expressions imply may lose the event.
#![no_main]

use enroute_covering::{filter_covers, filter_overlaps};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use libfuzzer_sys::fuzz_target;

/// Filters are compared in pairs, so an input has only a few.
const MAX_FILTERS: usize = 24;

fuzz_target!(|text: &str| {
    let Some((filters, document)) = text.trim_end().rsplit_once('\n') else { return };
    let Ok(event) = Event::from_document(document) else { return };
    let filters: Vec<Filter> = filters.lines().take(MAX_FILTERS).filter_map(|line| line.parse().ok()).collect();
    let (mut index, mut expected, mut found) = (Enindex::new(), Vec::new(), Vec::new());
    for (id, filter) in (0..).zip(&filters) {
        index.insert(SubscriptionId(id), Owner(id), filter);
        if !filter.matches(&event) {
            continue;
        }
        expected.push(SubscriptionId(id));
        assert!(filter.conjunctions().iter().any(|one| one.without_formulas().matches(&event)), "{filter}");
        assert!(filter.without_new_tests().matches(&event), "{filter}");
        for other in &filters {
            let is_sound =
                if other.matches(&event) { filter_overlaps(other, filter) } else { !filter_covers(other, filter) };
            assert!(is_sound, "{other} and {filter}");
        }
    }
    index.matches(&event, &mut Scratch::default(), &mut found);
    found.sort_unstable();
    assert_eq!(found, expected);
});
