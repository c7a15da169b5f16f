//! `/v1/durable`: the administration of this broker's durable subscriptions.
//!
//! The broker applies its access rules and the owners of names. It does not know the filters of gateway users or the
//! ACL file, so the gateway checks those against each subscription's filter, and confines a restricted user to names
//! of its own.
//!
//! A user with a JWT sees only its own subscriptions. Its rights change with its token, so it may inspect, narrow and
//! delete them whatever their filters are. Each event that it reads is still checked against the current token.

use super::consumers::{Consumers, Prefetched};
use super::filters::{BoundFilter, Params, PartJson};
use super::input::{Count, check_name, check_range, count, duration, parse_duration, read_options};
use super::json;
use super::output::{Content, View, encode};
use super::parameters::Parameters;
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::Extension;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_client_core::{Client, ClientError, DurableHandle, DurableInfo, DurableOptions, StartPosition};
use enroute_filter::{Filter, Timestamp};
use enroute_types::{BrokerId, Command, Home, Refusal, Reply};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

const DEFAULT_PEEK_COUNT: u64 = 10;
const MAX_PEEK_COUNT: u64 = 1_000;
/// Longer than any retention, but small enough for time arithmetic not to overflow.
const MAX_AGE: Duration = Duration::from_secs(100 * 365 * 86_400);
const MAX_BACKOFF: Duration = Duration::from_secs(7 * 86_400);

/// The subscription that a request names, and the caller.
pub(crate) struct Target {
    pub(super) app: App,
    pub(super) caller: Caller,
    pub(super) name: String,
    pub(super) parameters: Parameters,
}

/// The body of `PUT` and `PATCH`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Definition {
    filter: Option<String>,
    params: Option<Params>,
    narrowed_by: Option<Vec<PartJson>>,
    pub(super) from: Option<String>,
    key: Option<String>,
    max_attempts: Option<Count>,
    backoff: Option<String>,
    max_backoff: Option<String>,
    pub(super) force: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Seek {
    to: String,
}

#[derive(Serialize)]
struct Peeked<'a> {
    id: String,
    age_ms: u128,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    matched: &'a [Arc<str>],
    #[serde(flatten)]
    content: Content<'a>,
}

#[derive(Serialize)]
struct PeekedEvents {
    events: Vec<Box<RawValue>>,
}

impl FromRequestParts<App> for Target {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Target, Problem> {
        let name = Path::<String>::from_request_parts(parts, app).await;
        let Path(name) = name.map_err(|error| Problem::bad("name", error.body_text()))?;
        check_name("a durable subscription", &name)?;
        let Ok(caller) = Caller::from_request_parts(parts, app).await;
        caller.authorize_queues()?;
        Ok(Target { app: app.clone(), caller, name, parameters: Parameters::of(&parts.uri)? })
    }
}

impl Target {
    /// Returns the handle for an endpoint that changes the subscription. These have no query parameters.
    async fn handle(&self, may_create: bool) -> Result<DurableHandle, Problem> {
        self.parameters.only(&[])?;
        authorize_change(&self.caller, &self.name)?;
        self.connect(may_create).await
    }

    pub(super) async fn connect(&self, may_create: bool) -> Result<DurableHandle, Problem> {
        // This precedes the lookup, so that the answer does not reveal whether another user's name exists.
        if !self.caller.owns_durable(&self.name) {
            self.caller.authorize_queue_name(&self.name)?;
        }
        open(&self.app.administrator(&self.caller).await?, &self.caller, &self.name, may_create).await
    }
}

/// Checks that the caller may create, consume or change the subscription of this name. The right to read events must
/// not include the right to take them from others, so a restricted user has only the names `USER:NAME`.
pub(super) fn authorize_change(caller: &Caller, name: &str) -> Result<(), Problem> {
    caller.authorize_queue_name(name)?;
    let user = caller.name().unwrap_or_default();
    if !caller.is_restricted() || caller.owns_durable(name) {
        return Ok(());
    }
    let detail = format!("this user's rights are restricted, and the durable subscription '{name}' is not its own");
    Err(Problem::new(StatusCode::FORBIDDEN, "not_owner", detail)
        .hint(format!("use a name such as '{user}:orders', or the token of a user without restrictions")))
}

