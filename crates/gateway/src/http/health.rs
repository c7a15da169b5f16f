//! Liveness, readiness and status endpoints.

use crate::access::Caller;
use crate::app::App;
use crate::http::parameters::Parameters;
use crate::http::privacy;
use crate::problem::Problem;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use enroute_types::DeviceInfo;

/// `GET /healthz`: the liveness probe, which fails if the gateway has no broker.
pub(crate) async fn is_alive(State(app): State<App>) -> Result<&'static str, Problem> {
    if app.observer().is_connected() {
        return Ok("ok\n");
    }
    Err(not_ready("no_broker", "the gateway has no connection to its broker"))
}

/// `GET /readyz`: the readiness probe, which fails until subscriptions are synchronised with all reachable brokers.
pub(crate) async fn is_ready(State(app): State<App>) -> Result<&'static str, Problem> {
    let status = app.observer().readiness().await?;
    if status.starting {
        return Err(not_ready("starting", "the broker is starting and has not joined its network yet"));
    }
    if status.problems.iter().any(|it| it.kind == "disk_stalled") {
        return Err(not_ready("disk_stalled", "the broker's disk does not complete its writes"));
    }
    if !status.ready {
        return Err(not_ready("incomplete", "subscriptions are not yet synchronized with every reachable broker"));
    }
    Ok("ok\n")
}

/// `GET /status`: the same report as `enroute status --json`.
pub(crate) async fn status(State(app): State<App>, caller: Caller) -> Result<Response, Problem> {
    caller.authorize_monitoring()?;
    let observer = app.observer_of(&caller).await?;
    if caller.may_see_others() {
        return Ok(([(CONTENT_TYPE, "application/json")], observer.status_json().await?.to_string()).into_response());
    }
    let mut report = observer.report().await?;
    privacy::redact_status(&mut report, &caller);
    Ok(super::json(&report))
}

/// `GET /v1/devices`: one page of the MQTT clients.
pub(crate) async fn devices(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
) -> Result<impl IntoResponse, Problem> {
    caller.authorize_monitoring()?;
    parameters.only(&["search", "after"])?;
    let (search, after) = (parameters.all("search").last().unwrap_or_default(), parameters.all("after").last());
    let observer = app.observer_of(&caller).await?;
    let mut page = observer.client().devices(search, after).await?;
    if !caller.may_see_others() {
        let is_own = |device: &DeviceInfo| privacy::owns_device(&caller, device);
        // The position of the next page names the last device, so a page must end with one of the caller's.
        let mut may_end = page.devices.last().is_some_and(is_own);
        page.devices.retain(is_own);
        while !may_end && page.next.is_some() {
            let more = observer.client().devices(search, page.next.as_deref()).await?;
            (may_end, page.next) = (more.devices.last().is_some_and(is_own), more.next);
            page.devices.extend(more.devices.into_iter().filter(is_own));
        }
    }
    Ok(super::json(&page))
}

fn not_ready(kind: &str, detail: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, kind, detail)
}
