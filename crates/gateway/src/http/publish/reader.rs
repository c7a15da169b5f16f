//! Converts the records of a request body to events.

use super::cloud_events;
use super::records::Record;
use crate::http::parameters::Parameters;
use crate::payload::Converted;
use crate::problem::Problem;
use axum::http::HeaderMap;
use enroute_filter::{Event, JsonError, JsonEvent, JsonEvents, JsonReader};

/// The format of the objects in a request body.
pub(super) enum Reader {
    Json { reader: Box<ObjectReader>, payload: bool },
    CloudEvents,
}

/// Reads JSON objects as flat events, or as documents.
pub(super) struct ObjectReader {
    events: JsonEvents,
    is_document: bool,
}

/// The event of a record.
pub(super) struct Parsed {
    pub(super) event: Event,
    /// Describes the values that filters do not see as written, unless an earlier record had the same warning.
    pub(super) warnings: Vec<String>,
}

impl Reader {
    /// `known` has the endpoint's parameters besides those that control how JSON is read.
    pub(super) fn of(parameters: &Parameters, known: &[&str], headers: &HeaderMap) -> Result<Reader, Problem> {
        if cloud_events::is_structured_mode(headers) {
            parameters.only(known)?;
            return Ok(Reader::CloudEvents);
        }
        let of_json = ["document", "time", "strict", "payload"].into_iter().filter(|name| !known.contains(name));
        parameters.only(&of_json.chain(known.iter().copied()).collect::<Vec<_>>())?;
        Ok(Reader::Json { reader: Box::new(ObjectReader::of(parameters)?), payload: parameters.flag("payload")? })
    }

    pub(super) fn read(&mut self, record: Record<'_>) -> Result<Parsed, Problem> {
        let (line, json) = (record.line, record.json?);
        let Reader::Json { reader, payload } = self else {
            let Converted { event, warning } = cloud_events::from_json(json)?;
            let warnings = warning.iter().map(|warning| format!("line {line}: {warning}")).collect();
            return Ok(Parsed { event, warnings });
        };
        let read = reader.read(json, payload.then_some(json.as_bytes()))?;
        let warnings = read.warnings.iter().map(|warning| format!("line {line}: {warning}")).collect();
        Ok(Parsed { event: read.event, warnings })
    }

    /// Returns the warnings about the body as a whole.
    pub(super) fn finish(self) -> Vec<String> {
        match self {
            Reader::Json { reader, .. } => reader.events.unread_times().iter().map(ToString::to_string).collect(),
            Reader::CloudEvents => Vec::new(),
        }
    }
}

impl ObjectReader {
    fn of(parameters: &Parameters) -> Result<ObjectReader, Problem> {
        let times = parameters.all("time").map(str::to_owned).collect();
        let events = JsonEvents::new(JsonReader { times, strict: parameters.flag("strict")?, ..JsonReader::default() });
        Ok(ObjectReader { events, is_document: parameters.flag("document")? })
    }

    fn read(&mut self, json: &str, payload: Option<&[u8]>) -> Result<JsonEvent, JsonError> {
        self.events.read_as(json, self.is_document, payload)
    }
}

/// Reads one event exactly as publishing it would.
pub(crate) fn read_event(parameters: &Parameters, json: &str) -> Result<Event, Problem> {
    ObjectReader::of(parameters)?.read(json, None).map(|read| read.event).map_err(Problem::from)
}
