//! `GET /v1/events` and `POST /v1/subscribe`: stream the events that match the request's filters.

mod cover;
mod deliveries;
mod migrate;
mod source;

use crate::access::Caller;
use crate::app::App;
use crate::http::filters::{BoundFilter, FilterJson, read_body};
use crate::http::header_text;
use crate::http::output::View;
use crate::http::parameters::Parameters;
use crate::http::stream::StreamFormat;
use crate::problem::Problem;
use crate::quotas::StreamKind;
use crate::topics;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use deliveries::Deliveries;
use enroute_filter::{Filter, Limits};
use serde::Deserialize;
use source::{Begun, ReplayStart, Source};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SubscribeBody {
    #[serde(default)]
    filters: Vec<FilterJson>,
}

pub(crate) async fn subscribe(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, Problem> {
    parameters.only(&["filter", ":NAME", "topic", "since", "count", "document", "attributes", "complete"])?;
    let body: SubscribeBody = read_body(request).await?;
    let bound = BoundFilter::all(&parameters, "filter", body.filters)?;
    let filters = requested_filters(&parameters, &bound)?.into_iter().map(|filter| caller.authorize_filter(filter));
    let (filters, count) = (filters.collect::<Result<_, _>>()?, parameters.number("count")?);
    let view = View::of(&parameters)?;
    let reports_completion = parameters.flag("complete")?;
    let format = StreamFormat::of(&headers);
    let (client, permit) = app.stream(&caller, header_text(&headers, USER_AGENT), StreamKind::Events).await?;
    client.narrow_window();
    let past = ReplayStart::of(&parameters, &headers)?;
    let past = past.or_else(|| (format == StreamFormat::EventStream).then(ReplayStart::now));
    // If the request is cancelled here, dropping the client removes its subscriptions.
    let Begun { source, missing, fallback } = Source::begin(client, filters, past.as_ref(), &caller).await?;
    let mut deliveries = Deliveries::new(source, format, count, missing, &caller, app.stopping(), permit);
    deliveries.checks_topics = parameters.all("topic").next().is_some();
    deliveries.view = view;
    if reports_completion {
        deliveries.report_completion(past.as_ref().map(|start| start.delayed.clone()).unwrap_or_default()).await;
    }
    if let Some(start) = past.filter(|_| format == StreamFormat::EventStream) {
        deliveries.send_ids(start);
    }
    for warning in bound.iter().flat_map(BoundFilter::warnings) {
        deliveries.warn(&warning);
    }
    if let Some(fallback) = fallback {
        deliveries.report_fallback(fallback);
    }
    Ok(format.response(deliveries))
}

/// Returns the request's filters, each restricted to its topics.
pub(super) fn requested_filters(parameters: &Parameters, bound: &[BoundFilter]) -> Result<Vec<Filter>, Problem> {
    let mut filters = bound.iter().map(BoundFilter::parse).collect::<Result<Vec<_>, _>>()?;
    let topics = parameters.all("topic").map(topics::filter).collect::<Result<Vec<_>, _>>()?;
    if filters.is_empty() && !topics.is_empty() {
        filters.push(Filter::always());
    }
    if filters.is_empty() {
        return Err(Problem::bad("no_filter", "the request has no filter or topic")
            .hint("add a filter, such as ?filter=dest='SFO'; filter=TRUE matches every event"));
    }
    filters.into_iter().map(|filter| within(filter, &topics)).collect()
}

/// Restricts a filter to any of the given topics, if there are some.
fn within(filter: Filter, topics: &[Filter]) -> Result<Filter, Problem> {
    if topics.is_empty() { Ok(filter) } else { Ok(union(topics)?.and(&filter, &Limits::default())?) }
}

/// Returns the filter that matches the events of any of these.
pub(super) fn union(filters: &[Filter]) -> Result<Filter, Problem> {
    let limits = Limits::default();
    Ok(filters.iter().try_fold(Filter::never(), |any, filter| any.or(filter, &limits))?)
}
