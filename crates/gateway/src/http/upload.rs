//! `POST /v1/wait-uploaded` and `POST /v1/sync`, which wait until this leaf can be switched off.

use super::input::duration;
use super::parameters::Parameters;
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use enroute_client_core::ClientError;
use enroute_types::Refusal;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// It is below the timeout of an idle connection.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn wait(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
) -> Result<StatusCode, Problem> {
    let timeout = read_timeout(&caller, &parameters)?;
    let client = app.administrator(&caller).await?;
    unless_stopping(&app, client.wait_uploaded(timeout)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn sync(State(app): State<App>, caller: Caller, parameters: Parameters) -> Result<Response, Problem> {
    let timeout = read_timeout(&caller, &parameters)?;
    let client = app.administrator(&caller).await?;
    Ok(super::json(&unless_stopping(&app, client.sync(timeout)).await?))
}

fn read_timeout(caller: &Caller, parameters: &Parameters) -> Result<Duration, Problem> {
    caller.authorize_publisher()?;
    parameters.only(&["timeout"])?;
    Ok(duration("timeout", parameters.single("timeout")?, Duration::ZERO..=MAX_TIMEOUT)?.unwrap_or(DEFAULT_TIMEOUT))
}

async fn unless_stopping<T>(app: &App, call: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    app.stopping().run_until_cancelled(call).await.unwrap_or(Err(Refusal::ShuttingDown.into()))
}
