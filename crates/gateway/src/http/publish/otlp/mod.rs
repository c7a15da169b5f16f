//! `POST /v1/logs`: OpenTelemetry's log records, by the specification of OTLP/HTTP.
//!
//! A resource may follow its records, so a body is read whole. Its envelope is checked before anything is published.
//! The records are then decoded one at a time, which bounds their memory, and lets an invalid one be skipped.
//!
//! An exporter gives up a request that is slowed, and sends all of it again. A request therefore [waits](pacing) for its
//! user's rate before anything is published. It is then charged as a whole, and published at full speed.

mod buffers;
mod envelope;
mod event;
mod json;
mod lists;
mod messages;
mod pacing;

pub(crate) use buffers::Buffers;

use super::batch::{Batch, Published};
use super::{admission, compression, discard, short, unpack};
use crate::access::Caller;
use crate::app::{App, UserSessions};
use crate::http::header_text;
use crate::http::input::Object;
use crate::http::parameters::Parameters;
use crate::parsing::without_blocking_if;
use crate::problem::Problem;
use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_client_core::rate::Prepayment;
use enroute_client_core::{Mode, TraceContext};
use envelope::Group;
use event::{Converter, Origin};
use messages::{ExportResponse, PartialSuccess, Status};
use pacing::Pacing;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::sync::Arc;

pub(crate) const PATH: &str = "/v1/logs";
/// The maximum size of a record, both as it arrives and as a document. Its event then fits into the log.
const MAX_RECORD_BYTES: usize = 1_000_000;
/// Splitting a longer body would delay the other tasks of its thread.
const LONG_BODY_BYTES: usize = 256 << 10;
/// Under `memory_limit`, longer records are converted one at a time.
const LONG_RECORD_BYTES: usize = 64 << 10;

/// The encoding of a request and of its response.
#[derive(Clone, Copy)]
pub(crate) enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Encoding, Problem> {
        let stated = header_text(headers, CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
        let is_stated = |it: &Encoding| it.content_type().as_bytes().eq_ignore_ascii_case(stated.as_bytes());
        [Encoding::Protobuf, Encoding::Json].into_iter().find(is_stated).ok_or_else(|| {
            Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", format!("the content type is {stated:?}"))
                .hint("send OTLP as application/x-protobuf or application/json")
        })
    }

    pub(crate) fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Encoding::Protobuf => "application/x-protobuf",
            Encoding::Json => "application/json",
        })
    }

    /// Decodes a record, a resource or a scope. An absent one has no bytes.
    fn decode<M: Message + DeserializeOwned + Default>(self, what: &str, bytes: Bytes) -> Result<M, Problem> {
        check_size(what, bytes.len())?;
        match self {
            Encoding::Protobuf => M::decode(bytes).map_err(|error| invalid(what, error)),
            Encoding::Json if bytes.is_empty() => Ok(M::default()),
            Encoding::Json => serde_json::from_slice(&bytes).map(|Object(it)| it).map_err(|error| invalid(what, error)),
        }
    }

    fn encode(self, message: &(impl Message + Serialize)) -> Vec<u8> {
        match self {
            Encoding::Protobuf => message.encode_to_vec(),
            // Plain structs always serialise.
            Encoding::Json => serde_json::to_vec(message).unwrap_or_default(),
        }
    }
}

pub(crate) async fn export(
    State(app): State<App>,
    Extension(buffers): Extension<Buffers>,
    caller: Caller,
    parameters: Parameters,
    mut headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    // The trace of an export is not that of its records.
    headers.remove(TraceContext::TRACEPARENT);
    let answer = publish(&app, &buffers, &caller, &parameters, &headers, body).await;
    answer.inspect_err(|problem| app.refusals().add_request(&caller, problem))
}

