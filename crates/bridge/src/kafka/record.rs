//! Conversions between the parts of a Kafka record and the attributes `kafka.*`.

use super::starts::Loss;
use crate::message::{Addressing, Incoming, Outgoing, has_own_handling};
use bytes::Bytes;
use data_encoding::BASE64;
use enroute_client::{Event, Timestamp, Value, ValueRef};
use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use ring::digest::{SHA256, digest};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::{Duration, UNIX_EPOCH};

const PARTITION: &str = "kafka.partition";
const OFFSET: &str = "kafka.offset";
const TIMESTAMP: &str = "kafka.timestamp";
const KEY: &str = "kafka.key";
const BINARY_KEY: &str = "kafka.key_base64";
const TOMBSTONE: &str = "kafka.tombstone";
const HEADER_PREFIX: &str = "kafka.header.";
/// All headers as JSON, if the attributes under [`HEADER_PREFIX`] cannot represent them.
const HEADER_LIST: &str = "kafka.headers";
const ID_HEADER: &str = "Enroute-Id";
const MAX_HEADER_NAME_BYTES: usize = 200;
const MAX_HEADER_ATTRIBUTES: usize = 256;
/// A longer topic is hashed, so that an idempotency key stays within its 255 bytes.
const MAX_KEYED_TOPIC_BYTES: usize = 100;
/// A zero and the id of a schema.
const SCHEMA_PREFIX_BYTES: usize = 5;

type RecordHeader<'a> = Header<'a, &'a [u8]>;

pub(super) fn incoming(record: &BorrowedMessage<'_>, bridge: &str, skips_schema_prefix: bool) -> Incoming {
    let mut message = at_position(record.topic(), record.partition(), record.offset());
    message.key = Some(idempotency_key(record, bridge));
    let millis = record.timestamp().to_millis().and_then(|millis| u64::try_from(millis).ok());
    let time = millis.and_then(|millis| UNIX_EPOCH.checked_add(Duration::from_millis(millis)));
    message.metadata.extend(time.map(|time| (TIMESTAMP.into(), Timestamp::from(time).into())));
    message.metadata.extend(record.key().map(|key| match std::str::from_utf8(key) {
        Ok(text) => (KEY.into(), text.into()),
        Err(_) => (BINARY_KEY.into(), BASE64.encode(key).into()),
    }));
    match record.payload() {
        Some(value) => message.payload = Bytes::copy_from_slice(value),
        None => message.metadata.push((TOMBSTONE.into(), true.into())),
    }
    if skips_schema_prefix && is_prefixed_object(&message.payload) {
        message.prefix_bytes = SCHEMA_PREFIX_BYTES;
    }
    let Some(headers) = read_headers(record) else {
        return Incoming { defect: Some("the name of a header is not UTF-8".into()), ..message };
    };
    let (own, others): (Vec<_>, Vec<_>) = headers.into_iter().partition(|header| has_own_handling(header.key));
    message.headers = own.iter().filter_map(|header| Some((header.key.into(), text(header)?.into()))).collect();
    message.metadata.extend(header_attributes(&others));
    message
}

/// Avro and Protobuf have the same prefix, and must not be mistaken for plain text.
fn is_prefixed_object(value: &[u8]) -> bool {
    matches!(value.split_at_checked(SCHEMA_PREFIX_BYTES), Some(([0, ..], rest)) if rest.trim_ascii().starts_with(b"{"))
}

/// Returns a message that becomes the dead letter of deleted records.
pub(super) fn of_loss(Loss { partition, offset, reason }: Loss) -> Incoming {
    Incoming { defect: Some(reason), ..at_position(&partition.topic, partition.number, offset) }
}

fn at_position(topic: &str, partition: i32, offset: i64) -> Incoming {
    Incoming {
        addressing: Addressing::Kafka,
        address: topic.to_owned(),
        headers: Vec::new(),
        metadata: vec![(PARTITION.into(), i64::from(partition).into()), (OFFSET.into(), offset.into())],
        payload: Bytes::new(),
        prefix_bytes: 0,
        options: Default::default(),
        defect: None,
        key: None,
    }
}

/// The timestamp tells apart the records of a topic that was deleted and created again.
fn idempotency_key(record: &BorrowedMessage<'_>, bridge: &str) -> String {
    let topic = match record.topic() {
        topic if topic.len() <= MAX_KEYED_TOPIC_BYTES => topic,
        topic => &BASE64.encode(digest(&SHA256, topic.as_bytes()).as_ref()),
    };
    let millis = record.timestamp().to_millis().unwrap_or(-1);
    format!("bridge-{bridge}/{topic}/{}/{}/{millis}", record.partition(), record.offset())
}

