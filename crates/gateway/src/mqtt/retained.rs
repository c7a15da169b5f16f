//! Lookups of retained messages. The broker stores them, so the gateway has no copy and nothing to write.

use super::message;
use crate::access::Caller;
use crate::app::App;
use crate::topics;
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_session::{Client, ClientError, RetainedQuery};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Maximum time that startup waits for the broker to catch up with the retained messages of other brokers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum pages that are requested at a time. It limits the memory for replies when many clients subscribe together.
const MAX_CONCURRENT_PAGES: usize = 32;
/// Reaches back beyond any log.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The source of retained messages. Cloning is cheap.
#[derive(Clone, Debug)]
pub(super) struct Retained {
    app: App,
    pages: Arc<Semaphore>,
    /// False for a broker of an earlier release, which an application can put behind this gateway.
    has_map: bool,
}

/// The retained messages for one subscription, a page at a time.
#[derive(Debug)]
pub(super) struct Lookup {
    retained: Retained,
    caller: Caller,
    /// The query for the next page, or `None` after the last one.
    query: Option<RetainedQuery>,
    /// The request runs in its own task, so that a connection which stops polling holds no permit.
    request: Option<JoinHandle<Result<Page, ClientError>>>,
}

/// Events, and the start of the next page.
type Page = (Vec<Event>, Option<u64>);

impl Retained {
    /// Makes the broker keep retained messages, and gives it some time to catch up.
    pub(super) async fn start(app: &App) -> Result<Retained, ClientError> {
        let has_map = match timeout(CATCH_UP_TIMEOUT, app.own().keep_retained()).await {
            Ok(Ok(())) => true,
            Ok(Err(ClientError::Unsendable(_))) => {
                tracing::warn!("the broker's release does not store retained messages; they are read from its log");
                false
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                tracing::info!("serving MQTT while the broker still catches up with retained messages");
                true
            }
        };
        Ok(Retained { app: app.clone(), pages: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)), has_map })
    }

    /// Prepares a lookup of the messages that match `filter` and the caller's access rule. `pattern` is the topic filter
    /// that `filter` stands for, if there is one.
    pub(super) fn lookup(&self, caller: &Caller, pattern: Option<&str>, filter: &Filter) -> Lookup {
        let query = Some(RetainedQuery::new(filter.clone(), pattern));
        Lookup { retained: self.clone(), caller: caller.clone(), query, request: None }
    }

    async fn page(self, caller: Caller, query: RetainedQuery) -> Result<Page, ClientError> {
        let _permit = self.pages.acquire().await;
        if !self.has_map {
            let client = self.app.client(caller.behalf(), "mqtt retained messages", 256).await?;
            return Ok((replay_latest(&client, &query.filter).await?, None));
        }
        // The caller publishes through the same client, so the lookup follows its own messages.
        let page = self.app.sessions(&caller).await?.publisher.find_retained(query).await?;
        let events = page.events.into_iter().filter_map(|event| Event::from_bytes(event, &Limits::default()).ok());
        Ok((events.collect(), page.next))
    }
}

impl Lookup {
    /// Returns the next messages, or `None` at the end. This method is cancel safe.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<Event>>, ClientError> {
        while let Some(query) = &mut self.query {
            let request = self
                .request
                .get_or_insert_with(|| tokio::spawn(self.retained.clone().page(self.caller.clone(), query.clone())));
            let page = request.await;
            self.request = None;
            let (events, next) = page.map_err(|error| ClientError::Disconnected { reason: error.to_string() })??;
            match next {
                Some(next) => query.from = next,
                None => self.query = None,
            }
            if !events.is_empty() {
                return Ok(Some(events));
            }
        }
        Ok(None)
    }
}

/// Reads the latest retained message of each topic from the logs.
async fn replay_latest(client: &Client, filter: &Filter) -> Result<Vec<Event>, ClientError> {
    let retained = Filter::parse(&format!("{} = TRUE", message::RETAIN)).unwrap_or_else(|_| Filter::never());
    let mut past = client.replay("retained", retained, FOREVER, None).await?;
    let time = |event: &Event| event.get(message::AT).and_then(ValueRef::as_i64);
    let mut latest: BTreeMap<String, Event> = BTreeMap::new();
    while let Some(delivery) = past.next_past().await {
        let event = delivery.event;
        if let Some(topic) = event.get("topic").and_then(ValueRef::as_str).filter(|_| topics::is_consistent(&event))
            && latest.get(topic).is_none_or(|earlier| time(earlier) <= time(&event))
        {
            latest.insert(topic.to_owned(), event.unshared());
        }
    }
    Ok(latest.into_values().filter(|event| !event.payload().is_empty() && filter.matches(event)).collect())
}
