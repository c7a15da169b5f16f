//! Lists the durable subscriptions of one broker or of the whole network.

use crate::client::unexpected;
use crate::{Client, ClientError};
use enroute_types::{BrokerId, Command, DurableInfo, Home, Refusal, Reply};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The most brokers that are asked concurrently.
const MAX_CONNECTIONS: usize = 16;

/// The durable subscriptions of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DurableListing {
    /// The broker's id.
    pub broker: BrokerId,
    /// The broker's name, if it has one and could be reached.
    pub broker_name: Option<String>,
    /// The subscriptions, in name order.
    pub subscriptions: Vec<DurableInfo>,
    /// The reason why `subscriptions` is incomplete, or `None` if it is complete.
    pub error: Option<ClientError>,
}

impl DurableListing {
    fn failed(broker: BrokerId, error: ClientError) -> DurableListing {
        DurableListing { broker, broker_name: None, subscriptions: Vec::new(), error: Some(error) }
    }
}

impl Client {
    /// Lists the durable subscriptions of this client's broker. Check [`DurableListing::error`] before you rely on the
    /// list.
    pub async fn list_durable(&self) -> DurableListing {
        self.list_with_absent_homes().await.0
    }

    /// Also returns the unreachable brokers that are known to have subscriptions.
    async fn list_with_absent_homes(&self) -> (DurableListing, Vec<BrokerId>) {
        let mut subscriptions = Vec::new();
        let listed = self.list_pages(&mut subscriptions).await;
        let absent_homes = listed.clone().unwrap_or_default();
        let error = listed.err().filter(|error| *error != ClientError::Refused(Refusal::NothingStored));
        let broker_name = self.connection().borrow().broker_name.clone();
        (DurableListing { broker: self.broker(), broker_name, subscriptions, error }, absent_homes)
    }

    /// Lists the durable subscriptions of this client's broker and of every core broker that it knows, by connecting to
    /// each. This client's broker comes first. A broker that cannot be asked has a [`DurableListing::error`].
    ///
    /// A leaf broker keeps its subscriptions to itself, and is listed only to its own clients.
    ///
    /// # Errors
    /// As [`Client::status`].
    pub async fn list_durable_in_network(&self) -> Result<Vec<DurableListing>, ClientError> {
        let status = self.status().await?.broker;
        let (mut listings, mut asking) = (Vec::new(), JoinSet::new());
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        // Without the roster, every unreachable broker may have subscriptions.
        let has_absent = status.brokers.iter().any(|other| !other.reachable);
        let mut departed = if has_absent { self.fleet().await.unwrap_or_default() } else { Vec::new() };
        departed.retain(|it| it.state == crate::Presence::Retired || it.durable_subscriptions == Some(0));
        for other in status.brokers.into_iter().filter(|other| other.id != status.id) {
            let broker = BrokerId(u64::from_str_radix(&other.id, 16).map_err(ClientError::protocol)?);
            if departed.iter().any(|it| it.id == other.id) {
                continue;
            }
            if !other.reachable {
                let address = other.addresses.into_iter().next().unwrap_or(other.peer_id);
                listings.push(DurableListing::failed(broker, no_route(address)));
                continue;
            }
            let (client, connections) = (self.clone(), connections.clone());
            asking.spawn(async move {
                let _permit = connections.acquire().await;
                match client.session_with(Home { peer_id: other.peer_id.into(), addresses: other.addresses }).await {
                    Ok(session) => session.list_with_absent_homes().await,
                    Err(error) => (DurableListing::failed(broker, error), Vec::new()),
                }
            });
        }
        let (own, mut absent_homes) = self.list_with_absent_homes().await;
        for (listing, absent) in asking.join_all().await {
            listings.push(listing);
            absent_homes.extend(absent);
        }
        // The status lacks a broker that has been down for a minute, or since before this one started.
        for broker in absent_homes {
            if broker != own.broker && listings.iter().all(|listing| listing.broker != broker) {
                listings.push(DurableListing::failed(broker, no_route("an unknown address".into())));
            }
        }
        listings.sort_by_key(|listing| listing.broker);
        listings.insert(0, own);
        Ok(listings)
    }

    /// Returns the absent homes.
    async fn list_pages(&self, subscriptions: &mut Vec<DurableInfo>) -> Result<Vec<BrokerId>, ClientError> {
        let mut after = None;
        loop {
            let page = match self.execute(Command::ListDurable { after: after.clone() }).await? {
                Reply::DurablePage(page) => page,
                reply => return Err(unexpected(reply)),
            };
            subscriptions.extend(page.subscriptions);
            match page.next {
                None => return Ok(page.absent_homes),
                next if next > after => after = next,
                Some(_) => return Err(ClientError::protocol("the pages of a list do not advance")),
            }
        }
    }
}

fn no_route(address: String) -> ClientError {
    ClientError::Unreachable { address, reason: "the other brokers have no route to it".into() }
}
