//! The latest retained message of each topic, rebuilt from the brokers' logs and then kept up to date.

use crate::access::{Behalf, Caller};
use crate::app::App;
use crate::mqtt::lifetime::seems_expired;
use crate::mqtt::message;
use crate::mqtt::retained::CATCH_UP_TIMEOUT;
use crate::task::spawn_until;
use crate::topics;
use enroute_client_core::{ClientError, RetainedQuery, WhenFull};
use enroute_filter::{Event, Filter, ValueRef};
use enroute_types::attribute::{MQTT_AT, MQTT_RETAIN};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Reaches back beyond any log.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);
/// Maximum size of all messages, each with the overhead below.
const MAX_BYTES: usize = 256 << 20;
const ENTRY_OVERHEAD: usize = 256;
/// The name of the clients and subscriptions that read retained messages.
const NAME: &str = "mqtt retained messages";
const DELIVERY_WINDOW: usize = 256;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(in crate::mqtt) struct RetainedCopy(Mutex<Messages>);

#[derive(Debug, Default)]
struct Messages {
    /// A deletion stays, because the message that it deletes may arrive after it.
    by_topic: BTreeMap<String, Event>,
    bytes: usize,
    has_warned: bool,
}

impl RetainedCopy {
    /// Starts to collect messages, and gives the logs some time to be read.
    pub(super) async fn start(app: &App) -> Result<Arc<RetainedCopy>, ClientError> {
        let client = app.client(Behalf::Gateway, NAME, DELIVERY_WINDOW).await?;
        let filter = Filter::parse(&format!("{MQTT_RETAIN} = TRUE")).unwrap_or_else(|_| Filter::never());
        let mut consumer = match client.consumer(filter.clone()).name(NAME).since(FOREVER).ignore_losses().await {
            // A broker without a log has no history.
            Err(ClientError::Refused(_)) => {
                client.consumer(filter).name(NAME).when_full(WhenFull::HoldUp).ignore_losses().await?
            }
            replay => replay?,
        };
        let copy = Arc::<RetainedCopy>::default();
        let (caught_up, is_caught_up) = oneshot::channel::<()>();
        let collector = Arc::clone(&copy);
        spawn_until(app.stopping(), async move {
            while consumer.resume_token().is_some()
                && let Some(Ok(message)) = consumer.next_past().await
            {
                collector.put(message.event());
            }
            drop(caught_up);
            while let Some(Ok(message)) = consumer.next().await {
                collector.put(message.event());
            }
        });
        let _ = timeout(CATCH_UP_TIMEOUT, is_caught_up).await;
        Ok(copy)
    }

    /// Records an event if it is a retained message, and not older than that of its topic.
    pub(super) fn put(&self, event: &Event) {
        let is_retained = message::is_retained(event) && topics::is_consistent(event);
        let Some(topic) = event.get("topic").and_then(ValueRef::as_str).filter(|_| is_retained) else { return };
        let time = |event: &Event| event.get(MQTT_AT).and_then(ValueRef::as_i64);
        let size = |event: &Event| event.as_bytes().len() + ENTRY_OVERHEAD;
        let mut messages = self.0.lock();
        let current = messages.by_topic.get(topic);
        // A time in the future would make a message irreplaceable.
        let times = current.and_then(time).zip(time(event));
        if times.is_some_and(|(current, new)| new < current && current <= message::now()) {
            return;
        }
        let others = messages.bytes - current.map_or(0, size);
        if others + size(event) <= MAX_BYTES {
            messages.by_topic.insert(topic.to_owned(), event.unshared());
            messages.bytes = others + size(event);
            return;
        }
        messages.by_topic.remove(topic);
        messages.bytes = others;
        if !std::mem::replace(&mut messages.has_warned, true) {
            tracing::warn!(limit = MAX_BYTES, "dropping retained MQTT messages, because they exceed the size limit");
        }
    }

    /// Returns the messages that match a query and that the broker's access rules let the caller read.
    pub(in crate::mqtt) async fn find(
        &self,
        app: &App,
        caller: &Caller,
        query: &RetainedQuery,
    ) -> Result<Vec<Event>, ClientError> {
        let mut events = self.matching(query);
        if !events.is_empty() {
            // Only a subscription reveals how the rules narrow a filter.
            let client = app.client(caller.behalf(), NAME, DELIVERY_WINDOW).await?;
            client.subscribe(NAME, query.filter.clone()).await?;
            if let Some(narrowed) = client.narrowed(NAME) {
                events.retain(|event| narrowed.matches(event));
            }
        }
        Ok(events)
    }

    fn matching(&self, query: &RetainedQuery) -> Vec<Event> {
        let pattern = query.pattern.as_deref().unwrap_or_default();
        let prefix = pattern.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/');
        let messages = self.0.lock();
        let candidates = messages.by_topic.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let candidates = candidates.take_while(|(topic, _)| topic.starts_with(prefix)).map(|(_, event)| event);
        let current = candidates.filter(|event| !event.payload().is_empty() && !seems_expired(event));
        current.filter(|event| query.filter.matches(event)).cloned().collect()
    }
}
