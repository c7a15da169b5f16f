//! The admission and the end of a client, which is [`remote`] or [`in_process`].

mod authorizer;
mod devices;
pub(crate) mod diagnostics;
mod in_process;
mod intake;
mod operations;
mod remote;
mod requests;

pub(crate) use in_process::connect;
pub(crate) use remote::serve;

use crate::channels::event_loop::{CoreHandle, Traffic};
use crate::clock::unix_seconds;
use crate::endpoints::client::ClientEntry;
use crate::invitation::Invitation;
use crate::local::LocalBroker;
use crate::membership::revocations::Revocations;
use crate::queues::batches::MAX_PENDING_BATCHES;
use crate::queues::long_filters::LongFilters;
use crate::queues::outbox::{Budget, Outbox, Reporters};
use crate::security::access::{Access, Principal, Rights};
use crate::security::admission::Admission;
use crate::security::refusals::Refusals;
use crate::sites::Sites;
use crate::status::StatusReporter;
use crate::status::health::HealthTracker;
use crate::tasks::Tasks;
use enroute_client_core::SlowSubscriber;
use enroute_client_core::descriptors::{self, BUDGET};
use enroute_client_core::memory::Account;
use enroute_types::ClientId;
use enroute_wire::{CLIENT_VERSIONS, ClientHello, HelloRefused, RefusalCode, ServerHello};
use intake::{ConnectionEnd, Intake};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Semaphore;

/// The most unanswered requests of one client.
const MAX_REQUESTS: usize = 8_192;

/// The handles and the state that all clients share.
pub(crate) struct ClientContext {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) core: CoreHandle,
    pub(crate) access: Arc<Access>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) revocations: Arc<Revocations>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) sites: Arc<Sites>,
    pub(crate) long_filters: Arc<LongFilters>,
    pub(crate) max_clients: usize,
    /// The number of admitted clients.
    pub(crate) clients: AtomicUsize,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reporters: Arc<Reporters>,
    pub(crate) account: Arc<Account>,
    /// Held while a status or trace request is being answered.
    pub(crate) diagnostics_lock: tokio::sync::Mutex<()>,
}

impl ClientContext {
    /// Admits a client, which then holds a slot. Also returns the time at which its invitation expires.
    fn admit(
        self: &Arc<Self>,
        mut principal: Principal,
        hello: &ClientHello,
    ) -> Result<(Intake, Option<u64>), HelloRefused> {
        let invitation = self.take_slot(&mut principal, hello)?;
        let peer_id = principal.peer_id().to_owned();
        let rights = Rights::new(self.access.subscribe(), principal, invitation.as_ref().and_then(Invitation::filters));
        let config = &self.local.config;
        let limits = rights.permit.limits();
        let policy = match hello.slow_subscriber.unwrap_or(config.slow_subscriber) {
            SlowSubscriber::PushBack if !limits.push_back.unwrap_or(self.local.settings.allow_push_back) => {
                SlowSubscriber::DropOldest
            }
            policy => policy,
        };
        let bytes = limits.bytes.unwrap_or(config.client_queue_bytes);
        let outbox = Outbox::new(policy, config.client_queue_events, bytes);
        let id = self.local.next_client();
        let postpones = hello.slow_subscriber.is_none() && policy == SlowSubscriber::DropOldest;
        let outbox = outbox.with_budget(&self.budget).with_reporters(id, &self.reporters, postpones);
        let entry = Arc::new(ClientEntry::new(id, outbox, peer_id, hello.software.to_string()));
        Ok((Intake::new(Arc::clone(self), entry, rights), invitation.map(|invitation| invitation.until)))
    }

    fn take_slot(&self, principal: &mut Principal, hello: &ClientHello) -> Result<Option<Invitation>, HelloRefused> {
        if self.tasks.stopping.is_cancelled() {
            return Err(shutting_down());
        }
        let mut invitation = None;
        if let Principal::Peer(peer_id, team) = &mut *principal {
            let is_required = self.local.settings.require_client_invitation == Some(true);
            invitation = self
                .admission
                .admit_client(peer_id, hello.invitation.as_ref(), is_required, unix_seconds())
                .map_err(|error| HelloRefused::new(RefusalCode::NotAllowed, error))?;
            *team = invitation.as_ref().and_then(|invitation| invitation.team.clone());
        }
        if !principal.peer_id().is_empty() && !BUDGET.admits(descriptors::Kind::Client) {
            let text = "this broker accepts no more clients, because it has reached its limit of open files";
            return Err(HelloRefused::new(RefusalCode::Busy, text));
        }
        let limit = self.max_clients;
        let place = |clients: usize| (clients < limit).then_some(clients + 1);
        if self.clients.try_update(Ordering::AcqRel, Ordering::Acquire, place).is_err() {
            let text = format!("this broker has reached its limit of {limit} clients");
            return Err(HelloRefused::new(RefusalCode::Busy, text));
        }
        Ok(invitation)
    }

    fn record_refusal(&self, peer_id: String, refused: &HelloRefused) {
        // An overloaded broker refuses many clients, and an old client keeps reconnecting.
        let is_due = match refused.code {
            RefusalCode::Busy => self.refusals.overload_log.is_due(),
            RefusalCode::Version => self.refusals.client_version_log.is_due(),
            _ => true,
        };
        if is_due {
            tracing::warn!(%peer_id, reason = %refused.text, "client refused");
        }
        self.refusals.record(peer_id, refused.text.to_string());
    }

    fn hello(&self) -> ServerHello {
        ServerHello {
            version: CLIENT_VERSIONS.max,
            broker: self.local.broker,
            max_requests: MAX_REQUESTS as u32,
            limits: self.local.limits.clone(),
            software: self.local.software.clone(),
        }
    }

    fn record_end(&self, entry: &ClientEntry, end: &ConnectionEnd) {
        match end {
            ConnectionEnd::Gone(reason) => tracing::info!(reason, "client disconnected"),
            ConnectionEnd::Unreadable(reason) => {
                tracing::warn!(reason, "the client sent an invalid frame");
                self.refusals.record(entry.peer_id.clone(), reason.clone());
            }
        }
    }

    /// Tells the core that a client has ended. The client keeps its slot until the core has handled all of its requests.
    async fn release(&self, client: ClientId, permits: &Semaphore) {
        let _ = self.core.traffic.send(Traffic::ClientEnded(client)).await;
        let _ = permits.acquire_many(MAX_PENDING_BATCHES as u32).await;
        self.release_slot();
    }

    fn release_slot(&self) {
        self.clients.fetch_sub(1, Ordering::AcqRel);
    }
}

fn shutting_down() -> HelloRefused {
    HelloRefused::new(RefusalCode::ShuttingDown, "the broker is shutting down")
}