async fn publish(
    app: &App,
    buffers: &Buffers,
    caller: &Caller,
    parameters: &Parameters,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (encoding, sessions) = match check_head(app, caller, parameters, headers).await {
        Ok(checked) => checked,
        Err(problem) => return refuse(body, problem).await,
    };
    let mut pacing = Pacing::new(sessions.rate(), &sessions.prepay_turn, app.stopping());
    // A user who is over its rate takes no room.
    if let Err(problem) = pacing.wait().await {
        return refuse(body, problem).await;
    }
    let mut reservation = buffers.open(app, caller);
    let room = reservation.wait_for(body.size_hint().exact(), compression::coding(headers).is_some());
    if pacing.wait_for_room(room).await.is_none() {
        return refuse(body, buffers::full()).await;
    }
    let read = async {
        let (body, room) = admission::admit(unpack(app, headers, body).await?, app);
        Ok::<_, Problem>((reservation.read(body, app).await?, room))
    };
    let ((body, mut reservation), room) = pacing.while_reading(read).await?;
    let is_long = body.len() > LONG_BODY_BYTES;
    let body = without_blocking_if(is_long, || envelope::with_valid_text(encoding, body, &mut reservation))?;
    let groups = without_blocking_if(is_long, || envelope::split(encoding, &body, &mut reservation))?;
    reservation.release_unused();
    let publisher = match pacing.has_rate() {
        true => app.prepaid_publisher(&sessions, caller).await?,
        false => &sessions.publisher,
    };
    let mode = if app.has_log().await { Mode::Durable } else { Mode::BestEffort };
    let mut batch = Batch::new(publisher, app, caller, mode, parameters, headers)?.of_records();
    if groups.is_empty() && envelope::has_json_members(encoding, &body) {
        // The specification forbids refusing unknown fields, but permits a warning.
        let warning = "nothing was published, because the body has no `resourceLogs` with `scopeLogs` and \
                       `logRecords`; send other JSON to /v1/events";
        return Ok(success(encoding, 0, &[warning.into()]));
    }
    let count = groups.iter().map(|group| group.records.len() as u64).sum();
    let mut prepayment = pacing.prepay(count, room.as_ref()).await?;
    let added = add_all(&mut batch, encoding, groups, app, buffers, &mut prepayment).await;
    let respond = |published: &Published| {
        let skipped = published.skipped.unwrap_or(0);
        if let Some(prepayment) = &mut prepayment {
            prepayment.set_used(count - skipped);
        }
        success(encoding, skipped, &published.warnings)
    };
    batch.finish_with(added, respond).await
}

/// Makes the checks that need no body.
async fn check_head(
    app: &App,
    caller: &Caller,
    parameters: &Parameters,
    headers: &HeaderMap,
) -> Result<(Encoding, Arc<UserSessions>), Problem> {
    parameters.only(&[])?;
    let encoding = Encoding::of(headers)?;
    Ok((encoding, app.sessions(caller).await?))
}

async fn refuse(unread: Body, problem: Problem) -> Result<Response, Problem> {
    discard(unread).await;
    Err(problem)
}

async fn add_all(
    batch: &mut Batch<'_>,
    encoding: Encoding,
    groups: Vec<Group>,
    app: &App,
    buffers: &Buffers,
    prepayment: &mut Option<Prepayment<'_>>,
) -> Result<(), Problem> {
    let has_limit = app.memory().limit().is_some();
    let mut converter = Converter::new(app.memory());
    let mut number = 0;
    for Group { resource, scope, records } in groups {
        let origin_bytes = resource.len() + scope.len();
        let resource = encoding.decode("resource", resource);
        let origin = resource.and_then(|resource| Origin::new(resource, encoding.decode("scope", scope)?));
        for record in records {
            number += 1;
            // The request may end at any point, if its sender disconnects.
            if let Some(prepayment) = prepayment {
                prepayment.set_used(number - batch.skipped());
            }
            let takes_turn = has_limit && origin_bytes + record.len() > LONG_RECORD_BYTES;
            let turn = if takes_turn { Some(buffers.conversion.lock().await) } else { None };
            let origin = origin.as_ref().map_err(Problem::clone);
            let parsed =
                origin.and_then(|origin| converter.convert(number, encoding.decode("record", record)?, origin));
            drop(turn);
            match parsed {
                Ok(parsed) => batch.add_record(number, parsed).await?,
                // A retry repeats the whole request, so it is asked for only if all earlier records were skipped.
                Err(problem) if problem.is_deferred() && batch.skipped() + 1 == number => {
                    if let Some(prepayment) = prepayment {
                        prepayment.set_used(0);
                    }
                    return Err(problem.with("line", number));
                }
                Err(problem) => batch.add_invalid(number, problem).await?,
            }
            tokio::task::consume_budget().await;
        }
    }
    Ok(())
}

fn success(encoding: Encoding, rejected_log_records: u64, warnings: &[String]) -> Response {
    let partial_success =
        (!warnings.is_empty()).then(|| PartialSuccess { rejected_log_records, error_message: warnings.join("; ") });
    ([(CONTENT_TYPE, encoding.content_type())], encoding.encode(&ExportResponse { partial_success })).into_response()
}

/// Returns the body of an error response.
pub(crate) fn status(encoding: Encoding, problem: Problem) -> Vec<u8> {
    let place = problem.line().map(|number| format!("record {number}: ")).unwrap_or_default();
    let problem = short::problem(problem);
    let texts = Vec::from_iter(["detail", "hint"].into_iter().filter_map(|name| problem[name].as_str()));
    encoding.encode(&Status { message: place + &texts.join("; ") })
}

fn check_size(what: &str, bytes: usize) -> Result<(), Problem> {
    if bytes > MAX_RECORD_BYTES {
        return Err(too_large(format!("the {what} has {bytes} bytes, and the limit is {MAX_RECORD_BYTES}")));
    }
    Ok(())
}

fn invalid(what: &str, error: impl Display) -> Problem {
    Problem::bad("event_syntax", format!("the {what} is not valid OTLP: {error}"))
}

fn too_large(detail: String) -> Problem {
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
}
