//! Delivers the gateway's `$SYS` topics to one client.
//!
//! They behave like retained QoS 0 messages: a new subscription receives every value, and then those that change.

use super::packet::{Publish, PublishProperties, QoS};
use crate::access::{Behalf, Caller};
use crate::app::App;
use crate::devices::system::Values;
use crate::{payload, topics};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::num::NonZeroU32;
use tokio::sync::watch;

/// A client's subscriptions to `$SYS` topics.
#[derive(Default)]
pub(super) struct SystemFeed {
    /// `None` while there are no such subscriptions.
    state: Option<Box<State>>,
}

struct State {
    updates: watch::Receiver<Values>,
    previous: Values,
    subscriptions: BTreeMap<String, Subscription>,
    /// The rest of the current update. The next one is read only when this is empty.
    queue: VecDeque<Publish>,
}

struct Subscription {
    filter: Filter,
    /// Yields the filter, until it has done so.
    approval: Option<BoxFuture<'static, Filter>>,
    id: Option<NonZeroU32>,
    /// Whether it has not received any values yet.
    is_new: bool,
}

impl SystemFeed {
    /// Adds or replaces a subscription, if its topic filter starts with `$SYS`.
    pub(super) fn subscribe(
        &mut self,
        app: &App,
        caller: &Caller,
        pattern: &str,
        filter: Filter,
        id: Option<NonZeroU32>,
    ) {
        if !pattern.starts_with("$SYS/") {
            return;
        }
        let state = self.state.get_or_insert_with(|| {
            let updates = app.devices().system.subscribe();
            Box::new(State {
                updates,
                previous: Default::default(),
                subscriptions: Default::default(),
                queue: Default::default(),
            })
        });
        let approval = Some(Box::pin(approve(app.clone(), caller.behalf(), filter)) as _);
        let subscription = Subscription { filter: Filter::never(), approval, id, is_new: true };
        state.subscriptions.insert(pattern.to_owned(), subscription);
    }

    pub(super) fn unsubscribe(&mut self, pattern: &str) {
        self.state.take_if(|state| state.subscriptions.remove(pattern).is_some() && state.subscriptions.is_empty());
    }

    /// Waits for the next message. Cancel safe.
    pub(super) async fn next(&mut self, app: &App, caller: &Caller) -> Publish {
        let Some(state) = &mut self.state else { return pending().await };
        loop {
            if let Some(publish) = state.queue.pop_front() {
                return publish;
            }
            for subscription in state.subscriptions.values_mut() {
                if let Some(approval) = &mut subscription.approval {
                    subscription.filter = approval.await;
                    subscription.approval = None;
                    state.updates = app.devices().system.subscribe();
                }
            }
            if state.updates.changed().await.is_err() {
                return pending().await;
            }
            state.queue_update(caller);
        }
    }
}

impl State {
    fn queue_update(&mut self, caller: &Caller) {
        let values = self.updates.borrow_and_update().clone();
        for (index, value @ (topic, text)) in values.iter().enumerate() {
            let has_changed = self.previous.get(index) != Some(value);
            let Some(event) = event(topic, text).filter(|event| caller.may_read(event)) else { continue };
            let due = self.subscriptions.values().filter(|it| (it.is_new || has_changed) && it.filter.matches(&event));
            let due: Vec<&Subscription> = due.collect();
            if due.is_empty() {
                continue;
            }
            let subscription_ids = due.iter().filter_map(|subscription| subscription.id).collect();
            self.queue.push_back(Publish {
                dup: false,
                retain: due.iter().any(|subscription| subscription.is_new),
                qos: QoS::AtMostOnce,
                topic: topic.as_str().into(),
                packet_id: None,
                payload: event.payload(),
                properties: Some(PublishProperties { subscription_ids, ..PublishProperties::default() }),
            });
        }
        for subscription in self.subscriptions.values_mut() {
            subscription.is_new = false;
        }
        self.previous = values;
    }
}

/// Returns the part of a filter that the broker's access rules permit. The values never pass through the broker, so a
/// brief subscription asks for its decision.
async fn approve(app: App, behalf: Behalf, filter: Filter) -> Filter {
    const NAME: &str = "$SYS";
    let Ok(client) = app.client(behalf, "mqtt $SYS", 1).await else { return Filter::never() };
    match client.subscribe(NAME, filter.clone()).await {
        Ok(_) => client.narrowed(NAME).unwrap_or(filter),
        Err(_) => Filter::never(),
    }
}

/// Returns the event that a message would be, so that filters and rights apply as they do to other messages.
fn event(topic: &str, text: &str) -> Option<Event> {
    Some(payload::event(topics::attributes(topic).ok()?, Bytes::copy_from_slice(text.as_bytes())).ok()?.event)
}
