//! Collects the node's status from its tasks.

pub(crate) mod health;
pub(crate) mod old_brokers;
pub(crate) mod remote_addresses;
pub(crate) mod resources;

use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::channels::swarm::{DialStatus, SwarmCommand};
use crate::local::LocalBroker;
use crate::membership::roster::ExpiryLog;
use crate::memory::Memory;
use crate::problems::Problems;
use crate::security::access::Access;
use crate::security::refusals::Refusals;
use crate::status::health::HealthTracker;
use crate::status::remote_addresses::RemoteAddresses;
use crate::status::resources::ResourceMeter;
use enroute_client_core::{Health, NodeStatus, StatusReport};
use enroute_types::{ClientId, StatusExt};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The number of clients whose status is collected before other work gets a turn.
const CLIENTS_PER_STATUS_PAGE: usize = 256;
/// The interval between samples of the counters. Without samples, an old loss would look new to the first caller.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

/// The sources of the status.
pub(crate) struct StatusReporter {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) core: CoreHandle,
    pub(crate) swarm: mpsc::Sender<SwarmCommand>,
    pub(crate) access: Arc<Access>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) problems: Arc<Problems>,
    pub(crate) remote_addresses: Arc<RemoteAddresses>,
    pub(crate) resources: ResourceMeter,
    pub(crate) memory: Arc<Memory>,
    /// The source of the MQTT clients.
    pub(crate) devices: Mutex<Option<Arc<dyn enroute_client_core::DeviceDirectory>>>,
    /// The source of the replicas.
    pub(crate) replicas: OnceLock<Box<dyn Fn() -> enroute_client_core::ReplicaSetStatus + Send + Sync>>,
}

impl StatusReporter {
    /// The extension of the status; `None` once the node has stopped.
    pub(crate) async fn status_ext(&self) -> Option<StatusExt> {
        let mut status = self.core.query(ControlInput::StatusExt).await?;
        status.problems.extend(self.problems.all());
        status.counters.stored_rows_evicted = self.problems.evicted_rows.lock().iter().map(|source| source()).sum();
        status.problems.extend(enroute_client_core::descriptors::BUDGET.problem());
        status.problems.extend(self.memory.problems(&self.core).await);
        Some(status)
    }

    /// The status with its extension and the health; `None` once the node has stopped.
    pub(crate) async fn status_report(&self) -> Option<StatusReport> {
        let (status, dials) = self.status_and_dials().await?;
        let extension = self.status_ext().await?;
        let dial_warning = dials.warning.map(|warning| warning.describe(&extension));
        let mut report = self.health.report(status, extension, &dials.full_peers);
        report.dial_warning = dial_warning;
        for client in &report.status.clients {
            if let Some(address) = self.remote_addresses.describe(&client.peer_id) {
                report.client_addresses.insert(client.client, address);
            }
        }
        let mut resources = self.resources.measure(self.local.config.data_dir.as_deref()).await;
        resources.memory = self.memory.usage(&self.core).await;
        report.resources = Some(resources);
        report.replicas = self.replicas.get().map(|status| status());
        let devices = self.devices.lock().clone();
        if let Some(devices) = devices {
            report.mqtt = devices.status().await;
        }
        Some(report)
    }

    /// The health alone; `None` once the node has stopped.
    pub(crate) async fn health(&self) -> Option<Health> {
        let (status, dials) = self.status_and_dials().await?;
        Some(self.health.report(status, self.status_ext().await?, &dials.full_peers).health)
    }

    /// The whole status; `None` once the node has stopped.
    pub(crate) async fn status(&self) -> Option<NodeStatus> {
        Some(self.status_and_dials().await?.0)
    }

    /// The status, and what the swarm task reports beyond it.
    async fn status_and_dials(&self) -> Option<(NodeStatus, DialStatus)> {
        let mut status = self.core.query(ControlInput::Status).await?;
        // Clients that connect later are left out, so that the loop ends.
        let mut after = ClientId(0);
        let newest = self.local.newest_client();
        while after < newest {
            let clients = self
                .core
                .query(|answer| ControlInput::Clients { after, limit: CLIENTS_PER_STATUS_PAGE, answer })
                .await?;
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
        let mut dials = answer.await.ok()?;
        status.peers = std::mem::take(&mut dials.peers);
        status.members = std::mem::take(&mut dials.members);
        for queue in &mut status.link_queues {
            queue.reason = dials.reasons.get(&queue.peer_id).copied().unwrap_or_default();
        }
        status.software = self.local.software.to_string();
        status.addresses = self.local.addresses().iter().map(ToString::to_string).collect();
        self.refusals.add_to(&mut status);
        status.access = self.access.status();
        Some((status, dials))
    }

    /// Samples the loss counters until the node stops.
    pub(crate) async fn sample_periodically(self: Arc<Self>) {
        let mut expiry_log = ExpiryLog::default();
        while let Some(status) = self.core.query(ControlInput::Status).await
            && let Some(extension) = self.status_ext().await
        {
            expiry_log.review(&extension.problems);
            self.health.sample(status, extension);
            tokio::time::sleep(SAMPLE_INTERVAL).await; // sleep: the sampling interval
        }
    }
}
