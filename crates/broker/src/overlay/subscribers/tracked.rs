//! The plain subscriptions of a leaf that are **tracked**: they get reliable and durable events from its feeds.
//!
//! Every native subscription is tracked. One of MQTT, whose client follows retained messages, is tracked only if it has
//! asked for missed messages, and not for retained messages with QoS 0. Those are durable only for the map.
//!
//! A new filter of a subscription starts with its replacement. The feed's positions can be hours old, and would otherwise
//! bring its past. The earlier filters keep their starts until the feeds have caught up.

use super::audience::is_internal;
use super::{ANY_TIME, Clients, Subscription};
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::{Context, Receiver};
use crate::envelope::Stream;
use crate::envelope::reserved::attribute::{MQTT_QOS, MQTT_RETAIN};
use crate::{ClientId, EventId, Refusal, Time};
use enroute_filter::{Event, Filter, Limits};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

/// The events for which an MQTT subscription can be tracked.
static TRACKED_MESSAGES: LazyLock<Filter> = LazyLock::new(|| {
    Filter::parse(&format!("{MQTT_QOS} IS NOT NULL OR {MQTT_RETAIN} IS NULL OR {MQTT_RETAIN} = FALSE"))
        .expect("the filter is a constant")
});

/// The most earlier filters of one subscription. Beyond that, the oldest two are joined.
const MAX_REPLACED: usize = 8;

/// The earlier filters of a subscription, each with the time of its replacement.
pub(super) type Replaced = Vec<(Filter, Time)>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tracking {
    Native,
    Mqtt,
}

impl Tracking {
    /// The filter that a feed needs for such a subscription.
    fn filter(self, filter: &Filter, stream: Stream) -> Cow<'_, Filter> {
        if self == Tracking::Native || stream == Stream::Reliable {
            return Cow::Borrowed(filter);
        }
        filter.and(&TRACKED_MESSAGES, &Limits::default()).map_or(Cow::Borrowed(filter), Cow::Owned)
    }
}

impl Clients {
    pub(crate) fn follow_retained(&mut self, id: ClientId) {
        self.clients.entry(id).or_default().follows_retained = true;
    }

    /// Tracks an MQTT subscription until its end, also if its filter is replaced.
    pub(crate) fn retrieve_missed(&mut self, id: ClientId, name: Arc<str>) -> Result<(), Refusal> {
        let client = self.clients.get_mut(&id).filter(|it| it.subscriptions.get(&name, &self.index).is_some());
        let Some(client) = client else { return Err(Refusal::UnknownName { name }) };
        client.retrieving.insert(name);
        Ok(())
    }

    fn tracking(&self, id: ClientId, subscription: &Subscription) -> Option<Tracking> {
        let client = self.clients.get(&id).filter(|_| Receiver::of(id).client().is_some())?;
        if client.follows_retained {
            return client.retrieving.contains(subscription.name.text()).then_some(Tracking::Mqtt);
        }
        (!is_internal(subscription)).then_some(Tracking::Native)
    }

    /// The filter that a feed needs for one subscription, if that is tracked.
    pub(crate) fn tracked_filter(&self, id: ClientId, name: &str, stream: Stream) -> Option<Cow<'_, Filter>> {
        let subscription = &self.index[self.clients.get(&id)?.subscriptions.get(name, &self.index)?];
        Some(self.tracking(id, subscription)?.filter(&subscription.filter, stream))
    }

    /// The filters that a feed needs for all tracked subscriptions, each after its start. The feed has brought all events
    /// up to the time `settled`.
    pub(crate) fn tracked_filters(&self, stream: Stream, settled: Time) -> Vec<(Time, Cow<'_, Filter>)> {
        let mut filters = Vec::new();
        for (id, subscription) in self.all_subscriptions() {
            let Some(tracking) = self.tracking(id, subscription) else { continue };
            let mut start = subscription.created_at;
            for (filter, until) in self.clients[&id].replaced.get(subscription.name.text()).into_iter().flatten() {
                if settled < *until {
                    filters.push((start, tracking.filter(filter, stream)));
                }
                start = *until;
            }
            filters.push((start, tracking.filter(&subscription.filter, stream)));
        }
        filters
    }

    /// Limits the earlier filters of a subscription. Both feeds have brought all events up to the time `settled`.
    pub(crate) fn trim_replaced(&mut self, id: ClientId, name: &str, settled: Time) {
        let Some(replaced) = self.clients.get_mut(&id).and_then(|it| it.replaced.get_mut(name)) else { return };
        // The last settled one still gives the start of the next.
        replaced.drain(..replaced.partition_point(|(_, until)| *until <= settled).saturating_sub(1));
        if replaced.len() > MAX_REPLACED {
            let (oldest, _) = replaced.remove(0);
            replaced[0].0 = cover(oldest.conjunctions().iter().chain(replaced[0].0.conjunctions()), MAX_COVER_BYTES);
        }
    }

    /// Whether a subscription is tracked for an event.
    pub(crate) fn tracks(&mut self, event: &Event) -> bool {
        let slots = self.index.matches(event);
        let mut kinds = slots.into_iter().filter_map(|slot| self.tracking(self.index.client(slot), &self.index[slot]));
        kinds.any(|kind| kind == Tracking::Native || TRACKED_MESSAGES.matches(event))
    }

    /// The name of any subscription of a client that has asked for missed messages.
    pub(crate) fn any_retrieving(&self, id: ClientId) -> Option<Arc<str>> {
        self.clients.get(&id)?.retrieving.iter().next().cloned()
    }

    /// The name of a client's subscription that matches an event, and has asked for missed messages.
    pub(crate) fn retrieving_match(&mut self, id: ClientId, event: &Event) -> Option<Arc<str>> {
        let names = self.matching_names(id, event, ANY_TIME);
        names.into_iter().find(|name| self.clients[&id].retrieving.contains(name))
    }

    /// Delivers a copy of a retained message to some subscriptions of the clients that have asked for copies.
    pub(crate) fn deliver_copy(
        &mut self,
        id: EventId,
        event: &Event,
        is_chosen: impl Fn(ClientId, &Subscription) -> bool,
        cx: &mut Context,
    ) {
        let matching = self.index.matches(event).into_iter().map(|slot| self.index.client(slot));
        let following: BTreeSet<ClientId> =
            matching.filter(|id| self.clients.get(id).is_some_and(|client| client.follows_retained)).collect();
        self.deliver_if(id, event, |client, it| following.contains(&client) && is_chosen(client, it), cx);
    }
}
