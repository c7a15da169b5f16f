//! Keeps arrays from bypassing the filters that restrict a user.
//!
//! A filter treats an array under a scalar's name as absent, and cannot see an array that is only in the payload. Both
//! are harmless in a subscription, but a right must fail closed.

use crate::payload::Fields;
use enroute_filter::{Conjunction, Constraint, Event, Filter, Limit, Limits, Test};
use std::cell::LazyCell;

/// Narrows a right, so that an array does not count as the absence of an attribute: `ssn IS NULL` and
/// `COALESCE(ssn, '') = ''` also require `ssn[] IS NULL`. A conjunction that tests the array itself is left alone.
pub(crate) fn guard_arrays(right: &Filter) -> Filter {
    let guarded = right.conjunctions().iter().filter_map(|conjunction| {
        let may_be_absent = |name: &&str| matches!(conjunction.test(name), None | Some(Test::Absent));
        let scalars = attributes(conjunction).filter(|name| !name.ends_with(Event::ARRAY_SUFFIX)).filter(may_be_absent);
        let arrays = scalars.map(|name| format!("{name}{}", Event::ARRAY_SUFFIX)).filter(|array| {
            array.len() <= Limit::AttributeName.default_maximum() && attributes(conjunction).all(|name| name != array)
        });
        conjunction.and(&Conjunction::new(arrays.map(|array| Constraint::new(array, Test::Absent)))?)
    });
    Filter::any_of(guarded, &Limits::default()).unwrap_or_else(|_| Filter::never())
}

/// Returns whether a right matches an event without relying on an array that differs in the payload, for example
/// because it was too long for an attribute.
pub(crate) fn may_publish(right: &Filter, event: &Event) -> bool {
    // Only rights that test arrays pay for reading the payload again.
    let fields = LazyCell::new(|| Fields::of(&event.payload()));
    let is_hidden = |name: &str| name.ends_with(Event::ARRAY_SUFFIX) && fields.is_hidden(name, event);
    right.conjunctions().iter().any(|conjunction| conjunction.matches(event) && !attributes(conjunction).any(is_hidden))
}

/// Returns the attributes that a conjunction tests, with repeats.
fn attributes(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    let in_expressions = conjunction.formulas().iter().flat_map(|test| test.formula().attributes());
    conjunction.constraints().iter().map(Constraint::attribute).chain(in_expressions).map(|name| &**name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_attributes_that_may_be_absent_are_guarded() {
        for (right, guarded) in [
            ("site = 7 AND a > b", "site = 7 AND a > b"),
            ("ssn IS NULL OR site = 7", "ssn IS NULL AND ssn[] IS NULL OR site = 7"),
            ("COALESCE(level, 0) < 3", "COALESCE(level, 0) < 3 AND level[] IS NULL"),
            ("tags IS NULL AND 'a' IN tags", "tags IS NULL AND 'a' IN tags"),
            ("tags[] IS NULL", "tags[] IS NULL"),
        ] {
            assert_eq!(guard_arrays(&right.parse().unwrap()), guarded.parse::<Filter>().unwrap(), "{right}");
        }
    }
}
