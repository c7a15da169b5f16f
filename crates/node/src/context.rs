//! The state that all tasks of a node share.

use crate::clients::long_filters::LongFilters;
use crate::clients::remote_addresses::RemoteAddresses;
use crate::clock::unix_seconds;
use crate::event_loop::{ControlInput, Traffic};
use crate::health::{HealthTracker, Problems};
use crate::links::swarm::{DialStatus, SwarmCommand};
use crate::neighbours::LinkLimits;
use crate::resources::ResourceMeter;
use crate::security::access::Access;
use crate::security::admission::Admission;
use crate::security::signatures::VerifiedRecords;
use crate::storage::replication::ReplicatedFiles;
use crate::{NodeConfig, Settings};
use bytes::Bytes;
use enroute_broker::{BrokerId, ClientId, LinkId, Role, StatusExt, WatchId};
use enroute_session::{NodeStatus, RefusedStatus, StatusReport};
use enroute_wire::{BROKER_VERSIONS, Hello, HelloRefused, RefusalCode, ShortText};
use futures::future::BoxFuture;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// Name and version of this software.
const SOFTWARE: &str = concat!("enroute-node ", env!("CARGO_PKG_VERSION"));
/// Separates the software from the broker's name in the text that neighbours and clients receive.
const NAME_SEPARATOR: &str = " on ";

/// The number of refusals that are remembered.
const MAX_REFUSALS: usize = 32;

/// The number of clients whose status is collected before other work gets a turn.
const CLIENTS_PER_STATUS_PAGE: usize = 256;
/// The shortest interval between two log lines of one [`LogThrottle`].
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

/// The shared state of one node.
pub(crate) struct Context {
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    /// The software's name and version, followed by the broker's name.
    pub(crate) software: ShortText,
    pub(crate) broker: BrokerId,
    pub(crate) peer: PeerId,
    pub(crate) keypair: Keypair,
    pub(crate) start_nonce: u64,
    /// A copy of the core's incarnation, which can increase at run time.
    pub(crate) incarnation: AtomicU64,
    /// Whether durable events are waiting for disk space.
    pub(crate) is_disk_full: AtomicBool,
    pub(crate) problems: Problems,
    /// The small files, if they are replicated instead of being in the data directory.
    pub(crate) replicated_files: Option<ReplicatedFiles>,
    /// Held while the list of revocations is changed and stored, so that an older list never replaces a newer one.
    pub(crate) revocations_lock: Mutex<()>,
    /// The source of the MQTT clients in the status.
    pub(crate) devices: Mutex<Option<Arc<dyn enroute_session::DeviceDirectory>>>,
    /// The source of the replicas in the status.
    pub(crate) replicas: OnceLock<Box<dyn Fn() -> enroute_session::ReplicaSetStatus + Send + Sync>>,
    pub(crate) health: HealthTracker,
    resources: ResourceMeter,
    pub(crate) remote_addresses: RemoteAddresses,
    pub(crate) admission: Admission,
    /// The invitation that this broker presents to others.
    pub(crate) invitation: Option<Bytes>,
    /// This run's X25519 secret, from which the MAC keys for control messages are derived.
    pub(crate) mac_secret: [u8; 32],
    pub(crate) verified_records: VerifiedRecords,
    /// The number of rejected routing records and control messages.
    refused_records: AtomicU64,
    pub(crate) access: Access,
    /// The limits on events and filters, which clients receive in the handshake.
    pub(crate) limits: enroute_filter::Limits,
    pub(crate) max_clients: usize,
    /// Throttles warnings about connections and clients refused for lack of capacity.
    pub(crate) overload_log: LogThrottle,
    identity_conflict_log: LogThrottle,
    /// The event loop's channel for inputs that must not wait behind events.
    pub(crate) control: mpsc::Sender<ControlInput>,
    /// The event loop's channel for events, publications and commands. A source's end follows all of its traffic.
    pub(crate) traffic: mpsc::Sender<Traffic>,
    pub(crate) swarm: mpsc::Sender<SwarmCommand>,
    pub(crate) addresses: Mutex<Vec<Multiaddr>>,
    pub(crate) clients: AtomicUsize,
    /// Held while a status or trace request is being answered.
    pub(crate) diagnostics_lock: tokio::sync::Mutex<()>,
    pub(crate) long_filters: LongFilters,
    /// The approximate total size of all clients' queues.
    pub(crate) queued_bytes: Arc<AtomicUsize>,
    /// The number of links to core brokers.
    pub(crate) core_links: AtomicUsize,
    refused: Refusals,
    /// The peers that have refused this broker, with their reasons.
    refused_by: Refusals,
    numbers: AtomicU64,
    /// All tasks except the swarm task.
    pub(crate) tasks: TaskTracker,
    /// The links that are up or draining.
    pub(crate) open_links: TaskTracker,
    /// Starts a graceful shutdown: accept nothing new, say goodbye, and drain the queues.
    pub(crate) stopping: CancellationToken,
    /// The events that the shutdown could not send.
    pub(crate) lost_at_shutdown: AtomicU64,
    /// Ends the tasks that are still draining.
    pub(crate) halt: CancellationToken,
    /// The internal error that stopped the node, if one did.
    pub(crate) failure: OnceLock<String>,
}

