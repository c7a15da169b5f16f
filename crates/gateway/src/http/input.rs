//! The parts of a request that several endpoints read alike: bodies, names, durations and the trace context.

use super::publish::{CharsetDecoder, discard, refuse_compressed, unreadable};
use crate::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, StatusCode};
use enroute_client_core::{TraceContext, units};
use enroute_filter::Event;
use http_body_util::BodyExt;
use serde::de::value::{Error, MapAccessDeserializer, StrDeserializer};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The maximum size of a body with options. It may hold several replies of the largest size.
const MAX_OPTIONS_BYTES: usize = 4 << 20;
const MAX_NAME_BYTES: usize = 255;

/// A struct that must be written as a JSON object. Serde would also accept an array of its fields.
#[derive(Debug)]
pub(super) struct Object<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Object<T>, D::Error> {
        from.deserialize_map(ObjectVisitor(PhantomData)).map(Object)
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// An integer that is not negative. JSON has only one type of number, so `16.0` counts too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count(pub(super) u64);

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Count, D::Error> {
        let number = serde_json::Number::deserialize(from)?;
        let whole = || number.as_f64().filter(|it| *it >= 0.0 && it.fract() == 0.0).map(|it| it as u64);
        let invalid = || serde::de::Error::custom(format!("expected a whole number of at least 0, found {number}"));
        number.as_u64().or_else(whole).map(Count).ok_or_else(invalid)
    }
}

/// Reads a whole body. `what` names the limit in the error.
pub(super) async fn read_bytes(mut body: Body, what: &str, limit: usize) -> Result<Bytes, Problem> {
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(unreadable)?;
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if read.len() > limit {
            discard(body).await;
            let detail = format!("the body exceeds the {what} limit of {limit} bytes");
            let problem = Problem::new(StatusCode::PAYLOAD_TOO_LARGE, format!("limit_{what}"), detail);
            return Err(problem.with("limit", limit));
        }
    }
    Ok(read.into())
}

/// Reads a body that is one JSON object with options. An empty body has none.
pub(super) async fn read_options<T: DeserializeOwned>(headers: &HeaderMap, body: Body) -> Result<T, Problem> {
    read_options_within(headers, body, MAX_OPTIONS_BYTES).await
}

pub(super) async fn read_options_within<T: DeserializeOwned>(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<T, Problem> {
    let bytes = read_bytes(body, "options", limit).await?;
    refuse_compressed(headers)?;
    let text = CharsetDecoder::of(headers)?.decode_all(&bytes)?;
    let text = text.trim_start_matches('\u{feff}');
    match serde_json::from_str(if text.trim().is_empty() { "{}" } else { text }) {
        Ok(Object(options)) => Ok(options),
        Err(error) => Err(Problem::bad("options", format!("invalid body: {error}"))
            .hint("GET /openapi.json describes the fields of each request")),
    }
}

/// Checks the name of a durable subscription, a group or an attribute. `what` says which.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), Problem> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
        let detail = format!("the name of {what} must have 1 to {MAX_NAME_BYTES} bytes and no control characters");
        return Err(Problem::bad("name", detail));
    }
    Ok(())
}

/// Parses a duration with a unit, such as `500ms`.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    units::milliseconds(StrDeserializer::<Error>::new(text)).ok().map(Duration::from_millis)
}

/// Parses the option `name`, if it is set, as a duration within a range.
pub(super) fn duration(
    name: &str,
    text: Option<&str>,
    range: RangeInclusive<Duration>,
) -> Result<Option<Duration>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let duration = parse_duration(text).ok_or_else(|| {
        Problem::bad("duration", format!("{name} must be a duration with a unit, not {text:?}"))
            .hint("write 500ms, 5s, 15m, 2h or 7d")
    })?;
    check_range(name, duration, range).map(Some)
}

/// Checks that the value of the option `name` is within a range.
pub(super) fn check_range<T: PartialOrd + fmt::Debug>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, Problem> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (least, most) = range.into_inner();
    let least = format!("{least:?}");
    let least = if least == "0ns" { "0s" } else { &least };
    Err(Problem::bad("out_of_range", format!("{name} must be between {least} and {most:?}, not {value:?}")))
}

/// Checks the option `name`, if it is set, and converts it to the type of its range.
pub(super) fn count<T: Copy + Into<u64> + TryFrom<u64>>(
    name: &str,
    value: Option<Count>,
    range: RangeInclusive<T>,
) -> Result<Option<T>, Problem> {
    let Some(Count(value)) = value else { return Ok(None) };
    Ok(check_range(name, value, (*range.start()).into()..=(*range.end()).into())?.try_into().ok())
}

/// The trace context of a request.
#[derive(Debug)]
pub(super) struct TraceHeaders(Option<TraceContext>);

impl TraceHeaders {
    /// Ignores invalid headers, as the W3C standard requires.
    pub(super) fn of(headers: &HeaderMap) -> TraceHeaders {
        let joined = |name: &str| {
            let values = headers.get_all(name).iter().map(|value| value.to_str().ok());
            values.collect::<Option<Vec<_>>>().map(|values| values.join(","))
        };
        let parent = joined(TraceContext::TRACEPARENT).unwrap_or_default();
        TraceHeaders(TraceContext::parse(&parent, joined(TraceContext::TRACESTATE).as_deref()))
    }

    /// Adds the trace context to an event. Tracing never makes a request fail, so the error is only a warning.
    pub(super) fn apply(&self, event: &mut Event) -> Option<String> {
        match self.0.as_ref()?.apply(event) {
            Ok(traced) => {
                *event = traced;
                None
            }
            Err(error) => Some(format!("the trace context is left out: {error}")),
        }
    }
}
