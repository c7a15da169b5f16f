//! `/v1/explain`: describes a filter, and optionally tests an event against it.

use crate::http::filters::{BoundFilter, FilterJson, read_body};
use crate::http::json;
use crate::http::parameters::Parameters;
use crate::http::publish::read_event;
use crate::problem::Problem;
use axum::extract::Request;
use axum::response::Response;
use enroute_filter::{Explanation, Filter, Hint};
use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExplainBody {
    filter: Option<FilterJson>,
}

#[derive(Serialize)]
struct Explained {
    #[serde(flatten)]
    explanation: Explanation,
    #[serde(flatten)]
    parts: Parts,
    /// Whether the event matches, if there is one.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    is_match: Option<bool>,
    /// The conditions that look right but cannot work on an event of this form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hints: Vec<Hint>,
}

/// The top-level parts of a filter, each of which is itself a filter.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Parts {
    /// All parts must match.
    AllOf(Vec<String>),
    /// At least one part must match.
    AnyOf(Vec<String>),
}

impl Parts {
    fn of(filter: &Filter) -> Parts {
        let [all] = filter.conjunctions() else {
            return Parts::AnyOf(filter.conjunctions().iter().map(ToString::to_string).collect());
        };
        let constraints = all.own_constraints().map(ToString::to_string);
        Parts::AllOf(constraints.chain(all.formulas().iter().map(ToString::to_string)).collect())
    }
}

pub(crate) async fn explain(parameters: Parameters, request: Request) -> Result<Response, Problem> {
    parameters.only(&["filter", ":NAME", "event", "time", "document"])?;
    // Without an event, nothing else would check this value.
    parameters.flag("document")?;
    let body: ExplainBody = read_body(request).await?;
    let Some(bound) = BoundFilter::all(&parameters, "filter", body.filter)?.pop() else {
        return Err(Problem::bad("no_filter", "the parameter `filter` is missing").hint("add ?filter=dep_delay >= 60"));
    };
    let explanation = bound.explain()?;
    let event = parameters.all("event").last().map(|event| read_event(&parameters, event)).transpose()?;
    let filter = bound.parse()?;
    let is_match = event.as_ref().map(|event| filter.matches(event));
    let hints = event.map(|event| bound.hints(&event)).unwrap_or_default();
    Ok(json(&Explained { explanation, parts: Parts::of(&filter), is_match, hints }))
}
