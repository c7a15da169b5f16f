//! What other brokers may publish and get, whatever they say: their bounds, of which the driver tells.
//!
//! Whoever publishes sends a broker only what its bound permits, whatever filters it has announced. Whoever gets an event holds it to the
//! bound of the broker that answers for it. So a broker that does not keep to its bound gives away little more than its own part.

use super::Interests;
use crate::BrokerId;
use crate::common::Bound;
use crate::context::Context;
use crate::routing::Router;
use enroute_filter::Event;
use enroute_matcher::Owner;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The bounds of all brokers that have one. They are not forgotten with what a broker says of itself: its events may come without that.
#[derive(Debug, Default)]
pub(crate) struct Bounds(BTreeMap<BrokerId, Arc<Bound>>);

impl Bounds {
    pub(crate) fn of(&self, broker: BrokerId) -> Option<&Bound> {
        self.0.get(&broker).map(|bound| &**bound)
    }

    /// Whether an event may go to a broker.
    pub(crate) fn may_get(&self, broker: BrokerId, event: &Event) -> bool {
        self.of(broker).is_none_or(|bound| bound.may_get(event))
    }

    /// Of the brokers that want an event, leaves those that may get it.
    pub(super) fn narrow(&self, wanting: &mut Vec<Owner>, event: &Event) {
        if !self.0.is_empty() {
            wanting.retain(|owner| self.may_get(BrokerId(owner.0), event));
        }
    }
}

impl Interests {
    /// Others are to hold a broker to this from now on, or to nothing.
    pub(crate) fn on_bound(&mut self, broker: BrokerId, bound: Option<Arc<Bound>>, router: &mut Router) {
        router.set_restricted(broker, bound.is_some());
        let bounds = &mut self.bounds.0;
        match bound {
            Some(bound) => _ = bounds.insert(broker, bound),
            None => _ = bounds.remove(&broker),
        }
    }

    /// Whether an event may come from the broker that answers for it. One that may not is counted, and nobody here gets it.
    pub(crate) fn is_authorized(&self, from: BrokerId, event: &Event, cx: &mut Context) -> bool {
        let is_permitted = self.bounds.of(from).is_none_or(|bound| bound.may_publish(event));
        cx.counters.not_permitted += u64::from(!is_permitted);
        is_permitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Filter;

    #[test]
    fn only_revocations_bypass_a_bound() {
        let bound = Bound { publish: Filter::never(), subscribe: Filter::never() };
        let event = |names: &[&str]| {
            let event = names.iter().fold(Event::builder(), |event, name| event.attribute(*name, true));
            event.build().expect("an event")
        };
        let cases: [(&[&str], bool); 5] = [
            (&[], false),
            (&["kind"], false),
            (&["enroute.revocation"], true),
            (&["enroute.revocations"], true),
            (&["enroute.revocation", "kind"], false),
        ];
        for (names, passes) in cases {
            let event = event(names);
            assert_eq!([bound.may_publish(&event), bound.may_get(&event)], [passes; 2], "{names:?}");
        }
    }
}
