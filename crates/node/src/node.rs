//! The handle of a running node.

use crate::access::Whose;
use crate::context::Shared;
use crate::event_loop::ControlInput;
use crate::swarm::SwarmCommand;
use crate::{NodeBuilder, NodeError, clients};
use enroute_broker::{BrokerId, StatusExt};
use enroute_session::{Client, ClientError, HandedOver, NodeStatus, Options};
use enroute_transport::check_address;
use futures::future::{BoxFuture, join_all};
use libp2p::{Multiaddr, PeerId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Bytes of each direction of the pipe between a client in the same process and the broker.
const PIPE: usize = 64 << 10;
/// How long a node that is to shut down waits for what clients in the same process have handed over.
const HANDED_OVER: Duration = Duration::from_secs(5);

/// A running broker. Dropping it begins to shut it down; [`Node::shutdown`] also waits for that.
pub struct Node {
    pub(crate) context: Shared,
    pub(crate) finished: watch::Receiver<Option<StopReason>>,
    /// By clients in this process.
    pub(crate) handed_over: Mutex<Vec<HandedOver>>,
}

/// Why a node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// It was told to, or has failed: see [`Node::failure`].
    #[error("it was shut down")]
    Shutdown,
    /// Another broker runs with the same key.
    #[error("its identity is in use by another broker: give each its own key")]
    IdentityInUse,
}

impl Node {
    /// Starts to describe a node.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// The broker's id.
    pub fn id(&self) -> BrokerId {
        self.context.broker
    }

    /// The peer id, of which [`Node::id`] is a hash.
    pub fn peer_id(&self) -> PeerId {
        self.context.peer
    }

    /// The addresses at which it listens, with the peer id at their ends.
    pub fn addresses(&self) -> Vec<Multiaddr> {
        self.context.addresses()
    }

    /// How the node is.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn status(&self) -> Result<NodeStatus, NodeError> {
        self.context.status().await.ok_or(NodeError::Stopped)
    }

    /// The status that [`NodeStatus`] has no fields for, including the problems that make the node degraded.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn status_ext(&self) -> Result<StatusExt, NodeError> {
        self.context.status_ext().await.ok_or(NodeError::Stopped)
    }

    /// How many filters of clients and of other brokers an event is matched against; `None` if the node has stopped. Takes far less
    /// time than the status.
    pub async fn filter_count(&self) -> Option<u64> {
        let (sender, answer) = oneshot::channel();
        self.context.control.send(ControlInput::FilterCount(sender)).await.ok()?;
        answer.await.ok()
    }

    /// What the broker counts, as plain numbers by name; see [`NodeStatus::metrics`].
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn metrics(&self) -> Result<BTreeMap<String, u64>, NodeError> {
        Ok(self.status_report().await?.metrics())
    }

    /// A client of this broker, in the same process.
    ///
    /// # Errors
    /// As [`Node::client_with`].
    pub async fn client(&self) -> Result<Client, ClientError> {
        self.client_with(Options::default()).await
    }

    /// A client of this broker, in the same process, with options of its own.
    ///
    /// # Errors
    /// [`ClientError::HelloRefused`] if there are too many clients, [`ClientError::Disconnected`] if the node has stopped.
    pub async fn client_with(&self, options: Options) -> Result<Client, ClientError> {
        self.client_of(Whose::Own, options).await
    }

    /// A client in the same process for somebody else, to whom the [access rules](NodeBuilder::access) apply: for the user of that name,
    /// whom rules call `user:NAME`, or for somebody unknown, whom only `*` means.
    ///
    /// # Errors
    /// As [`Node::client_with`].
    pub async fn client_for(&self, user: Option<&str>, options: Options) -> Result<Client, ClientError> {
        self.client_of(Whose::User(user.map(str::to_owned)), options).await
    }

    /// Reads the access rules again. They hold at once and all together: what clients have subscribed to and may not any more ends, and
    /// they are told. Gives how many rules there are.
    ///
    /// # Errors
    /// [`NodeError::Config`] if they are wrong, or gone: then nothing changes.
    pub fn reload_access(&self) -> Result<usize, NodeError> {
        self.context.access.reload().map_err(NodeError::Config)
    }

    /// In a box as a [node's start](NodeBuilder::start).
    fn client_of(&self, whose: Whose, options: Options) -> BoxFuture<'_, Result<Client, ClientError>> {
        Box::pin(self.begin_client(whose, options))
    }

    async fn begin_client(&self, whose: Whose, options: Options) -> Result<Client, ClientError> {
        let context = self.context.clone();
        let connect = move || {
            let (near, far) = tokio::io::duplex(PIPE);
            context.spawn(context.bundled(clients::serve(context.clone(), whose.clone(), far)));
            std::future::ready(Ok(near))
        };
        let client = Client::start(connect, options).await?;
        let mut handed_over = self.handed_over.lock().unwrap_or_else(PoisonError::into_inner);
        handed_over.retain(|handed_over| !handed_over.is_over());
        handed_over.push(client.handed_over());
        drop(handed_over);
        Ok(client)
    }

    /// Keeps a link to whoever is at an address, with or without `/p2p/ID` at its end; to a leaf broker it is one more uplink that it
    /// may hang off. Returns before there is one.
    ///
    /// # Errors
    /// [`NodeError::Stopped`], [`NodeError::Config`] if nobody can be reached at such an address.
    pub async fn connect(&self, address: Multiaddr) -> Result<(), NodeError> {
        check_address(&address).map_err(|error| NodeError::Config(error.to_string()))?;
        let command = SwarmCommand::Connect(address);
        self.context.swarm.send(command).await.map_err(|_| NodeError::Stopped)
    }

    /// Waits until so many other brokers are in reach. What is subscribed to and published then concerns them too. A leaf broker counts
    /// those on its way up, its parent first.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_node::Node;
    ///
    /// // Brokers in one process need no sockets.
    /// let east = Node::builder().listen("/memory/0".parse()?).start().await?;
    /// let west = Node::builder().peer(east.addresses()[0].clone()).start().await?;
    /// west.joined(1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn joined(&self, others: usize) -> Result<(), NodeError> {
        let (joined, has_joined) = oneshot::channel();
        let question = ControlInput::Joined { others, joined };
        self.context.control.send(question).await.map_err(|_| NodeError::Stopped)?;
        has_joined.await.map_err(|_| NodeError::Stopped)
    }

    /// Takes in what clients in this process have handed over, says goodbye to neighbours and clients, lets what is queued go out, and
    /// returns when every task has ended: at the latest after some seconds.
    pub async fn shutdown(&self) {
        let handed_over = std::mem::take(&mut *self.handed_over.lock().unwrap_or_else(PoisonError::into_inner));
        // Whoever goes on publishing is cut off then.
        let _ = tokio::time::timeout(HANDED_OVER, join_all(handed_over.iter().map(HandedOver::answered))).await;
        self.context.stopping.cancel();
        self.stopped().await;
    }

    /// Waits until the node has stopped, by [`Node::shutdown`] or by itself; why. If it was a failure, [`Node::failure`] says which.
    pub async fn stopped(&self) -> StopReason {
        let mut finished = self.finished.clone();
        let reason = finished.wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        reason.unwrap_or(StopReason::Shutdown)
    }

    /// What has ended the node if nobody has told it to stop and it has found no fault with others: a bug, in words for a report.
    pub fn failure(&self) -> Option<&str> {
        self.context.failure.get().map(String::as_str)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id()).field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.context.stopping.cancel();
    }
}
