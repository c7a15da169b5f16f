//! The limits that an invitation places on the events of a broker.

use crate::envelope::reserved::attribute::REVOCATION_PREFIX;
use enroute_filter::{Event, Filter};
use enroute_types::rights;

/// The events that a restricted broker may publish and receive. It also covers the broker's clients and leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    /// Other brokers accept only its events that match this filter.
    pub publish: Filter,
    /// Other brokers send it only events that match this filter.
    pub subscribe: Filter,
}

impl Bound {
    /// Whether the broker may publish an event.
    pub fn may_publish(&self, event: &Event) -> bool {
        rights::may_publish(&self.publish, event) || is_revocation(event)
    }

    /// Whether the broker may receive an event.
    pub fn may_get(&self, event: &Event) -> bool {
        self.subscribe.matches(event) || is_revocation(event)
    }
}

/// Whether an event only announces or requests revocations. Such events bypass every [`Bound`].
pub fn is_revocation(event: &Event) -> bool {
    let mut names = event.attributes().map(|(name, _)| name).peekable();
    names.peek().is_some() && names.all(|name| name.starts_with(REVOCATION_PREFIX))
}
