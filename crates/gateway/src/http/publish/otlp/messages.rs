//! The messages of OTLP's logs, with the fields that the gateway uses.

use super::json;
use super::lists::{Elements, Pairs};
use bytes::Bytes;
use prost::{Message, Oneof};
use serde::{Deserialize, Serialize};

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct Resource {
    #[prost(oneof = "Pairs", tags = "1")]
    pub(super) attributes: Option<Pairs>,
}

/// `InstrumentationScope`.
#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct Scope {
    #[prost(string, tag = "1")]
    #[serde(deserialize_with = "json::nullable")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    #[serde(deserialize_with = "json::nullable")]
    pub(super) version: String,
    #[prost(oneof = "Pairs", tags = "3")]
    pub(super) attributes: Option<Pairs>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct LogRecord {
    #[prost(fixed64, tag = "1")]
    #[serde(deserialize_with = "json::integer")]
    pub(super) time_unix_nano: u64,
    #[prost(int32, tag = "2")]
    #[serde(deserialize_with = "json::integer")]
    pub(super) severity_number: i32,
    #[prost(string, tag = "3")]
    #[serde(deserialize_with = "json::nullable")]
    pub(super) severity_text: String,
    #[prost(message, optional, tag = "5")]
    pub(super) body: Option<AnyValue>,
    #[prost(oneof = "Pairs", tags = "6")]
    pub(super) attributes: Option<Pairs>,
    #[prost(uint32, tag = "7")]
    #[serde(deserialize_with = "json::integer")]
    pub(super) dropped_attributes_count: u32,
    #[prost(fixed32, tag = "8")]
    #[serde(deserialize_with = "json::integer")]
    pub(super) flags: u32,
    #[prost(bytes = "vec", tag = "9")]
    #[serde(deserialize_with = "json::hexadecimal")]
    pub(super) trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "10")]
    #[serde(deserialize_with = "json::hexadecimal")]
    pub(super) span_id: Vec<u8>,
    #[prost(fixed64, tag = "11")]
    #[serde(deserialize_with = "json::integer")]
    pub(super) observed_time_unix_nano: u64,
    #[prost(string, tag = "12")]
    #[serde(deserialize_with = "json::nullable")]
    pub(super) event_name: String,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    #[serde(deserialize_with = "json::nullable")]
    pub(super) key: String,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

#[derive(Message, Deserialize)]
#[serde(try_from = "json::Alternatives")]
pub(super) struct AnyValue {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub(super) kind: Option<Kind>,
}

#[derive(Oneof)]
pub(super) enum Kind {
    /// It is read as bytes, because a log line that is not valid Unicode is still worth keeping.
    #[prost(bytes = "bytes", tag = "1")]
    Text(Bytes),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
    #[prost(double, tag = "4")]
    Double(f64),
    #[prost(message, tag = "5")]
    Array(ArrayValue),
    #[prost(message, tag = "6")]
    Map(KeyValueList),
    #[prost(bytes = "vec", tag = "7")]
    Binary(Vec<u8>),
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct ArrayValue {
    #[prost(oneof = "Elements", tags = "1")]
    pub(super) values: Option<Elements>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct KeyValueList {
    #[prost(oneof = "Pairs", tags = "1")]
    pub(super) values: Option<Pairs>,
}

/// `ExportLogsServiceResponse`.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) partial_success: Option<PartialSuccess>,
}

/// `ExportLogsPartialSuccess`.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PartialSuccess {
    #[prost(uint64, tag = "1")]
    #[serde(serialize_with = "json::decimal_string")]
    pub(super) rejected_log_records: u64,
    #[prost(string, tag = "2")]
    pub(super) error_message: String,
}

/// `google.rpc.Status`, whose code OTLP does not use.
#[derive(Message, Serialize)]
pub(super) struct Status {
    #[prost(string, tag = "2")]
    pub(super) message: String,
}