/// Limits how often a recurring condition is logged.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Returns whether to log now, and if so starts a new interval.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last.elapsed() >= LOG_THROTTLE_INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

/// The most recent refusals, without duplicates.
#[derive(Default)]
struct Refusals(Mutex<VecDeque<RefusedStatus>>);

impl Refusals {
    /// Records a refusal, and returns whether it is new.
    fn record(&self, refusal: RefusedStatus) -> bool {
        let mut all = self.0.lock();
        let known = all.iter().position(|other| *other == refusal);
        known.map(|place| all.remove(place));
        if all.len() == MAX_REFUSALS {
            all.pop_front();
        }
        all.push_back(refusal);
        known.is_none()
    }

    fn all(&self) -> Vec<RefusedStatus> {
        self.0.lock().iter().cloned().collect()
    }
}

/// The inputs of [`Context::new`].
pub(crate) struct ContextParts {
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) keypair: Keypair,
    pub(crate) access: Access,
    pub(crate) admission: Admission,
    pub(crate) invitation: Option<Bytes>,
    pub(crate) start_nonce: u64,
    pub(crate) incarnation: u64,
    pub(crate) limits: enroute_filter::Limits,
    pub(crate) max_clients: usize,
    pub(crate) control: mpsc::Sender<ControlInput>,
    pub(crate) traffic: mpsc::Sender<Traffic>,
    pub(crate) swarm: mpsc::Sender<SwarmCommand>,
}

impl Context {
    pub(crate) fn new(parts: ContextParts) -> Context {
        let peer = parts.keypair.public().to_peer_id();
        Context {
            software: ShortText::clip(format!("{SOFTWARE}{NAME_SEPARATOR}{}", parts.settings.display_name())),
            settings: parts.settings,
            broker: BrokerId::of_peer(&peer.to_string()),
            peer,
            keypair: parts.keypair,
            start_nonce: parts.start_nonce,
            incarnation: AtomicU64::new(parts.incarnation),
            is_disk_full: AtomicBool::new(false),
            problems: Problems::default(),
            replicated_files: None,
            revocations_lock: Mutex::default(),
            devices: Mutex::default(),
            replicas: OnceLock::new(),
            health: HealthTracker::new(),
            resources: ResourceMeter::new(),
            remote_addresses: RemoteAddresses::default(),
            admission: parts.admission,
            invitation: parts.invitation,
            mac_secret: rand::random(),
            verified_records: VerifiedRecords::default(),
            refused_records: AtomicU64::new(0),
            access: parts.access,
            limits: parts.limits,
            max_clients: parts.max_clients,
            overload_log: LogThrottle::default(),
            identity_conflict_log: LogThrottle::default(),
            control: parts.control,
            traffic: parts.traffic,
            swarm: parts.swarm,
            addresses: Mutex::default(),
            clients: AtomicUsize::new(0),
            diagnostics_lock: tokio::sync::Mutex::default(),
            long_filters: LongFilters::default(),
            queued_bytes: Arc::default(),
            core_links: AtomicUsize::new(0),
            refused: Refusals::default(),
            refused_by: Refusals::default(),
            numbers: AtomicU64::new(0),
            tasks: TaskTracker::new(),
            open_links: TaskTracker::new(),
            stopping: CancellationToken::new(),
            lost_at_shutdown: AtomicU64::new(0),
            halt: CancellationToken::new(),
            failure: OnceLock::new(),
            config: parts.config,
        }
    }

