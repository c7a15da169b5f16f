//! Liveness, readiness and status endpoints.

use crate::access::Caller;
use crate::app::App;
use crate::http::Parameters;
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
    let (is_starting, is_ready) = app.observer().readiness().await?;
    if is_starting {
        return Err(not_ready("starting", "the broker is starting and has not joined its network yet"));
    }
    if !is_ready {
        return Err(not_ready("incomplete", "subscriptions are not yet synchronized with every reachable broker"));
    }
    Ok("ok\n")
}

/// `GET /status`: the same report as `enroute status --json`.
pub(crate) async fn status(State(app): State<App>, caller: Caller) -> Result<impl IntoResponse, Problem> {
    let json: Arc<str> = app.observer_of(&caller).await?.status_json().await?;
    Ok(([(CONTENT_TYPE, "application/json")], json.to_string()))
}

/// `GET /v1/devices`: one page of the MQTT clients.
pub(crate) async fn devices(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
) -> Result<impl IntoResponse, Problem> {
    parameters.only(&["search", "after"])?;
    let (search, after) = (parameters.all("search").last().unwrap_or_default(), parameters.all("after").last());
    Ok(super::json(&app.observer_of(&caller).await?.client().devices(search, after).await?))
}

fn not_ready(kind: &str, detail: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, kind, detail)
}
