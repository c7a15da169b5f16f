//! The parts of a scope that Enroute's own clients advertise, for revocations and live queries.
//!
//! One event could match both `enroute.ask = 'north'` and `city = 'Oslo'`, so such a part would attract every filter.
//! Its **mark** promises that all attributes of its events are Enroute's. Earlier releases see only a test that every
//! event passes, and send more filters.

use crate::envelope::reserved::attribute::{ENROUTE_PREFIX, INTERNAL_ONLY, INTERNAL_PREFIX};
use enroute_filter::{Conjunction, Constraint, Event, Test};

fn is_mark(constraint: &Constraint) -> bool {
    *constraint.test() == Test::Absent && &**constraint.attribute() == INTERNAL_ONLY
}

/// Whether a part has the mark. For its dead letters, an earlier release tests the absence of all advertised attributes,
/// including the mark's. Such a part needs no attribute.
pub(crate) fn is_internal(part: &Conjunction) -> bool {
    let needs_own_attribute =
        |it: &Constraint| *it.test() != Test::Absent && it.attribute().starts_with(ENROUTE_PREFIX);
    part.constraints().iter().any(is_mark) && part.constraints().iter().any(needs_own_attribute)
}

pub(crate) fn without_internal_mark(part: &Conjunction) -> Conjunction {
    let others = part.constraints().iter().filter(|it| !is_mark(it)).cloned();
    Conjunction::new(others).unwrap_or_else(Conjunction::always)
}

/// Whether an advertised conjunction contains an event.
pub(crate) fn part_contains(part: &Conjunction, event: &Event) -> bool {
    part.matches(event) && (!is_internal(part) || event.attributes().all(|(name, _)| name.starts_with(ENROUTE_PREFIX)))
}

/// Whether an advertised conjunction contains an event that could match a subscribed one. The marks of groups and
/// expressions are no attributes of events.
pub(super) fn part_overlaps(part: &Conjunction, subscribed: &Conjunction) -> bool {
    let needs_ordinary_attribute = |it: &Constraint| {
        let name = it.attribute();
        *it.test() != Test::Absent && !name.starts_with(ENROUTE_PREFIX) && !name.starts_with(INTERNAL_PREFIX)
    };
    !(is_internal(part) && subscribed.constraints().iter().any(needs_ordinary_attribute))
        && enroute_covering::overlaps(part, subscribed)
}
