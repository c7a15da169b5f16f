//! Makes one flat event of a log record, its scope and its resource.
//!
//! The event is read from a JSON object, so arrays, limits and large documents behave as in any other publication.

use super::lists::{PairReader, Pairs, Value, write_object};
use super::messages::{Kind, LogRecord, Resource, Scope};
use super::{MAX_RECORD_BYTES, check_size, too_large};
use crate::http::publish::reader::Parsed;
use crate::problem::Problem;
use axum::http::StatusCode;
use data_encoding::HEXLOWER;
use enroute_client_core::conversion;
use enroute_client_core::memory::Account;
use enroute_filter::{JsonEvents, JsonReader, Limit, Timestamp};
use enroute_types::attribute::ENROUTE_PREFIX;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TIME: &str = "time";
const OBSERVED_TIME: &str = "observed_time";
/// The estimated memory of a value in the list of an [`Origin`].
const VALUE_BYTES: usize = 64;
/// The estimated memory for reading an object: for each of its members, and for each byte of its text.
const READ_BYTES_PER_MEMBER: usize = 700;
const READ_BYTES_PER_BYTE: usize = 8;
/// A record may always take `memory_limit` divided by this, so that a busy broker drops no ordinary record.
const RECORD_DIVISOR: u64 = 4;

/// A value's dotted name, which may repeat, and its JSON.
type Field<'p> = (Cow<'p, str>, Cow<'p, [u8]>);

/// The values that the records of one scope share.
pub(super) struct Origin {
    scope: Vec<Field<'static>>,
    resource: Vec<Field<'static>>,
}

impl Origin {
    /// Its memory is limited, because it stays while the request waits for the broker.
    pub(super) fn new(resource: Resource, scope: Scope) -> Result<Origin, Problem> {
        let mut bytes = 0;
        let mut keep = |pairs: Option<&Pairs>, fields: &mut Vec<Field<'static>>| {
            flatten(pairs, &mut |(name, json)| {
                bytes += VALUE_BYTES + name.len() + json.len();
                if bytes <= MAX_RECORD_BYTES {
                    fields.push((name.into_owned().into(), json.into_owned().into()));
                }
            })
        };
        let own = Pairs::of([("scope.name", text(scope.name)), ("scope.version", text(scope.version))]);
        let mut origin = Origin { scope: Vec::new(), resource: Vec::new() };
        keep(Some(&own), &mut origin.scope)?;
        keep(scope.attributes.as_ref(), &mut origin.scope)?;
        keep(resource.attributes.as_ref(), &mut origin.resource)?;
        check_size("decoded resource with its scope", bytes)?;
        Ok(origin)
    }
}

/// Converts the records of one request.
pub(super) struct Converter {
    events: Box<JsonEvents>,
    account: Arc<Account>,
}

/// The JSON object of an event.
struct Object {
    json: String,
    members: usize,
}

impl Converter {
    pub(super) fn new(account: Arc<Account>) -> Converter {
        let times = [TIME, OBSERVED_TIME].into_iter().map(str::to_owned).collect();
        Converter { events: Box::new(JsonEvents::new(JsonReader { times, ..JsonReader::default() })), account }
    }

    pub(super) fn convert(&mut self, number: u64, record: LogRecord, origin: &Origin) -> Result<Parsed, Problem> {
        let Object { json, members } = Object::of(record, origin)?;
        check_size("record with its resource", json.len())?;
        self.check_memory(members, json.len())?;
        let may_be_flat = members <= Limit::Attributes.default_maximum();
        let read = match may_be_flat.then(|| self.events.read(&json)) {
            Some(Ok(read)) if read.event.payload().is_empty() => read,
            // A document keeps what attributes cannot hold, such as a long stack trace.
            Some(Ok(_) | Err(_)) | None => self.events.read_document(&json)?,
        };
        let warnings = read.warnings.iter().map(|warning| format!("record {number}: {warning}")).collect();
        Ok(Parsed { event: read.event, warnings })
    }