/// Returns the handle of a subscription that no other broker stores, and that the caller may use.
pub(super) async fn open(
    client: &Client,
    caller: &Caller,
    name: &str,
    may_create: bool,
) -> Result<DurableHandle, Problem> {
    let handle = find_here(client, name, may_create).await?;
    // A user for monitoring can only ask for the description, which has no event.
    if caller.grant().is_none() && !caller.is_monitor() {
        authorize_backlog(caller, &handle).await?;
    }
    Ok(handle)
}

/// Returns the handle of a subscription that no other broker stores. It checks none of the gateway's rights.
pub(super) async fn find_here(client: &Client, name: &str, may_create: bool) -> Result<DurableHandle, Problem> {
    let home = if may_create { client.find_durable(name).await? } else { locate(client, name).await? };
    if let Some(Home { peer_id, addresses }) = home {
        let id = BrokerId::of_peer(&peer_id).to_string();
        let detail = format!("the durable subscription '{name}' is stored at broker {id}");
        return Err(Problem::new(StatusCode::CONFLICT, "other_home", detail)
            .hint("send this request to that broker's gateway, and not through a load balancer")
            .with("home", json!({ "id": id, "peer_id": &*peer_id, "addresses": addresses })));
    }
    Ok(client.durable_handle_here(name).await?)
}

/// Checks that the caller may read every event that the subscription's filter selects.
pub(super) async fn authorize_backlog(caller: &Caller, handle: &DurableHandle) -> Result<(), Problem> {
    if !caller.is_restricted_reader() || show_if_exists(handle).await?.is_none_or(|info| may_read_all(caller, &info)) {
        return Ok(());
    }
    let detail = format!("the durable subscription '{}' stores events that this user may not read", handle.name());
    let hint = match caller.grant() {
        Some(_) => r#"send its filter again with "force": true, which discards those events, or delete it"#,
        None => "use another name",
    };
    Err(Problem::new(StatusCode::FORBIDDEN, "not_owner", detail).hint(hint))
}

/// Looks for another home without reserving the name, which would briefly make other brokers refuse to create it.
async fn locate(client: &Client, name: &str) -> Result<Option<Home>, ClientError> {
    match client.execute(Command::LocateDurable { name: name.into() }).await? {
        Reply::Home(home) => Ok(home),
        response => Err(ClientError::Protocol { reason: format!("unexpected reply: {response:?}") }),
    }
}

pub(super) async fn show_if_exists(handle: &DurableHandle) -> Result<Option<DurableInfo>, ClientError> {
    match handle.show().await {
        Err(ClientError::Refused(Refusal::UnknownName { .. })) => Ok(None),
        shown => shown.map(Some),
    }
}

fn may_read_all(caller: &Caller, info: &DurableInfo) -> bool {
    !caller.is_restricted_reader() || info.filter.parse().is_ok_and(|filter| caller.may_read_all(&filter))
}

impl Definition {
    pub(super) fn filter(&self, caller: &Caller) -> Result<Option<Filter>, Problem> {
        let filter = BoundFilter::of_fields(self.filter.as_deref(), self.params.as_ref(), self.narrowed_by.as_deref())?;
        filter.map(|filter| caller.authorize_exclusive(filter.parse()?)).transpose()
    }

