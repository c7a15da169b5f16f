//! Clients and their sessions with real brokers.

use crate::consumers::Consuming;
use crate::oracle::Oracle;
use enroute_client::{Builder, Client, ClientError, Keypair, Multiaddr};
use enroute_filter::Filter;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinHandle;

/// The oracle, shared between the tasks of a run.
#[derive(Clone, Default)]
pub(crate) struct SharedOracle(Arc<Mutex<Oracle>>);

impl SharedOracle {
    /// Advances the oracle's logical clock and gives access to the oracle.
    pub(crate) fn with<T>(&self, note: impl FnOnce(&mut Oracle) -> T) -> T {
        let mut oracle = self.0.lock();
        oracle.history.tick();
        note(&mut oracle)
    }

    /// Records a violation.
    pub(crate) fn complain(&self, complaint: String) {
        self.with(|oracle| oracle.history.complain(complaint));
    }
}

/// A scenario's client, across all its connections.
#[derive(Default)]
pub(crate) struct TestClient {
    pub(crate) name: String,
    /// The index of its broker.
    pub(crate) home: usize,
    pub(crate) session: Option<Session>,
    /// The number of sessions that it has opened.
    pub(crate) sessions: u64,
    /// The subscriptions to restore after a reconnect, by name.
    pub(crate) subscriptions: BTreeMap<String, Filter>,
    pub(crate) advertisements: BTreeMap<String, Filter>,
    /// The filter of each durable subscription that it consumes, and whether it shares that.
    pub(crate) durables: BTreeMap<String, (Filter, bool)>,
}

/// One connection of a client.
pub(crate) struct Session {
    pub(crate) client: Client,
    /// The peer id under which the broker lists this connection.
    pub(crate) peer_id: String,
    /// Whether the proxy silently drops this connection's traffic.
    pub(crate) silenced: bool,
    pub(crate) consumers: BTreeMap<String, Consuming>,
    pub(crate) received: Arc<AtomicU64>,
    reading: JoinHandle<()>,
}

impl Session {
    /// Connects a client and spawns a task that reports its deliveries and gaps to the oracle.
    pub(crate) async fn open(
        address: Multiaddr,
        oracle: SharedOracle,
        index: usize,
        session: u64,
    ) -> Result<Session, ClientError> {
        let keypair = Keypair::generate_ed25519();
        let peer_id = keypair.public().to_peer_id().to_string();
        let client = Builder::new(address).keypair(keypair).connect().await?;
        let received = Arc::new(AtomicU64::new(0));
        let reading = tokio::spawn({
            let (client, received) = (client.clone(), Arc::clone(&received));
            async move {
                let gaps = async {
                    while let Some(gap) = client.next_gap().await {
                        oracle.with(|oracle| oracle.gaps.entry(index).or_default().push(gap));
                    }
                };
                let deliveries = async {
                    while let Some(delivery) = client.next().await {
                        oracle
                            .with(|oracle| oracle.delivered(index, session, &delivery.event, &delivery.subscriptions));
                        received.fetch_add(1, Ordering::Release);
                    }
                };
                tokio::join!(gaps, deliveries);
            }
        });
        Ok(Session { client, peer_id, silenced: false, consumers: BTreeMap::new(), received, reading })
    }

    /// Whether the connection has ended and all its deliveries are recorded.
    pub(crate) fn is_over(&self) -> bool {
        self.reading.is_finished()
    }

    /// The number of deliveries so far.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Acquire)
    }

    /// Closes the connection and waits until all its deliveries are recorded.
    pub(crate) async fn end(self) {
        self.client.close().await;
        // The task ends with the session.
        let _ = self.reading.await;
        for consumer in self.consumers.into_values() {
            consumer.end().await;
        }
    }
}
