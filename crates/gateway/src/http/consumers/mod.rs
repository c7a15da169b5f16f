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

use super::input::{Count, Object, TraceHeaders, count, duration, read_options};
use super::parameters::Parameters;
use super::{header_text, json, output, publish};
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use crate::task::spawn;
use crate::token::random_bytes;
use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::header::{LOCATION, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_filter::{Event, JsonEvents, JsonReader};
use enroute_types::Retry;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use source::Definition;
use state::{Consumer, Fetch, Nack, Settlement};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use task::Call;
use tokio::sync::{mpsc, oneshot};

const DEFAULT_FETCH_EVENTS: u16 = 100;
const MAX_FETCH_EVENTS: u16 = 1_000;
/// Proxies commonly give up on a response after 30 s.
const MAX_WAIT: Duration = Duration::from_secs(25);

/// The consumers of a gateway, by id.
#[derive(Clone, Default)]
pub(crate) struct Consumers(Arc<Mutex<HashMap<String, Handle>>>);

/// The way to a consumer's task.
#[derive(Clone)]
struct Handle {
    /// The only user who may call it. A JWT must also have the same rights.
    owner: Caller,
    /// The name of its durable subscription.
    durable: Option<String>,
    as_documents: bool,
    calls: mpsc::Sender<Call>,
}

/// The body of a call.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallBody {
    ack: Option<Vec<Count>>,
    nack: Option<Vec<Object<NackBody>>>,
    replies: Option<Vec<Object<Reply>>>,
    after: Option<Count>,
    max: Option<Count>,
    wait: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reply {
    number: Count,
    event: Box<RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NackBody {
    number: Count,
    reason: Option<String>,
    names: Option<Vec<String>>,
    delay: Option<String>,
    dead_letter: Option<bool>,
}

impl NackBody {
    fn read(self) -> Result<Nack, Problem> {
        let delay = duration("delay", self.delay.as_deref(), Duration::ZERO..=Retry::MAX_DELAY)?;
        let retry = match (delay, self.dead_letter == Some(true)) {
            (None, false) => Retry::Backoff,
            (Some(delay), false) => Retry::After(delay),
            (None, true) => Retry::Never,
            (Some(_), true) => return Err(Problem::bad("invalid_argument", "a nack has either delay or dead_letter")),
        };
        Ok(Nack { number: self.number.0, reason: self.reason, names: self.names, retry })
    }
}

/// The first nack of a message settles all its names, so a second one with another retry would be lost in silence.
fn read_nacks(bodies: Vec<Object<NackBody>>) -> Result<Vec<Nack>, Problem> {
    let nacks: Vec<Nack> = bodies.into_iter().map(|Object(body)| body.read()).collect::<Result<_, _>>()?;
    let mut retries = HashMap::new();
    match nacks.iter().find(|nack| *retries.entry(nack.number).or_insert(&nack.retry) != &nack.retry) {
        Some(nack) => {
            let cause = "a message has one retry; list all its failed names in one nack";
            Err(Problem::bad("invalid_argument", cause).with("number", nack.number))
        }
        None => Ok(nacks),
    }
}

impl Handle {
    /// Finds a consumer. That of another user is reported like an unknown one.
    fn of(consumers: &Consumers, caller: &Caller, id: Result<Path<String>, PathRejection>) -> Result<Handle, Problem> {
        let handle = id.ok().and_then(|Path(id)| consumers.0.lock().get(&id).cloned());
        let is_owner = |owner: &Caller| {
            owner.name() == caller.name() && (owner.grant().is_none() || owner.has_same_rights(caller))
        };
        handle.filter(|handle| is_owner(&handle.owner)).ok_or_else(no_consumer)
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

/// The events that the consumers of one durable subscription have received from the broker, as the last number of each.
/// The broker cannot take them back when it purges the backlog, so the gateway does.
pub(super) struct Prefetched(Vec<(Handle, u64)>);

impl Prefetched {
    /// Call this before the purge, so that no later event is included.
    pub(super) async fn of(app: &App, consumers: &Consumers, name: &str) -> Prefetched {
        let is_attached = |handle: &&Handle| handle.durable.as_deref() == Some(name);
        let handles: Vec<Handle> = consumers.0.lock().values().filter(is_attached).cloned().collect();
        let mut prefetched = Vec::new();
        for handle in handles {
            if let Ok(number) = handle.call(app, Call::LastPrefetched).await {
                prefetched.push((handle, number));
            }
        }
        Prefetched(prefetched)
    }

    pub(super) async fn discard(self, app: &App) {
        for (handle, upto) in self.0 {
            // A consumer that has ended has nothing to discard.
            let _ = handle.call(app, |answer| Call::Discard(upto, answer)).await;
        }
    }
}

fn no_consumer() -> Problem {
    let detail = "this user has no such consumer here: it has ended, or it belongs to another broker";
    Problem::new(StatusCode::NOT_FOUND, "no_consumer", detail)
        .hint("create a new consumer, call it at least once per ack_wait, and send all its calls to the same broker")
}

pub(crate) async fn create(
    State(app): State<App>,
    Extension(consumers): Extension<Consumers>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let definition: Definition = read_options(&headers, body).await?;
    let settings = definition.settings()?;
    let (filter, warnings) = definition.filter()?;
    let (client, permit) = app.consumer(&caller, header_text(&headers, USER_AGENT)).await?;
    let (source, subscribed) = definition.subscribe(&client, &caller, filter, &settings).await?;

    let id = format!("{:032x}", u128::from_le_bytes(random_bytes()));
    let (sender, calls) = mpsc::channel(1);
    let owner = caller.clone();
    consumers.0.lock().insert(
        id.clone(),
        Handle { owner, durable: definition.durable, as_documents: settings.view.has_document(), calls: sender },
    );
    let body = serde_json::json!({ "id": id, "missing": output::missing([subscribed]), "warnings": warnings });
    let location = format!("/v1/consumers/{id}");
    spawn(async move {
        task::run(Consumer::new(client, source, caller, settings), calls, permit, app.stopping()).await;
        consumers.0.lock().remove(&id);
    });
    Ok((StatusCode::CREATED, [(LOCATION, location)], json(&body)).into_response())
}

/// Settles events, and then fetches further ones.
pub(crate) async fn call(
    State(app): State<App>,
    Extension(consumers): Extension<Consumers>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let body: CallBody = read_options(&headers, body).await?;
    let Count(after) = body.after.unwrap_or_default();
    let max = count("max", body.max, 0..=MAX_FETCH_EVENTS)?.unwrap_or(DEFAULT_FETCH_EVENTS).into();
    let wait = duration("wait", body.wait.as_deref(), Duration::ZERO..=MAX_WAIT)?.unwrap_or_default();
    let handle = Handle::of(&consumers, &caller, id)?;

    let trace = TraceHeaders::of(&headers);
    let mut replies = Vec::new();
    let mut warnings = Vec::new();
    for Object(Reply { number: Count(number), event }) in body.replies.into_iter().flatten() {
        let in_reply = |problem: Problem| problem.with("number", number);
        let mut event = read_reply(event.get(), handle.as_documents, &mut warnings).map_err(in_reply)?;
        warnings.extend(trace.apply(&mut event));
        publish::authorize(&caller, &event).map_err(in_reply)?;
        replies.push((number, event));
    }
    let nacks = read_nacks(body.nack.unwrap_or_default())?;
    let acks = body.ack.into_iter().flatten().map(|Count(number)| number).collect();
    let settlement = Settlement { acks, nacks, replies, after };
    // The task must stay free for other calls, so the confirmations are awaited here.
    if let Some(settled) = handle.call(&app, |answer| Call::Settle(settlement, answer)).await? {
        settled.await?;
    }

    let mut fetched = handle.call(&app, |answer| Call::Fetch(Fetch { after, max, wait }, answer)).await?;
    fetched.warnings = warnings;
    Ok(json(&fetched))
}

fn read_reply(json: &str, as_document: bool, warnings: &mut Vec<String>) -> Result<Event, Problem> {
    let mut events = JsonEvents::new(JsonReader::default());
    let read = events.read_as(json, as_document, None)?;
    warnings.extend(read.warnings.iter().map(ToString::to_string));
    Ok(read.event)
}

pub(crate) async fn delete(
    State(app): State<App>,
    Extension(consumers): Extension<Consumers>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    parameters: Parameters,
) -> Result<StatusCode, Problem> {
    parameters.only(&[])?;
    Handle::of(&consumers, &caller, id)?.call(&app, Call::Leave).await?;
    Ok(StatusCode::NO_CONTENT)
}
