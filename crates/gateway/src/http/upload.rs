//! `POST /v1/wait-uploaded`: waits until the hubs have stored the durable events of this leaf.

use super::input::duration;
use super::parameters::Parameters;
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::extract::State;
use axum::http::StatusCode;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// It is below the timeout of an idle connection.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn wait(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
) -> Result<StatusCode, Problem> {
    caller.authorize_publisher()?;
    parameters.only(&["timeout"])?;
    let timeout = duration("timeout", parameters.single("timeout")?, Duration::ZERO..=MAX_TIMEOUT)?;
    let client = app.administrator(&caller).await?;
    let waited = client.wait_uploaded(timeout.unwrap_or(DEFAULT_TIMEOUT));
    let stopped = enroute_client_core::ClientError::from(enroute_types::Refusal::ShuttingDown);
    app.stopping().run_until_cancelled(waited).await.unwrap_or(Err(stopped))?;
    Ok(StatusCode::NO_CONTENT)
}
