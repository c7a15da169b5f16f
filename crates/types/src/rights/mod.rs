//! Makes permissions fail closed on values that a filter treats as absent. This is internal to Enroute's crates.
//!
//! `card IS NULL` matches an event in which `card` is an array, an object, or only in the payload. That is harmless in
//! a subscription, but a permission with this filter must not pass such an event.

mod payload;
mod rows;
#[cfg(test)]
mod tests;

pub use payload::may_publish;
pub use rows::{grant_labelled_pages, granted_rows, required_label};

use crate::arrays::{attributes, may_be_absent, objects};
use crate::attribute::{ENROUTE_PREFIX, MQTT_PREFIX, ORIGINAL_PREFIX};
use crate::{guard_arrays, guard_dead_letters, guard_tables};
use enroute_filter::{Conjunction, Constraint, Event, Filter, Limits, Test};

/// Applies every guard to a permission to publish. Check events with [`may_publish`].
pub fn guard_publish(permission: &Filter) -> Filter {
    guard_tables(&guard_containers(permission))
}

/// Applies every guard to a permission to read.
pub fn guard_read(permission: &Filter) -> Filter {
    // This order lets the guard for dead letters rename the constraints. It cannot rename expressions.
    guard_unseen(&guard_dead_letters(&guard_tables(&guard_arrays(permission))))
}

/// Narrows a permission to read, so that neither an object nor a [hidden](Event::HIDDEN) value counts as absent.
pub fn guard_unseen(permission: &Filter) -> Filter {
    narrow(&narrow(permission, |conjunction| without_hidden(&without_objects(conjunction)?)), with_readable_indexes)
}

/// Returns whether [`guard_unseen`] has narrowed a filter.
pub fn is_guarded(filter: &Filter) -> bool {
    filter.conjunctions().iter().flat_map(attributes).any(|name| name.ends_with(Event::HIDDEN))
        || filter.conjunctions().iter().any(|conjunction| conjunction.has_narrowed_body(guard_containers))
}

fn guard_containers(permission: &Filter) -> Filter {
    narrow(&narrow(&guard_arrays(permission), without_objects), with_readable_indexes)
}

/// Narrows each conjunction. A result that exceeds the limits of a filter permits nothing.
pub(crate) fn narrow<I: IntoIterator<Item = Conjunction>>(permission: &Filter, guard: fn(&Conjunction) -> I) -> Filter {
    let guarded: Vec<Conjunction> = permission.conjunctions().iter().flat_map(guard).collect();
    if guarded == permission.conjunctions() {
        return permission.clone();
    }
    Filter::any_of(guarded, &Limits::default()).unwrap_or_else(|_| Filter::never())
}

/// Adds `NOT EXISTS card.*` to `card IS NULL`, unless the conjunction was written for such an object.
fn without_objects(conjunction: &Conjunction) -> Option<Conjunction> {
    let is_expected = |name: &str| {
        let mut required = attributes(conjunction).filter(|other| !may_be_absent(conjunction, other));
        objects(conjunction).any(|other| other == name) || required.any(|other| is_below(other, name))
    };
    optional_fields(conjunction)
        .filter(|name| !name.ends_with(Event::ARRAY_SUFFIX) && !is_expected(name))
        .try_fold(conjunction.with_narrowed_bodies(guard_containers)?, |all, name| all.without_object(name))
}

/// Keeps `COALESCE(items[0].card, 0) = 0` from matching if that member is an object, an array or unreadable.
fn with_readable_indexes(conjunction: &Conjunction) -> Vec<Conjunction> {
    let mut guards = conjunction.index_guards(guard_containers);
    let guarded = guards.try_fold(Filter::from(conjunction.clone()), |all, guard| all.and(&guard, &Limits::default()));
    guarded.map_or_else(|_| Vec::new(), |filter| filter.conjunctions().to_vec())
}

fn without_hidden(conjunction: &Conjunction) -> Option<Conjunction> {
    // A hidden number is null in its array, which matters if an element is tested for absence.
    let tests_elements =
        conjunction.has_narrowed_body(guard_containers) || conjunction.index_guards(guard_containers).next().is_some();
    let arrays = fields(conjunction).filter(|name| tests_elements && name.ends_with(Event::ARRAY_SUFFIX));
    let markers = optional_fields(conjunction).chain(arrays).flat_map(|name| {
        let (prefix, name) = name.strip_prefix(ORIGINAL_PREFIX).map_or(("", name), |name| (ORIGINAL_PREFIX, name));
        [Event::HIDDEN, &Event::hidden_marker(name)].map(|marker| [prefix, marker].concat())
    });
    let untested = markers.filter(|marker| conjunction.test(marker).is_none());
    conjunction.and(&Conjunction::new(untested.map(|marker| Constraint::new(marker, Test::Absent)))?)
}

/// The names that a conjunction tests and that a JSON body can set, with repeats.
fn fields(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    attributes(conjunction).chain(objects(conjunction)).filter(|name| !is_metadata(name))
}

fn optional_fields(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    fields(conjunction).filter(|name| may_be_absent(conjunction, name))
}

/// Whether an attribute describes the message and not its content, or is the array guard of such an attribute.
fn is_metadata(name: &str) -> bool {
    let name = name.strip_prefix(ORIGINAL_PREFIX).unwrap_or(name);
    let is_level = |prefix| name.strip_prefix(prefix).is_some_and(|rest| without_suffix(rest).parse::<u8>().is_ok());
    ["topic.l", "subject.l"].into_iter().any(is_level)
        || [ENROUTE_PREFIX, MQTT_PREFIX, "mqtt[]", "topic[]"].iter().any(|prefix| name.starts_with(prefix))
}

fn is_below(name: &str, object: &str) -> bool {
    name.strip_prefix(object).is_some_and(|rest| rest.starts_with('.'))
}

fn without_suffix(name: &str) -> &str {
    name.strip_suffix(Event::ARRAY_SUFFIX).unwrap_or(name)
}
