//! Liveness, readiness and status endpoints.

use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use std::sync::Arc;

/// `GET /healthz`: the liveness probe, which fails if the gateway has no broker.
pub(crate) async fn is_alive(State(app): State<App>) -> Result<&'static str, Problem> {
    if app.observer().is_connected() {
        return Ok("ok\n");
    }
    Err(not_ready("no_broker", "the gateway has no connection to its broker"))
}

/// `GET /readyz`: the readiness probe, which fails until subscriptions are synchronised with all reachable brokers.
pub(crate) async fn is_ready(State(app): State<App>) -> Result<&'static str, Problem> {
    let broker = app.observer().report().await?.status.broker;
    if broker.starting {
        return Err(not_ready("starting", "the broker is starting and has not joined its network yet"));
    }
    if !broker.complete {
        return Err(not_ready("incomplete", "subscriptions are not yet synchronized with every reachable broker"));
    }
    Ok("ok\n")
}

/// `GET /status`: the same report as `enroute status --json`.
pub(crate) async fn status(State(app): State<App>, caller: Caller) -> Result<impl IntoResponse, Problem> {
    let sessions = app.sessions(&caller).await?;
    let json: Arc<str> = sessions.observer.status_json().await?;
    Ok(([(CONTENT_TYPE, "application/json")], json.to_string()))
}

fn not_ready(kind: &str, detail: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, kind, detail)
}
