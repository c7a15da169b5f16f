//! A parsed filter.

use crate::encode::{self, describe, scalar};
use crate::failure::Failure;
use enroute_client::filter::{Bindings, Value};
use enroute_client::{Limits, ParseError};
use pyo3::prelude::*;
use pyo3::types::PyList;

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Filter {
    filter: enroute_client::Filter,
    /// The reasons why the filter may miss events that its author expects.
    #[pyo3(get)]
    warnings: Vec<String>,
}

#[pymethods]
impl Filter {
    #[new]
    fn new(text: &str, params: Vec<(String, Bound<'_, PyAny>)>) -> PyResult<Filter> {
        let mut bindings = Bindings::new();
        for (name, value) in &params {
            match value.cast::<PyList>() {
                Ok(list) => {
                    let values = list.iter().map(|item| parameter("an item of the parameter", name, &item));
                    bindings.bind_list(name, values.collect::<PyResult<Vec<_>>>()?)
                }
                Err(_) => bindings.bind(name, parameter("the parameter", name, value)?),
            };
        }
        let invalid =
            |error: ParseError| Failure::new("invalid_filter", error.render(text).trim_start_matches("error: "));
        let filter = bindings.parse(text).map_err(invalid)?;
        let warnings = bindings.explain(text).map_err(invalid)?.warnings;
        let warnings = warnings.into_iter().filter(|it| it.kind.may_miss()).map(|it| it.message).collect();
        Ok(Filter { filter, warnings })
    }

    #[staticmethod]
    fn topic(pattern: &str) -> Result<Filter, Failure> {
        enroute_client::topic::filter(pattern).map(Filter::from).map_err(|error| Failure::new("invalid_filter", error))
    }

    /// Returns the conjunction or the disjunction of two filters.
    fn combine(&self, other: &Filter, needs_both: bool) -> Result<Filter, Failure> {
        let (one, limits) = (&self.filter, Limits::default());
        let filter = if needs_both { one.and(&other.filter, &limits) } else { one.or(&other.filter, &limits) };
        let filter = filter.map_err(|excess| Failure::new("invalid_filter", excess))?;
        let mut warnings = [&self.warnings[..], &other.warnings[..]].concat();
        if warnings.is_empty() && filter == enroute_client::Filter::never() {
            warnings.push("the combined filter matches no event".to_owned());
        }
        Ok(Filter { filter, warnings })
    }

    fn matches(&self, data: &Bound<'_, PyAny>) -> PyResult<bool> {
        Ok(self.filter.matches(&encode::event(data, None)?))
    }

    fn text(&self) -> String {
        self.filter.to_string()
    }
}

impl Filter {
    pub(crate) fn parsed(&self) -> enroute_client::Filter {
        self.filter.clone()
    }
}

impl From<enroute_client::Filter> for Filter {
    fn from(filter: enroute_client::Filter) -> Filter {
        Filter { filter, warnings: Vec::new() }
    }
}

fn parameter(role: &str, name: &str, value: &Bound<'_, PyAny>) -> PyResult<Value> {
    match scalar(value)? {
        Some(value) => Ok(value.to_value()),
        None => Err(Failure::new("invalid_parameter", format!("{role} :{name} is {}", describe(value)?)).into()),
    }
}
