//! Converts a dict to an event that subscribers can restore as the same document.

use crate::failure::Failure;
use crate::flat;
use enroute_client::conversion::payload::{self, Converted};
use enroute_client::conversion::topics::{NO_LEVELS, envelope, lacks_levels};
use enroute_client::filter::{JsonEvents, JsonReader, Limit};
use enroute_client::{Event, Limits, Mode, Timestamp, TraceContext, ValueRef};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyMapping, PyMemoryView, PyString, PyTuple};
use std::fmt::Display;

/// A message to a topic, which every method accepts in place of a dict.
#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct TopicMessage(Converted);

#[pymethods]
impl TopicMessage {
    /// Text and bytes are the payload as they are, and any other body becomes JSON.
    #[new]
    fn new(topic: &str, body: &Bound<'_, PyAny>, durable: bool, traceparent: Option<&str>) -> PyResult<TopicMessage> {
        let mode = if durable { Mode::Durable } else { Mode::BestEffort };
        let mut attributes = envelope(topic, mode).map_err(Failure::invalid)?;
        attributes.extend(traceparent.map(|text| (TraceContext::TRACEPARENT.to_owned(), text.into())));
        let bytes = if let Ok(text) = body.cast::<PyString>() {
            text.to_str().map_err(invalid)?.as_bytes().to_vec()
        } else if let Ok(bytes) = body.cast::<PyBytes>() {
            bytes.as_bytes().to_vec()
        } else {
            let mut writer = JsonWriter::default();
            writer.value(body, 0)?;
            writer.text.into_bytes()
        };
        let converted = payload::event(attributes, bytes.into()).map_err(invalid)?;
        if let Some(warning) = &converted.warning {
            warn_once(body.py(), warning)?;
        }
        Ok(TopicMessage(converted))
    }
}

pub(crate) fn event(data: &Bound<'_, PyAny>, payload: Option<&Bound<'_, PyAny>>) -> PyResult<Event> {
    event_and_warnings(data, payload).map(|(event, _)| event)
}

/// Converts an event that a client is about to send. Also logs and returns its warnings, including the one for an event
/// that can never leave an embedded broker.
pub(crate) fn outgoing(
    client: &enroute_client::Client,
    data: &Bound<'_, PyAny>,
    payload: Option<&Bound<'_, PyAny>>,
) -> PyResult<(Event, Vec<String>)> {
    let (event, mut warnings) = event_and_warnings(data, payload)?;
    let about_topic = lacks_levels(&event).then(|| format!("{NO_LEVELS}; pass it as topic= instead"));
    for warning in about_topic.into_iter().chain(client.confinement_warning(&event)) {
        warn_once(data.py(), &warning)?;
        warnings.push(warning);
    }
    Ok((event, warnings))
}

fn warn_once(py: Python<'_>, warning: &str) -> PyResult<()> {
    py.import("enroute_pubsub._options")?.call_method1("warn_once", (warning,)).map(drop)
}

/// Also logs and returns the warnings about values that filters cannot see exactly.
fn event_and_warnings(data: &Bound<'_, PyAny>, payload: Option<&Bound<'_, PyAny>>) -> PyResult<(Event, Vec<String>)> {
    let Some(dict) = as_dict(data)? else {
        if let Ok(message) = data.cast::<TopicMessage>() {
            let Converted { event, warning } = &message.get().0;
            return Ok((event.clone(), warning.iter().cloned().collect()));
        }
        return Err(invalid(format_args!("an event must be a dict, not {}", data.get_type().name()?)));
    };
    let (event, warnings) = match flat::event(&dict) {
        Some(event) => (event, Vec::new()),
        None => document_event(&dict)?,
    };
    let payload = payload.map(as_bytes).transpose()?;
    let event = match payload.as_ref().map(|payload| payload.as_bytes()).filter(|payload| !payload.is_empty()) {
        None => Ok(event),
        Some(payload) if event.payload().is_empty() => event.with_payload(payload, &Limits::default()).map_err(invalid),
        Some(_) => {
            Err(invalid("the dict does not fit in the attributes of an event, so it cannot also have a payload"))
        }
    }?;
    for warning in &warnings {
        warn_once(data.py(), warning)?;
    }
    Ok((event, warnings))
}

/// Converts a value that an attribute can hold exactly. Returns `None` for any other value.
pub(crate) fn scalar<'a>(value: &'a Bound<'_, PyAny>) -> PyResult<Option<ValueRef<'a>>> {
    static NANOSECONDS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    Ok(if let Ok(flag) = value.cast::<PyBool>() {
        Some(ValueRef::Bool(flag.is_true()))
    } else if value.is_instance_of::<PyInt>() {
        value.extract().ok().map(ValueRef::Int)
    } else if let Ok(text) = value.cast::<PyString>() {
        text.to_str().ok().map(ValueRef::String)
    } else if let Ok(float) = value.cast::<PyFloat>() {
        Some(float.value()).filter(|float| float.is_finite()).map(ValueRef::Float)
    } else if value.is_instance_of::<PyDict>() || value.is_instance_of::<PyList>() {
        None
    } else {
        let convert = NANOSECONDS.import(value.py(), "enroute_pubsub._values", "nanoseconds")?;
        convert.call1((value,))?.extract::<Option<i64>>()?.map(|nanoseconds| ValueRef::Time(Timestamp(nanoseconds)))
    })
}

fn invalid(cause: impl Display) -> PyErr {
    Failure::new("invalid_event", cause).into()
}

