//! A received event, which Python decodes on first use.

use enroute_client::TraceContext;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Event(pub(crate) enroute_client::Event);

#[pymethods]
impl Event {
    fn document(&self) -> String {
        self.0.to_document()
    }

    fn attributes(&self) -> String {
        self.0.to_json()
    }

    /// The names of the timestamp attributes, each with its nanoseconds since the epoch.
    fn times(&self) -> Vec<(&str, i64)> {
        self.0.attributes().filter_map(|(name, value)| Some((name, value.as_time()?.0))).collect()
    }

    fn traceparent(&self) -> Option<String> {
        TraceContext::of(&self.0).map(|context| context.traceparent().to_owned())
    }

    fn payload<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.0.payload())
    }
}

#[pyfunction]
pub(crate) fn is_traceparent(text: &str) -> bool {
    TraceContext::parse(text, None).is_some()
}
