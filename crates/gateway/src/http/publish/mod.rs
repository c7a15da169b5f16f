//! Publishing: JSON objects and CloudEvents at `POST /v1/events`, and any body at `POST /v1/topics/…`.

mod admission;
mod batch;
mod charset;
mod cloud_events;
mod compression;
mod idempotency;
pub(super) mod otlp;
mod reader;
mod records;
pub(super) mod short;

pub(super) use charset::CharsetDecoder;
pub(super) use compression::{refuse_compressed, unreadable};
pub(super) use reader::read_event;
pub(super) use records::discard;

use crate::access::Caller;
use crate::app::App;
use crate::http::header_text;
use crate::http::input::read_bytes;
use crate::http::parameters::Parameters;
use crate::payload::Converted;
use crate::problem::Problem;
use crate::{mqtt, payload, topics};
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use batch::Batch;
use enroute_client_core::conversion::clearing_mark;
use enroute_client_core::{Mode, chain_digest};
use enroute_filter::{Event, Limit};
use enroute_types::attribute::{MQTT_AT, MQTT_QOS, MQTT_RETAIN};
use reader::{Parsed, Reader};
use records::{Record, Records};

/// The parameters that apply to every format of a body.
const GENERAL: [&str; 3] = ["reliable", "durable", short::PARAMETER];
/// The parameters that select the records of a body.
const SELECTION: [&str; 2] = ["each", "invalid"];

pub(crate) async fn publish(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let answer = publish_events(&app, &caller, &parameters, &headers, body).await;
    answer.inspect_err(|problem| app.refusals().add_request(&caller, problem))
}

async fn publish_events(
    app: &App,
    caller: &Caller,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let sessions = app.sessions(caller).await?;
    let mut batch = Batch::new(&sessions.publisher, app, caller, mode(parameters)?, parameters, headers)?;
    let (body, _room) = admission::admit(unpack(app, headers, body).await?, app);
    if cloud_events::is_binary_mode(headers) {
        parameters.only(&GENERAL)?;
        return batch.publish_one(read_binary_mode(headers, body).await?, None).await;
    }
    let reader = Reader::of(parameters, &[&GENERAL[..], &SELECTION, &idempotency::PART_PARAMETERS].concat(), headers)?;
    if is_protobuf_batch(parameters, headers) {
        discard(body).await;
        let problem =
            Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "event_syntax", "the body is Protobuf, not JSON");
        return Err(problem.hint("send JSON, or send OpenTelemetry's logs to /v1/logs"));
    }
    let each = parameters.single("each")?.map(enroute_input::array_name).transpose();
    let each = each.map_err(|error| Problem::bad("invalid_argument", format!("each: {error}")))?;
    let mut records = Records::of(headers, body, each.as_deref(), app.stopping())?;
    let added = add_all(&mut batch, reader, &mut records).await;
    let answer = batch.finish(added).await;
    if answer.is_err() {
        records.discard().await;
    }
    answer
}

/// Protobuf is the default of most OpenTelemetry exporters, and would be skipped whole. A request without the
/// parameters of a shipper may have any content type.
fn is_protobuf_batch(parameters: &Parameters, headers: &HeaderMap) -> bool {
    header_text(headers, CONTENT_TYPE).starts_with("application/x-protobuf")
        && SELECTION.iter().any(|name| parameters.all(name).next().is_some())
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
    let answer = publish_message(&app, &caller, topic, &parameters, &headers, body).await;
    answer.inspect_err(|problem| app.refusals().add_request(&caller, problem))
}

async fn publish_message(
    app: &App,
    caller: &Caller,
    topic: Result<Path<String>, PathRejection>,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Path(topic) = topic.map_err(|error| Problem::bad("topic", error.body_text()))?;
    parameters.only(&["reliable", "durable", "qos", "retain", "unpack"])?;
    let (mut mode, retain) = (mode(parameters)?, parameters.flag("retain")?);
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
    let sessions = app.sessions(caller).await?;
    let batch = Batch::new(&sessions.publisher, app, caller, mode, parameters, headers)?;
    // By default, subscribers receive the very bytes that were posted.
    let (body, coding) = match parameters.flag("unpack")? {
        true => (unpack(app, headers, body).await?, None),
        false => (body, compression::coding(headers)),
    };
    let (body, _room) = admission::admit(body, app);
    let body = read_payload(body).await?;
    attributes.extend(clearing_mark(retain, &body));
    // The event of a retained message has the time of this attempt.
    let digest = retain.then(|| chain_digest(chain_digest(qos.into(), topic.as_bytes()), &body));
    let mut converted = payload::event(attributes, body)?;
    converted.warning = coding.as_deref().map(compressed_warning).or(converted.warning);
    batch.publish_one(converted, digest).await
}

fn compressed_warning(coding: &str) -> String {
    format!(
        "the payload stays compressed ({coding}), so filters cannot see its fields; the parameter unpack reads gzip"
    )
}

async fn unpack(app: &App, headers: &HeaderMap, body: Body) -> Result<Body, Problem> {
    compression::unpack(headers, body, || app.quotas().max_unpacked_bytes()).await
}

/// Checks that the caller may publish an event.
pub(super) fn authorize(caller: &Caller, event: &Event) -> Result<(), Problem> {
    caller.authorize_publish(event)?;
    check_topic(event)
}

fn check_topic(event: &Event) -> Result<(), Problem> {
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
    let (body, _room) = admission::admit(unpack(app, headers, body).await?, app);
    if cloud_events::is_binary_mode(headers) {
        parameters.only(known)?;
        let Converted { event, warning } = read_binary_mode(headers, body).await?;
        return Ok((event, warning.into_iter().collect()));
    }
    let (mut reader, mut records) =
        (Reader::of(parameters, known, headers)?, Records::of(headers, body, None, app.stopping())?);
    let read = async {
        let at = |line: u64| move |problem: Problem| problem.with("line", line);
        let first = records.next().await?.map(|record @ Record { line, .. }| reader.read(record).map_err(at(line)));
        let first = first.transpose()?;
        let is_single = records.next().await?.map(|record| record.json.map_err(at(record.line))).transpose()?.is_none();
        first.filter(|_| is_single).ok_or_else(|| {
            Problem::bad("event_syntax", "the body must be exactly one JSON object").hint("send one event per request")
        })
    };
    let read = read.await;
    records.discard().await;
    read.map(|Parsed { event, warnings }| (event, warnings))
}

async fn read_binary_mode(headers: &HeaderMap, body: Body) -> Result<Converted, Problem> {
    cloud_events::from_headers(headers, read_payload(body).await?)
}

async fn read_payload(body: Body) -> Result<Bytes, Problem> {
    read_bytes(body, "payload", Limit::Payload.default_maximum()).await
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
    while let Some(record) = batch.while_waiting_for(records.next()).await? {
        let Record { line, follows_read, .. } = record;
        match reader.read(record) {
            Ok(parsed) => batch.add_record(line, parsed).await?,
            Err(problem) => batch.add_invalid(line, problem).await?,
        }
        // A refusal must also end a body that arrives slowly.
        if follows_read {
            batch.collect_available().await?;
        }
    }
    batch.warn(reader.finish());
    Ok(())
}
