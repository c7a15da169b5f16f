//! The probes and metrics of one replica of a replicated broker.
//!
//! A follower proxies the gateway's ports to the leader, so their `/healthz` and `/metrics` describe the broker. This
//! server describes the process that it runs in. It needs no token and changes nothing.

use crate::GatewayError;
use crate::http::{Place, json, replica_metrics};
use crate::problem::Problem;
use crate::quotas::Quota;
use crate::server::{accept, connections, listen, serve_http};
use crate::task::{spawn, spawn_until};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use enroute_client_core::ReplicaStatus;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Maximum concurrent connections. Further ones wait in the listen backlog.
const MAX_CONNECTIONS: usize = 256;

type StatusSource = Arc<dyn Fn() -> ReplicaStatus + Send + Sync>;

/// Serves a replica's `/healthz`, `/readyz`, `/status` and `/metrics` until it is dropped.
#[derive(Debug)]
pub struct ReplicaProbes {
    address: SocketAddr,
    _stop: DropGuard,
}

impl ReplicaProbes {
    /// Starts the server on the current tokio runtime. It calls `status` for each request.
    ///
    /// # Errors
    /// [`GatewayError::Listen`].
    pub fn start(address: SocketAddr, status: StatusSource) -> Result<ReplicaProbes, GatewayError> {
        let (address, listener) = listen(address, false)?;
        let router = Router::new()
            .route("/healthz", get(is_alive))
            .route("/readyz", get(is_ready))
            .route("/status", get(describe))
            .route("/metrics", get(metrics))
            .with_state(status);
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let incoming = connections(listener, enroute_client_core::descriptors::Kind::Replica);
        let admit = |quota: &Quota| quota.try_take(MAX_CONNECTIONS);
        let accept = accept(incoming, Quota::default(), admit, move |stream, _, permit| {
            spawn(serve_http(stream, router.clone(), None, stopping.clone(), Some(Place::regular(permit))));
        });
        spawn_until(stop.clone(), accept);
        Ok(ReplicaProbes { address, _stop: stop.drop_guard() })
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// A replica without a majority is alive, because restarting it would not help.
async fn is_alive() -> &'static str {
    "ok\n"
}

/// Followers are ready too. If only the leader were, a rolling update would never proceed.
async fn is_ready(State(status): State<StatusSource>) -> Result<&'static str, Problem> {
    let replica = status();
    if replica.ready {
        return Ok("ok\n");
    }
    let cause = replica.problem.unwrap_or_else(|| format!("its role is {}", replica.role));
    let detail = format!("this replica is not a voter that has caught up with a leader: {cause}");
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "replica_not_ready", detail))
}

async fn describe(State(status): State<StatusSource>) -> Response {
    json(&status())
}

async fn metrics(State(status): State<StatusSource>, headers: HeaderMap) -> Response {
    replica_metrics(&status(), &headers)
}
