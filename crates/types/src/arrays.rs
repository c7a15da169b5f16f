//! Read permissions for events with arrays.
//!
//! A filter treats an array under a scalar's name as absent, so `ssn IS NULL` matches `{"ssn": ["1"]}`. That is
//! harmless in a subscription, but a permission with this filter must not deliver the array.

use crate::attribute::ENROUTE_PREFIX;
use crate::rights::narrow;
use enroute_filter::{Conjunction, Constraint, Event, Filter, Limit, Test};

/// Narrows a permission, so that an array does not count as the absence of an attribute: `ssn IS NULL` and
/// `COALESCE(ssn, '') = ''` also require `ssn[] IS NULL`. An array in place of an object counts too: `user.ssn IS NULL`
/// and `NOT EXISTS user.*` also require `user[] IS NULL`. A conjunction that tests the array itself is unchanged.
pub fn guard_arrays(permission: &Filter) -> Filter {
    narrow(permission, guard)
}

fn guard(conjunction: &Conjunction) -> Option<Conjunction> {
    let may_be_absent = |name: &str| may_be_absent(conjunction, name);
    // A required member shows that its parent is an object, as `topic.l1 = 'a'` does for `topic.l2 IS NULL`.
    let has_required_member = |parent: &str| {
        attributes(conjunction).any(|name| parents(name).any(|other| other == parent) && !may_be_absent(name))
    };
    let mut names: Vec<&str> = Vec::new();
    for name in attributes(conjunction).filter(|name| may_be_absent(name)).chain(objects(conjunction)) {
        if name.starts_with(ENROUTE_PREFIX) {
            continue;
        }
        if !name.ends_with(Event::ARRAY_SUFFIX) {
            names.push(name);
        }
        // `failed.` is the prefix of a dead letter's attributes, not an object.
        names.extend(parents(name).filter(|parent| *parent != "failed" && !has_required_member(parent)));
    }
    let arrays = names.into_iter().map(|name| format!("{name}{}", Event::ARRAY_SUFFIX)).filter(|array| {
        array.len() <= Limit::AttributeName.default_maximum() && attributes(conjunction).all(|name| name != array)
    });
    conjunction.and(&Conjunction::new(arrays.map(|array| Constraint::new(array, Test::Absent)))?)
}

pub(crate) fn may_be_absent(conjunction: &Conjunction, name: &str) -> bool {
    matches!(conjunction.test(name), None | Some(Test::Absent))
}

/// The objects that a conjunction tests with `EXISTS name.*`.
pub(crate) fn objects(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    conjunction.formulas().iter().flat_map(|test| test.formula().objects()).map(|name| &**name)
}

/// The objects around an attribute: `a` and `a.b` for `a.b.c`.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(end, _)| &name[..end])
}

/// The attributes that a conjunction tests, with repeats.
pub(crate) fn attributes(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    let in_expressions = conjunction.formulas().iter().flat_map(|test| test.formula().attributes());
    conjunction.constraints().iter().map(Constraint::attribute).chain(in_expressions).map(|name| &**name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_does_not_count_as_an_absent_attribute() {
        let [array, other] = [r#"{"ssn":["1"]}"#, r#"{"tags":["1"]}"#].map(|it| Event::from_document(it).unwrap());
        for (text, reads_array) in [
            ("ssn IS NULL", false),
            ("COALESCE(ssn, '') = ''", false),
            ("ssn IS NULL OR '1' IN ssn", true),
            ("enroute.failed IS NULL", true),
        ] {
            let guarded = guard_arrays(&Filter::parse(text).unwrap());
            assert_eq!([guarded.matches(&array), guarded.matches(&other)], [reads_array, true], "{text}");
        }
    }

    #[test]
    fn an_array_of_objects_does_not_hide_their_members() {
        let [array, object] = [r#"{"user":[{"ssn":"1"}]}"#, r#"{"n":1}"#].map(|it| Event::from_document(it).unwrap());
        for text in ["user.ssn IS NULL", "user.ids[] IS NULL", "COALESCE(user.ssn, '') = ''", "NOT EXISTS user.*"] {
            let guarded = guard_arrays(&Filter::parse(text).unwrap());
            assert_eq!([guarded.matches(&array), guarded.matches(&object)], [false, true], "{text}");
        }
        let topic = guard_arrays(&Filter::parse("topic.l1 = 'a' AND topic.l2 IS NULL").unwrap());
        assert!(topic.conjunctions()[0].test("topic[]").is_none());
    }
}
