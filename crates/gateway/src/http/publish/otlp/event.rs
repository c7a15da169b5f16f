//! Makes one flat event of a log record, its scope and its resource.
//!
//! The event is read from a JSON object, so arrays, limits and large documents behave as in any other publication.

use super::messages::{AnyValue, KeyValue, Kind, LogRecord, Resource, Scope};
use super::{MAX_RECORD_BYTES, check_size, too_large};
use crate::http::publish::reader::Parsed;
use crate::problem::Problem;
use data_encoding::{BASE64, HEXLOWER};
use enroute_filter::{JsonEvents, JsonReader, Limit, Timestamp};
use enroute_protocol::attribute::ENROUTE_PREFIX;
use enroute_session::conversion;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

const TIME: &str = "time";
const OBSERVED_TIME: &str = "observed_time";
/// The estimated memory of a value in its list, and of the first node of a map.
const VALUE_BYTES: usize = 64;
const MAP_BYTES: usize = 640;

/// Values by their dotted names, which may repeat.
type Fields = Vec<(String, Value)>;

/// The values that the records of one scope share.
pub(super) struct Origin {
    scope: Fields,
    resource: Fields,
}

impl Origin {
    /// Its memory is limited, because it stays while the request waits for the broker.
    pub(super) fn new(resource: Resource, scope: Scope) -> Result<Origin, Problem> {
        let own = [("scope.name", text(scope.name)), ("scope.version", text(scope.version))];
        let own = own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let scope: Fields = own.chain(flat(scope.attributes)?).collect();
        let resource = flat(resource.attributes)?;
        let bytes = scope.iter().chain(&resource).map(|(name, value)| name.len() + memory(value)).sum();
        check_size("decoded resource with its scope", bytes)?;
        Ok(Origin { scope, resource })
    }
}

/// Converts the records of one request.
pub(super) struct Converter(Box<JsonEvents>);

impl Converter {
    pub(super) fn new() -> Converter {
        let times = [TIME, OBSERVED_TIME].into_iter().map(str::to_owned).collect();
        Converter(Box::new(JsonEvents::new(JsonReader { times, ..JsonReader::default() })))
    }

    pub(super) fn convert(&mut self, number: u64, mut record: LogRecord, origin: &Origin) -> Result<Parsed, Problem> {
        let body = flat(vec![KeyValue { key: "body".to_owned(), value: record.body.take() }])?;
        let attributes = flat(std::mem::take(&mut record.attributes))?;
        let own = own_fields(record);
        let mut members = Members::default();
        members.values.extend(own.iter().filter_map(|(name, value)| Some((Cow::from(*name), value.as_ref()?))));
        members.add(&body, "body");
        members.add(&attributes, "attributes");
        members.add(&origin.scope, "scope");
        members.add(&origin.resource, "resource");

        // Values under string keys always serialise.
        let json = serde_json::to_string(&members.values).unwrap_or_default();
        check_size("record with its resource", json.len())?;
        let read = match self.0.read(&json) {
            Ok(read) if read.arrays + read.left_out == 0 => read,
            // A document keeps what attributes cannot hold, such as a long stack trace.
            Ok(_) | Err(_) => self.0.read_document(&json)?,
        };
        let repeated = members.dropped.first().map(|name| format!("dropped a further value of {name:?}"));
        let warnings = read.warnings.iter().map(ToString::to_string).chain(repeated);
        let warnings = warnings.map(|warning| format!("record {number}: {warning}")).collect();
        Ok(Parsed { event: read.event, warnings, dropped: members.dropped.len() })
    }
}

/// The members of an event's JSON object.
#[derive(Default)]
struct Members<'f> {
    values: BTreeMap<Cow<'f, str>, &'f Value>,
    /// The names that were taken even with their prefix.
    dropped: Vec<&'f str>,
}

impl<'f> Members<'f> {
    /// A name gets the prefix if it is reserved, or already has another value.
    fn add(&mut self, fields: &'f Fields, prefix: &str) {
        for (name, value) in fields {
            let mut place = |name: Cow<'f, str>| *self.values.entry(name).or_insert(value) == value;
            let is_placed = (!is_reserved(name) && place(name.into())) || place(format!("{prefix}.{name}").into());
            if !is_placed {
                self.dropped.push(name);
            }
        }
    }
}