    /// Spawns a task that a shutdown waits for, and cancels after its timeout.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Spawns a background task that is cancelled as soon as the node begins to stop.
    pub(crate) fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        self.spawn(async move { _ = stopping.run_until_cancelled(task).await });
    }

    /// Tasks are boxed because tokio generates kilobytes of code for each type of future.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let halt = self.halt.clone();
        self.tasks.spawn(
            async move {
                tokio::select! {
                    () = task => {}
                    () = halt.cancelled() => {}
                }
            }
            .in_current_span(),
        );
    }

    /// Spawns a task that the node cannot work without. If it ends before the shutdown, the node stops.
    pub(crate) fn spawn_critical(
        self: &Arc<Self>,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let (context, halt) = (Arc::clone(self), self.halt.clone());
        let task = tokio::spawn(task.in_current_span());
        let watch = async move {
            let stop = task.abort_handle();
            tokio::select! {
                ended = task => context.on_critical_task_ended(name, ended),
                () = halt.cancelled() => stop.abort(),
            }
        };
        self.tasks.spawn(watch.in_current_span());
    }

    /// Stops the node, unless the task ended as part of a shutdown.
    pub(crate) fn on_critical_task_ended(&self, name: &str, ended: Result<(), JoinError>) {
        let reason = match ended {
            Ok(()) if self.stopping.is_cancelled() => return,
            // The runtime is shutting down.
            Err(error) if error.is_cancelled() => return,
            Ok(()) => format!("{name} ended unexpectedly, which is a bug"),
            Err(error) => format!("{name} has failed, which is a bug: {error}"),
        };
        tracing::error!("{reason}");
        // The first failure is the cause of any later ones.
        let _ = self.failure.set(reason);
        self.stopping.cancel();
        // Queues cannot be drained without the task.
        self.halt.cancel();
    }

    /// Reports that other brokers know a later incarnation of this one, or have heard another broker use its id. That
    /// may be a second broker with the same key or a forgery, so the node keeps running.
    pub(crate) fn on_identity_in_use(&self) {
        self.health.record_identity_conflict();
        if self.identity_conflict_log.is_due() {
            tracing::error!(
                "this broker's identity is in use elsewhere, so other brokers may reject this one. If its data \
                 directory was copied, restart one of the two brokers with an empty one"
            );
        }
    }

    /// Returns a unique number for a link, a client, a dial or a watch.
    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn next_link(&self) -> LinkId {
        LinkId(self.next_number())
    }

    pub(crate) fn next_client(&self) -> ClientId {
        ClientId(self.next_number())
    }

    pub(crate) fn next_watch(&self) -> WatchId {
        WatchId(self.next_number())
    }

    pub(crate) fn next_dial(&self) -> u64 {
        self.next_number()
    }

    /// This broker's hello for a link.
    pub(crate) fn hello(&self, dialled_by: BrokerId, dial: u64, role: Role, spare: bool) -> Hello {
        Hello {
            versions: BROKER_VERSIONS,
            broker: self.broker,
            incarnation: self.incarnation.load(Ordering::Acquire),
            start_nonce: self.start_nonce,
            dialled_by,
            dial,
            software: self.software.clone(),
            role,
            spare,
            keep_alive_ms: u32::try_from(self.config.keep_alive_ms).unwrap_or(u32::MAX),
            invitation: self.invitation.clone(),
        }
    }

    /// Whether this is a leaf broker.
    pub(crate) fn is_leaf(&self) -> bool {
        !self.config.leaf.is_empty()
    }

    /// The range in which the broker keeps its number of links. `None` if it does not choose neighbours itself.
    pub(crate) fn mesh(&self) -> Option<LinkLimits> {
        let chooses = self.config.mesh && !self.is_leaf();
        chooses.then_some(LinkLimits { min: self.config.min_links, max: self.config.max_links })
    }

    /// Whether the broker has reached `max_links`.
    pub(crate) fn is_full(&self) -> bool {
        self.mesh().is_some_and(|limits| self.core_links.load(Ordering::Relaxed) >= limits.max)
    }

    /// Checks whether a broker with this invitation may take a role, as a neighbour or anywhere else in the network.
    pub(crate) fn admit(&self, peer: &PeerId, invitation: Option<&Bytes>, role: Role) -> Result<(), HelloRefused> {
        let admitted = self.admission.admit(peer, invitation, role, unix_seconds());
        admitted.map_err(|reason| HelloRefused::new(RefusalCode::NotAllowed, reason))
    }

    /// Counts rejected routing records or control messages.
    pub(crate) fn count_refused(&self, records: usize) {
        self.refused_records.fetch_add(records as u64, Ordering::Relaxed);
    }

    /// Records for the status that a peer was refused or disconnected. Returns false for a repetition.
    pub(crate) fn record_refusal(&self, peer_id: String, reason: String) -> bool {
        self.refused.record(RefusedStatus { peer_id, reason })
    }

    /// Records that a peer has refused this broker. Returns false for a repetition.
    pub(crate) fn record_remote_refusal(&self, peer_id: String, reason: String) -> bool {
        self.refused_by.record(RefusedStatus { peer_id, reason })
    }

    /// Addresses at which the node listens, with its peer id.
    pub(crate) fn addresses(&self) -> Vec<Multiaddr> {
        self.addresses.lock().clone()
    }

    /// Appends this node's peer id to an address that has none.
    pub(crate) fn with_own_id(&self, address: Multiaddr) -> Multiaddr {
        address.with_p2p(self.peer).unwrap_or_else(|address| address)
    }

    /// The addresses to announce to other brokers, with the peer id.
    pub(crate) fn announced_addresses(&self) -> Vec<String> {
        let announced = self.config.announce.iter().map(|address| self.with_own_id(address.clone())).collect();
        announceable(announced, self.addresses()).iter().map(ToString::to_string).collect()
    }

    /// Sends a query to the event loop and waits for the reply. Returns `None` once the node has stopped.
    pub(crate) async fn query<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> ControlInput) -> Option<T> {
        let (sender, reply) = oneshot::channel();
        self.control.send(input(sender)).await.ok()?;
        reply.await.ok()
    }

    /// The extension of the status; `None` once the node has stopped.
    pub(crate) async fn status_ext(&self) -> Option<StatusExt> {
        let mut status = self.query(ControlInput::StatusExt).await?;
        status.problems.extend(self.problems.all());
        status.problems.extend(enroute_session::descriptors::BUDGET.problem());
        Some(status)
    }

    /// The status with its extension and the health; `None` once the node has stopped.
    pub(crate) async fn status_report(&self) -> Option<StatusReport> {
        let (status, full_peers) = self.status_and_full_peers().await?;
        let mut report = self.health.report(status, self.status_ext().await?, &full_peers);
        for client in &report.status.clients {
            if let Some(address) = self.remote_addresses.describe(&client.peer_id) {
                report.client_addresses.insert(client.client, address);
            }
        }
        report.resources = Some(self.resources.measure(self.config.data_dir.as_deref()).await);
        report.replicas = self.replicas.get().map(|status| status());
        let devices = self.devices.lock().clone();
        if let Some(devices) = devices {
            report.mqtt = devices.status().await;
        }
        Some(report)
    }

    /// The whole status; `None` once the node has stopped.
    pub(crate) async fn status(&self) -> Option<NodeStatus> {
        Some(self.status_and_full_peers().await?.0)
    }

    async fn status_and_full_peers(&self) -> Option<(NodeStatus, Vec<String>)> {
        let mut status = self.query(ControlInput::Status).await?;
        // Clients that connect later are left out, so that the loop ends.
        let (mut after, newest) = (ClientId(0), ClientId(self.numbers.load(Ordering::Relaxed)));
        while after < newest {
            let clients =
                self.query(|answer| ControlInput::Clients { after, limit: CLIENTS_PER_STATUS_PAGE, answer }).await?;
            let old = clients.iter().take_while(|entry| entry.id <= newest);
            status.clients.extend(old.map(|entry| entry.status()));
            after = clients.get(CLIENTS_PER_STATUS_PAGE - 1).map_or(newest, |last| last.id);
            // This task and the event loop wake each other, which would keep their thread from polling sockets.
            if after < newest {
                tokio::time::sleep(Duration::from_millis(1)).await; // sleep: yields the thread to events
            }
        }
        let (sender, answer) = oneshot::channel();
        self.swarm.send(SwarmCommand::Status(sender)).await.ok()?;
        let DialStatus { peers, full_peers, members, reasons } = answer.await.ok()?;
        (status.peers, status.members) = (peers, members);
        for queue in &mut status.link_queues {
            queue.reason = reasons.get(&queue.peer_id).copied().unwrap_or_default();
        }
        status.software = self.software.to_string();
        status.addresses = self.addresses().iter().map(ToString::to_string).collect();
        status.refused = self.refused.all();
        status.refused_records = self.refused_records.load(Ordering::Relaxed);
        status.access = self.access.status();
        Some((status, full_peers))
    }
}

