//! Splits a request into its resources, scopes and records, which stay encoded.
//!
//! An element may have two bytes, so each list is first decoded into values without a size. That counts it before it
//! takes any memory.

use super::buffers::Reservation;
use super::{Encoding, invalid, too_large};
use crate::http::input::Object;
use crate::problem::Problem;
use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

/// The memory of an element of a list, including the list's spare room.
const ELEMENT_BYTES: usize = 64;
/// Each event repeats its resource and scope. Those copies may take this multiple of `max_unpacked_size`.
const MAX_REPEATED_FACTOR: usize = 4;

/// The records of one scope.
pub(super) struct Group {
    pub(super) resource: Bytes,
    pub(super) scope: Bytes,
    pub(super) records: Vec<Bytes>,
}

#[derive(Clone, Copy)]
enum Level {
    Request,
    ResourceLogs,
    ScopeLogs,
}

/// `ExportLogsServiceRequest`.
#[derive(Message)]
struct Request {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    resource_logs: Vec<Bytes>,
}

#[derive(Message)]
struct RequestCount {
    #[prost(message, repeated, tag = "1")]
    resource_logs: Vec<()>,
}

/// `ResourceLogs` and `ScopeLogs`, which have the same layout.
#[derive(Message)]
struct Logs {
    #[prost(bytes = "bytes", tag = "1")]
    origin: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    elements: Vec<Bytes>,
}

#[derive(Message)]
struct LogsCount {
    #[prost(message, repeated, tag = "2")]
    elements: Vec<()>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonRequest<T> {
    resource_logs: Option<Vec<T>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonResourceLogs<T> {
    resource: Option<T>,
    scope_logs: Option<Vec<T>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonScopeLogs<T> {
    scope: Option<T>,
    log_records: Option<Vec<T>>,
}

pub(super) fn split(encoding: Encoding, body: &Bytes, reservation: &mut Reservation) -> Result<Vec<Group>, Problem> {
    let mut open = |level: Level, bytes: &Bytes| match encoding {
        _ if bytes.is_empty() => Ok(Logs::default()),
        Encoding::Protobuf => level.open_protobuf(bytes, reservation),
        Encoding::Json => level.open_json(bytes, reservation),
    };
    let (mut groups, mut repeated) = (Vec::new(), 0usize);
    for resource_logs in open(Level::Request, body)?.elements {
        let Logs { origin: resource, elements } = open(Level::ResourceLogs, &resource_logs)?;
        for scope_logs in elements {
            let Logs { origin: scope, elements: records } = open(Level::ScopeLogs, &scope_logs)?;
            repeated = repeated.saturating_add(records.len().saturating_mul(resource.len() + scope.len()));
            if !records.is_empty() {
                groups.push(Group { resource: resource.clone(), scope, records });
            }
        }
    }
    if repeated > reservation.max_bytes().saturating_mul(MAX_REPEATED_FACTOR) {
        let problem = too_large(format!("the events would repeat {repeated} bytes of their resources and scopes"));
        return Err(problem.hint("send smaller batches, or raise gateway.http_limits.max_unpacked_size"));
    }
    Ok(groups)
}

/// Whether a valid body is a JSON object that has members.
pub(super) fn has_json_members(encoding: Encoding, body: &[u8]) -> bool {
    matches!(encoding, Encoding::Json) && body.contains(&b':')
}

/// Replaces invalid UTF-8 in JSON by U+FFFD, so that one value does not fail a whole request.
pub(super) fn with_valid_text(
    encoding: Encoding,
    body: Bytes,
    reservation: &mut Reservation,
) -> Result<Bytes, Problem> {
    if matches!(encoding, Encoding::Protobuf) || str::from_utf8(&body).is_ok() {
        return Ok(body);
    }
    let replacements = body.utf8_chunks().count();
    reservation.grow(body.len().saturating_add(replacements.saturating_mul(char::REPLACEMENT_CHARACTER.len_utf8())))?;
    Ok(String::from_utf8_lossy(&body).into_owned().into())
}

impl Level {
    fn open_protobuf(self, bytes: &Bytes, reservation: &mut Reservation) -> Result<Logs, Problem> {
        match self {
            Level::Request => {
                reservation.grow(protobuf::<RequestCount>(bytes)?.resource_logs.len().saturating_mul(ELEMENT_BYTES))?;
                Ok(Logs { origin: Bytes::new(), elements: protobuf::<Request>(bytes)?.resource_logs })
            }
            Level::ResourceLogs | Level::ScopeLogs => {
                reservation.grow(protobuf::<LogsCount>(bytes)?.elements.len().saturating_mul(ELEMENT_BYTES))?;
                protobuf(bytes)
            }
        }
    }

    fn open_json(self, bytes: &Bytes, reservation: &mut Reservation) -> Result<Logs, Problem> {
        reservation.grow(self.members::<IgnoredAny>(bytes)?.1.len().saturating_mul(ELEMENT_BYTES))?;
        let (origin, elements) = self.members::<&RawValue>(bytes)?;
        let share = |raw: &RawValue| bytes.slice_ref(raw.get().as_bytes());
        Ok(Logs { origin: origin.map(share).unwrap_or_default(), elements: elements.into_iter().map(share).collect() })
    }

    fn members<'b, T: Deserialize<'b>>(self, bytes: &'b [u8]) -> Result<(Option<T>, Vec<T>), Problem> {
        let (origin, elements) = match self {
            Level::Request => json(bytes).map(|JsonRequest { resource_logs }| (None, resource_logs)),
            Level::ResourceLogs => json(bytes).map(|JsonResourceLogs { resource, scope_logs }| (resource, scope_logs)),
            Level::ScopeLogs => json(bytes).map(|JsonScopeLogs { scope, log_records }| (scope, log_records)),
        }?;
        Ok((origin, elements.unwrap_or_default()))
    }
}

fn protobuf<M: Message + Default>(bytes: &Bytes) -> Result<M, Problem> {
    M::decode(bytes.clone()).map_err(|error| invalid("body", error))
}

fn json<'b, M: Deserialize<'b>>(bytes: &'b [u8]) -> Result<M, Problem> {
    serde_json::from_slice(bytes).map(|Object(it)| it).map_err(|error| invalid("body", error))
}
