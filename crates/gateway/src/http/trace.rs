//! `GET /v1/trace`: shows where an event would be routed.

use crate::access::Caller;
use crate::app::App;
use crate::http::json;
use crate::http::parameters::Parameters;
use crate::http::publish::read_event;
use crate::problem::Problem;
use axum::extract::State;
use axum::response::Response;

pub(crate) async fn trace(State(app): State<App>, caller: Caller, parameters: Parameters) -> Result<Response, Problem> {
    parameters.only(&["event", "time", "document"])?;
    let Some(event) = parameters.all("event").last() else {
        return Err(Problem::bad("no_event", "the parameter `event` is missing").hint(r#"add ?event={"dest":"SFO"}"#));
    };
    let event = read_event(&parameters, event)?;
    // A temporary client, so that the trace does not share a session with publications.
    let client = app.client(caller.behalf(), "http trace", 1).await?;
    Ok(json(&client.trace(event).await?))
}
