//! Runs the matcher's table of named cases against every engine.

use enroute_baselines::all;
use enroute_matcher::SubscriptionId;
use enroute_testkit::{MatchCase, match_cases};

#[test]
fn every_system_answers_every_case() {
    let cases = match_cases();
    assert!(cases.len() > 100);
    let mut ids = Vec::new();
    for mut engine in all() {
        for MatchCase { name, filter, event, matches } in &cases {
            engine.insert(SubscriptionId(0), filter);
            engine.matches(event, &mut ids);
            assert_eq!(!ids.is_empty(), *matches, "{name}, alone: {}", engine.name());
            engine.remove(SubscriptionId(0));
        }
        for (id, case) in cases.iter().enumerate() {
            engine.insert(SubscriptionId(id as u64), &case.filter);
        }
        for (id, case) in cases.iter().enumerate() {
            engine.matches(&case.event, &mut ids);
            let found = ids.contains(&SubscriptionId(id as u64));
            assert_eq!(found, case.matches, "{}, among all: {}", case.name, engine.name());
        }
    }
}

#[test]
fn engine_names_are_unique() {
    let mut names: Vec<&str> = all().iter().map(|engine| engine.name()).collect();
    assert_eq!((names.len(), names[0]), (14, "scan"));
    assert!(names.iter().all(|name| enroute_baselines::engine(name).is_some_and(|engine| engine.name() == *name)));
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), 14);
    assert!(enroute_baselines::engine("none").is_none());
}
