//! The broker session through which a user publishes, and the setting `advertise`.
//!
//! One session that publishes without an advertisement makes its broker fetch all filters of the network, so each must
//! advertise before its first event. An access rule may permit only a part of the filter, and may change without
//! notice. A session therefore advertises whenever an event is outside of what it has been granted so far.

use enroute_client_core::{Client, ClientError};
use enroute_filter::{Event, Filter};
use enroute_types::Refusal;
use futures::FutureExt;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The names of the advertisements. They differ because a session does not restore a name that was refused.
pub(crate) const WHOLE_ADVERTISEMENT: &str = "gateway";
const PARTIAL_ADVERTISEMENT: &str = "gateway, as permitted";

/// Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Publisher {
    pub(crate) client: Client,
    advertisement: Option<Arc<Advertisement>>,
}

struct Advertisement {
    filter: Arc<Filter>,
    granted: Mutex<Granted>,
}

enum Granted {
    Nothing,
    Part(Filter),
    Whole,
}

impl Publisher {
    pub(crate) fn new(client: Client, filter: Option<Arc<Filter>>) -> Publisher {
        let advertisement = filter.map(|filter| Arc::new(Advertisement { filter, granted: Granted::Nothing.into() }));
        Publisher { client, advertisement }
    }

    /// Checks an event against `advertise`, and makes sure that the session has advertised it. Call this before
    /// publishing the event.
    pub(crate) async fn admit(&self, event: &Event) -> Result<(), ClientError> {
        let Some(advertisement) = &self.advertisement else { return Ok(()) };
        if !advertisement.filter.matches(event) {
            return Err(Refusal::NotAdvertised.into());
        }
        let mut granted = advertisement.granted.lock().await;
        match &*granted {
            Granted::Whole => {}
            Granted::Part(part) if part.matches(event) => {}
            // The box keeps this rare case out of the memory of every connection.
            Granted::Nothing | Granted::Part(_) => {
                *granted = Box::pin(self.renew(&advertisement.filter, event)).await?
            }
        }
        Ok(())
    }

    /// Advertises as much of the filter as the user's rule permits. Fails if that excludes the event.
    async fn renew(&self, filter: &Filter, event: &Event) -> Result<Granted, ClientError> {
        match self.advertise(WHOLE_ADVERTISEMENT, filter).await {
            Err(ClientError::Refused(Refusal::NotPermitted(denial))) if denial.may.matches(event) => {
                let part = denial.instead.as_ref().filter(|part| part.matches(event)).unwrap_or(&denial.may);
                self.advertise(PARTIAL_ADVERTISEMENT, part).await.map(|()| Granted::Part(part.clone()))
            }
            result => result.map(|()| Granted::Whole),
        }
    }

    /// Waits for the broker's decision, but not for other brokers, which may be unreachable.
    async fn advertise(&self, name: &str, filter: &Filter) -> Result<(), ClientError> {
        let advertising = self.client.advertise_nowait(name, filter.clone()).await?;
        // A refusal precedes the answer to the next request, and this request changes nothing.
        let _ = self.client.unadvertise("none").await;
        tokio::task::unconstrained(advertising).now_or_never().transpose().map(drop)
    }
}
