//! Publishing: JSON objects and CloudEvents at `POST /v1/events`, and any body at `POST /v1/topics/…`.

mod admission;
mod batch;
mod charset;
mod cloud_events;
mod idempotency;
mod records;

pub(super) use charset::CharsetDecoder;
pub(super) use records::discard;

use crate::access::Caller;
use crate::app::App;
use crate::http::input::read_bytes;
use crate::http::parameters::Parameters;
use crate::payload::Converted;
use crate::problem::Problem;
use crate::{mqtt, payload, topics};
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use batch::Batch;
use enroute_filter::{Event, JsonError, JsonEvent, JsonEvents, JsonReader, Limit};
use enroute_protocol::attribute::{MQTT_AT, MQTT_QOS, MQTT_RETAIN};
use enroute_session::conversion::clearing_mark;
use enroute_session::{Mode, chain_digest};
use records::{Record, Records};
use std::fmt::Display;

/// The parameters that select the delivery guarantee.
const MODES: [&str; 2] = ["reliable", "durable"];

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
    let mut batch = Batch::new(&sessions.publisher, caller, mode(&parameters)?, &parameters, &headers)?;
    let (body, _room) = admission::admit(body, &app);
    if cloud_events::is_binary_mode(&headers) {
        parameters.only(&MODES)?;
        return publish_one(batch, read_binary_mode(&headers, body).await?, None).await;
    }
    let reader = Reader::of(&parameters, &[MODES, idempotency::PART_PARAMETERS].concat(), &headers)?;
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
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Path(topic) = topic.map_err(|error| Problem::bad("topic", error.body_text()))?;
    parameters.only(&["reliable", "durable", "qos", "retain"])?;
    let (mut mode, retain) = (mode(&parameters)?, parameters.flag("retain")?);
    let qos: u8 = match parameters.all("qos").last() {
        // Plain subscriptions and queue groups cannot see that an event is durable, so MQTT clients need the QoS.
        None => (mode == Mode::Durable || headers.contains_key(idempotency::HEADER)).into(),
        Some(text) => text
            .parse()
            .ok()
            .filter(|qos| *qos <= 2)
            .ok_or_else(|| Problem::bad("parameter_value", format!("qos must be 0, 1 or 2, not {text:?}")))?,
    };
    let mut attributes = topics::attributes(&topic)?;
    if qos > 0 {
        attributes.push((MQTT_QOS.to_owned(), i64::from(qos).into()));
    }
    if retain {
        attributes.extend([(MQTT_RETAIN.to_owned(), true.into()), (MQTT_AT.to_owned(), mqtt::now().into())]);
    }
    // Such a message is stored if the broker can store it, exactly as if an MQTT client had sent it.
    if (qos > 0 || retain) && app.has_log().await {
        mode = Mode::Durable;
    }
    let sessions = app.sessions(&caller).await?;
    let batch = Batch::new(&sessions.publisher, caller, mode, &parameters, &headers)?;
    let (body, _room) = admission::admit(body, &app);
    let body = read_payload(body).await?;
    attributes.extend(clearing_mark(retain, &body));
    // The event of a retained message has the time of this attempt.
    let digest = retain.then(|| chain_digest(chain_digest(qos.into(), topic.as_bytes()), &body));
    publish_one(batch, payload::event(attributes, body)?, digest).await
}

async fn publish_one(mut batch: Batch<'_>, converted: Converted, digest: Option<u64>) -> Result<Response, Problem> {
    batch.warn(converted.warning);
    let added = batch.add(1, converted.event, digest).await;
    batch.finish(added).await
}

/// Checks that the caller may publish an event.
pub(super) fn authorize(caller: &Caller, event: &Event) -> Result<(), Problem> {
    caller.authorize_publish(event)?;
    if topics::is_contradictory(event) {
        let problem =
            Problem::bad("topic", "the attribute `topic` disagrees with its levels `topic.l1`, `topic.l2`, …");
        return Err(problem.hint("use POST /v1/topics/TOPIC, which sets both"));
    }
    Ok(())
}

/// Reads a body that holds exactly one event, in any format that publishing accepts, and returns it with its warnings.
/// `known` has the endpoint's own parameters.
pub(super) async fn read_single(
    app: &App,
    parameters: &Parameters,
    known: &[&str],
    headers: &HeaderMap,
    body: Body,
) -> Result<(Event, Vec<String>), Problem> {
    if cloud_events::is_binary_mode(headers) {
        parameters.only(known)?;
        let Converted { event, warning } = read_binary_mode(headers, body).await?;
        return Ok((event, warning.into_iter().collect()));
    }
    let (mut reader, mut records) =
        (Reader::of(parameters, known, headers)?, Records::of(headers, body, app.stopping())?);
    let read = async {
        let first = records.next().await?.map(|record| reader.read(&record)).transpose()?;
        let is_single = records.next().await?.is_none();
        first.filter(|_| is_single).ok_or_else(|| {
            Problem::bad("event_syntax", "the body must be exactly one JSON object").hint("send one event per request")
        })
    };
    let read = read.await;
    records.discard().await;
    read
}

async fn read_binary_mode(headers: &HeaderMap, body: Body) -> Result<Converted, Problem> {
    let data = read_payload(body).await?;
    charset::refuse_compressed(headers)?;
    cloud_events::from_headers(headers, data)
}

async fn read_payload(body: Body) -> Result<Bytes, Problem> {
    read_bytes(body, "payload", Limit::Payload.default_maximum()).await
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
        batch.add(line, event, None).await?;
        // A refusal must also end a body that arrives slowly.
        if record.follows_read {
            batch.collect_available().await?;
        }
    }
    if let Reader::Json { reader, .. } = reader {
        batch.warn(reader.events.unread_times().iter().map(ToString::to_string));
    }
    Ok(())
}

impl Reader {
    /// `known` has the endpoint's parameters besides those that control how JSON is read.
    fn of(parameters: &Parameters, known: &[&str], headers: &HeaderMap) -> Result<Reader, Problem> {
        if cloud_events::is_structured_mode(headers) {
            parameters.only(known)?;
            return Ok(Reader::CloudEvents);
        }
        let of_json = ["document", "time", "strict", "payload"].into_iter().filter(|name| !known.contains(name));
        parameters.only(&of_json.chain(known.iter().copied()).collect::<Vec<_>>())?;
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
        Ok((if payload { read.with_text(record.json.as_bytes())? } else { read.event }, warnings))
    }
}
