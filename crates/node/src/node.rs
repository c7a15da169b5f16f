//! The handle of a running node.

use crate::channels::event_loop::ControlInput;
use crate::channels::swarm::SwarmCommand;
use crate::clients::{self, ClientContext};
use crate::config::peers::with_costs;
use crate::handles::Handles;
use crate::neighbours::peers::peer_id_in;
use crate::security::access::Principal;
use crate::{NodeBuilder, NodeError};
use enroute_client_core::{Client, ClientError, NodeStatus, Options, PendingPublications, StatusReport};
use enroute_transport::check_address;
use enroute_types::{BrokerId, Problem, RevocationInfo, StatusExt};
use futures::future::{BoxFuture, join_all};
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::watch;

/// How long a shutdown waits for the pending publications of in-process clients.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// A running broker. Dropping it starts a shutdown; [`Node::shutdown`] also waits for the shutdown to finish.
pub struct Node {
    pub(crate) handles: Box<Handles>,
    pub(crate) clients: Arc<ClientContext>,
    pub(crate) finished: watch::Receiver<Option<StopReason>>,
    /// The pending publications of in-process clients.
    pub(crate) pending: Mutex<Vec<PendingPublications>>,
}

/// The reason why a node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// It was shut down, or it has failed: see [`Node::failure`].
    #[error("it was shut down")]
    Shutdown,
    /// Another broker runs with the same key.
    #[error("its identity is in use by another broker: give each its own key")]
    IdentityInUse,
}

impl Node {
    /// Returns a builder with the default configuration.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// The broker's id.
    pub fn id(&self) -> BrokerId {
        self.handles.local.broker
    }

    /// The peer id, of which [`Node::id`] is a hash.
    pub fn peer_id(&self) -> PeerId {
        self.handles.local.peer
    }

    /// The number of this start of the broker. A later start has a higher one.
    #[doc(hidden)]
    pub fn incarnation(&self) -> u64 {
        self.handles.local.incarnation.load(std::sync::atomic::Ordering::Acquire)
    }

    /// The addresses on which the node listens, each ending in `/p2p/PEER_ID`.
    pub fn addresses(&self) -> Vec<Multiaddr> {
        self.handles.local.addresses()
    }

