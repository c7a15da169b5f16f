//! `/v1/consumers`: pull consumers for durable subscriptions, queue groups and responders.
//!
//! A consumer is one broker session that the gateway holds between requests.
//!
//! 1. It numbers the events that it returns, and keeps each until the client settles it. A fetch returns the unsettled
//!    events after the client's last number, so a lost response loses nothing.
//! 2. A call settles first, and is answered only when the broker has stored the acknowledgements.
//! 3. It ends after `ack_wait` without a call, and with its gateway.
//!
//! | file | purpose |
//! | --- | --- |
//! | `source.rs` | the options of a consumer, and the kind of subscription that they select |
//! | `state.rs` | the numbered events, and settling them |
//! | `task.rs` | the task that owns a consumer: calls, long polling and the end |

mod source;
mod state;
mod task;

use super::input::{Object, TraceHeaders, check_range, duration, read_options};
use super::parameters::Parameters;
use super::{header_text, json, output, publish};
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::header::{LOCATION, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_filter::{Event, JsonEvents, JsonReader};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use source::Definition;
use state::{Consumer, Fetch, Nack, Settlement};
use std::collections::HashMap;
use std::time::Duration;
use task::Call;
use tokio::sync::{mpsc, oneshot};

const DEFAULT_FETCH_EVENTS: usize = 100;
const MAX_FETCH_EVENTS: usize = 1_000;
/// Proxies commonly give up on a response after 30 s.
const MAX_WAIT: Duration = Duration::from_secs(25);

/// The consumers of a gateway, by id.
#[derive(Default)]
pub(crate) struct Consumers(Mutex<HashMap<String, Handle>>);

/// The way to a consumer's task.
#[derive(Clone)]
struct Handle {
    /// The name of the only user who may call it, or `None` for anonymous clients.
    owner: Option<String>,
    as_documents: bool,
    calls: mpsc::Sender<Call>,
}

/// The body of a call.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallBody {
    ack: Option<Vec<u64>>,
    nack: Option<Vec<Object<Nack>>>,
    replies: Option<Vec<Object<Reply>>>,
    after: Option<u64>,
    max: Option<usize>,
    wait: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reply {
    number: u64,
    event: Box<RawValue>,
}

impl Handle {
    /// Finds a consumer. That of another user is reported like an unknown one.
    fn of(app: &App, caller: &Caller, id: Result<Path<String>, PathRejection>) -> Result<Handle, Problem> {
        let handle = id.ok().and_then(|Path(id)| app.consumers().0.lock().get(&id).cloned());
        handle.filter(|handle| handle.owner.as_deref() == caller.name()).ok_or_else(no_consumer)
    }

    /// Passes a call to the consumer's task, and waits for the answer.
    async fn call<T>(&self, app: &App, call: impl FnOnce(task::Answer<T>) -> Call) -> Result<T, Problem> {
        let (sender, answer) = oneshot::channel();
        // If the task has ended, this drops the sender.
        let _ = self.calls.send(call(sender)).await;
        answer
            .await
            .map_err(|_| if app.stopping().is_cancelled() { Problem::shutting_down() } else { no_consumer() })?
    }
}

fn no_consumer() -> Problem {
    let detail = "this user has no such consumer here: it has ended, or it belongs to another broker";
    Problem::new(StatusCode::NOT_FOUND, "no_consumer", detail)
        .hint("create a new consumer, call it at least once per ack_wait, and send all its calls to the same broker")
}

pub(crate) async fn create(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let definition: Definition = read_options(&headers, body).await?;
    let (settings, (filter, warnings)) = (definition.settings()?, definition.filter()?);
    let (client, permit) = app.consumer(&caller, header_text(&headers, USER_AGENT)).await?;
    let (source, subscribed) = definition.subscribe(&client, &caller, filter, &settings).await?;

    let id = format!("{:032x}", rand::random::<u128>());
    let (sender, calls) = mpsc::channel(1);
    let owner = caller.name().map(str::to_owned);
    app.consumers().0.lock().insert(id.clone(), Handle { owner, as_documents: settings.as_documents, calls: sender });
    let body = serde_json::json!({ "id": id, "missing": output::missing([subscribed]), "warnings": warnings });
    let location = format!("/v1/consumers/{id}");
    tokio::spawn(async move {
        task::run(Consumer::new(client, source, caller, settings), calls, permit, app.stopping()).await;
        app.consumers().0.lock().remove(&id);
    });
    Ok((StatusCode::CREATED, [(LOCATION, location)], json(&body)).into_response())
}

/// Settles events, and then fetches further ones.
pub(crate) async fn call(
    State(app): State<App>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let body: CallBody = read_options(&headers, body).await?;
    let after = body.after.unwrap_or(0);
    let max = check_range("max", body.max.unwrap_or(DEFAULT_FETCH_EVENTS), 0..=MAX_FETCH_EVENTS)?;
    let wait = duration("wait", body.wait.as_deref(), Duration::ZERO..=MAX_WAIT)?.unwrap_or_default();
    let handle = Handle::of(&app, &caller, id)?;

    let (trace, mut replies, mut warnings) = (TraceHeaders::of(&headers), Vec::new(), Vec::new());
    for Object(Reply { number, event }) in body.replies.into_iter().flatten() {
        let in_reply = |problem: Problem| problem.with("number", number);
        let mut event = read_reply(event.get(), handle.as_documents, &mut warnings).map_err(in_reply)?;
        warnings.extend(trace.apply(&mut event));
        publish::authorize(&caller, &event).map_err(in_reply)?;
        replies.push((number, event));
    }
    let nacks = body.nack.into_iter().flatten().map(|Object(nack)| nack).collect();
    let settlement = Settlement { acks: body.ack.unwrap_or_default(), nacks, replies, after };
    // The task must stay free for other calls, so the confirmations are awaited here.
    let confirmations = handle.call(&app, |answer| Call::Settle(settlement, answer)).await?;
    join_all(confirmations).await.into_iter().collect::<Result<(), _>>()?;

    let mut fetched = handle.call(&app, |answer| Call::Fetch(Fetch { after, max, wait }, answer)).await?;
    fetched.warnings = warnings;
    Ok(json(&fetched))
}

fn read_reply(json: &str, as_document: bool, warnings: &mut Vec<String>) -> Result<Event, Problem> {
    let mut events = JsonEvents::new(JsonReader::default());
    let read = if as_document { events.read_document(json) } else { events.read(json) }?;
    warnings.extend(read.warnings.iter().map(ToString::to_string));
    Ok(read.event)
}

pub(crate) async fn delete(
    State(app): State<App>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    parameters: Parameters,
) -> Result<StatusCode, Problem> {
    parameters.only(&[])?;
    Handle::of(&app, &caller, id)?.call(&app, Call::Leave).await?;
    Ok(StatusCode::NO_CONTENT)
}
