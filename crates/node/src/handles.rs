//! Creates the shared parts of a node, and gives each kind of task those that it needs.

use crate::channels::event_loop::CoreHandle;
use crate::channels::swarm::SwarmCommand;
use crate::clients::ClientContext;
use crate::config::memory_limit::Shares;
use crate::event_loop::LoopContext;
use crate::links::LinkContext;
use crate::links::steering::Steering;
use crate::local::LocalBroker;
use crate::membership::renewals::Renewals;
use crate::membership::revocations::Revocations;
use crate::memory::Memory;
use crate::problems::Problems;
use crate::queues::long_filters::LongFilters;
use crate::queues::outbox::{Budget, Reporters};
use crate::security::access::Access;
use crate::security::admission::Admission;
use crate::security::refusals::Refusals;
use crate::security::signatures::RecordVerifier;
use crate::sites::Sites;
use crate::status::StatusReporter;
use crate::status::health::HealthTracker;
use crate::status::remote_addresses::RemoteAddresses;
use crate::status::resources::ResourceMeter;
use crate::storage::StorageContext;
use crate::storage::replication::ReplicatedFiles;
use crate::tasks::Tasks;
use libp2p::Multiaddr;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use tokio::sync::{mpsc, watch};

/// All shared parts. Only the builder and the [`Node`](crate::Node) have this.
pub(crate) struct Handles {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) core: CoreHandle,
    pub(crate) swarm: mpsc::Sender<SwarmCommand>,
    pub(crate) access: Arc<Access>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) revocations: Arc<Revocations>,
    pub(crate) renewals: Arc<Renewals>,
    pub(crate) problems: Arc<Problems>,
    pub(crate) remote_addresses: Arc<RemoteAddresses>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) steering: Arc<Steering>,
    sites: Arc<Sites>,
    /// The last peers that a reload has configured. It is never set to an empty list.
    pub(crate) reloaded_peers: watch::Sender<Vec<Multiaddr>>,
    /// The events that the shutdown could not send.
    pub(crate) lost_at_shutdown: Arc<AtomicU64>,
    refusals: Arc<Refusals>,
    health: Arc<HealthTracker>,
    long_filters: Arc<LongFilters>,
    budget: Arc<Budget>,
    reporters: Arc<Reporters>,
}

impl Handles {
    pub(crate) fn new(
        local: LocalBroker,
        shares: Option<Shares>,
        access: Access,
        admission: Admission,
        core: CoreHandle,
        swarm: mpsc::Sender<SwarmCommand>,
        replicated_files: Option<ReplicatedFiles>,
    ) -> Handles {
        let admission = Arc::new(admission);
        let revocations = Arc::new(Revocations::new(local.peer, admission.clone(), core.clone(), replicated_files));
        let status = Arc::new(StatusReporter {
            local: Arc::new(local),
            core: core.clone(),
            swarm: swarm.clone(),
            access: Arc::new(access),
            refusals: Arc::default(),
            health: Arc::new(HealthTracker::new()),
            problems: Arc::default(),
            remote_addresses: Arc::default(),
            resources: ResourceMeter::new(),
            memory: Arc::new(Memory::new(shares)),
            devices: Mutex::default(),
            replicas: OnceLock::new(),
        });
        let data_dir = status.local.config.data_dir.as_deref();
        let renewals = Renewals::new(data_dir, admission.clone(), status.access.clone(), status.problems.clone());
        Handles {
            local: status.local.clone(),
            access: status.access.clone(),
            refusals: status.refusals.clone(),
            health: status.health.clone(),
            problems: status.problems.clone(),
            remote_addresses: status.remote_addresses.clone(),
            steering: Arc::new(Steering::open(status.local.clone(), swarm.clone(), status.problems.clone())),
            sites: Arc::new(Sites::new()),
            status,
            core,
            swarm,
            admission,
            revocations,
            renewals: Arc::new(renewals),
            tasks: Arc::new(Tasks::new()),
            reloaded_peers: watch::Sender::default(),
            lost_at_shutdown: Arc::default(),
            long_filters: Arc::default(),
            budget: Arc::new(shares.map_or_else(Budget::default, |shares| Budget::fixed(shares.client_queues))),
            reporters: Arc::default(),
        }
    }

    pub(crate) fn for_storage(&self) -> StorageContext {
        StorageContext {
            tasks: self.tasks.clone(),
            core: self.core.clone(),
            problems: self.problems.clone(),
            is_unattended: self.local.settings.unattended,
        }
    }

    pub(crate) fn for_event_loop(&self) -> LoopContext {
        LoopContext {
            local: self.local.clone(),
            refusals: self.refusals.clone(),
            health: self.health.clone(),
            problems: self.problems.clone(),
            long_filters: self.long_filters.clone(),
            budget: self.budget.clone(),
            reporters: self.reporters.clone(),
            memory: self.status.memory.clone(),
            lost_at_shutdown: self.lost_at_shutdown.clone(),
            stopping: self.tasks.stopping.clone(),
            dials_ended: self.tasks.dials_ended.clone(),
            closing: self.tasks.closing.clone(),
        }
    }

    /// Call this once, because the context counts the links.
    pub(crate) fn for_links(&self) -> Arc<LinkContext> {
        Arc::new(LinkContext {
            local: self.local.clone(),
            tasks: self.tasks.clone(),
            core: self.core.clone(),
            swarm: self.swarm.clone(),
            access: self.access.clone(),
            admission: self.admission.clone(),
            refusals: self.refusals.clone(),
            health: self.health.clone(),
            lost_at_shutdown: self.lost_at_shutdown.clone(),
            renewals: self.renewals.clone(),
            status: self.status.clone(),
            sites: self.sites.clone(),
            steering: self.steering.clone(),
            records: RecordVerifier::new(self.local.clone(), self.admission.clone(), self.refusals.clone()),
            core_links: AtomicUsize::new(0),
            uncounted_links: AtomicUsize::new(0),
        })
    }

    /// Call this once, because the context counts the clients.
    pub(crate) fn for_clients(&self, max_clients: usize) -> Arc<ClientContext> {
        Arc::new(ClientContext {
            local: self.local.clone(),
            tasks: self.tasks.clone(),
            core: self.core.clone(),
            access: self.access.clone(),
            admission: self.admission.clone(),
            revocations: self.revocations.clone(),
            refusals: self.refusals.clone(),
            health: self.health.clone(),
            status: self.status.clone(),
            sites: self.sites.clone(),
            long_filters: self.long_filters.clone(),
            budget: self.budget.clone(),
            reporters: self.reporters.clone(),
            account: self.status.memory.account.clone(),
            max_clients,
            clients: AtomicUsize::new(0),
            diagnostics_lock: tokio::sync::Mutex::default(),
        })
    }
}
