//! Assembles and starts a node.

use crate::channels::event_loop::{CONTROL_CAPACITY, CoreHandle, TRAFFIC_CAPACITY};
use crate::channels::swarm::SWARM_COMMAND_CAPACITY;
use crate::clock::{is_clock_behind, unix_milliseconds};
use crate::config::memory_limit::Shares;
use crate::config::validator::Validator;
use crate::event_loop::{self, EventLoop};
use crate::handles::Handles;
use crate::invitation::SignedInvitation;
use crate::links::acceptors::Acceptors;
use crate::links::listen::listen;
use crate::links::swarm::SwarmTask;
use crate::links::transport;
use crate::local::LocalBroker;
use crate::membership::file::Membership;
use crate::membership::{expiry, roster};
use crate::neighbours::{self, peers};
use crate::node::StopReason;
use crate::open_files::{MAX_COUNTED_FILES, raise_open_file_limit};
use crate::run_clock::RunClock;
use crate::security::access::{Access, RuleSource};
use crate::security::admission::Admission;
use crate::security::macs::{MacKeys, public_key};
use crate::security::signatures::Signer;
use crate::storage::data_dir::{self, DataDir, stored_incarnation};
use crate::storage::file_writer::FileWriter;
use crate::storage::replication::{ReplicatedFiles, ReplicatedStorage};
use crate::storage::{self};
use crate::tasks::Tasks;
use crate::{AccessRules, Node, NodeConfig, NodeError, Settings, revocation_client};
use enroute_broker::{Broker, Config, Identity, RunConfig, Time};
use enroute_transport::Handover;
use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, PeerId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// How long a node that shuts down waits for its other tasks, after its links have closed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Configures and starts a node; see [`Node::builder`].
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    config: NodeConfig,
    settings: Settings,
    core: Option<Config>,
    keypair: Option<Keypair>,
    access: RuleSource,
    /// The source of a replica's connections, and the addresses of all replicas.
    proxied: Option<(Handover, Vec<Multiaddr>)>,
}

impl NodeBuilder {
    /// Replaces the [`NodeConfig`], including the effect of earlier calls such as [`NodeBuilder::listen`].
    #[must_use]
    pub fn config(mut self, config: NodeConfig) -> NodeBuilder {
        self.config = config;
        self
    }

    /// Replaces the [`Settings`], including the effect of earlier calls such as [`NodeBuilder::name`].
    #[must_use]
    pub fn settings(mut self, settings: Settings) -> NodeBuilder {
        self.settings = settings;
        self
    }

    /// Replaces the [`NodeConfig`] and the [`Settings`] with those in a configuration file, such as the `enroute.toml`
    /// that `enroute fleet add` writes for a site. Relative paths follow the rules of `enroute run`.
    ///
    /// A node has no gateway, so this logs a warning for a table `[gateway]`, and ignores it.
    ///
    /// # Errors
    /// [`NodeError::Config`] if the file is unreadable or invalid, or has another setting that only the program has.
    pub fn config_file(self, path: impl AsRef<Path>) -> Result<NodeBuilder, NodeError> {
        let (config, settings) = crate::config::file::read(path.as_ref())?;
        Ok(self.config(config).settings(settings))
    }

