//! Lookups of retained messages. The broker stores them, so the gateway has no copy and nothing to write.

use super::local::RetainedCopy;
use super::message;
use crate::access::Caller;
use crate::app::App;
use enroute_client_core::{ClientError, RetainedQuery};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_types::attribute::MQTT_AT;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Maximum time that startup waits for the broker to catch up with the retained messages of other brokers.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum pages that are requested at a time. It limits the memory for replies when many clients subscribe together.
const MAX_CONCURRENT_PAGES: usize = 32;

/// The source of retained messages. Cloning is cheap.
#[derive(Clone, Debug)]
pub(super) struct Retained {
    app: App,
    pages: Arc<Semaphore>,
    /// The substitute for the map of a broker that has none.
    copy: Option<Arc<RetainedCopy>>,
}

/// The retained messages for one subscription, a page at a time.
#[derive(Debug)]
pub(super) struct Lookup {
    retained: Retained,
    caller: Caller,
    started_at: i64,
    /// In a resumed session, the time of the subscription. The queue has the messages that were published after it.
    until: Option<i64>,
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
        match timeout(CATCH_UP_TIMEOUT, app.own().keep_retained()).await {
            Ok(result) => result?,
            Err(_) => tracing::info!("serving MQTT while the broker still catches up with retained messages"),
        }
        Ok(Retained { app: app.clone(), pages: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)), copy: None })
    }

    /// Looks messages up in the gateway's own copy.
    pub(super) fn of_copy(app: &App, copy: Arc<RetainedCopy>) -> Retained {
        Retained { app: app.clone(), pages: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)), copy: Some(copy) }
    }

    /// Prepares a lookup of the messages that match `filter` and the caller's access rule. `pattern` is the topic
    /// filter that `filter` stands for, if there is one.
    pub(super) fn lookup(&self, caller: &Caller, pattern: Option<&str>, filter: &Filter, until: Option<i64>) -> Lookup {
        let query = Some(RetainedQuery::new(filter.clone(), pattern));
        Lookup {
            retained: self.clone(),
            caller: caller.clone(),
            started_at: message::now(),
            until,
            query,
            request: None,
        }
    }

    async fn page(self, caller: Caller, query: RetainedQuery) -> Result<Page, ClientError> {
        let _permit = self.pages.acquire().await;
        if let Some(copy) = &self.copy {
            return Ok((copy.find(&self.app, &caller, &query).await?, None));
        }
        // The caller publishes through the same client, so the lookup follows its own messages.
        let page = self.app.sessions(&caller).await?.publisher.client.find_retained(query).await?;
        let events = page.events.into_iter().filter_map(|event| Event::from_bytes(event, &Limits::default()).ok());
        Ok((events.collect(), page.next))
    }
}

impl Lookup {
    /// Returns the time of the subscription, in microseconds since 1970.
    pub(super) fn subscribed_at(&self) -> i64 {
        self.until.unwrap_or(self.started_at)
    }

    /// Returns the next messages, or `None` at the end. This method is cancel safe.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<Event>>, ClientError> {
        while let Some(query) = &mut self.query {
            let request = self
                .request
                .get_or_insert_with(|| tokio::spawn(self.retained.clone().page(self.caller.clone(), query.clone())));
            let page = request.await;
            self.request = None;
            let (mut events, next) =
                page.map_err(|error| ClientError::Disconnected { reason: error.to_string() })??;
            match next {
                Some(next) => query.from = next,
                None => self.query = None,
            }
            if let Some(until) = self.until {
                // A time in the future comes from another clock, and says nothing.
                let now = message::now();
                let is_later = |at: i64| until < at && at <= now;
                events.retain(|event| !event.get(MQTT_AT).and_then(ValueRef::as_i64).is_some_and(is_later));
            }
            if !events.is_empty() {
                return Ok(Some(events));
            }
        }
        Ok(None)
    }
}
