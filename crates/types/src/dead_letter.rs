//! Read permissions for dead letters.
//!
//! A dead letter carries the attributes of the original event as `failed.NAME`. A permission that requires an
//! attribute, such as `site = 'north'`, therefore matches no dead letter. A permission that only excludes events, such
//! as `confidential IS NULL`, matches all of them, including those of excluded events. [`guard_dead_letters`] closes
//! that hole.

use crate::attribute::{ENROUTE_PREFIX, EVENT, FAILED, ORIGINAL_PREFIX, REASON};
use enroute_filter::{Conjunction, Constraint, Event, Filter, Limit, Limits, Test};

/// Narrows a read permission, so that it matches a dead letter only if it also permits the original event.
///
/// Conditions on `enroute.failed`, `enroute.reason`, `enroute.event` and `failed.*` are written for dead letters and
/// keep their meaning. A permission that needs no guard is returned unchanged.
pub fn guard_dead_letters(permission: &Filter) -> Filter {
    let all = permission.conjunctions();
    let is_exposed = |conjunction: &Conjunction| {
        may_match_dead_letter(conjunction)
            && (conjunction.constraints().iter().any(is_about_original) || has_test_of_original(conjunction))
    };
    if !all.iter().any(is_exposed) {
        return permission.clone();
    }
    let ordinary = Conjunction::new([Constraint::new(FAILED, Test::Absent)]);
    let originals: Vec<Conjunction> =
        all.iter().filter(|it| it.constraints().iter().all(is_about_original)).filter_map(rename).collect();
    let guard = |originals: &[Conjunction]| {
        let mut parts = Vec::new();
        for conjunction in all {
            if is_exposed(conjunction) {
                let own = rename(conjunction);
                let guards = ordinary.iter().chain(&own).chain(originals);
                parts.extend(guards.filter_map(|guard| conjunction.and(guard)));
            } else {
                parts.push(conjunction.clone());
            }
        }
        Filter::any_of(parts, &Limits::default())
    };
    // If the result exceeds the limits of a filter, fall back to a smaller one that permits less.
    guard(&originals)
        .or_else(|_| guard(&[]))
        .or_else(|_| permission.and(&ordinary.clone().map_or_else(Filter::never, Filter::from), &Limits::default()))
        .unwrap_or_else(|_| Filter::never())
}

/// Whether some dead letter could match the conjunction.
pub fn may_match_dead_letter(conjunction: &Conjunction) -> bool {
    conjunction.constraints().iter().all(|constraint| match constraint.test() {
        Test::Absent => &**constraint.attribute() != FAILED,
        Test::Present | Test::In(_) => may_be_in_dead_letter(constraint.attribute()),
    })
}

/// Whether the event has the form in which a broker publishes dead letters.
pub fn is_dead_letter(event: &Event) -> bool {
    event.get(FAILED).is_some() && event.attributes().all(|(name, _)| may_be_in_dead_letter(name))
}

fn may_be_in_dead_letter(attribute: &str) -> bool {
    attribute.starts_with(ORIGINAL_PREFIX) || attribute.starts_with(ENROUTE_PREFIX)
}

fn describes_dead_letter(attribute: &str) -> bool {
    attribute.starts_with(ORIGINAL_PREFIX) || [FAILED, REASON, EVENT].contains(&attribute)
}

/// Whether an expression reads the original event. `COALESCE` and `NOT EXISTS a.*` can pass when their attributes are
/// absent, so no constraint shows that. The latter names no attribute at all.
fn has_test_of_original(conjunction: &Conjunction) -> bool {
    conjunction.formulas().iter().any(|test| {
        let mut attributes = test.formula().attributes().peekable();
        attributes.peek().is_none() || !attributes.all(|attribute| describes_dead_letter(attribute))
    })
}

fn is_about_original(constraint: &Constraint) -> bool {
    !describes_dead_letter(constraint.attribute())
}

/// The conjunction's conditions on the original event, under the names that a dead letter uses. `None` if they cannot
/// be expressed that way.
fn rename(conjunction: &Conjunction) -> Option<Conjunction> {
    if has_test_of_original(conjunction) {
        return None;
    }
    let renamed = conjunction.constraints().iter().filter(|it| is_about_original(it)).map(|constraint| {
        let name = format!("{ORIGINAL_PREFIX}{}", constraint.attribute());
        let fits = name.len() <= Limit::AttributeName.default_maximum();
        fits.then(|| Constraint::new(name, constraint.test().clone()))
    });
    Conjunction::new(renamed.collect::<Option<Vec<_>>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guarded(permission: &str) -> Filter {
        guard_dead_letters(&Filter::parse(permission).unwrap())
    }

    #[test]
    fn a_dead_letter_is_permitted_only_with_its_original() {
        let original = |prefix: &str, secret: Option<bool>| {
            let event = Event::builder().attribute(format!("{prefix}n"), 1);
            secret.into_iter().fold(event, |event, secret| event.attribute(format!("{prefix}secret"), secret))
        };
        for (permission, secret, reads_original, reads_dead_letter) in [
            ("secret IS NULL", None, true, true),
            ("secret IS NULL", Some(true), false, false),
            ("secret IS NULL OR secret = FALSE", Some(false), true, true),
            ("secret IS NULL OR secret = FALSE", Some(true), false, false),
            ("secret IS DISTINCT FROM TRUE", Some(true), false, false),
            ("COALESCE(secret, FALSE) = FALSE", Some(true), false, false),
            ("NOT EXISTS secret.*", None, true, false),
            ("secret IS NULL OR n * 2 > 5", Some(true), false, false),
            ("secret IS NULL AND enroute.failed = 'pay'", None, false, true),
            ("secret IS NULL AND enroute.failed = 'pay'", Some(true), false, false),
            ("secret IS NULL OR enroute.failed = 'pay'", Some(true), false, true),
        ] {
            let dead_letter = original(ORIGINAL_PREFIX, secret).attribute(FAILED, "pay").build().unwrap();
            assert!(is_dead_letter(&dead_letter));
            let reads = [original("", secret).build().unwrap(), dead_letter].map(|it| guarded(permission).matches(&it));
            assert_eq!(reads, [reads_original, reads_dead_letter], "{permission} with {secret:?}");
        }
    }

    #[test]
    fn other_permissions_are_unchanged() {
        for permission in ["TRUE", "FALSE", "site = 1 AND secret IS NULL", "enroute.failed = 'pay'", "failed.site = 1"]
        {
            assert_eq!(guarded(permission), Filter::parse(permission).unwrap());
        }
    }
}