    /// Sets the broker's display name, of at most 64 characters. The default is the host name.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> NodeBuilder {
        self.settings.name = Some(name.into());
        self
    }

    /// Adds an address to listen on.
    #[must_use]
    pub fn listen(mut self, address: Multiaddr) -> NodeBuilder {
        self.config.listen.push(address);
        self
    }

    /// Adds a broker to keep a link to.
    #[must_use]
    pub fn peer(mut self, address: Multiaddr) -> NodeBuilder {
        self.config.peers.push(address);
        self
    }

    /// Sets whether a core broker opens further links to brokers of its network. With `false`, it dials only its peers.
    #[must_use]
    pub fn mesh(mut self, mesh: bool) -> NodeBuilder {
        self.config.mesh = mesh;
        self
    }

    /// Sets the [region](Settings::region) of a core broker.
    #[must_use]
    pub fn region(mut self, name: impl Into<String>) -> NodeBuilder {
        self.settings.region = Some(name.into());
        self
    }

    /// Makes this a leaf broker, and adds possible parents in order of preference. It connects to one at a time, and
    /// fails over to the next.
    #[must_use]
    pub fn leaf(mut self, uplinks: impl IntoIterator<Item = Multiaddr>) -> NodeBuilder {
        self.config.leaf.extend(uplinks);
        self
    }

    /// Sets the directory for the broker's key and all other persistent state.
    #[must_use]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> NodeBuilder {
        self.config.data_dir = Some(path.into());
        self
    }

    /// Trusts the certificates in this PEM file for `wss://` addresses, instead of the system's.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> NodeBuilder {
        self.settings.ca_file = Some(path.into());
        self
    }

    /// Sets the broker's key. It is stored in the data directory if that has no key yet.
    #[must_use]
    pub fn keypair(mut self, keypair: Keypair) -> NodeBuilder {
        self.keypair = Some(keypair);
        self
    }

    /// Adds a broker to the allow-list. Once the list has an entry, unlisted brokers are refused.
    #[must_use]
    pub fn allow(mut self, peer: PeerId) -> NodeBuilder {
        self.config.allow.push(peer);
        self
    }

    /// Sets the timeouts and limits of the protocol core, for tests and unusual networks. The leaf role, the offline
    /// buffer and filter merging still come from the [`NodeConfig`].
    #[must_use]
    pub fn core(mut self, core: Config) -> NodeBuilder {
        self.core = Some(core);
        self
    }

    /// Enforces access rules. The node calls `read` at the start and for each [`Node::reload_access`]. The rules do not
    /// apply to clients from [`Node::client`] or to other core brokers.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_node::{AccessRules, Node};
    ///
    /// let rules = "[[access.rule]]\nname = 'readers'\nwho = ['*']\nsubscribe = 'public = TRUE'";
    /// let read = || AccessRules::from_toml(rules).map_err(|error| error.to_string());
    /// let node = Node::builder().access(read).start().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn access(mut self, read: impl Fn() -> Result<AccessRules, String> + Send + Sync + 'static) -> NodeBuilder {
        self.access = RuleSource(Some(Arc::new(read)));
        self
    }

    /// Takes inbound TCP and WebSocket connections from a replica's proxy instead of binding their ports, and announces
    /// the addresses of all `replicas`.
    #[doc(hidden)]
    #[must_use]
    pub fn proxied(mut self, handover: Handover, replicas: Vec<Multiaddr>) -> NodeBuilder {
        self.proxied = Some((handover, replicas));
        self
    }

    /// Starts the node on the current tokio runtime, which may be single-threaded. When this returns, the node is
    /// listening and begins to dial its peers.
    ///
    /// Its tasks log in the caller's tracing span. It raises the process's limit of open files as far as the system
    /// allows, because each connection needs one. It logs a warning for a retention limit or a `max_retained_size` that
    /// a configuration file may not have.
    ///
    /// # Errors
    /// Any [`NodeError`] except `Stopped`. No task is left running after an error.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.start_boxed(None).await
    }

    /// Starts the node on a replicated storage, in place of a data directory. This is not a stable interface.
    ///
    /// # Errors
    /// As [`NodeBuilder::start`].
    #[doc(hidden)]
    pub async fn start_replicated(mut self, storage: ReplicatedStorage) -> Result<Node, NodeError> {
        self.config.data_dir = Some(storage.dir.clone());
        self.start_boxed(Some(Box::new(storage))).await
    }

    /// Starts a leaf broker without a listener or a data directory. A program that never calls [`NodeBuilder::start`]
    /// is smaller, because the linker omits the code for listening and storage.
    ///
    /// # Errors
    /// As [`NodeBuilder::start`]. [`NodeError::Config`] without a parent, or with a listener or a data directory.
    pub async fn start_small(self) -> Result<Node, NodeError> {
        if self.config.leaf.is_empty() || !self.config.listen.is_empty() || self.config.data_dir.is_some() {
            let reason = "a small node needs `leaf`, and cannot have `listen` or `data_dir`: call `start` instead";
            return Err(NodeError::Config(reason.into()));
        }
        self.start_small_boxed().await
    }

    /// Boxed, so that the node's code is compiled once with this crate and not again in each program that starts a
    /// node.
    fn start_boxed(self, replicated: Option<Box<ReplicatedStorage>>) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(self.start_node::<true>(replicated))
    }

    fn start_small_boxed(self) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(self.start_node::<false>(None))
    }

    /// `FULL_FEATURED` is a constant, so that the linker omits the code that a small node never calls.
    async fn start_node<const FULL_FEATURED: bool>(
        self,
        replicated: Option<Box<ReplicatedStorage>>,
    ) -> Result<Node, NodeError> {
        let mut replicated = replicated.filter(|_| FULL_FEATURED);
        let replicated_files = replicated.as_ref().map(|storage| storage.files());
        let NodeBuilder { mut config, mut settings, core, keypair, access, proxied } = self;
        let validator = Validator { config: &config, settings: &settings, is_replicated: replicated.is_some() };
        validator.check_start()?;
        if FULL_FEATURED {
            validator.warn_of_file_limits();
        }
        let shares = Shares::of(&config, &settings, replicated.is_some())?;
        let mut core = core.unwrap_or_else(|| {
            let mut core = Config::default();
            if let Some(shares) = &shares {
                shares.lower(&mut core);
            }
            // Each connection to a gateway may become a client, and these must not lock out the others.
            core.clients += raise_open_file_limit().min(MAX_COUNTED_FILES) as usize;
            core
        });
        let mut transport_options = settings.transport_options()?;
        if FULL_FEATURED && let Some((handover, mut replicas)) = proxied {
            transport_options.handover = Some(handover);
            replicas.retain(|address| !config.announce.contains(address));
            config.announce.append(&mut replicas);
        }
        core.leaf = !config.leaf.is_empty();
        core.merging = config.merging();
        (core.kept_events, core.kept_bytes) = (config.kept_events, config.kept_bytes);
        let is_local = FULL_FEATURED && replicated.is_none();
        let data_dir = if is_local { config.data_dir.as_ref().map(DataDir::open).transpose()? } else { None };
        let keypair = choose_keypair(data_dir.as_ref(), keypair)?;
        let own = keypair.public().to_peer_id();
        restore_membership::<FULL_FEATURED>(replicated_files.as_ref(), &mut config, &mut settings, own)?;
        config.keep_alive_ms = settings.link_profile.keep_alive_ms(&config);
        let access = Access::load(access, &config, &settings)?;
        let storage = if FULL_FEATURED {
            data_dir
                .as_ref()
                .map(|dir| storage::Storage::open(dir, &settings, core.leaf, shares.map(|it| it.limit)))
                .transpose()?
        } else {
            None
        };
        if FULL_FEATURED && let Some(replicated) = &replicated {
            storage::require_known_entries(replicated.unknown_entry(), &replicated.dir)?;
        }
        let (incarnation, start_nonce) = match &replicated {
            Some(replicated) => (replicated.incarnation, enroute_broker::replicated_start_nonce(rand::random())),
            None => (
                storage.as_ref().map_or_else(unix_milliseconds, storage::Storage::incarnation),
                enroute_broker::extended_start_nonce(rand::random()),
            ),
        };
        let mut run = RunConfig::default();
        run.random = rand::random();
        run.is_clock_behind = is_clock_behind(incarnation);
        run.is_downtime_unknown = storage.as_ref().is_some_and(storage::Storage::is_downtime_unknown);
        run.is_restored = storage.as_ref().is_some_and(storage::Storage::has_lost_tail)
            || (FULL_FEATURED && replicated.as_deref().is_some_and(ReplicatedStorage::has_lost_tail));
        let (admission, invitation) = admission_of(&config, &settings, own)?;
        let membership = Membership::of(&config, &settings)?;
        let mut swarm = transport::build::<FULL_FEATURED>(&keypair, &transport_options)?;
        let is_proxied = transport_options.handover.is_some();
        for address in config.announce.iter().filter(|_| FULL_FEATURED && is_proxied) {
            swarm.add_external_address(address.clone());
        }
        let acceptors = Acceptors::register(&mut swarm.behaviour_mut().connections);

        let (mut control, mut control_inputs) = mpsc::channel(CONTROL_CAPACITY);
        if FULL_FEATURED && let Some(replicated) = &mut replicated {
            replicated.swap_channel(&mut control, &mut control_inputs);
        }
        let (traffic, traffic_items) = mpsc::channel(TRAFFIC_CAPACITY);
        let (commands, swarm_commands) = mpsc::channel(SWARM_COMMAND_CAPACITY);
        let local = LocalBroker::new(config, settings, core.limits.clone(), own, invitation, incarnation, start_nonce);
        let core_handle = CoreHandle { control, traffic };
        let handles =
            Box::new(Handles::new(local, shares, access, admission, core_handle, commands, replicated_files.clone()));
        let Handles { local, tasks, .. } = &*handles;
        let (links, clients) = (handles.for_links(), handles.for_clients(core.clients));
        let mut listeners = Vec::new();
        if FULL_FEATURED {
            if let Some(dir) = local.config.data_dir.as_ref().filter(|_| handles.admission.network().is_some()) {
                match handles.revocations.load(dir) {
                    Err(NodeError::Damaged { path, .. }) if local.settings.unattended => {
                        handles.problems.report(crate::membership::revocations::damage_problem(&path));
                    }
                    loaded => loaded?,
                }
            }
            listeners = listen(&mut swarm, local, is_proxied).await?;
        }

        let clock = replicated.as_ref().map_or_else(RunClock::start, |storage| RunClock::of_leader(storage.started));
        let mac_secret = rand::random();
        let broker = Broker::new(identity_of(local, incarnation, &mac_secret), core, Time(0));
        let mut log_thread = None;
        let (mut log, mut file_writer) = (None, None);
        if FULL_FEATURED && let Some(data_dir) = data_dir {
            if let Some(storage) = storage {
                let (requests, recovered, thread) = storage.start(&handles.for_storage(), clock)?;
                log = Some((requests, recovered));
                log_thread = Some(thread);
            }
            file_writer = Some(FileWriter::start(tasks, data_dir, stored_incarnation(incarnation)));
        } else if FULL_FEATURED && let Some(replicated) = replicated {
            let (requests, recovered, files) = replicated.start(&handles.for_storage(), &local.settings);
            log = Some((requests, recovered));
            file_writer = Some(files);
        }
        if FULL_FEATURED && let (Some(dir), Some(file_writer)) = (&local.config.data_dir, &file_writer) {
            membership.store(dir, replicated_files.as_ref(), file_writer);
        }
        let keys = (Signer::new(keypair, local.placement.clone()), MacKeys::new(local.clone(), mac_secret));
        let event_loop = EventLoop::new(handles.for_event_loop(), keys, broker, clock, run, file_writer.clone(), log)?;
        // `map` drops the event loop first, also if the task is cancelled.
        let core_task = event_loop.run(control_inputs, traffic_items).map(move |()| drop(log_thread));
        tasks.spawn_critical("the core's task", core_task.boxed());
        tasks.spawn_until_stopped(event_loop::forward_rule_changes(handles.access.subscribe(), handles.core.clone()));
        tasks.spawn_until_stopped(handles.status.clone().sample_periodically());
        if shares.is_some() {
            tasks.spawn_until_stopped(handles.status.memory.clone().watch(handles.core.clone()));
        }
        if FULL_FEATURED {
            acceptors.spawn(&links, &clients);
        }
        let swarm_stop = CancellationToken::new();
        let swarm_task = SwarmTask::<FULL_FEATURED>::new(
            links,
            handles.remote_addresses.clone(),
            transport_options.failed_peers.clone(),
            replicated_files.as_ref(),
            swarm,
        );
        if handles.admission.network().is_some() {
            tasks.spawn_until_stopped(revocation_client::follow(clients.clone(), file_writer.clone()));
            let watch =
                expiry::watch(local.clone(), handles.admission.clone(), handles.problems.clone(), handles.core.clone());
            tasks.spawn_until_stopped(watch);
            if FULL_FEATURED && !local.config.listen.is_empty() {
                tasks.spawn_until_stopped(roster::follow(
                    handles.core.clone(),
                    handles.admission.clone(),
                    handles.renewals.clone(),
                ));
                tasks.spawn_until_stopped(handles.renewals.clone().follow());
            }
        } else if FULL_FEATURED
            && !handles.access.is_open()
            && let Some(warning) = local.settings.bypass_warning(&local.config)
        {
            tracing::warn!("{warning}");
        }
        if FULL_FEATURED && neighbours::link_limits(local).is_some() {
            let watch =
                neighbours::watch(handles.core.clone(), handles.swarm.clone(), tasks.stopping.clone(), file_writer);
            tasks.spawn_critical("the task that chooses neighbours", watch);
        }
        let swarm_task = tokio::spawn(swarm_task.run(listeners, swarm_commands, swarm_stop.clone()).in_current_span());
        let (finished_sender, finished) = watch::channel(None);
        tokio::spawn(supervise(tasks.clone(), swarm_task, swarm_stop, finished_sender).in_current_span());
        tracing::info!(id = %local.broker, name = local.settings.display_name(), peer = %local.peer, incarnation, "broker node started");
        Ok(Node { handles, clients, finished, pending: Default::default() })
    }
}

