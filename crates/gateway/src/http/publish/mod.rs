//! Publishing: JSON objects and CloudEvents at `POST /v1/events`, and any body at `POST /v1/topics/…`.

mod batch;
mod charset;
mod cloud_events;
mod records;

pub(super) use records::discard;

use crate::access::Caller;
use crate::app::App;
use crate::http::parameters::Parameters;
use crate::payload::Converted;
use crate::problem::Problem;
use crate::{payload, topics};
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use batch::Batch;
use enroute_filter::{Event, JsonError, JsonEvent, JsonEvents, JsonReader, Limit, Limits};
use enroute_session::Mode;
use http_body_util::BodyExt;
use records::{Record, Records};
use std::fmt::Display;

/// The format of the objects in a request body.
enum Reader {
    Json { reader: Box<ObjectReader>, payload: bool },
    CloudEvents,
}

/// Reads JSON objects as flat events, or as documents.
struct ObjectReader {
    events: JsonEvents,
    is_document: bool,
}

pub(crate) async fn publish(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let sessions = app.sessions(&caller).await?;
    let mut batch = Batch::new(&sessions.publisher, caller, mode(&parameters)?);
    if cloud_events::is_binary_mode(&headers) {
        parameters.only(&["reliable", "durable"])?;
        let data = read_body(body).await?;
        charset::refuse_compressed(&headers)?;
        return publish_one(batch, cloud_events::from_headers(&headers, data)?).await;
    }
    let reader = Reader::of(&parameters, &headers)?;
    let mut records = Records::of(&headers, body, app.stopping())?;
    let added = add_all(&mut batch, reader, &mut records).await;
    let answer = batch.finish(added).await;
    if answer.is_err() {
        records.discard().await;
    }
    answer
}

/// `POST /v1/topics/a/b`: publishes any body under a topic.
pub(crate) async fn publish_to_topic(
    State(app): State<App>,
    caller: Caller,
    topic: Result<Path<String>, PathRejection>,
    parameters: Parameters,
    body: Body,
) -> Result<Response, Problem> {
    let Path(topic) = topic.map_err(|error| Problem::bad("topic", error.body_text()))?;
    parameters.only(&["reliable", "durable"])?;
    let sessions = app.sessions(&caller).await?;
    let (mode, mut attributes) = (mode(&parameters)?, topics::attributes(&topic)?);
    if mode == Mode::Durable {
        // Plain subscriptions and queue groups cannot see that an event is durable, so MQTT clients need the QoS.
        attributes.push((crate::mqtt::QOS.to_owned(), 1.into()));
    }
    let batch = Batch::new(&sessions.publisher, caller, mode);
    publish_one(batch, payload::event(attributes, read_body(body).await?)?).await
}

async fn publish_one(mut batch: Batch<'_>, converted: Converted) -> Result<Response, Problem> {
    batch.warn(converted.warning);
    let added = batch.add(1, converted.event).await;
    batch.finish(added).await
}

/// Reads a whole body, up to the payload limit.
async fn read_body(mut body: Body) -> Result<Bytes, Problem> {
    let limit = Limit::Payload.default_maximum();
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Problem::bad("body", format!("cannot read the body: {error}")))?;
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if read.len() > limit {
            discard(body).await;
            let detail = format!("the body exceeds the payload limit of {limit} bytes");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "limit_payload", detail).with("limit", limit));
        }
    }
    Ok(read.into())
}

impl ObjectReader {
    fn of(parameters: &Parameters) -> Result<ObjectReader, Problem> {
        let times = parameters.all("time").map(str::to_owned).collect();
        let events = JsonEvents::new(JsonReader { times, strict: parameters.flag("strict")?, ..JsonReader::default() });
        Ok(ObjectReader { events, is_document: parameters.flag("document")? })
    }

    fn read(&mut self, json: &str) -> Result<JsonEvent, JsonError> {
        if self.is_document { self.events.read_document(json) } else { self.events.read(json) }
    }
}

/// Reads one event exactly as publishing it would.
pub(crate) fn read_event(parameters: &Parameters, json: &str) -> Result<Event, Problem> {
    ObjectReader::of(parameters)?.read(json).map(|read| read.event).map_err(Problem::from)
}

/// Returns the delivery guarantee that a request asks for.
fn mode(parameters: &Parameters) -> Result<Mode, Problem> {
    Ok(match (parameters.flag("durable")?, parameters.flag("reliable")?) {
        (true, _) => Mode::Durable,
        (false, true) => Mode::Reliable,
        (false, false) => Mode::BestEffort,
    })
}

/// Publishes records until the body ends or one fails.
async fn add_all(batch: &mut Batch<'_>, mut reader: Reader, records: &mut Records) -> Result<(), Problem> {
    while let Some(record) = records.next().await? {
        let line = record.line;
        let (event, warnings) = reader.read(&record).map_err(|problem| problem.with("line", line))?;
        batch.warn(warnings);
        batch.add(line, event).await?;
    }
    if let Reader::Json { reader, .. } = reader {
        batch.warn(reader.events.unread_times().iter().map(ToString::to_string));
    }
    Ok(())
}

impl Reader {
    fn of(parameters: &Parameters, headers: &HeaderMap) -> Result<Reader, Problem> {
        if cloud_events::is_structured_mode(headers) {
            parameters.only(&["reliable", "durable"])?;
            return Ok(Reader::CloudEvents);
        }
        parameters.only(&["document", "time", "strict", "payload", "reliable", "durable"])?;
        Ok(Reader::Json { reader: Box::new(ObjectReader::of(parameters)?), payload: parameters.flag("payload")? })
    }

    /// Converts a record to an event, with warnings about dropped or altered values.
    fn read(&mut self, record: &Record<'_>) -> Result<(Event, Vec<String>), Problem> {
        let at_line = |warning: &dyn Display| format!("line {}: {warning}", record.line);
        let (reader, payload) = match self {
            Reader::CloudEvents => {
                let Converted { event, warning } = cloud_events::from_json(record.json)?;
                return Ok((event, warning.iter().map(|warning| at_line(warning)).collect()));
            }
            Reader::Json { reader, payload } => (reader, *payload),
        };
        let read = reader.read(record.json)?;
        let warnings = read.warnings.iter().map(|warning| at_line(warning)).collect();
        // A document that its attributes cannot hold has its text as the payload already.
        if !payload || !read.event.payload().is_empty() {
            return Ok((read.event, warnings));
        }
        let event = read.event.with_payload(record.json.as_bytes(), &Limits::default());
        Ok((event?, warnings))
    }
}
