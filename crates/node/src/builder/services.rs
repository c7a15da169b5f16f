//! The steps of a start that create the shared parts, bind the listeners, and spawn the tasks around the event loop.

use super::core_task::{ControlChannel, CoreParts, Run};
use super::identity::Credentials;
use super::plan::Plan;
use crate::channels::event_loop::{CoreHandle, TRAFFIC_CAPACITY};
use crate::channels::swarm::{SWARM_COMMAND_CAPACITY, SwarmCommand};
use crate::clients::ClientContext;
use crate::handles::Handles;
use crate::links::LinkContext;
use crate::links::acceptors::Acceptors;
use crate::links::listen::listen;
use crate::links::swarm::SwarmTask;
use crate::links::transport::Behaviour;
use crate::local::LocalBroker;
use crate::membership::revocations::damage_problem;
use crate::membership::{expiry, roster};
use crate::neighbours::address_book::AddressBook;
use crate::neighbours::rejoin::Rejoin;
use crate::node::StopReason;
use crate::storage::file_writer::FileWriter;
use crate::storage::replication::ReplicatedFiles;
use crate::tasks::Tasks;
use crate::{Node, NodeError, event_loop, fleet_client, neighbours, revocation_client};
use enroute_transport::FailedPeers;
use libp2p::Swarm;
use libp2p::core::transport::ListenerId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// How long a node that shuts down waits for its other tasks, after its links have closed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The shared parts of a node that is starting.
pub(super) struct Services {
    pub(super) handles: Box<Handles>,
    links: Arc<LinkContext>,
    clients: Arc<ClientContext>,
    swarm_commands: mpsc::Receiver<SwarmCommand>,
    failed_peers: FailedPeers,
    is_proxied: bool,
    /// The listeners that close when the shutdown begins.
    listeners: Vec<ListenerId>,
    /// The incarnation with which this run begins.
    incarnation: u64,
}

impl Services {
    /// Creates the shared parts without spawning a task, and returns the rest for the core.
    pub(super) fn new(
        plan: Plan,
        credentials: Credentials,
        run: Run,
        control: ControlChannel,
        files: Option<ReplicatedFiles>,
    ) -> (Services, CoreParts) {
        let Plan { config, settings, core, shares, transport, .. } = plan;
        let Credentials { keypair, invitation, admission, access } = credentials;
        let own = keypair.public().to_peer_id();
        let limits = core.limits.clone();
        let local = LocalBroker::new(config, settings, limits, own, invitation, run.incarnation, run.start_nonce);
        let (traffic, traffic_items) = mpsc::channel(TRAFFIC_CAPACITY);
        let (commands, swarm_commands) = mpsc::channel(SWARM_COMMAND_CAPACITY);
        let core_handle = CoreHandle { control: control.sender, traffic };
        let handles = Box::new(Handles::new(local, shares, access, admission, core_handle, commands, files));
        let services = Services {
            links: handles.for_links(),
            clients: handles.for_clients(core.clients),
            handles,
            swarm_commands,
            failed_peers: transport.failed_peers.clone(),
            is_proxied: transport.handover.is_some(),
            listeners: Vec::new(),
            incarnation: run.incarnation,
        };
        (services, CoreParts { config: core, run, keypair, control: control.inputs, traffic: traffic_items })
    }

    /// Reads the stored revocations of a closed network. Call this before any peer can connect.
    pub(super) fn load_revocations(&self) -> Result<(), NodeError> {
        let Handles { local, admission, revocations, problems, .. } = &*self.handles;
        let Some(dir) = local.config.data_dir.as_ref().filter(|_| admission.network().is_some()) else { return Ok(()) };
        match revocations.load(dir) {
            Err(NodeError::Damaged { path, .. }) if local.settings.unattended => {
                problems.report(damage_problem(&path));
                Ok(())
            }
            loaded => loaded,
        }
    }

    pub(super) async fn listen(&mut self, swarm: &mut Swarm<Behaviour>) -> Result<(), NodeError> {
        let local = &self.handles.local;
        if self.is_proxied {
            for address in &local.config.announce {
                swarm.add_external_address(address.clone());
            }
        }
        self.listeners = listen(swarm, local, self.is_proxied).await?;
        Ok(())
    }

    /// Returns the brokers of earlier runs that this one may dial. Call this before the core starts, which ends the
    /// evidence of a restore.
    pub(super) fn rejoin(
        &self,
        files: Option<&ReplicatedFiles>,
        file_writer: Option<&FileWriter>,
        is_restored: bool,
    ) -> AddressBook {
        let Handles { local, tasks, core, problems, reloaded_peers, .. } = &*self.handles;
        let Some((dir, file_writer)) = local.config.data_dir.as_deref().zip(file_writer) else {
            return AddressBook::default();
        };
        // A leaf dials only its configured parents, and stores no address book of its own.
        if local.is_leaf() && !is_restored {
            return AddressBook::default();
        }
        let mut rejoin = Rejoin::read(dir, files);
        let own = [local.addresses(), local.config.announce.clone()].concat();
        for file in rejoin.start(&local.config.peers, &own, is_restored) {
            file_writer.write_now(dir, file);
        }
        let (members, task) = rejoin.follow(
            neighbours::link_limits(local).is_some(),
            core.clone(),
            problems.clone(),
            reloaded_peers.subscribe(),
            file_writer.clone(),
        );
        tasks.spawn_until_stopped(task);
        members
    }