/// A program that logs about MQTT or Enroute does not mean to instruct the broker.
fn is_reserved(name: &str) -> bool {
    matches!(name, TIME | OBSERVED_TIME)
        || name.starts_with(ENROUTE_PREFIX)
        || name.starts_with(char::is_control)
        || conversion::is_reserved(name)
}

/// In OTLP, zero and the empty string mean that a field is not set.
fn own_fields(record: LogRecord) -> [(&'static str, Option<Value>); 9] {
    let time = |nanos: u64| (nanos > 0).then(|| Timestamp(nanos.try_into().unwrap_or(i64::MAX)).to_string().into());
    let number = |number: i64| (number != 0).then(|| number.into());
    let id = |id: &[u8]| id.iter().any(|byte| *byte != 0).then(|| HEXLOWER.encode(id).into());
    [
        (TIME, time(record.time_unix_nano).or_else(|| time(record.observed_time_unix_nano))),
        (OBSERVED_TIME, time(record.observed_time_unix_nano)),
        ("severity_number", number(record.severity_number.into())),
        ("severity_text", text(record.severity_text)),
        ("event_name", text(record.event_name)),
        ("trace_id", id(&record.trace_id)),
        ("span_id", id(&record.span_id)),
        ("trace_flags", number((record.flags & 0xff).into())),
        ("dropped_attributes_count", number(record.dropped_attributes_count.into())),
    ]
}

fn text(text: String) -> Option<Value> {
    (!text.is_empty()).then(|| text.into())
}

fn memory(value: &Value) -> usize {
    let content: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(values) => values.iter().map(memory).sum(),
        Value::Object(map) => MAP_BYTES + map.iter().map(|(name, value)| name.len() + memory(value)).sum::<usize>(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    VALUE_BYTES + content
}

fn flat(pairs: Vec<KeyValue>) -> Result<Fields, Problem> {
    let (mut fields, mut budget) = (Vec::new(), MAX_RECORD_BYTES);
    flatten(pairs, "", &mut fields, &mut budget)?;
    Ok(fields)
}

/// `budget` is the number of bytes left for names, each of which repeats its prefix.
fn flatten(pairs: Vec<KeyValue>, prefix: &str, fields: &mut Fields, budget: &mut usize) -> Result<(), Problem> {
    for KeyValue { key: mut name, value } in pairs {
        let left = budget.checked_sub(prefix.len() + name.len());
        *budget = left.ok_or_else(|| too_large(format!("the dotted names have more than {MAX_RECORD_BYTES} bytes")))?;
        name.insert_str(0, prefix);
        match value.and_then(|value| value.kind) {
            // A longer name cannot be an attribute, and must not be copied for every member.
            Some(Kind::Map(map)) if name.len() < Limit::AttributeName.default_maximum() => {
                flatten(map.values, &(name + "."), fields, budget)?;
            }
            None => {}
            kind => fields.push((name, to_json(AnyValue { kind }))),
        }
    }
    Ok(())
}

fn to_json(value: AnyValue) -> Value {
    let Some(kind) = value.kind else { return Value::Null };
    match kind {
        Kind::Text(text) => String::from_utf8_lossy(&text).into(),
        Kind::Bool(value) => value.into(),
        Kind::Int(value) => value.into(),
        Kind::Double(value) if value.is_nan() => "NaN".into(),
        Kind::Double(f64::INFINITY) => "Infinity".into(),
        Kind::Double(f64::NEG_INFINITY) => "-Infinity".into(),
        Kind::Double(value) => value.into(),
        Kind::Array(array) => array.values.into_iter().map(to_json).collect(),
        Kind::Map(map) => map.values.into_iter().map(|it| (it.key, it.value.map_or(Value::Null, to_json))).collect(),
        Kind::Binary(bytes) => BASE64.encode(&bytes).into(),
    }
}