fn as_bytes<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    match value.cast::<PyBytes>() {
        Ok(bytes) => Ok(bytes.clone()),
        Err(_) => Ok(PyMemoryView::from(value)?.call_method0("tobytes")?.cast_into()?),
    }
}

fn as_dict<'py>(value: &Bound<'py, PyAny>) -> PyResult<Option<Bound<'py, PyDict>>> {
    if let Ok(dict) = value.cast_exact::<PyDict>() {
        return Ok(Some(dict.clone()));
    }
    let Ok(mapping) = value.cast::<PyMapping>() else { return Ok(None) };
    let dict = PyDict::new(value.py());
    dict.update(mapping)?;
    Ok(Some(dict))
}

fn document_event(dict: &Bound<'_, PyDict>) -> PyResult<(Event, Vec<String>)> {
    let mut writer = JsonWriter::default();
    writer.object(dict, 1)?;
    let mut reader = JsonEvents::new(JsonReader { times: writer.times, ..JsonReader::default() });
    let read = reader.read_document(&writer.text).map_err(invalid)?;
    Ok((read.event, read.warnings.iter().map(ToString::to_string).collect()))
}

/// Writes a dict as JSON, and refuses every value that has no conversion.
#[derive(Default)]
struct JsonWriter {
    text: String,
    /// The dotted name of the current value.
    path: String,
    /// The number of lists around the current value.
    lists: usize,
    /// The dotted names of the timestamps.
    times: Vec<String>,
    limits: Limits,
}

impl JsonWriter {
    fn object(&mut self, dict: &Bound<'_, PyDict>, depth: usize) -> PyResult<()> {
        self.limits.check(Limit::Nesting, depth).map_err(invalid)?;
        let outer = self.path.len();
        self.text.push('{');
        for (index, (key, value)) in dict.iter().enumerate() {
            let Some(name) = key.cast::<PyString>().ok().and_then(|key| key.to_str().ok()) else {
                return Err(invalid(format_args!("the key {} is not a valid string", key.repr()?)));
            };
            if index > 0 {
                self.text.push(',');
            }
            self.string(name)?;
            self.text.push(':');
            self.path.extend([if depth > 1 { "." } else { "" }, name]);
            self.value(&value, depth)?;
            self.path.truncate(outer);
        }
        self.text.push('}');
        Ok(())
    }

    fn list(&mut self, list: &Bound<'_, PyAny>, depth: usize) -> PyResult<()> {
        self.limits.check(Limit::Nesting, depth).map_err(invalid)?;
        self.lists += 1;
        self.text.push('[');
        for (index, element) in list.try_iter()?.enumerate() {
            if index > 0 {
                self.text.push(',');
            }
            self.value(&element?, depth)?;
        }
        self.text.push(']');
        self.lists -= 1;
        Ok(())
    }

    fn value(&mut self, value: &Bound<'_, PyAny>, depth: usize) -> PyResult<()> {
        // Lists that contain each other many times would otherwise fill the memory.
        self.limits.check(Limit::Payload, self.text.len()).map_err(invalid)?;
        if value.is_none() {
            self.text.push_str("null");
            return Ok(());
        }
        match scalar(value)? {
            Some(ValueRef::Bool(flag)) => self.text.push_str(if flag { "true" } else { "false" }),
            Some(ValueRef::Int(int)) => self.text.push_str(&int.to_string()),
            Some(ValueRef::Float(float)) => self.text.push_str(&serde_json::to_string(&float).map_err(invalid)?),
            Some(ValueRef::String(text)) => self.string(text)?,
            Some(ValueRef::Time(_)) if self.lists > 0 => {
                return Err(invalid(format_args!("{:?} has a datetime inside a list", self.path)));
            }
            Some(ValueRef::Time(time)) => {
                self.times.push(self.path.clone());
                self.string(&time.to_string())?;
            }
            None if value.is_instance_of::<PyInt>() => self.text.push_str(value.str()?.to_str()?),
            None if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() => {
                self.list(value, depth + 1)?
            }
            None => match as_dict(value)? {
                Some(dict) => self.object(&dict, depth + 1)?,
                None => self.converted(value, depth + 1)?,
            },
        }
        Ok(())
    }

    /// A conversion counts as a level of nesting, which ends a cycle of converters.
    fn converted(&mut self, value: &Bound<'_, PyAny>, depth: usize) -> PyResult<()> {
        static CONVERT: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        static ROUNDED: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        self.limits.check(Limit::Nesting, depth).map_err(invalid)?;
        let converted = CONVERT.import(value.py(), "enroute_pubsub._values", "convert")?.call1((value,))?;
        if converted.is(value) {
            return Err(invalid(format_args!("{:?} is {}", self.path, describe(value)?)));
        }
        if converted.is_instance(ROUNDED.import(value.py(), "enroute_pubsub._values", "Rounded")?)? {
            self.text.push_str(converted.getattr("digits")?.cast::<PyString>()?.to_str()?);
            return Ok(());
        }
        self.value(&converted, depth)
    }

    fn string(&mut self, text: &str) -> PyResult<()> {
        self.text.push_str(&serde_json::to_string(text).map_err(invalid)?);
        Ok(())
    }
}

/// Says why a value is not a [`scalar`].
pub(crate) fn describe(value: &Bound<'_, PyAny>) -> PyResult<String> {
    value.py().import("enroute_pubsub._values")?.call_method1("describe", (value,))?.extract()
}