/// Completes the settings from the data directory, which a small node does not have.
fn restore_membership<const FULL_FEATURED: bool>(
    replicated: Option<&ReplicatedFiles>,
    config: &mut NodeConfig,
    settings: &mut Settings,
    own: PeerId,
) -> Result<(), NodeError> {
    if !FULL_FEATURED {
        return settings.check_membership(config);
    }
    let restored = settings.restore_membership_from(replicated, config, Some(own))?.join(", ");
    if !restored.is_empty() {
        tracing::info!(
            restored,
            "the broker stays closed, with settings from its data directory; --open-network opens it"
        );
    }
    if settings.network.is_some() && settings.invitation.is_none() && restored.contains("network") {
        tracing::warn!(
            "this broker has no invitation to its network, so only brokers that list it in `allow` accept it"
        );
    }
    Ok(())
}

/// Builds the admission control, and returns it with the invitation that this broker presents.
fn admission_of(
    config: &NodeConfig,
    settings: &Settings,
    own: PeerId,
) -> Result<(Admission, Option<SignedInvitation>), NodeError> {
    let (network, invitation) = settings.membership()?;
    // Not collected, which would add a sort to the code of small nodes.
    let mut allowed = BTreeSet::new();
    allowed.extend(&config.allow);
    if let Some((invitation, _)) = invitation.as_ref().filter(|(invitation, _)| invitation.peer != own) {
        let invited = invitation.peer;
        return Err(NodeError::Config(format!(
            "the invitation is for {invited}, but this broker is {own}: create one with `enroute invite --peer {own}`, \
             or for a site of a fleet with `enroute fleet add NAME --peer {own}`"
        )));
    }
    let admission = Admission::new(network, allowed).trusting(settings.trusted_networks.clone());
    admission.set_configured(config.peers.iter().chain(&config.leaf).filter_map(peers::peer_id_in));
    Ok((admission, invitation.map(SignedInvitation::from)))
}

