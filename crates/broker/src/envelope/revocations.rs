//! The requests with which the brokers of a closed network compare their lists of revocations.
//!
//! They are ordinary requests on the wire, so a filter such as `TRUE` matches them. Only the plain subscriptions that ask
//! for revocations, and the brokers' own group, receive them.

use super::reserved::attribute::{REVOCATION_LIST, REVOCATION_PREFIX, REVOCATION_RECIPIENT};
use crate::EventId;
use enroute_filter::{Conjunction, Event, Test};

#[inline]
pub(crate) fn is_revocation_request(id: EventId, event: &Event) -> bool {
    id.is_request() && [REVOCATION_LIST, REVOCATION_RECIPIENT].into_iter().any(|name| event.get(name).is_some())
}

/// Whether a conjunction asks for revocations, which bypass every bound.
pub(crate) fn is_for_revocations(conjunction: &Conjunction) -> bool {
    let mut required = conjunction.constraints().iter().filter(|it| *it.test() != Test::Absent);
    required.any(|it| it.attribute().starts_with(REVOCATION_PREFIX))
}

/// Whether a conjunction asks only for the requests that name other brokers than this one.
pub(crate) fn is_for_other_recipient(conjunction: &Conjunction, peer_id: &str) -> bool {
    let mut tests = conjunction.constraints().iter().filter(|it| **it.attribute() == *REVOCATION_RECIPIENT);
    tests.any(|it| !it.matches(None) && !it.matches(Some(peer_id.into())))
}
