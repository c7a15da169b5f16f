//! Enforces the [`Bound`]s of restricted brokers, which the driver provides.
//!
//! A publisher's broker sends a restricted broker only permitted events, whatever filters it has announced. A receiving
//! broker checks each event against the bound of the core broker that is responsible for it. A restricted broker that
//! ignores its bound can therefore leak little more than the events it is entitled to.

use super::Interests;
use crate::BrokerId;
use crate::common::Bound;
use crate::context::Context;
use crate::overlay::routing::Router;
use enroute_filter::Event;
use enroute_matcher::Owner;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The bounds of all restricted brokers. They outlive a broker's records, because its events can arrive without those.
#[derive(Debug, Default)]
pub(crate) struct Bounds(BTreeMap<BrokerId, Arc<Bound>>);

impl Bounds {
    pub(crate) fn of(&self, broker: BrokerId) -> Option<&Bound> {
        self.0.get(&broker).map(|bound| &**bound)
    }

    /// Whether a broker may receive an event.
    pub(crate) fn may_get(&self, broker: BrokerId, event: &Event) -> bool {
        self.of(broker).is_none_or(|bound| bound.may_get(event))
    }

    /// Removes the brokers that may not receive an event from its destinations.
    pub(super) fn narrow(&self, matching: &mut Vec<Owner>, event: &Event) {
        if !self.0.is_empty() {
            matching.retain(|owner| self.may_get(BrokerId(owner.0), event));
        }
    }
}

impl Interests {
    /// Sets or lifts a broker's bound.
    pub(crate) fn on_bound(&mut self, broker: BrokerId, bound: Option<Arc<Bound>>, router: &mut Router) {
        router.set_restricted(broker, bound.is_some());
        let bounds = &mut self.bounds.0;
        match bound {
            Some(bound) => _ = bounds.insert(broker, bound),
            None => _ = bounds.remove(&broker),
        }
    }

    pub(crate) fn is_restricted(&self, broker: BrokerId) -> bool {
        self.bounds.of(broker).is_some()
    }

    /// Whether the broker that is responsible for an event may publish it. Counts the event if not.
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