fn choose_keypair(data_dir: Option<&DataDir>, given: Option<Keypair>) -> Result<Keypair, NodeError> {
    match (data_dir, given) {
        (None, given) => Ok(given.unwrap_or_else(Keypair::generate_ed25519)),
        (Some(data_dir), None) => data_dir.keypair(),
        (Some(data_dir), Some(given)) => match data_dir::read_keypair(data_dir.path())? {
            None => {
                data_dir.store_keypair(&given)?;
                Ok(given)
            }
            Some(stored) if stored.public() == given.public() => Ok(given),
            Some(stored) => Err(NodeError::TwoKeys {
                path: data_dir.path().to_owned(),
                given: given.public().to_peer_id().to_string(),
                stored: stored.public().to_peer_id().to_string(),
            }),
        },
    }
}

fn identity_of(local: &LocalBroker, incarnation: u64, mac_secret: &[u8; 32]) -> Identity {
    Identity {
        id: local.broker,
        peer_id: local.peer.to_string().into(),
        incarnation,
        start_nonce: local.start_nonce,
        addresses: local.announced_addresses(),
        invitation: local.invitation.bytes(),
        letter_key: Some(public_key(mac_secret)),
    }
}

/// Waits for the stop signal, and then for all tasks to end. The swarm task ends last.
async fn supervise(
    tasks: Arc<Tasks>,
    mut swarm_task: tokio::task::JoinHandle<()>,
    swarm_stop: CancellationToken,
    finished: watch::Sender<Option<StopReason>>,
) {
    const SWARM: &str = "the swarm's task";
    let swarm_ended = tokio::select! {
        () = tasks.stopping.cancelled() => false,
        ended = &mut swarm_task => {
            tasks.on_critical_task_ended(SWARM, ended);
            true
        }
    };
    tracing::info!("broker node stopping");
    tasks.tracker.close();
    // Links limit their own time for draining.
    tasks.open_links.close();
    tasks.open_links.wait().await;
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, tasks.tracker.wait()).await.is_err() {
        tracing::warn!("some links or clients could not be drained before the shutdown timeout");
        tasks.halt.cancel();
        tasks.tracker.wait().await;
    }
    swarm_stop.cancel();
    if !swarm_ended {
        tasks.on_critical_task_ended(SWARM, swarm_task.await);
    }
    let reason = StopReason::Shutdown;
    match tasks.failure.get() {
        Some(failure) => tracing::error!(failure, "broker node stopped"),
        None => tracing::info!(%reason, "broker node stopped"),
    }
    // Unlike `send`, this succeeds without a receiver.
    finished.send_replace(Some(reason));
}

