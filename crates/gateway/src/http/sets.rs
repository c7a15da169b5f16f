//! `/v1/sets`: edits filter sets. Their queues are consumed and administered as durable subscriptions.

use super::durable::{Definition, Target, authorize_backlog, authorize_change, find_here, show_if_exists};
use super::filters::{BoundFilter, Params, PartJson};
use super::input::{Object, check_range, read_options, read_options_within};
use super::{json, output, publish};
use crate::access::Caller;
use crate::problem::Problem;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_client_core::filter_set::{FilterSet, ReplaceReport};
use enroute_client_core::{ClientError, DurableOptions};
use enroute_filter::Filter;
use enroute_types::Refusal;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The most filters in one request or page.
const MAX_FILTERS: u64 = 1_000;
/// The largest list that replaces a prefix. It comes in one request, so that a part of it can remove nothing.
const MAX_REPLACEMENT_BYTES: usize = 16 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch {
    filters: Vec<Object<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Replacement {
    prefix: String,
    filters: Vec<Object<Entry>>,
}

/// Its filter is read later, so that an invalid one does not fail the batch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    filter: Option<Box<RawValue>>,
    params: Option<Box<RawValue>>,
    narrowed_by: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Single {
    filter: String,
    params: Option<Params>,
    narrowed_by: Option<Vec<PartJson>>,
}

fn field<T: DeserializeOwned>(json: Option<&RawValue>) -> Result<Option<T>, Problem> {
    let value = json.map(|json| serde_json::from_str(json.get())).transpose();
    value.map_err(|error| Problem::bad("options", error.to_string()))
}

impl Single {
    /// Returns the filter to store for the caller, and the warnings about it.
    fn prepare(&self, caller: &Caller) -> Result<(Filter, Vec<String>), Problem> {
        let bound = BoundFilter::of_fields(Some(&self.filter), self.params.as_ref(), self.narrowed_by.as_deref())?;
        let bound = bound.ok_or_else(Problem::no_filter)?;
        Ok((caller.authorize_exclusive(bound.parse()?)?, bound.warnings()))
    }
}

impl Entry {
    fn prepare(&self, caller: &Caller) -> Result<(Filter, Vec<String>), Problem> {
        let filter = field(self.filter.as_deref())?.ok_or_else(Problem::no_filter)?;
        let (params, narrowed_by) = (field(self.params.as_deref())?, field(self.narrowed_by.as_deref())?);
        Single { filter, params, narrowed_by }.prepare(caller)
    }
}

/// Reading a set needs the right to change it, because its filters are as private as their users.
fn authorize(target: &Target) -> Result<(), Problem> {
    // The size of a set has no quota per user.
    if target.caller.grant().is_some() {
        return Err(Problem::new(StatusCode::FORBIDDEN, "not_allowed", "a user with a JWT may not use filter sets")
            .hint("let your backend edit the set, with a token of its own"));
    }
    authorize_change(&target.caller, &target.name)
}

async fn open(target: &Target, may_create: bool) -> Result<FilterSet, Problem> {
    authorize(target)?;
    Ok(target.connect(may_create).await?.into())
}

/// Returns the events to which a new set of this caller is confined. The broker does not know the caller's filters.
fn default_scope(caller: &Caller) -> Result<Option<Filter>, Problem> {
    caller.is_restricted_reader().then(|| caller.authorize_exclusive(Filter::always())).transpose()
}

async fn open_to_put(target: &Target) -> Result<FilterSet, Problem> {
    let set = open(target, true).await?;
    if target.caller.is_restricted_reader() && show_if_exists(set.queue()).await?.is_none() {
        set.open_within(target.caller.authorize_exclusive(Filter::always())?).await?;
    }
    Ok(set)
}

/// The broker's refusal of an unknown name speaks of subscriptions.
fn explain(error: ClientError) -> Problem {
    let ClientError::Refused(Refusal::UnknownName { name }) = &error else { return error.into() };
    Problem::new(StatusCode::NOT_FOUND, "unknown_name", format!("there is no filter set named '{name}'"))
        .hint("check the name, or create the set by putting a filter")
}

fn filter_name(target: &Target) -> Result<&str, Problem> {
    target.parameters.only(&["name"])?;
    let name = target.parameters.single("name")?;
    name.ok_or_else(|| Problem::bad("name", "the parameter `name` is missing").hint("add ?name=ann/17"))
}

pub(super) async fn create(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    target.parameters.only(&[])?;
    let definition: Definition = read_options(&headers, body).await?;
    if definition.from.is_some() || definition.force.is_some() {
        return Err(Problem::bad("options", "a filter set has neither from nor force"));
    }
    let (within, options) = (definition.filter(&target.caller)?, definition.options()?);
    authorize(&target)?;
    let client = target.app.administrator(&target.caller).await?;
    let set = FilterSet::from(find_here(&client, &target.name, true).await?);
    let is_provisional = within.is_none() && options == DurableOptions::default();
    if let Err(denial) = authorize_backlog(&target.caller, set.queue()).await {
        // Consumers send such a request too, and must not change a set.
        if is_provisional {
            return Err(denial);
        }
        // A worker with wider rights may have created the set. The broker narrows it only if it has never been used.
        let within = if within.is_some() { within } else { default_scope(&target.caller)? };
        match set.create(within, options).await {
            Err(ClientError::Refused(_)) => return Err(denial),
            created => created?,
        };
        return Ok(json(&set.queue().show().await?));
    }
    let (status, within) = match show_if_exists(set.queue()).await? {
        Some(_) => (StatusCode::OK, within),
        None if within.is_some() => (StatusCode::CREATED, within),
        None => (StatusCode::CREATED, default_scope(&target.caller)?),
    };
    match within {
        Some(readable) if is_provisional => set.open_within(readable).await?,
        within => set.create(within, options).await?,
    };
    Ok((status, json(&set.queue().show().await?)).into_response())
}

pub(super) async fn put(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let name = filter_name(&target)?;
    let single: Single = read_options(&headers, body).await?;
    let (filter, warnings) = single.prepare(&target.caller)?;
    let subscribed = open_to_put(&target).await?.put(name, filter).await?;
    Ok(json(&json!({ "missing": output::missing([subscribed]), "warnings": warnings })))
}

pub(super) async fn put_many(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    target.parameters.only(&[])?;
    let batch: Batch = read_options(&headers, body).await?;
    check_range("the number of filters", batch.filters.len() as u64, 0..=MAX_FILTERS)?;
    let set = open_to_put(&target).await?;
    let mut filters = Vec::new();
    let mut refused = Vec::<Value>::new();
    let mut warnings = Vec::new();
    for Object(entry) in batch.filters {
        match entry.prepare(&target.caller) {
            Ok((filter, messages)) => {
                warnings.extend(messages.iter().map(|message| json!({ "name": entry.name, "message": message })));
                filters.push((entry.name, filter));
            }
            Err(problem) => refused.push(problem.with("name", entry.name).into()),
        }
        // Parsing a filter can take milliseconds.
        tokio::task::yield_now().await;
    }
    let report = set.put_many(filters).await?;
    for filter in report.refused {
        refused.push(Problem::from(ClientError::from(filter.reason)).with("name", &*filter.name).into());
    }
    let missing = output::missing([report.subscribed]);
    Ok(json(&json!({ "stored": report.stored, "refused": refused, "warnings": warnings, "missing": missing })))
}

pub(super) async fn replace(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    target.parameters.only(&[])?;
    // Only those who may edit the set can make the gateway hold a body of this size.
    authorize(&target)?;
    let replacement: Replacement = read_options_within(&headers, body, MAX_REPLACEMENT_BYTES).await?;
    let (mut filters, mut warnings) = (Vec::new(), Vec::new());
    for Object(entry) in replacement.filters {
        let (filter, messages) = entry.prepare(&target.caller).map_err(|it| it.with("name", entry.name.as_str()))?;
        warnings.extend(messages.iter().map(|message| json!({ "name": entry.name, "message": message })));
        filters.push((entry.name, filter));
        tokio::task::yield_now().await;
    }
    let ReplaceReport { stored, unchanged, removed, subscribed, .. } =
        open_to_put(&target).await?.replace(&replacement.prefix, filters).await?;
    let missing = output::missing([subscribed]);
    Ok(json(
        &json!({ "stored": stored, "unchanged": unchanged, "removed": removed, "warnings": warnings, "missing": missing }),
    ))
}

pub(super) async fn remove(target: Target) -> Result<Response, Problem> {
    let name = filter_name(&target)?;
    let removed = open(&target, false).await?.remove(name).await.map_err(explain)?;
    Ok(json(&json!({ "removed": removed })))
}

pub(super) async fn list(target: Target) -> Result<Response, Problem> {
    let parameters = &target.parameters;
    parameters.only(&["prefix", "after", "count"])?;
    let count = check_range("count", parameters.number("count")?.unwrap_or(MAX_FILTERS), 1..=MAX_FILTERS)?;
    let prefix = parameters.single("prefix")?.unwrap_or_default();
    let after = parameters.single("after")?.filter(|after| !after.is_empty());
    let page = open(&target, false).await?.list(prefix, after, count as u32).await.map_err(explain)?;
    let filters = page.filters.iter().map(|it| json!({ "name": &*it.name, "filter": it.filter.to_string() }));
    Ok(json(&json!({ "filters": filters.collect::<Value>(), "next": page.next.as_deref() })))
}

pub(super) async fn matches(target: Target, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let (event, warnings) = publish::read_single(&target.app, &target.parameters, &[], &headers, body).await?;
    let matched = open(&target, false).await?.matches(&event).await.map_err(explain)?;
    Ok(json(&json!({ "matched": matched, "warnings": warnings })))
}