    /// The broker's status.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn status(&self) -> Result<NodeStatus, NodeError> {
        self.handles.status.status().await.ok_or(NodeError::Stopped)
    }

    /// The status that [`NodeStatus`] has no fields for, including the problems that make the node degraded.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn status_ext(&self) -> Result<StatusExt, NodeError> {
        self.handles.status.status_ext().await.ok_or(NodeError::Stopped)
    }

    /// Returns the node's status and health, as `enroute status --json` prints them.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn status_report(&self) -> Result<StatusReport, NodeError> {
        self.handles.status.status_report().await.ok_or(NodeError::Stopped)
    }

    /// Marks the node as degraded until [`Node::clear_problem`] is called with the same kind. Status, metrics and the
    /// dashboard show the problem. It replaces an earlier problem of the same kind.
    ///
    /// `kind` is a stable identifier in snake case, such as `certificate_expiring`. `cause` describes the condition to
    /// an operator, and `remedy` the action that ends it.
    pub fn report_problem(&self, kind: &str, cause: impl Into<String>, remedy: impl Into<String>) {
        self.handles.problems.report(Problem::new(kind, cause, remedy));
    }

    /// Adds a gateway's MQTT clients to the status, and lets admin clients list them.
    pub fn report_devices(&self, directory: Arc<dyn enroute_client_core::DeviceDirectory>) {
        *self.handles.status.devices.lock() = Some(directory);
    }

    /// Adds a gateway's problems to the node's health, in place of those of any earlier gateway.
    pub fn report_gateway_problems(&self, source: Box<dyn Fn() -> Vec<Problem> + Send + Sync>) {
        *self.handles.problems.of_gateway.lock() = Some(source);
    }

    /// Adds a named table's problems to the node's health. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn report_table_problems(&self, source: Box<dyn Fn() -> Vec<Problem> + Send + Sync>) {
        self.handles.problems.of_tables.lock().push(source);
    }

    /// The operators' requests that a stored table accept its losses. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn requests_to_accept_losses(
        &self,
        table: &str,
    ) -> tokio::sync::mpsc::Receiver<tokio::sync::oneshot::Sender<()>> {
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        self.handles.problems.stored_tables.lock().insert(table.to_owned(), sender);
        requests
    }

    /// Adds the rows that a stored table evicts to the node's counters. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn report_table_evictions(&self, source: Box<dyn Fn() -> u64 + Send + Sync>) {
        self.handles.problems.evicted_rows.lock().push(source);
    }

    /// Adds the roles and the lag of this broker's replicas to the status. Only the first call has an effect.
    pub fn report_replicas(&self, status: impl Fn() -> enroute_client_core::ReplicaSetStatus + Send + Sync + 'static) {
        let _ = self.handles.status.replicas.set(Box::new(status));
    }

    /// Sets the memory that the status shows for the owner `replication`. Only `enroute-replicas` uses it.
    #[doc(hidden)]
    pub fn report_replication_memory(&self, bytes: u64) {
        self.handles.status.memory.replication_bytes.store(bytes, std::sync::atomic::Ordering::Relaxed);
    }

    /// Removes the problem of this kind, if there is one.
    pub fn clear_problem(&self, kind: &str) {
        self.handles.problems.clear(kind);
    }

    /// The number of filters, from clients and other brokers, that an event is matched against. `None` if the node has
    /// stopped. This is much cheaper than [`Node::status`].
    pub async fn filter_count(&self) -> Option<u64> {
        self.handles.core.query(ControlInput::FilterCount).await
    }

    /// The account of the node's memory. Only the `enroute` program uses it, and it may change.
    #[doc(hidden)]
    pub fn memory(&self) -> Arc<enroute_client_core::memory::Account> {
        Arc::clone(&self.clients.account)
    }

    /// The broker's counters and gauges by name; see [`NodeStatus::metrics`].
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn metrics(&self) -> Result<BTreeMap<String, u64>, NodeError> {
        Ok(self.status_report().await?.metrics())
    }

    /// Connects an in-process client, to which no access rule applies.
    ///
    /// # Errors
    /// As [`Node::client_with`].
    pub async fn client(&self) -> Result<Client, ClientError> {
        self.client_with(Options::default()).await
    }

    /// As [`Node::client`], with options.
    ///
    /// # Errors
    /// [`ClientError::HelloRefused`] if there are too many clients, [`ClientError::Disconnected`] if the node has
    /// stopped.
    pub async fn client_with(&self, options: Options) -> Result<Client, ClientError> {
        self.connect_boxed(Principal::Own, options).await
    }

    /// Connects an in-process client on behalf of a user, subject to the [access rules](NodeBuilder::access). Rules
    /// match the user as `user:NAME`. `None` is an anonymous user, whom only `*` matches.
    ///
    /// # Errors
    /// As [`Node::client_with`].
    pub async fn client_for(&self, user: Option<&str>, options: Options) -> Result<Client, ClientError> {
        self.connect_boxed(Principal::User(user.map(str::to_owned)), options).await
    }

    /// Reloads the access rules atomically, and returns their number. Subscriptions that are no longer permitted end or
    /// are narrowed, and their clients are notified.
    ///
    /// # Errors
    /// [`NodeError::Config`] if the rules are invalid or none is left. The old rules then stay in effect.
    pub fn reload_access(&self) -> Result<usize, NodeError> {
        self.handles.access.reload().map_err(NodeError::Config)
    }

    /// The revocations that this broker enforces, with the latest one for each peer.
    pub fn revocations(&self) -> Vec<RevocationInfo> {
        self.handles.admission.list_revocations(None, usize::MAX)
    }

    /// Signals each change of [`Node::revocations`]. Only the `enroute` program uses it, and it may change.
    #[doc(hidden)]
    pub fn watch_revocations(&self) -> watch::Receiver<()> {
        self.handles.admission.watch_revocations()
    }

    /// Boxed, so that the code is compiled once with this crate and not again in each program.
    fn connect_boxed(&self, principal: Principal, options: Options) -> BoxFuture<'_, Result<Client, ClientError>> {
        Box::pin(self.connect_in_process(principal, options))
    }

    async fn connect_in_process(&self, principal: Principal, options: Options) -> Result<Client, ClientError> {
        let client = clients::connect(self.clients.clone(), principal, options).await?;
        let mut pending = self.pending.lock();
        // Scanning only a full list keeps the cost of a connection constant.
        if pending.len() == pending.capacity() {
            pending.retain(|pending| !pending.is_over());
            let live = pending.len();
            pending.reserve(live);
        }
        pending.push(client.pending_publications());

        Ok(client)
    }

    /// Adds a peer to keep a link to, or a possible parent if this is a leaf broker. The address may end in `/p2p/ID`.
    /// Returns without waiting for the link.
    ///
    /// # Errors
    /// [`NodeError::Stopped`], [`NodeError::Config`] if the address cannot be dialled.
    pub async fn connect(&self, address: Multiaddr) -> Result<(), NodeError> {
        check_address(&address).map_err(|error| NodeError::Config(error.to_string()))?;
        let command = SwarmCommand::Connect(address);
        self.handles.swarm.send(command).await.map_err(|_| NodeError::Stopped)
    }

    /// Replaces the configured peers of a core broker, and their costs. Only the `enroute` program uses it, and it may
    /// change.
    ///
    /// # Errors
    /// [`NodeError::Config`] if a cost is invalid. The old peers then stay in effect.
    #[doc(hidden)]
    pub fn set_peers(&self, peers: &[Multiaddr], costs: &BTreeMap<String, u32>) -> Result<(), NodeError> {
        let configured = with_costs(peers, costs)?;
        self.handles.admission.set_configured(peers.iter().filter_map(peer_id_in));
        if !peers.is_empty() {
            self.handles.reloaded_peers.send_replace(peers.to_vec());
        }
        let swarm = self.handles.swarm.clone();
        if let Err(TrySendError::Full(command)) = swarm.try_send(SwarmCommand::SetPeers(configured)) {
            self.handles.tasks.spawn_until_stopped(async move { _ = swarm.send(command).await });
        }
        Ok(())
    }

    /// Whether [`Node::set_peers`] has removed the only reason for which a broker was admitted. Only a restart excludes
    /// that broker.
    #[doc(hidden)]
    pub fn has_unlisted_broker(&self) -> bool {
        self.handles.admission.has_unlisted_broker()
    }

    /// Waits until this many other brokers are reachable, so that later subscriptions and events reach them. A leaf
    /// broker counts the brokers on its path to the core, starting with its parent.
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
        self.handles.core.query(|joined| ControlInput::Joined { others, joined }).await.ok_or(NodeError::Stopped)
    }

    /// Shuts down gracefully: handles the pending requests of in-process clients, ends the clients, forwards events until
    /// the other brokers have changed their routes, and drains and closes the links. If reliable or durable events that
    /// the node has accepted since its start are still unsent, it first finishes its first dial and sends them. It spends
    /// up to five seconds on that for durable events, and half of `shutdown_timeout` for reliable ones. Only
    /// [`Client::wait_uploaded`] confirms that durable events have arrived.
    ///
    /// Returns when every task has ended, which takes at most about twenty seconds, or longer while a
    /// link drains a backlog within [`Settings::shutdown_timeout`](crate::Settings::shutdown_timeout).
    pub async fn shutdown(&self) {
        let pending = std::mem::take(&mut *self.pending.lock());
        // A client that keeps publishing is cut off after the timeout.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, join_all(pending.iter().map(PendingPublications::answered))).await;
        self.handles.tasks.stopping.cancel();
        self.stopped().await;
    }

    /// The number of events that a completed shutdown may have lost because it could not send them: the best-effort and
    /// reliable events in the queues of links, and the reliable events that a reachable broker may still lack. Best-effort
    /// events that are on the wire are not counted. Those that arrive while the links close, wait for a route or are in an
    /// offline leaf's buffer are only logged.
    pub fn lost_at_shutdown(&self) -> u64 {
        self.handles.lost_at_shutdown.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Waits until the node has stopped, and returns the reason. [`Node::failure`] describes a failure.
    pub async fn stopped(&self) -> StopReason {
        let mut finished = self.finished.clone();
        let reason = finished.wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        reason.unwrap_or(StopReason::Shutdown)
    }

    /// The internal error that stopped the node, if one did. It is a bug, and the text is meant for a bug report.
    pub fn failure(&self) -> Option<&str> {
        self.handles.tasks.failure.get().map(String::as_str)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id()).field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.handles.tasks.stopping.cancel();
    }
}
