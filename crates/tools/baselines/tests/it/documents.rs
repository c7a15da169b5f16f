//! Every engine agrees with the naive scan on filters over arrays and on other expressions.

use enroute_baselines::all;
use enroute_matcher::SubscriptionId;
use enroute_testkit::documents::{random_event, random_filter};
use enroute_testkit::{Random, seed};

#[test]
fn all_engines_evaluate_expressions() {
    let (mut engines, mut random, mut matches) = (all(), Random(seed(48)), 0);
    for _ in 0..600 {
        let (id, filter) = (SubscriptionId(random.below(100)), random_filter(&mut random));
        let event = random_event(&mut random);
        let mut expected = None;
        for engine in &mut engines {
            assert!(engine.remove(id) || engine.insert(id, &filter));
            let mut found = Vec::new();
            engine.matches(&event, &mut found);
            found.sort_unstable();
            assert_eq!(&found, expected.get_or_insert_with(|| found.clone()), "{} on {event:?}", engine.name());
        }
        matches += expected.map_or(0, |found| found.len());
    }
    assert!(matches > 1_000, "{matches}");
}
