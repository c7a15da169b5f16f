//! Finds the home of a durable subscription, which is the one broker that stores it, and connects to it.

use crate::client::{Shared, expect_stored, unexpected};
use crate::{Client, ClientError, ConnectFuture, ConnectionStatus};
use enroute_types::{BrokerId, Command, Home, Refusal, Reply};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// Opens a session that connects only to the home of a durable subscription, and finds it again if it moves.
pub type HomeConnector = Arc<dyn Fn(HomeTarget) -> ConnectFuture + Send + Sync>;

/// The broker that a [`HomeConnector`] connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HomeTarget {
    /// The name of the durable subscription.
    pub name: Arc<str>,
    /// The id of its home.
    pub broker: BrokerId,
    /// The home's addresses, or `None` if the calling session is connected to it.
    pub home: Option<Home>,
}

/// The sessions that a session has opened for its consumers.
#[derive(Default)]
pub(crate) struct ConsumerSessions(Mutex<Vec<ConsumerSession>>);

struct ConsumerSession {
    /// The name of the subscription.
    name: Arc<str>,
    shared: Weak<Shared>,
    status: watch::Receiver<ConnectionStatus>,
}

impl ConsumerSessions {
    pub(crate) fn add(&self, name: Arc<str>, session: &Client) {
        let mut sessions = self.0.lock();
        sessions.retain(|it| it.shared.strong_count() > 0 || it.status.has_changed().is_ok());
        sessions.push(ConsumerSession { name, shared: Arc::downgrade(&session.shared), status: session.connection() });
    }

    pub(crate) fn get(&self, name: &str) -> Option<Client> {
        self.0.lock().iter().rev().find(|it| *it.name == *name)?.shared.upgrade().map(Client::from_shared)
    }

    /// Closes the sessions, and waits for those of dropped consumers too. If the process exited before one had
    /// unsubscribed, its home would count a failure for an event that was only prefetched.
    pub(crate) async fn close(&self) {
        let sessions = std::mem::take(&mut *self.0.lock());
        for ConsumerSession { shared, mut status, .. } in sessions {
            match shared.upgrade() {
                Some(shared) => Client::from_shared(shared).close_session().await,
                None => drop(status.wait_for(|status| !status.is_connected()).await),
            }
        }
    }
}

impl Client {
    /// Sets the function that opens sessions with the homes of durable subscriptions. `enroute-client` calls this.
    #[must_use]
    #[doc(hidden)]
    pub fn with_home_connector(mut self, connector: HomeConnector) -> Client {
        self.home_connector = Some(connector);
        self
    }

    /// Asks the network which other broker stores a durable subscription. Returns `None` if this client's broker
    /// stores it, or if no broker does.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if several brokers store a subscription of this name, or if its home is unreachable.
    #[doc(hidden)]
    pub async fn find_durable(&self, name: &str) -> Result<Option<Home>, ClientError> {
        match self.command(Command::FindDurable { name: name.into() }).await? {
            Reply::Home(home) => Ok(home),
            reply => Err(unexpected(reply)),
        }
    }

    /// Returns a session that stays with `home`, or with the current broker if that is `None`.
    pub(crate) async fn session_at(&self, name: &str, home: Option<Home>) -> Result<Client, ClientError> {
        match (home, &self.home_connector) {
            (Some(home), Some(connect)) => {
                let broker = BrokerId::of_peer(&home.peer_id);
                connect(HomeTarget { name: name.into(), broker, home: Some(home) }).await.map_err(blame_announcement)
            }
            (Some(home), None) => self.session_with(home).await,
            (None, Some(connect)) if self.fails_over => {
                connect(HomeTarget { name: name.into(), broker: self.broker(), home: None }).await
            }
            (None, _) => Ok(self.clone()),
        }
    }

    /// Opens a session with another broker.
    pub(crate) async fn session_with(&self, broker: Home) -> Result<Client, ClientError> {
        match &self.redirector {
            Some(connect) => connect(broker).await.map_err(blame_announcement),
            None => Err(ClientError::Unreachable {
                address: broker.peer_id.to_string(),
                reason: "a client in its broker's process cannot connect to other brokers; use enroute-client".into(),
            }),
        }
    }

    /// Deletes a durable subscription and its backlog, and ends the consumers of other clients. If this client's
    /// broker does not store the subscription, a client that is connected over a network deletes it at its home.
    ///
    /// A consumer of this client receives nothing more but does not end, so drop it.
    ///
    /// # Errors
    /// As [`Client::durable_handle`], and [`ClientError::Refused`] if no subscription has this name.
    pub async fn delete_durable(&self, name: &str) -> Result<(), ClientError> {
        let delete = || Command::Forget { name: name.into() };
        // Access rules let the session that consumes a subscription delete it.
        let session = self.shared.consumers.get(name).unwrap_or_else(|| self.clone());
        let reply = session.command(delete()).await?;
        if matches!(reply, Reply::Refused(Refusal::UnknownName { .. } | Refusal::NothingStored))
            && self.redirector.is_some()
            && let Some(home) = self.find_durable(name).await?
        {
            return expect_stored(self.session_with(home).await?.command(delete()).await?);
        }
        expect_stored(reply)
    }
}

/// Says where the address of a failed dial to a home comes from, because the application has never seen it.
fn blame_announcement(mut error: ClientError) -> ClientError {
    if let ClientError::Address { reason, .. } | ClientError::Unreachable { reason, .. } = &mut error {
        reason.push_str("; the home's addresses come from its settings `listen` and `announce`");
    }
    error
}