    /// Refuses an object whose reading would take the process beyond `memory_limit`.
    ///
    /// The refusal is deferred if the object would fit into an idle process.
    fn check_memory(&self, members: usize, bytes: usize) -> Result<(), Problem> {
        let Some(limit) = self.account.limit() else { return Ok(()) };
        let needed = (members * READ_BYTES_PER_MEMBER + bytes * READ_BYTES_PER_BYTE) as u64;
        let fits_beside = |resident: u64| needed <= limit.saturating_sub(resident).max(limit / RECORD_DIVISOR);
        if fits_beside(self.account.resident()) {
            return Ok(());
        }
        let detail = format!("the record's {members} values need about {needed} bytes, and would exceed memory_limit");
        if fits_beside(self.account.least_resident()) {
            let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "limit_memory", detail);
            return Err(problem.hint("retry, because nothing was published").deferred_by(Duration::from_secs(1)));
        }
        Err(Problem::out_of_memory(detail).hint("log fewer values in one record, or raise memory_limit"))
    }
}

impl Object {
    fn of(mut record: LogRecord, origin: &Origin) -> Result<Object, Problem> {
        let body = Pairs::of([("body", record.body.take().and_then(|body| body.kind))]);
        let attributes = record.attributes.take();
        let own = own_fields(record);
        let mut members = Members::default();
        flatten(Some(&own), &mut |(name, json)| drop(members.values.insert(name, json)))?;
        flatten(Some(&body), &mut |field| members.add(field, "body"))?;
        flatten(attributes.as_ref(), &mut |field| members.add(field, "attributes"))?;
        for (fields, prefix) in [(&origin.scope, "scope"), (&origin.resource, "resource")] {
            for (name, json) in fields {
                members.add((Cow::Borrowed(&**name), Cow::Borrowed(&**json)), prefix);
            }
        }
        let values = members.values;
        let members = values.len();
        let mut json = Vec::new();
        write_object(values, &mut json, |value, json| json.extend_from_slice(&value));
        // All its parts were written from strings.
        Ok(Object { json: String::from_utf8(json).unwrap_or_default(), members })
    }
}

/// The members of an event's JSON object.
#[derive(Default)]
struct Members<'p> {
    values: BTreeMap<Cow<'p, str>, Cow<'p, [u8]>>,
    /// The number of names that were taken even with their prefix.
    repeats: usize,
}