/// A broker's label for logs and the status: its name and id, or only its id if it sent no name.
pub(crate) fn broker_label(broker: BrokerId, software: &str) -> String {
    match software.split_once(NAME_SEPARATOR) {
        Some((_, name)) if !name.is_empty() => format!("{name} ({broker})"),
        _ => broker.to_string(),
    }
}

/// The configured addresses, followed by the listen addresses that other machines can use. Loopback addresses are
/// announced only if there are no others, for brokers on one machine.
fn announceable(mut announced: Vec<Multiaddr>, listening: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let (on_this_machine, elsewhere): (Vec<_>, Vec<_>) = listening.into_iter().partition(is_loopback);
    let usable = elsewhere.into_iter().filter(|address| !is_link_local(address));
    for address in usable {
        if !announced.contains(&address) {
            announced.push(address);
        }
    }
    if announced.is_empty() { on_this_machine } else { announced }
}

fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        Some(_) | None => false,
    }
}

/// A link-local address can be dialled only together with the name of the dialler's interface.
fn is_link_local(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Ip6(ip)) if ip.is_unicast_link_local())
}

/// A handle to the [`Context`].
pub(crate) type Shared = Arc<Context>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_refusal_is_recorded_once() {
        let refusals = Refusals::default();
        let refusal = |number: usize| RefusedStatus { peer_id: number.to_string(), reason: "a reason".into() };
        assert!(refusals.record(refusal(0)) && refusals.record(refusal(1)) && !refusals.record(refusal(0)));
        assert_eq!(refusals.all(), [refusal(1), refusal(0)]);
        assert!((2..=MAX_REFUSALS).all(|number| refusals.record(refusal(number))));
        assert_eq!((refusals.all().len(), &refusals.all()[0]), (MAX_REFUSALS, &refusal(0)));
    }

    #[test]
    fn a_brokers_label_includes_its_name() {
        let broker_label = |software| broker_label(BrokerId(0xab), software);
        assert_eq!(broker_label("enroute-node 0.1.0 on hub on the hill"), "hub on the hill (00000000000000ab)");
        for unnamed in ["enroute-node 0.1.0", "enroute-node 0.1.0 on ", ""] {
            assert_eq!(broker_label(unnamed), "00000000000000ab");
        }
    }

    #[test]
    fn loopback_is_announced_only_as_a_last_resort() {
        let [loopback, loopback6] = ["/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1"];
        let [network, link_local, name] = ["/ip4/192.0.2.1/tcp/1", "/ip6/fe80::1/tcp/1", "/dns4/example.org/tcp/1"];
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<Multiaddr>>();
        for (announced, listening, expected) in [
            (vec![], vec![loopback, loopback6], vec![loopback, loopback6]),
            (vec![], vec![loopback, network, link_local, loopback6], vec![network]),
            (vec![name], vec![loopback, network], vec![name, network]),
            (vec![name], vec![loopback], vec![name]),
            (vec![], vec![loopback, link_local], vec![loopback]),
            (vec![], vec![], vec![]),
        ] {
            assert_eq!(
                announceable(parse(&announced), parse(&listening)),
                parse(&expected),
                "{announced:?} {listening:?}"
            );
        }
    }
}