    pub(super) fn options(&self) -> Result<DurableOptions, Problem> {
        let backoff =
            |name, text: &Option<String>| duration(name, text.as_deref(), Duration::from_millis(1)..=MAX_BACKOFF);
        // An empty key removes the current one.
        if let Some(key) = self.key.as_ref().filter(|key| !key.is_empty()) {
            check_name("an ordering key", key)?;
        }
        let mut options = DurableOptions::default();
        options.key = self.key.as_deref().map(Into::into);
        options.max_attempts = count("max_attempts", self.max_attempts, 1..=u8::MAX)?;
        options.backoff = backoff("backoff", &self.backoff)?;
        options.max_backoff = backoff("max_backoff", &self.max_backoff)?;
        Ok(options)
    }
}

/// Parses `start`, `end`, a duration, a date, a time or an event id.
pub(super) fn position(text: &str) -> Result<StartPosition, Problem> {
    // A date would also parse as an event id, so it is tried first.
    let time = text.parse::<Timestamp>().or_else(|_| format!("{text}T00:00:00Z").parse());
    let position = match (text, time) {
        ("start", _) => Some(StartPosition::Start),
        ("end", _) => Some(StartPosition::End),
        (_, Ok(Timestamp(nanoseconds))) => {
            let time = UNIX_EPOCH + Duration::from_nanos(nanoseconds.try_into().unwrap_or(0));
            let future = |_| Problem::bad("position", format!("{text} is in the future")).hint("use \"end\"");
            Some(StartPosition::Ago(time.elapsed().map_err(future)?))
        }
        _ => parse_duration(text)
            .map(|age| StartPosition::Ago(age.min(MAX_AGE)))
            .or_else(|| text.parse().ok().map(StartPosition::Event)),
    };
    position.ok_or_else(|| {
        Problem::bad("position", format!("{text:?} is not a valid position"))
            .hint("write start, end, a duration such as 2h, a time such as 2026-12-24T08:00:00Z, or an event id")
    })
}

pub(crate) async fn list(State(app): State<App>, caller: Caller, parameters: Parameters) -> Result<Response, Problem> {
    caller.authorize_queues()?;
    parameters.only(&["after"])?;
    // The broker lists names in order, so those of one user are adjacent.
    let prefix = caller.grant().and(caller.name()).map(|user| format!("{user}:"));
    let mut after =
        parameters.all("after").last().filter(|after| !after.is_empty()).max(prefix.as_deref()).map(Into::into);
    let sessions = app.sessions(&caller).await?;
    // Access rules let only an admin list, so the gateway finds the names of a user with a JWT.
    let lister = if prefix.is_some() { app.own() } else { &sessions.publisher.client };
    loop {
        let mut page = match lister.execute(Command::ListDurable { after }).await? {
            Reply::DurablePage(page) => page,
            response => return Err(ClientError::Protocol { reason: format!("unexpected reply: {response:?}") }.into()),
        };
        match prefix {
            Some(_) => page.subscriptions = show_own(&app, &caller, &page.subscriptions).await?,
            None => page.subscriptions.retain(|info| caller.is_monitor() || may_read_all(&caller, info)),
        }
        // The broker's `next` may name a subscription that the caller must not see.
        after = page.next.take().filter(|next| next.starts_with(prefix.as_deref().unwrap_or_default()));
        if after.is_some() {
            let Some(last) = page.subscriptions.last() else { continue };
            page.next = Some(last.name.as_str().into());
        }
        return Ok(json(&page));
    }
}

/// Returns the listed subscriptions that the caller owns, and that its access rule lets it inspect.
async fn show_own(app: &App, caller: &Caller, listed: &[DurableInfo]) -> Result<Vec<DurableInfo>, ClientError> {
    let (client, mut own) = (app.administrator(caller).await?, Vec::new());
    for DurableInfo { name, .. } in listed {
        if caller.owns_durable(name) {
            match client.durable_handle_here(name).await?.show().await {
                Err(ClientError::Refused(_)) => {}
                shown => own.push(shown?),
            }
        }
    }
    Ok(own)
}