impl<'p> Members<'p> {
    /// A name gets the prefix if it is reserved, or already has another value. If that is taken too, it gets a number.
    fn add(&mut self, (name, json): Field<'p>, prefix: &str) {
        let mut place = |name: Cow<'p, str>| *self.values.entry(name).or_insert_with(|| json.clone()) == json;
        let mut is_placed = (!is_reserved(&name) && place(name.clone())) || place(format!("{prefix}.{name}").into());
        while !is_placed {
            self.repeats += 1;
            is_placed = place(format!("{prefix}.{name}_{}", self.repeats).into());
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
fn own_fields(record: LogRecord) -> Pairs {
    let time =
        |nanos: u64| (nanos > 0).then(|| Timestamp(nanos.try_into().unwrap_or(i64::MAX)).to_string()).and_then(text);
    let number = |number: i64| (number != 0).then_some(Kind::Int(number));
    let id = |id: &[u8]| id.iter().any(|byte| *byte != 0).then(|| HEXLOWER.encode(id)).and_then(text);
    Pairs::of([
        (TIME, time(record.time_unix_nano).or_else(|| time(record.observed_time_unix_nano))),
        (OBSERVED_TIME, time(record.observed_time_unix_nano)),
        ("severity_number", number(record.severity_number.into())),
        ("severity_text", text(record.severity_text)),
        ("event_name", text(record.event_name)),
        ("trace_id", id(&record.trace_id)),
        ("span_id", id(&record.span_id)),
        ("trace_flags", number((record.flags & 0xff).into())),
        ("dropped_attributes_count", number(record.dropped_attributes_count.into())),
    ])
}

fn text(text: String) -> Option<Kind> {
    (!text.is_empty()).then(|| Kind::Text(text.into()))
}

/// Passes each value to `add`. The values of a map get dotted names.
fn flatten<'p>(pairs: Option<&'p Pairs>, add: &mut dyn FnMut(Field<'p>)) -> Result<(), Problem> {
    let mut budget = MAX_RECORD_BYTES;
    flatten_under("", Pairs::read(pairs), &mut budget, add)
}

/// `budget` is the number of bytes left for names, each of which repeats its prefix.
fn flatten_under<'p>(
    prefix: &str,
    pairs: PairReader<'p>,
    budget: &mut usize,
    add: &mut dyn FnMut(Field<'p>),
) -> Result<(), Problem> {
    for (key, value) in pairs {
        let left = budget.checked_sub(prefix.len() + key.len());
        *budget = left.ok_or_else(|| too_large(format!("the dotted names have more than {MAX_RECORD_BYTES} bytes")))?;
        let name = if prefix.is_empty() { Cow::Borrowed(key) } else { Cow::Owned([prefix, key].concat()) };
        match value {
            Value::Absent => {}
            Value::Json(json) => add((name, json.into())),
            Value::Map(map) if name.len() < Limit::AttributeName.default_maximum() => {
                flatten_under(&format!("{name}."), map, budget, add)?;
            }
            // A longer name cannot be an attribute, and must not be copied for every member.
            Value::Map(map) => {
                let mut json = Vec::new();
                map.write_object(&mut json);
                add((name, json.into()));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::Encoding;
    use super::*;
    use serde_json::json;

    fn record(body: serde_json::Value) -> LogRecord {
        Encoding::Json.decode("record", json!({"body": body}).to_string().into()).unwrap()
    }

    fn origin() -> Origin {
        Origin::new(Resource::default(), Scope::default()).unwrap()
    }

    #[test]
    fn a_map_in_an_array_has_sorted_keys_and_their_last_values() {
        let inner = json!({"kvlistValue": {"values": [{"key": "\"", "value": {"arrayValue": {"values": null}}}]}});
        let pairs = json!([
            {"key": "z", "value": {"intValue": 1}}, {"key": "none"}, {"key": "map", "value": inner},
            {"key": "z", "value": {"doubleValue": 2}}, {"key": "empty", "value": {"kvlistValue": {}}},
        ]);
        let body = json!({"arrayValue": {"values": [{"kvlistValue": {"values": pairs}}, {}]}});
        let object = Object::of(record(body), &origin()).unwrap();
        assert_eq!(object.json, r#"{"body":[{"empty":{},"map":{"\"":[]},"none":null,"z":2.0},null]}"#);
    }

    #[test]
    fn only_a_record_that_would_exceed_the_limit_is_refused() {
        let refuses = |limit: Option<u64>, resident: u64, values: usize| {
            let account = Account::new(limit.map(|mib| mib << 20));
            account.set_resident(resident << 20);
            let pair = |number: usize| json!({"key": format!("{number:x}"), "value": {"boolValue": true}});
            let body = json!({"kvlistValue": {"values": Vec::from_iter((0..values).map(pair))}});
            Converter::new(account.into()).convert(1, record(body), &origin()).is_err_and(|it| it.is_out_of_memory())
        };
        assert!(refuses(Some(32), 25, 20_000));
        assert!(!refuses(Some(32), 10, 20_000));
        assert!(!refuses(Some(32), 32, 10_000));
        assert!(!refuses(None, 1_000, 20_000));
    }

    #[test]
    fn only_a_record_that_would_fit_an_idle_process_is_told_to_retry() {
        let account = Arc::new(Account::new(Some(32 << 20)));
        let converter = Converter::new(Arc::clone(&account));
        account.set_resident(10 << 20);
        account.set_resident(25 << 20);
        assert!(converter.check_memory(20_000, 0).unwrap_err().is_deferred());
        assert!(converter.check_memory(40_000, 0).unwrap_err().is_permanent());
        account.set_resident(12 << 20);
        converter.check_memory(20_000, 0).unwrap();
    }
}
