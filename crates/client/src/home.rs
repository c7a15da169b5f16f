//! Dials the home of a durable subscription, and looks it up again if it has moved.

use crate::Builder;
use crate::connector::Connector;
use enroute_client_core::{Client, ClientError, DialTarget, HomeTarget};
use enroute_types::{BrokerId, Home, Refusal};
use libp2p::{Multiaddr, PeerId, Stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::compat::Compat;

/// The time between losing the home and the first lookup, and between lookups. A quick restart needs none.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit for a lookup at one broker.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Connects to one particular broker, at whichever address it has.
pub(crate) struct HomeDialer {
    /// Has the addresses that the application configured, which are the brokers to ask.
    builder: Builder,
    name: Arc<str>,
    broker: BrokerId,
    /// Has the home's last known addresses.
    connector: Connector,
    /// The index of the address that worked last.
    preferred: usize,
    /// `None` while the home is connected.
    next_lookup: Option<Instant>,
    /// Set once a search by name has not led to the home. A broker that finds nothing expects its client to create the
    /// subscription and directs others to itself for a moment, so that search must not be repeated.
    prefers_status: bool,
}

impl HomeDialer {
    /// `current` is the home's address if `target` has none.
    pub(crate) fn new(builder: Builder, target: HomeTarget, current: Option<Multiaddr>) -> HomeDialer {
        let addresses = target.home.as_ref().map_or_else(|| current.into_iter().collect(), addresses_of);
        HomeDialer {
            connector: builder.connector(addresses),
            builder,
            name: target.name,
            broker: target.broker,
            preferred: 0,
            // A configured address may work where the announced ones do not.
            next_lookup: Some(Instant::now()),
            prefers_status: false,
        }
    }

    pub(crate) async fn connect(&mut self, target: DialTarget) -> Result<Compat<Stream>, ClientError> {
        let mut dialled = self.dial(target.again).await;
        if dialled.is_err() && *self.next_lookup.get_or_insert(Instant::now() + LOOKUP_INTERVAL) <= Instant::now() {
            if let Some(addresses) = self.look_up().await.filter(|found| found != self.connector.addresses()) {
                (self.connector, self.preferred) = (self.builder.connector(addresses), 0);
                dialled = self.dial(false).await;
            }
            self.next_lookup = Some(Instant::now() + LOOKUP_INTERVAL);
        }
        if dialled.is_ok() {
            self.next_lookup = None;
        }
        dialled
    }

    /// Tries each known address once.
    async fn dial(&mut self, again: bool) -> Result<Compat<Stream>, ClientError> {
        let (count, mut first_error) = (self.connector.addresses().len(), None);
        for step in 0..count {
            let index = (self.preferred + step) % count;
            let error = match self.connector.connect(DialTarget { broker: index, again: again && step == 0 }).await {
                Ok(stream) if self.connector.peer().is_some_and(|peer| self.is_home(&peer.to_string())) => {
                    self.preferred = index;
                    return Ok(stream);
                }
                Ok(_) => ClientError::Address {
                    address: self.connector.addresses()[index].to_string(),
                    reason: format!("the broker there is not the home of '{}'", self.name),
                },
                Err(error) => error,
            };
            first_error.get_or_insert(error);
        }
        Err(first_error.unwrap_or_else(|| no_address(&self.broker.to_string())))
    }

    /// Asks the configured brokers for the home's addresses. One of them may be the home itself.
    async fn look_up(&mut self) -> Option<Vec<Multiaddr>> {
        let mut found = None;
        for address in self.builder.addresses().to_vec() {
            let Ok(session) = self.builder.connect_once(address.clone()).await else { continue };
            if session.broker() == self.broker {
                return Some(vec![address]);
            }
            if found.is_none() {
                found = timeout(LOOKUP_TIMEOUT, self.ask(&session)).await.ok().flatten();
            }
        }
        found.as_ref().map(addresses_of)
    }

    async fn ask(&mut self, session: &Client) -> Option<Home> {
        // Access rules may deny the status, which leaves only the search.
        if self.prefers_status
            && let Ok(status) = session.status().await
        {
            let home = status.broker.brokers.into_iter().find(|it| it.reachable && self.is_home(&it.peer_id))?;
            return Some(Home { peer_id: home.peer_id.into(), addresses: home.addresses });
        }
        match session.find_durable(&self.name).await {
            Ok(Some(home)) if self.is_home(&home.peer_id) => return Some(home),
            Ok(_) | Err(ClientError::Refused(Refusal::SeveralHomes { .. })) => self.prefers_status = true,
            Err(error) => tracing::debug!(%error, "cannot look up the home of a durable subscription"),
        }
        None
    }

    fn is_home(&self, peer_id: &str) -> bool {
        BrokerId::of_peer(peer_id) == self.broker
    }
}

/// A broker's addresses, each with its peer id so that no other broker is accepted there.
pub(crate) fn addresses_of(broker: &Home) -> Vec<Multiaddr> {
    let peer = broker.peer_id.parse::<PeerId>().ok();
    broker.addresses.iter().filter_map(|text| text.parse::<Multiaddr>().ok()?.with_p2p(peer?).ok()).collect()
}

pub(crate) fn no_address(broker: &str) -> ClientError {
    ClientError::Unreachable { address: broker.to_owned(), reason: "no address of this broker is known".into() }
}