/// Returns `None` if a name is not UTF-8. rdkafka panics at such a name, and has no other way to read headers.
fn read_headers<'a>(record: &'a BorrowedMessage<'_>) -> Option<Vec<RecordHeader<'a>>> {
    thread_local!(static IS_READING: Cell<bool> = const { Cell::new(false) });
    static QUIET_HOOK: Once = Once::new();
    let Some(headers) = record.headers() else { return Some(Vec::new()) };
    QUIET_HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_READING.get() {
                report(info);
            }
        }));
    });
    IS_READING.set(true);
    let read = panic::catch_unwind(AssertUnwindSafe(|| headers.iter().collect()));
    IS_READING.set(false);
    read.ok()
}

fn text<'a>(header: &RecordHeader<'a>) -> Option<&'a str> {
    std::str::from_utf8(header.value?).ok()
}

fn header_attributes(headers: &[RecordHeader<'_>]) -> BTreeMap<String, Value> {
    let is_usable = |name: &str| {
        (1..=MAX_HEADER_NAME_BYTES).contains(&name.len()) && !name.contains(|c: char| c.is_control() || c == '[')
    };
    let usable = headers.iter().filter(|header| is_usable(header.key)).take(MAX_HEADER_ATTRIBUTES);
    let mut attributes = BTreeMap::new();
    attributes.extend(usable.filter_map(|it| Some((format!("{HEADER_PREFIX}{}", it.key), text(it)?.into()))));
    if attributes.len() < headers.len() {
        let pairs = headers.iter().map(|it| serde_json::json!([it.key, it.value.map(|value| BASE64.encode(value))]));
        attributes.insert(HEADER_LIST.into(), serde_json::Value::from_iter(pairs).to_string().into());
    }
    attributes
}

/// Returns the key with which the event was imported.
pub(super) fn key(event: &Event) -> Option<Vec<u8>> {
    let bytes = |name| event.get(name).and_then(ValueRef::as_str).map(str::as_bytes);
    bytes(KEY).map(Vec::from).or_else(|| BASE64.decode(bytes(BINARY_KEY)?).ok())
}

/// Returns `None` for a tombstone.
pub(super) fn value(message: &Outgoing) -> Option<Bytes> {
    let event = &message.event;
    if message.is_envelope {
        Some(message.body.clone())
    } else if event.get(TOMBSTONE).and_then(ValueRef::as_bool) == Some(true) {
        None
    } else {
        let is_empty_record = event.payload().is_empty() && event.get(OFFSET).is_some() && !has_fields(event);
        Some(if is_empty_record { Bytes::new() } else { message.body.clone() })
    }
}

fn has_fields(event: &Event) -> bool {
    let is_metadata = |name: &str| name.starts_with("kafka.") || name.starts_with("enroute.") || has_own_handling(name);
    !event.attributes().all(|(name, _)| is_metadata(name))
}

/// Returns the headers with which the event was imported, followed by those of the bridge.
pub(super) fn headers(message: &Outgoing) -> OwnedHeaders {
    let mut headers = listed_headers(&message.event).unwrap_or_else(|| {
        let named = message.event.attributes().filter_map(|(name, value)| {
            Some((name.strip_prefix(HEADER_PREFIX)?.to_owned(), Some(value.as_str()?.into())))
        });
        named.collect()
    });
    headers.retain(|(name, _)| name != ID_HEADER && !has_own_handling(name));
    let own = message.headers.iter().map(|(name, value)| (*name, value)).chain([(ID_HEADER, &message.id)]);
    headers.extend(own.map(|(name, value)| (name.to_owned(), Some(value.as_str().into()))));
    headers.iter().fold(OwnedHeaders::new(), |all, (key, value)| all.insert(Header { key, value: value.as_ref() }))
}

fn listed_headers(event: &Event) -> Option<Vec<(String, Option<Vec<u8>>)>> {
    let pairs: Vec<(String, Option<String>)> = serde_json::from_str(event.get(HEADER_LIST)?.as_str()?).ok()?;
    let decode = |value: Option<String>| value.map(|text| BASE64.decode(text.as_bytes())).transpose().ok();
    pairs.into_iter().map(|(name, value)| Some((name, decode(value)?))).collect()
}
