//! `/v1/fleet`: the roster of the network's brokers. The broker checks the access rule, and the gateway refuses the
//! users that only it knows to be restricted.

use super::json;
use super::parameters::Parameters;
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;

/// `GET /v1/fleet`: all brokers.
pub(super) async fn list(State(app): State<App>, caller: Caller, parameters: Parameters) -> Result<Response, Problem> {
    parameters.only(&[])?;
    if !caller.may_see_others() {
        return Err(restricted("list"));
    }
    Ok(json(&json!({ "brokers": app.administrator(&caller).await?.fleet().await? })))
}

/// `POST /v1/fleet/{broker}/retire`: declares that an absent broker will not return.
pub(super) async fn retire(
    State(app): State<App>,
    broker: Result<Path<String>, PathRejection>,
    caller: Caller,
    parameters: Parameters,
) -> Result<Response, Problem> {
    parameters.only(&["force"])?;
    let Path(broker) = broker.map_err(|error| Problem::bad("name", error.body_text()))?;
    if caller.is_restricted() {
        return Err(restricted("retire"));
    }
    let client = app.administrator(&caller).await?;
    Ok(json(&match parameters.flag("force")? {
        true => client.force_retire_broker(&broker).await?,
        false => client.retire_broker(&broker).await?,
    }))
}

/// `GET /v1/fleet/{broker}/status`: the status of a site that is connected to this hub.
pub(super) async fn status(
    State(app): State<App>,
    site: Result<Path<String>, PathRejection>,
    caller: Caller,
    parameters: Parameters,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let Path(site) = site.map_err(|error| Problem::bad("name", error.body_text()))?;
    if caller.is_restricted() {
        return Err(restricted("ask"));
    }
    let status =
        app.administrator(&caller).await?.site_status(&site).await.map_err(|error| match Problem::from(error) {
            problem if problem.kind() == "home_unreachable" => {
                problem.hint("ask the site's own hub while the site is online")
            }
            problem => problem,
        })?;
    Ok(json(&status))
}

fn restricted(action: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "not_owner", format!("a user with restricted rights may not {action} brokers"))
        .hint("use the token of a user without restrictions")
}
