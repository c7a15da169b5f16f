//! `/v1/live`: streams the rows of a live query, and then their changes.

use super::durable::position;
use super::filters::{BoundFilter, FilterJson, read_body};
use super::header_text;
use super::input::duration;
use super::parameters::Parameters;
use super::stream::{CHUNK_BYTES, KEEPALIVE_INTERVAL, StreamFormat};
use super::subscribe::{requested_filters, union};
use crate::access::{Caller, ended_by_rules};
use crate::app::App;
use crate::problem::Problem;
use crate::quotas::{StreamKind, StreamPermit};
use crate::topics;
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use enroute_client_core::live::{Change, LiveQuery, Query, Source, TableOptions, limiting_setting};
use enroute_client_core::{Client, ClientError};
use enroute_filter::{Filter, Limits};
use enroute_types::attribute::internal_only;
use enroute_types::{Refusal, Right, StartPosition, ask_filter};
use futures::stream::unfold;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

/// The parameters that define a private table.
const TABLE_PARAMETERS: [&str; 8] =
    ["filter", "topic", "key", "key_by", "order", "since", "delete_when", "expire_after"];
const QUERY_PARAMETERS: [&str; 8] = ["table", "where", ":NAME", "select", "every", "silent", "stale_after", "once"];
/// The size of a private table, which each request keeps in the broker's process.
const MAX_TABLE_BYTES: usize = 16 << 20;
/// Longer than any retention, but small enough for time arithmetic not to overflow.
const MAX_DURATION: Duration = Duration::from_secs(100 * 365 * 86_400);
/// The time for which a stream's status waits for a named table, which may refuse the reader or may not run yet.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(1);

const NARROWED: &str =
    "this user may read only part of the table's scope; a row stays unchanged if its next event is outside that part";

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct LiveBody {
    #[serde(default)]
    filters: Vec<FilterJson>,
    #[serde(rename = "where")]
    condition: Option<FilterJson>,
    delete_when: Option<FilterJson>,
}

pub(crate) async fn live(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, Problem> {
    parameters.only(&[&TABLE_PARAMETERS[..], &QUERY_PARAMETERS].concat())?;
    let body: LiveBody = read_body(request).await?;
    let filters = BoundFilter::all(&parameters, "filter", body.filters)?;
    let conditions = BoundFilter::all(&parameters, "where", body.condition)?;
    let deletions = BoundFilter::all(&parameters, "delete_when", body.delete_when)?;
    let (mut rows, is_once) =
        (single_filter(&conditions, "where")?.unwrap_or_else(Filter::always), parameters.flag("once")?);
    let deletion = single_filter(&deletions, "delete_when")?;
    let mut warnings: Vec<String> =
        filters.iter().chain(&conditions).chain(&deletions).flat_map(BoundFilter::warnings).collect();
    let source = match parameters.single("table")? {
        Some(_) if deletion.is_some() => {
            return Err(Problem::bad("invalid_argument", "delete_when cannot be combined with table"));
        }
        Some(name) => named_table(name, &parameters, &filters, &caller, &mut rows)?,
        None => private_table(&parameters, &filters, deletion, &caller, &mut warnings)?,
    };
    let (query, is_named) = (query(&parameters, rows)?, matches!(source, Source::Named(_)));
    let (client, permit) = app.stream(&caller, header_text(&headers, USER_AGENT), StreamKind::LiveQuery).await?;
    if let Source::Named(name) = &source
        && app.advertises()
    {
        // A reader publishes asks, for which the broker would otherwise fetch all filters.
        drop(client.advertise_nowait("asks", internal_only(ask_filter(name))).await?);
    }
    let format = StreamFormat::of(&headers);
    let table = parameters.single("table")?;
    let mut changes = Changes {
        query: client.live(source, query).await.map_err(|error| start_problem(error, table))?,
        client,
        caller,
        format,
        written: Vec::new(),
        stopping: app.stopping(),
        is_once,
        has_answered: false,
        ended: None,
        is_over: false,
        _permit: permit,
    };
    // A browser that reconnects still has the rows of its previous connection.
    changes.notify("reset", true.into());
    for warning in warnings {
        changes.notify("warning", warning.into());
    }
    // An `EventSource` cannot read an error's body, and never reconnects after one. It gets `ended` instead.
    let reads_errors = is_once
        || format == StreamFormat::JsonLines
        || header_text(&headers, ACCEPT).contains("application/problem+json");
    // A script that fetches a snapshot relies on the status.
    if is_once {
        changes.wait_for_answer().await;
    } else if is_named && reads_errors {
        let _ = tokio::time::timeout(ADMISSION_TIMEOUT, changes.wait_for_answer()).await;
    }
    if let Some(reason) = changes.ended.clone().filter(|_| !changes.has_answered) {
        if let Some(setting) = limiting_setting(&reason) {
            return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "too_many_readers", reason)
                .hint(format!("retry later, or raise the table's {setting}")));
        }
        if is_once {
            return Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "no_snapshot", reason)
                .hint("check the table's name, and that it is running and reachable"));
        }
    }
    Ok(format.response(unfold(changes, |mut changes| async move { Some((Ok(changes.next().await?), changes)) })))
}

