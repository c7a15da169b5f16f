//! Publishing: JSON objects and CloudEvents at `POST /v1/events`, and any body at `POST /v1/topics/…`.

mod batch;
mod charset;
mod cloud_events;
mod records;

pub(super) use records::discard;

use crate::access::Caller;
use crate::app::App;
use crate::http::parameters::Parameters;
use crate::problem::Problem;
use crate::{payload, topics};
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use batch::Batch;
use enroute_filter::{Event, JsonEvents, JsonReader, Limit, Limits};
use enroute_session::Mode;
use http_body_util::BodyExt;
use records::{Record, Records};

/// The format of the objects in a request body.
enum Reader {
    Json { events: JsonEvents, payload: bool },
    CloudEvents,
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
        let event = cloud_events::from_headers(&headers, read_body(body).await?)?;
        let added = batch.add(1, event).await;
        return batch.finish(added).await;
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
    let mut batch = Batch::new(&sessions.publisher, caller, mode(&parameters)?);
    let attributes = topics::attributes(&topic)?;
    let event = payload::event(attributes, read_body(body).await?)?;
    let added = batch.add(1, event).await;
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

fn json_reader(parameters: &Parameters) -> Result<JsonEvents, Problem> {
    let times = parameters.all("time").map(str::to_owned).collect();
    Ok(JsonEvents::new(JsonReader { times, strict: parameters.flag("strict")?, ..JsonReader::default() }))
}

/// Reads one event exactly as publishing it would.
pub(crate) fn read_event(parameters: &Parameters, json: &str) -> Result<Event, Problem> {
    json_reader(parameters)?.read(json).map(|read| read.event).map_err(Problem::from)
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
    if let Reader::Json { events, .. } = reader {
        batch.warn(events.unread_times().iter().map(ToString::to_string));
    }
    Ok(())
}

impl Reader {
    fn of(parameters: &Parameters, headers: &HeaderMap) -> Result<Reader, Problem> {
        if cloud_events::is_structured_mode(headers) {
            parameters.only(&["reliable", "durable"])?;
            return Ok(Reader::CloudEvents);
        }
        parameters.only(&["time", "strict", "payload", "reliable", "durable"])?;
        Ok(Reader::Json { events: json_reader(parameters)?, payload: parameters.flag("payload")? })
    }

    /// Converts a record to an event, with warnings about dropped or altered values.
    fn read(&mut self, record: &Record<'_>) -> Result<(Event, Vec<String>), Problem> {
        let (events, payload) = match self {
            Reader::CloudEvents => return Ok((cloud_events::from_json(record.json)?, Vec::new())),
            Reader::Json { events, payload } => (events, *payload),
        };
        let read = events.read(record.json)?;
        let warnings = read.warnings.iter().map(|warning| format!("line {}: {warning}", record.line)).collect();
        if !payload {
            return Ok((read.event, warnings));
        }
        let event = read.event.with_payload(record.json.as_bytes(), &Limits::default());
        Ok((event?, warnings))
    }
}