pub(crate) async fn show(target: Target) -> Result<Response, Problem> {
    target.parameters.only(&[])?;
    Ok(json(&target.connect(false).await?.show().await?))
}

pub(crate) async fn create(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let definition: Definition = read_options(&headers, body).await?;
    if definition.force.is_some() {
        return Err(Problem::bad("options", "PUT never changes a subscription, so it has no force").hint("use PATCH"));
    }
    let (filter, options) = (definition.filter(&target.caller)?.ok_or_else(Problem::no_filter)?, definition.options()?);
    let start = definition.from.as_deref().map(position).transpose()?.unwrap_or_default();
    let handle = target.handle(true).await?;
    // A PUT can be repeated, so `from` does not apply to a subscription that already has a position.
    let (status, start) = match show_if_exists(&handle).await? {
        Some(_) => (StatusCode::OK, StartPosition::End),
        None => (StatusCode::CREATED, start),
    };
    handle.create(filter, start, options).await?;
    Ok((status, json(&handle.show().await?)).into_response())
}

pub(crate) async fn update(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let definition: Definition = read_options(&headers, body).await?;
    if definition.from.is_some() {
        return Err(
            Problem::bad("options", "from applies only to a new subscription").hint("use POST /v1/durable/NAME/seek")
        );
    }
    let (filter, options) = (definition.filter(&target.caller)?, definition.options()?);
    let handle = target.handle(false).await?.force(definition.force.unwrap_or(false));
    handle.update(filter, options).await?;
    Ok(json(&handle.show().await?))
}

pub(crate) async fn delete(target: Target) -> Result<StatusCode, Problem> {
    let Target { caller, name, parameters, .. } = &target;
    parameters.only(&[])?;
    // A user can also delete the queues that it has from a higher `max_queues`.
    let is_numbered = name.rsplit(':').next().is_some_and(|number| number.parse::<u16>().is_ok());
    if !(is_numbered && caller.owns_durable(name)) {
        authorize_change(caller, name)?;
    }
    target.connect(false).await?.delete().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn seek(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let to = position(&read_options::<Seek>(&headers, body).await?.to)?;
    let handle = target.handle(false).await?.force(true);
    authorize_backlog(&target.caller, &handle).await?;
    handle.seek(to).await?;
    Ok(json(&handle.show().await?))
}

pub(crate) async fn peek(target: Target) -> Result<Response, Problem> {
    let Target { caller, parameters, .. } = &target;
    parameters.only(&["count", "document", "attributes"])?;
    let count = check_range("count", parameters.number("count")?.unwrap_or(DEFAULT_PEEK_COUNT), 1..=MAX_PEEK_COUNT)?;
    let view = View::of(parameters)?;
    let waiting = target.connect(false).await?.peek(count as u32).await?;
    // The names of a set's filters are as private as the filters.
    if waiting.iter().any(|it| !it.matched.is_empty()) {
        authorize_change(caller, &target.name)?;
    }
    let events = waiting.iter().filter(|it| caller.may_read(&it.event)).map(|it| {
        let content = Content::new(&it.event, view);
        encode(&Peeked { id: it.id.to_string(), age_ms: it.age.as_millis(), matched: &it.matched, content })
    });
    Ok(json(&PeekedEvents { events: events.collect() }))
}

pub(crate) async fn purge(Extension(consumers): Extension<Consumers>, target: Target) -> Result<Response, Problem> {
    let handle = target.handle(false).await?;
    let prefetched = Prefetched::of(&target.app, &consumers, &target.name).await;
    let purged = handle.purge().await?;
    prefetched.discard(&target.app).await;
    Ok(json(&json!({ "purged": purged })))
}

pub(crate) async fn redeliver(target: Target) -> Result<Response, Problem> {
    let handle = target.handle(false).await?;
    authorize_backlog(&target.caller, &handle).await?;
    let redelivered = handle.redeliver_dead_letters().await?;
    Ok(json(&json!({ "redelivered": redelivered })))
}