/// A reader of a named table publishes asks, which the denial of a publication does not explain.
fn start_problem(error: ClientError, table: Option<&str>) -> Problem {
    match (&error, table) {
        (ClientError::Refused(Refusal::NotPermitted(denial)), Some(name)) if denial.right == Right::Publish => {
            let asks = ask_filter(name);
            Problem::from(error).hint(format!("to read this table, the access rule needs {asks} in `publish`"))
        }
        _ => error.into(),
    }
}

fn optional_duration(parameters: &Parameters, name: &str) -> Result<Option<Duration>, Problem> {
    duration(name, parameters.single(name)?, Duration::ZERO..=MAX_DURATION)
}

fn single_filter(filters: &[BoundFilter], name: &str) -> Result<Option<Filter>, Problem> {
    if filters.len() > 1 {
        return Err(Problem::bad("parameter_value", format!("{name} must not be repeated")));
    }
    filters.first().map(BoundFilter::parse).transpose().map_err(|problem| problem.with("parameter", name))
}

fn query(parameters: &Parameters, rows: Filter) -> Result<Query, Problem> {
    let selected = parameters.all("select").flat_map(|names| names.split(',')).map(str::trim);
    let mut query = Query::new(rows).select(selected);
    if let Some(interval) = optional_duration(parameters, "every")? {
        query = query.every(interval);
    }
    if let Some(period) = optional_duration(parameters, "silent")? {
        query = query.silent(period);
    }
    if let Some(timeout) = optional_duration(parameters, "stale_after")? {
        query = query.timeout(timeout);
    }
    Ok(query)
}

/// Narrows `rows` to those that the caller may read.
fn named_table(
    name: &str,
    parameters: &Parameters,
    filters: &[BoundFilter],
    caller: &Caller,
    rows: &mut Filter,
) -> Result<Source, Problem> {
    let in_query = TABLE_PARAMETERS.into_iter().find(|other| parameters.all(other).next().is_some());
    if let Some(other) = in_query.or(filters.first().map(|_| "filters")) {
        return Err(Problem::bad("invalid_argument", format!("{other} cannot be combined with table"))
            .hint("a named table has its own scope and key; choose its rows with where"));
    }
    *rows = rows.and(&caller.authorize_table(name)?, &Limits::default()).map_err(|error| {
        Problem::bad("invalid_argument", format!("where, combined with this user's right: {error}"))
    })?;
    Ok(Source::named(name))
}