    /// Spawns the tasks that every node has.
    pub(super) fn spawn_basic(&self, file_writer: Option<FileWriter>) {
        let Handles { local, tasks, core, access, admission, problems, status, .. } = &*self.handles;
        tasks.spawn_until_stopped(event_loop::forward_rule_changes(access.subscribe(), core.clone()));
        tasks.spawn_until_stopped(status.clone().sample_periodically());
        if status.memory.shares.is_some() {
            tasks.spawn_until_stopped(status.memory.clone().watch(core.clone()));
        }
        if admission.network().is_some() {
            tasks.spawn_until_stopped(revocation_client::follow(self.clients.clone(), file_writer));
            tasks.spawn_until_stopped(expiry::watch(local.clone(), admission.clone(), problems.clone(), core.clone()));
            if local.is_leaf() {
                tasks.spawn_until_stopped(self.handles.steering.clone().run());
            }
        }
    }

    /// Spawns the tasks that accept peers, renew their invitations and choose neighbours.
    pub(super) fn spawn_for_peers(&self, acceptors: Acceptors, file_writer: Option<FileWriter>) {
        let Handles { local, tasks, core, swarm, admission, renewals, .. } = &*self.handles;
        acceptors.spawn(&self.links, &self.clients);
        if admission.network().is_some() && !local.config.listen.is_empty() {
            tasks.spawn_until_stopped(roster::follow(core.clone(), admission.clone(), renewals.clone()));
            tasks.spawn_until_stopped(renewals.clone().follow());
        }
        if local.controls_sites() {
            tasks.spawn_until_stopped(fleet_client::follow(self.clients.clone(), renewals.clone()));
        }
        if neighbours::link_limits(local).is_some() {
            let watch = neighbours::watch(core.clone(), swarm.clone(), tasks.dials_ended.clone(), file_writer);
            tasks.spawn_critical("the task that chooses neighbours", watch);
        }
    }

    /// Spawns the task that dials, and the one that supervises all others. This completes the start.
    pub(super) fn spawn_swarm<const MAY_CHOOSE_NEIGHBOURS: bool>(
        self,
        swarm: Swarm<Behaviour>,
        remembered: AddressBook,
    ) -> Node {
        let Services { handles, links, clients, swarm_commands, failed_peers, listeners, incarnation, .. } = self;
        let Handles { local, tasks, remote_addresses, .. } = &*handles;
        let task =
            SwarmTask::<MAY_CHOOSE_NEIGHBOURS>::new(links, remote_addresses.clone(), failed_peers, remembered, swarm);
        let stop = CancellationToken::new();
        let task = tokio::spawn(task.run(listeners, swarm_commands, stop.clone()).in_current_span());
        let (finished_sender, finished) = watch::channel(None);
        tokio::spawn(
            supervise(tasks.clone(), local.settings.shutdown_timeout(), task, stop, finished_sender).in_current_span(),
        );
        tracing::info!(id = %local.broker, name = local.settings.display_name(), peer = %local.peer, incarnation, "broker node started");
        Node { handles, clients, finished, pending: Default::default() }
    }
}

/// Waits for the stop signal, and then for all tasks to end. The swarm task ends last.
async fn supervise(
    tasks: Arc<Tasks>,
    shutdown_timeout: Duration,
    mut swarm_task: tokio::task::JoinHandle<()>,
    swarm_stop: CancellationToken,
    finished: watch::Sender<Option<StopReason>>,
) {
    const SWARM: &str = "the swarm's task";
    let swarm_ended = tokio::select! {
        _ = tasks.stopping_since() => false,
        ended = &mut swarm_task => {
            tasks.on_critical_task_ended(SWARM, ended);
            true
        }
    };
    tracing::info!("broker node stopping");
    tasks.tracker.close();
    tasks.sessions.close();
    // The first link may come up while the broker is leaving.
    let has_left = tasks.halt.run_until_cancelled(tasks.closing.cancelled());
    let _ = tokio::time::timeout(shutdown_timeout / 2, has_left).await;
    // Links limit their own time for draining.
    tasks.open_links.close();
    tasks.open_links.wait().await;
    let drained = async {
        tasks.halt.run_until_cancelled(tasks.sessions.wait()).await;
        tasks.tracker.wait().await;
    };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, drained).await.is_err() {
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
