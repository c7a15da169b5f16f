//! `GET /v1/trace`: shows where an event would be routed.

use crate::access::Caller;
use crate::app::App;
use crate::http::parameters::Parameters;
use crate::http::publish::read_event;
use crate::http::{json, privacy};
use crate::problem::Problem;
use axum::extract::State;
use axum::response::Response;
use enroute_filter::{Event, Hint};
use enroute_types::Trace;
use serde::Serialize;
use std::collections::HashSet;

/// Maximum hints in a response. A trace can list thousands of filters.
const MAX_HINTS: usize = 20;

#[derive(Serialize)]
struct Traced {
    #[serde(flatten)]
    trace: Trace,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hints: Vec<Hint>,
    /// The missing right to publish the event, which leaves the trace incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    denial: Option<String>,
}

pub(crate) async fn trace(State(app): State<App>, caller: Caller, parameters: Parameters) -> Result<Response, Problem> {
    caller.authorize_monitoring()?;
    parameters.only(&["event", "time", "document", "topic"])?;
    let Some(event) = parameters.all("event").last() else {
        return Err(Problem::bad("no_event", "the parameter `event` is missing").hint(r#"add ?event={"dest":"SFO"}"#));
    };
    let event = match parameters.all("topic").last() {
        Some(topic) => {
            if parameters.flag("document")? || parameters.all("time").next().is_some() {
                return Err(Problem::bad("topic", "topic cannot be combined with document or time"));
            }
            enroute_client_core::topic::event(topic, event.to_owned(), enroute_client_core::Mode::BestEffort)?
        }
        None => read_event(&parameters, event)?,
    };
    // A temporary client, so that the trace does not share a session with publications.
    let client = app.client(caller.behalf(), "http trace", 1).await?;
    let (mut trace, denial) = client.trace_with_denial(event.clone()).await?;
    if !caller.may_see_others() {
        let may_publish = denial.is_none() && caller.authorize_publish(&event).is_ok();
        privacy::redact_trace(&mut trace, may_publish, &app.observer_of(&caller).await?.report().await?, &caller);
    }
    let denial = denial.map(|denial| denial.to_string());
    Ok(json(&Traced { hints: hints(&trace, &event), trace, denial }))
}

/// Checks the filters that match too, because `after IS NULL` is true for an object.
fn hints(trace: &Trace, event: &Event) -> Vec<Hint> {
    let brokers = trace.brokers.iter().chain(&trace.leaves).chain(&trace.parent).map(|broker| &broker.verdict);
    let verdicts = trace.subscriptions.iter().map(|subscription| &subscription.verdict).chain(brokers);
    // The broker truncates a long filter, so the conditions that failed are used instead.
    let texts = verdicts.flat_map(|verdict| match &verdict.filter {
        Some(filter) if !filter.ends_with('…') => std::slice::from_ref(filter),
        Some(_) | None => &verdict.fails[..],
    });
    let (mut seen_texts, mut seen_conditions) = (HashSet::new(), HashSet::new());
    let hints = texts.filter(|text| seen_texts.insert(*text)).flat_map(|text| Hint::find(text, [], event));
    hints.filter(|hint| seen_conditions.insert(hint.condition.clone())).take(MAX_HINTS).collect()
}