fn private_table(
    parameters: &Parameters,
    filters: &[BoundFilter],
    deletion: Option<Filter>,
    caller: &Caller,
    warnings: &mut Vec<String>,
) -> Result<Source, Problem> {
    let (attribute, expressions) = (parameters.single("key")?, parameters.single("key_by")?);
    if attribute.and(expressions).is_some() {
        return Err(Problem::bad("invalid_argument", "key cannot be combined with key_by"));
    }
    let key = attribute.or(expressions).ok_or_else(|| {
        Problem::bad("invalid_argument", "a query without a table needs a key")
            .hint("name a table, as in ?table=north, or define one, as in ?filter=kind='order'&key=order")
    })?;
    let scope = union(&requested_filters(parameters, filters)?)?;
    if caller.is_restricted_reader() && !caller.may_read_all(&scope) {
        warnings.push(NARROWED.to_owned());
    }
    // The check precedes the table, so that a forbidden event cannot replace, evict or remove a row either.
    let (reader, checks_topics) = (caller.clone(), parameters.all("topic").next().is_some());
    let scope = caller.authorize_subscription(scope)?;
    let table = match expressions {
        Some(_) => TableOptions::key_by(scope, key).map_err(|error| Problem::bad("invalid_argument", error))?,
        None => TableOptions::new(scope, key),
    };
    let mut table = table
        .max_bytes(caller.grant().map_or(MAX_TABLE_BYTES, |grant| grant.issuer.max_table_size))
        .admit(move |event| reader.may_read(event) && !(checks_topics && topics::is_contradictory(event)));
    if let Some(attribute) = parameters.single("order")? {
        table = table.order(attribute);
    }
    if let Some(condition) = deletion {
        table = table.delete_when(condition);
    }
    if let Some(duration) = optional_duration(parameters, "expire_after")? {
        table = table.expire_after(duration);
    }
    if let Some(text) = parameters.single("since")? {
        table = table.since(match position(text)? {
            StartPosition::Start => UNIX_EPOCH.elapsed().unwrap_or_default(),
            StartPosition::End => Duration::ZERO,
            StartPosition::Ago(period) => period,
            _ => return Err(Problem::bad("position", "since must be start, a duration or a time, not an event id")),
        });
    }
    Ok(table.into())
}

/// The response body. Dropping it ends the query and its broker session.
struct Changes {
    query: LiveQuery,
    client: Client,
    caller: Caller,
    format: StreamFormat,
    /// Encoded output that has not been sent yet.
    written: Vec<u8>,
    stopping: CancellationToken,
    /// Whether the stream ends after the first snapshot.
    is_once: bool,
    /// Whether the table has sent anything.
    has_answered: bool,
    /// The reason why the stream has ended early.
    ended: Option<String>,
    is_over: bool,
    _permit: StreamPermit,
}

impl Changes {
    /// Waits for the next chunk. Returns `None` at the end of the stream.
    async fn next(&mut self) -> Option<Vec<u8>> {
        while self.written.is_empty() {
            if self.is_over {
                return None;
            }
            self.wait().await;
        }
        Some(std::mem::take(&mut self.written))
    }

    /// Waits until the table has answered or the stream has ended. Cancel safe.
    async fn wait_for_answer(&mut self) {
        while !self.has_answered && self.ended.is_none() {
            self.wait().await;
        }
    }

    /// Waits until there is something to send, and encodes it.
    async fn wait(&mut self) {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => self.end("the gateway is shutting down"),
            () = self.caller.revoked().cancelled() => self.end(self.caller.revocation()),
            error = ended_by_rules(Some(self.client.clone())) => self.end(&error.to_string()),
            change = self.query.next() => match change {
                Some(change) => self.write_all(change),
                None => {
                    let reason = self.query.ended().map(|error| error.to_string());
                    self.end(reason.as_deref().unwrap_or("the broker closed the session"));
                }
            },
            () = tokio::time::sleep(KEEPALIVE_INTERVAL) => { // sleep: keepalive
                self.written.extend_from_slice(self.format.keepalive());
            }
        }
    }

    /// Encodes a change and any others that are already available.
    fn write_all(&mut self, first: Change) {
        let mut next = Some(first);
        while let Some(change) = next {
            self.format.write_text(change.name(), &change.to_json(), &mut self.written);
            self.has_answered |= change != Change::Stale;
            match change {
                Change::Ready if self.is_once => self.is_over = true,
                Change::Stale if self.is_once => self.end("the table does not answer"),
                _ => {}
            }
            next = if self.is_over || self.written.len() >= CHUNK_BYTES { None } else { self.query.try_next() };
        }
    }

    fn notify(&mut self, name: &str, value: Value) {
        self.format.write_text(name, &json!({ name: value }).to_string(), &mut self.written);
    }

    fn end(&mut self, reason: &str) {
        (self.is_over, self.ended) = (true, Some(reason.to_owned()));
        self.notify("ended", reason.into());
    }
}
