//! Keeps an array in the payload from bypassing the filter that restricts what a user may publish.
//!
//! A filter cannot see an array that is only in the payload. That is harmless in a subscription, but a right must fail
//! closed.

use crate::payload::Fields;
use enroute_filter::{Conjunction, Constraint, Event, Filter};
use std::cell::LazyCell;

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