#[cfg(test)]
mod tests {
    use crate::{MemoryLimit, Node, NodeError, Settings, cgroup};
    use enroute_testkit::TempDir;
    use futures::FutureExt;
    use std::fs;
    use std::net::TcpListener;

    /// Makes the nodes on this thread find a control group with this `memory.max`.
    fn enter_group(directory: &TempDir, max: &str) {
        for (file, text) in [("proc/self/cgroup", "0::/broker"), ("sys/fs/cgroup/broker/memory.max", max)] {
            let path = directory.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        cgroup::ROOT.set(directory.to_path_buf());
    }

    async fn start(memory_limit: Option<MemoryLimit>) -> Result<Node, NodeError> {
        Node::builder().settings(Settings { memory_limit, ..Settings::default() }).start().await
    }

    #[tokio::test]
    async fn an_automatic_memory_limit_is_that_of_the_control_group() {
        let directory = TempDir::new("cgroup");
        for (max, reason) in [("max", "no control group"), ("1048576", "at least 32 MiB")] {
            enter_group(&directory, max);
            assert!(start(Some(MemoryLimit::Auto)).await.unwrap_err().to_string().contains(reason));
        }
        enter_group(&directory, "10000000000");
        let report = start(Some(MemoryLimit::Auto)).await.unwrap().status_report().await.unwrap();
        let memory = report.resources.unwrap().memory.unwrap();
        assert_eq!([memory.limit_bytes, memory.container_limit_bytes], [Some(10_000_000_000); 2]);
        assert_eq!(memory.stored_limit_bytes, Some(2_000_000_000));
        assert_eq!(serde_json::to_value(memory).unwrap().get("own_bytes"), Some(&serde_json::Value::Null));
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_small_limit_adds_the_own_memory_to_the_status() {
        let report = start(Some(MemoryLimit::Bytes(32 << 20))).await.unwrap().status_report().await.unwrap();
        assert!(report.resources.unwrap().memory.unwrap().own_bytes > Some(0));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_node_without_a_memory_limit_warns_near_that_of_its_control_group() {
        let (directory, node) = (TempDir::new("cgroup"), start(None).await.unwrap());
        for (max, is_near) in [("10000000000", false), ("1048576", true), ("max", false)] {
            enter_group(&directory, max);
            let problems = node.status_report().await.unwrap().health.problems;
            let warning = problems.iter().find(|problem| problem.kind == "memory_low");
            assert_eq!(warning.is_some_and(|it| it.cause.contains("its container's 1 MiB")), is_near, "{problems:?}");
        }
    }

    #[tokio::test]
    async fn a_node_waits_only_for_a_port_that_its_process_has_used() {
        let port = enroute_testkit::reserve_port().unwrap();
        let start = || Box::pin(Node::builder().listen(format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()).start());
        let occupy = || TcpListener::bind(("127.0.0.1", port)).unwrap();

        let other_program = occupy();
        assert!(matches!(start().now_or_never(), Some(Err(NodeError::Listen { .. }))));
        drop(other_program);
        start().await.unwrap().shutdown().await;

        let copy_in_child = occupy();
        tokio::time::pause();
        assert!(matches!(start().await, Err(NodeError::Listen { .. })));
        let mut waiting = start();
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(copy_in_child);
        waiting.await.unwrap();
    }
}
