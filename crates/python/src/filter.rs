//! A parsed filter.

use crate::encode::{describe, scalar};
use crate::failure::Failure;
use crate::runtime::{ProcessBound, check_process};
use enroute_client::filter::Explanation;
use enroute_client::{Limits, ParseError};
use pyo3::prelude::*;

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Filter {
    filter: ProcessBound<enroute_client::Filter>,
    /// The reasons why the filter may miss events that its author expects.
    #[pyo3(get)]
    warnings: Vec<String>,
}

#[pymethods]
impl Filter {
    #[new]
    fn new(text: &str, params: Vec<(String, Bound<'_, PyAny>)>) -> PyResult<Filter> {
        check_process()?;
        let mut values = Vec::new();
        for (name, value) in &params {
            let Some(value) = scalar(value)? else {
                let cause = format!("the parameter :{name} is {}", describe(value)?);
                return Err(Failure::new("invalid_parameter", cause).into());
            };
            values.push((name.as_str(), value.to_value()));
        }
        let invalid =
            |error: ParseError| Failure::new("invalid_filter", error.render(text).trim_start_matches("error: "));
        let filter = enroute_client::Filter::parse_bound(text, values.clone()).map_err(invalid)?;
        let warnings = Explanation::of_bound(text, values, &Limits::default()).map_err(invalid)?.warnings;
        let warnings = warnings.into_iter().filter(|it| it.kind.may_miss()).map(|it| it.message).collect();
        Ok(Filter { filter: ProcessBound::new(filter), warnings })
    }
}

impl Filter {
    pub(crate) fn parsed(&self) -> Result<enroute_client::Filter, Failure> {
        self.filter.get().cloned()
    }
}
