//! Filters in requests: `?filter=owner = :owner&:owner=ann`, or in a body with parameters of their own.

mod params;

pub(super) use params::Params;

use super::input::{Object, read_options_within};
use super::parameters::Parameters;
use crate::parsing::without_blocking;
use crate::problem::Problem;
use axum::extract::Request;
use axum::http::Method;
use enroute_filter::{Bindings, Event, Explanation, Filter, Hint, Limits, ParseError, Warning, WarningKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The maximum size of a body that holds only filters.
const MAX_BODY_BYTES: usize = 256 << 10;
/// Maximum filters per stream.
const MAX_FILTERS: usize = 100;
const MAX_PARTS: usize = 16;

/// A filter in the body of a stream or an explanation.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = r#"a filter must be a string, {"text": …, "params": {…}}, {"topic": …} or {"all_of": […]}"#
)]
pub(super) enum FilterJson {
    One(PartJson),
    All(Object<AllOf>),
}

#[derive(Deserialize)]
#[serde(untagged, expecting = r#"a part of a filter must be a string, {"text": …, "params": {…}} or {"topic": …}"#)]
pub(super) enum PartJson {
    Text(String),
    WithParams(Object<WithParams>),
    Topic(Object<Topic>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Topic {
    topic: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WithParams {
    text: String,
    params: Option<Params>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AllOf {
    all_of: Vec<PartJson>,
}

/// A filter whose parts must all match. Each part is parsed separately and sees only its own parameters, so an
/// untrusted part can only narrow the others.
pub(super) struct BoundFilter {
    first: Part,
    others: Vec<Part>,
}

struct Part {
    text: String,
    bindings: Arc<Bindings>,
    /// Whether the text stands for a topic filter. The user has not written it, so it draws no warnings.
    is_topic: bool,
}

impl Part {
    fn of(json: &PartJson) -> Result<Part, Problem> {
        let (text, params) = match json {
            PartJson::Text(text) => (text.clone(), None),
            PartJson::WithParams(Object(part)) => (part.text.clone(), part.params.as_ref()),
            PartJson::Topic(Object(part)) => (format!("{:#}", enroute_client_core::topic::filter(&part.topic)?), None),
        };
        Ok(Part { text, bindings: params::of_json(params)?.into(), is_topic: matches!(json, PartJson::Topic(_)) })
    }

    fn parse(&self) -> Result<Filter, Problem> {
        without_blocking(&self.text, |text| self.bindings.parse(text)).map_err(|error| self.invalid(error))
    }

    fn explain(&self) -> Result<Explanation, Problem> {
        let explained = without_blocking(&self.text, |text| self.bindings.explain(text));
        let mut explanation = explained.map_err(|error| self.invalid(error))?;
        if self.is_topic {
            explanation.warnings.clear();
        }
        Ok(explanation)
    }

    fn invalid(&self, error: ParseError) -> Problem {
        Problem::from(error).with("filter", self.text.as_str())
    }
}

impl BoundFilter {
    fn new(text: &str, bindings: Arc<Bindings>) -> BoundFilter {
        BoundFilter { first: Part { text: text.to_owned(), bindings, is_topic: false }, others: Vec::new() }
    }

    pub(super) fn of(json: &FilterJson) -> Result<BoundFilter, Problem> {
        let parts = match json {
            FilterJson::One(part) => std::slice::from_ref(part),
            FilterJson::All(Object(all)) => &all.all_of,
        };
        let Some((first, others)) = parts.split_first().filter(|_| parts.len() <= MAX_PARTS) else {
            return Err(Problem::bad("options", format!("all_of must have 1 to {MAX_PARTS} filters")));
        };
        Ok(BoundFilter { first: Part::of(first)?, others: others.iter().map(Part::of).collect::<Result<_, _>>()? })
    }

    /// Reads the fields `filter`, `params` and `narrowed_by` of a body. The last two need the first.
    pub(super) fn of_fields(
        text: Option<&str>,
        params: Option<&Params>,
        narrowed_by: Option<&[PartJson]>,
    ) -> Result<Option<Self>, Problem> {
        let (bindings, others) = (params::of_json(params)?, narrowed_by.unwrap_or_default());
        if others.len() >= MAX_PARTS {
            return Err(Problem::bad("options", format!("narrowed_by must have fewer than {MAX_PARTS} filters")));
        }
        let Some(text) = text else {
            return if bindings.is_empty() && others.is_empty() { Ok(None) } else { Err(Problem::no_filter()) };
        };
        let others = others.iter().map(Part::of).collect::<Result<_, _>>()?;
        Ok(Some(BoundFilter { others, ..BoundFilter::new(text, bindings.into()) }))
    }

    /// Returns the filters in the query parameter `name`, and then those from the body.
    pub(super) fn all(
        parameters: &Parameters,
        name: &str,
        in_body: impl IntoIterator<Item = FilterJson>,
    ) -> Result<Vec<BoundFilter>, Problem> {
        let bindings = Arc::new(params::of_query(parameters)?);
        let in_query = parameters.all(name).map(|text| Ok(BoundFilter::new(text, Arc::clone(&bindings))));
        let all =
            in_query.chain(in_body.into_iter().map(|json| BoundFilter::of(&json))).collect::<Result<Vec<_>, _>>()?;
        match all.len() {
            ..=MAX_FILTERS => Ok(all),
            many => Err(Problem::bad("limit_filters", format!("{many} filters, at most {MAX_FILTERS} allowed"))
                .hint("combine some with OR, or open another stream")
                .with("limit", MAX_FILTERS)),
        }
    }

    pub(super) fn parse(&self) -> Result<Filter, Problem> {
        self.others.iter().try_fold(self.first.parse()?, |all, part| Ok(all.and(&part.parse()?, &Limits::default())?))
    }

    pub(super) fn explain(&self) -> Result<Explanation, Problem> {
        let mut all = self.first.explain()?;
        if self.others.is_empty() {
            return Ok(all);
        }
        for part in &self.others {
            let explanation = part.explain()?;
            all.mentioned.extend(explanation.mentioned);
            all.warnings.extend(explanation.warnings);
        }
        all.mentioned.sort_unstable();
        all.mentioned.dedup();
        let filter = self.parse()?;
        all.warnings.retain(|warning| warning.kind != WarningKind::AlwaysTrue || filter == Filter::always());
        if filter == Filter::never() && all.warnings.iter().all(|warning| warning.kind != WarningKind::NeverTrue) {
            let message = "the parts of the filter contradict each other, so it matches no event".to_owned();
            all.warnings.push(Warning { kind: WarningKind::NeverTrue, message });
        }
        let required = filter.required_attributes().iter().map(ToString::to_string).collect();
        Ok(Explanation { canonical: format!("{filter:#}"), required, ..all })
    }

    /// Returns the warnings that the filter may match fewer events than intended.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warnings = self.explain().map_or_else(|_| Vec::new(), |it| it.warnings);
        warnings.into_iter().filter(|it| it.kind.may_miss()).map(|warning| warning.message).collect()
    }

    pub(super) fn hints(&self, event: &Event) -> Vec<Hint> {
        [&self.first]
            .into_iter()
            .chain(&self.others)
            .flat_map(|part| without_blocking(&part.text, |text| part.bindings.hints(text, event)))
            .collect()
    }
}

/// Reads the filters in the body of a `POST`. The body of a `GET` is ignored.
pub(super) async fn read_body<T: DeserializeOwned + Default>(request: Request) -> Result<T, Problem> {
    let (head, body) = request.into_parts();
    if head.method != Method::POST {
        return Ok(T::default());
    }
    read_options_within(&head.headers, body, MAX_BODY_BYTES).await
}
