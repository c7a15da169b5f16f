//! Forests of values that are close together or have long common prefixes.

use enroute_covering::{Forest, covers};
use enroute_filter::Filter;
use enroute_testkit::{Random, clustered, seed, size};

/// Adds and removes filters, of which at most `most` are present at a time, and calls `check` periodically.
fn churn(most: usize, mut check: impl FnMut(&Forest, &[(u64, Filter)], &mut Random)) {
    let (mut random, mut forest, mut live) = (Random(seed(1)), Forest::new(), Vec::new());
    for owner in 0..size(1_500, 3_000) {
        let filter = clustered::filter(&mut random);
        for conjunction in filter.conjunctions() {
            forest.insert(owner, conjunction);
        }
        live.push((owner, filter));
        if live.len() == most {
            let (owner, filter) = live.swap_remove(random.below(most as u64) as usize);
            for conjunction in filter.conjunctions() {
                forest.remove(owner, conjunction);
            }
        }
        if owner % 300 == 299 {
            check(&forest, &live, &mut random);
        }
    }
}

#[test]
fn the_roots_match_the_same_events_as_the_filters() {
    churn(1_000, |forest, live, random| {
        for event in (0..100).map(|_| clustered::event(random)) {
            let is_wanted = live.iter().any(|(_, filter)| filter.matches(&event));
            assert_eq!(forest.unsorted_roots().any(|root| root.matches(&event)), is_wanted, "{event:?}");
        }
    });
}

/// Patterns are left out, because the work of comparing them is limited.
#[test]
fn no_root_of_a_small_forest_covers_another() {
    churn(250, |forest, _, _| {
        let roots = Vec::from_iter(forest.unsorted_roots().filter(|root| !root.has_patterns()));
        for (f, g) in roots.iter().flat_map(|f| roots.iter().map(move |g| (f, g))) {
            assert!(f == g || !covers(f, g), "{f:?} covers {g:?}");
        }
    });
}
