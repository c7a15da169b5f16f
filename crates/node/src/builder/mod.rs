//! Configures a node, and starts it in steps.
//!
//! | step | file | result |
//! | --- | --- | --- |
//! | configuration | `plan.rs` | the checked settings, and the limits that follow from them |
//! | identity and admission | `identity.rs` | the broker's key, who may connect, and the access rules |
//! | storage | `store.rs` | the opened log, and the incarnation of this run |
//! | event loop | `core_task.rs` | the core with its recovered state |
//! | services | `services.rs` | the shared parts, the listeners and all other tasks |
//!
//! A small node calls fewer functions of these steps, so the linker omits the others from its program.

mod core_task;
mod identity;
mod plan;
mod services;
mod store;

use crate::links::acceptors::Acceptors;
use crate::links::transport;
use crate::neighbours::address_book::AddressBook;
use crate::run_clock::RunClock;
use crate::security::access::{ReloadCheck, RuleSource};
use crate::storage::replication::ReplicatedStorage;
use crate::{AccessRules, DataDir, Node, NodeConfig, NodeError, RelativeDataDir, Settings};
use core_task::{ControlChannel, CoreTask, Run};
use enroute_broker::Config;
use enroute_transport::Handover;
use futures::future::BoxFuture;
use identity::{Credentials, choose_keypair, restore_membership};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, PeerId};
use plan::Plan;
use services::Services;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::Store;

/// Configures and starts a node; see [`Node::builder`].
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    config: NodeConfig,
    settings: Settings,
    /// The `data_dir` of a configuration file, if it depends on the working directory.
    relative_data_dir: Option<RelativeDataDir>,
    core: Option<Config>,
    keypair: Option<Keypair>,
    access: RuleSource,
    reload_check: ReloadCheck,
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
        let (mut config, settings, base) = crate::config::file::read(path.as_ref())?;
        let directory = path.as_ref().parent().unwrap_or(Path::new(""));
        let relative = config.data_dir.as_mut().map(|data_dir| RelativeDataDir::resolve(data_dir, directory, base));
        let relative_data_dir = relative.transpose()?.flatten();
        Ok(NodeBuilder { config, settings, relative_data_dir, ..self })
    }

    /// Sets the broker's display name, of at most 64 characters. The default is the host name.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> NodeBuilder {
        self.settings.name = Some(name.into());
        self
    }

    /// Adds an address to listen on. Beyond loopback, or for WebSocket, the [`Settings`] must say who may connect: see
    /// [`Settings::invitation`] and [`Settings::open_network`].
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
        self.relative_data_dir = None;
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

    /// Makes a client's reload fail with the error of `check`, which is called after the rules have been applied. A
    /// program that reads further settings with its rules can thus report those that it cannot apply.
    #[must_use]
    pub fn check_reload(mut self, check: impl Fn() -> Result<(), String> + Send + Sync + 'static) -> NodeBuilder {
        self.reload_check = ReloadCheck(Some(Arc::new(check)));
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
        self.start_small_node()
    }

    /// Boxed, so that the node's code is compiled once with this crate and not again in each program that starts a
    /// node.
    fn start_boxed(self, replicated: Option<Box<ReplicatedStorage>>) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(self.start_node(replicated))
    }

    async fn start_node(self, replicated: Option<Box<ReplicatedStorage>>) -> Result<Node, NodeError> {
        let mut plan = Plan::new(self.config, self.settings, self.core, replicated.is_some())?;
        plan.warn_of_file_limits();
        if let Some((handover, replicas)) = self.proxied {
            plan.use_proxy(handover, replicas);
        }

        if let Some(relative) = &self.relative_data_dir {
            relative.check_start(plan.config.data_dir.as_deref())?;
        }
        let files = replicated.as_ref().map(|storage| storage.files());
        let data_dir = plan.config.data_dir.as_ref().filter(|_| replicated.is_none()).map(DataDir::open).transpose()?;
        let keypair = choose_keypair(data_dir.as_ref(), self.keypair)?;
        restore_membership(&mut plan, files.as_ref(), &keypair)?;
        let mut credentials = Credentials::new(keypair, self.access, &plan)?;
        credentials.access.reload_check = self.reload_check;

        let mut store = Store::open(data_dir, replicated, &plan)?;

        let mut swarm = transport::build::<true>(&credentials.keypair, &plan.transport)?;
        let acceptors = Acceptors::register(&mut swarm.behaviour_mut().connections);
        let (mut services, core) = Services::new(plan, credentials, store.run(), store.channel(), files.clone());
        services.load_revocations()?;
        services.listen(&mut swarm).await?;

        let clock = store.start_clock();
        let is_restored = store.is_restored();
        let storage = store.start(&services.handles, clock, files.as_ref())?;
        let file_writer = storage.as_ref().map(|storage| storage.file_writer.clone());
        let remembered = services.rejoin(files.as_ref(), file_writer.as_ref(), is_restored);
        let mut core_task = CoreTask::new(core, &services.handles, clock);
        if let Some(storage) = storage {
            core_task.recover(storage)?;
        }
        core_task.spawn(&services.handles.tasks);

        services.spawn_basic(file_writer.clone());
        services.spawn_for_peers(acceptors, file_writer);
        Ok(services.spawn_swarm::<true>(swarm, remembered))
    }

    /// As [`NodeBuilder::start_node`], without the steps for a data directory, for listeners and for a core broker.
    fn start_small_node(self) -> Result<Node, NodeError> {
        let plan = Plan::new(self.config, self.settings, self.core, false)?;
        plan.warn_of_file_limits();

        plan.settings.check_membership(&plan.config)?;
        let keypair = self.keypair.unwrap_or_else(Keypair::generate_ed25519);
        let credentials = Credentials::new(keypair, self.access, &plan)?;

        let mut swarm = transport::build::<false>(&credentials.keypair, &plan.transport)?;
        // A small node announces the same protocols as any other, but drops their inbound streams.
        let _acceptors = Acceptors::register(&mut swarm.behaviour_mut().connections);
        let (services, core) = Services::new(plan, credentials, Run::without_log(), ControlChannel::new(), None);

        CoreTask::new(core, &services.handles, RunClock::start()).spawn(&services.handles.tasks);

        services.spawn_basic(None);
        Ok(services.spawn_swarm::<false>(swarm, AddressBook::default()))
    }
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
