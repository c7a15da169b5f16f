//! Error responses in the format of RFC 9457, with a kind for programs and a cause and hint for people.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use enroute_client_core::ClientError;
use enroute_filter::{EventError, JsonError, LimitExceeded, ParseError};
use serde_json::{Map, Value};
use std::time::Duration;

/// An error response.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    members: Map<String, Value>,
    /// The time after which a request that was not admitted may be sent again.
    retry_after: Option<Duration>,
}

impl Problem {
    /// `kind` is the machine-readable name, and `detail` describes the error in one sentence.
    pub(crate) fn new(status: StatusCode, kind: impl Into<String>, detail: impl Into<String>) -> Problem {
        let members = Map::from_iter([
            ("title".to_owned(), status.canonical_reason().unwrap_or_default().into()),
            ("status".to_owned(), status.as_u16().into()),
            ("kind".to_owned(), kind.into().into()),
            ("detail".to_owned(), detail.into().into()),
        ]);
        Problem { status, members, retry_after: None }
    }

    /// Creates a 400 Bad Request.
    pub(crate) fn bad(kind: &str, detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, kind, detail)
    }

    pub(crate) fn shutting_down() -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "broker_stops", "the gateway is shutting down")
            .hint("retry when the broker is back")
    }

    /// The error of a record that does not fit into `memory_limit`.
    pub(crate) fn out_of_memory(detail: String) -> Problem {
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "limit_memory", detail)
    }

    /// The error of a body that lacks the field `filter`.
    pub(crate) fn no_filter() -> Problem {
        Problem::bad("no_filter", "the request has no filter")
            .hint(r#"add one, such as "filter": "kind = 'order'"; TRUE matches every event"#)
    }

    /// Returns the description of the error.
    pub(crate) fn detail(&self) -> &str {
        self.members.get("detail").and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn kind(&self) -> &str {
        self.members.get("kind").and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the line of the body at which the request has failed.
    pub(crate) fn line(&self) -> Option<u64> {
        self.members.get("line").and_then(Value::as_u64)
    }

    /// Returns whether the request's body ended early, because the connection broke, unpacking failed or the gateway is
    /// stopping.
    pub(crate) fn is_interruption(&self) -> bool {
        matches!(self.kind(), "body" | "content_encoding" | "limit_unpacked" | "broker_stops")
    }

    /// Returns whether the same request would fail again.
    pub(crate) fn is_permanent(&self) -> bool {
        self.status.is_client_error() && self.kind() != "body" && !self.is_deferred()
    }

    /// Returns whether the request was not admitted, and is to be sent again later.
    pub(crate) fn is_deferred(&self) -> bool {
        self.retry_after.is_some()
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.kind() == "limit_memory"
    }

    /// Returns whether the caller lacks a right.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// Adds a suggested remedy.
    #[must_use]
    pub(crate) fn hint(self, hint: impl Into<String>) -> Problem {
        // The API documents both names.
        let hint = hint.into();
        self.with("hint", hint.clone()).with("cure", hint)
    }

    /// Marks a request that was not admitted, and sets `Retry-After`.
    #[must_use]
    pub(crate) fn deferred_by(self, delay: Duration) -> Problem {
        Problem { retry_after: Some(delay), ..self }
    }

    /// Adds a machine-readable field.
    #[must_use]
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Problem {
        self.members.insert(name.to_owned(), value.into());
        self
    }
}

impl From<Problem> for Value {
    fn from(problem: Problem) -> Value {
        Value::Object(problem.members)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, format!("{}\n", Value::from(self.clone()))).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            let seconds = self.retry_after.map_or(1, |delay| delay.as_secs_f64().ceil() as u64);
            headers.insert(RETRY_AFTER, seconds.into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            // Not Basic, because a browser would cache the credentials and attach them to cross-site requests.
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The request may have asked for another `ErrorFormat`.
        response.extensions_mut().insert(self);
        response
    }
}

/// The message names the exceeded limit.
impl From<LimitExceeded> for Problem {
    fn from(excess: LimitExceeded) -> Problem {
        let kind = format!("limit_{}", excess.limit.name());
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, kind, excess.to_string()).with("limit", excess.maximum)
    }
}

impl From<EventError> for Problem {
    fn from(error: EventError) -> Problem {
        match error {
            EventError::Limit(excess) => excess.into(),
            _ => Problem::bad("event", error.to_string()),
        }
    }
}

impl From<JsonError> for Problem {
    fn from(error: JsonError) -> Problem {
        match error {
            JsonError::Limit(excess) => excess.into(),
            _ => Problem::bad(&error.name(), error.to_string()),
        }
    }
}

/// `span` is the byte range of the error in the filter's text.
impl From<ParseError> for Problem {
    fn from(error: ParseError) -> Problem {
        Problem::bad(&error.kind.name(), error.message()).with("span", vec![error.span.start, error.span.end])
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Problem {
        let (status, kind) = match &error {
            ClientError::Refused(refusal) => refused(refusal),
            ClientError::Unsendable(_) => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            ClientError::HelloRefused(_) => (StatusCode::SERVICE_UNAVAILABLE, "broker_refuses"),
            ClientError::Address { .. } | ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, "no_broker")
            }
            ClientError::Protocol { .. } => (StatusCode::BAD_GATEWAY, "broker_unreadable"),
        };
        if error == enroute_types::Refusal::NotAdvertised.into() {
            return Problem::new(status, kind, "the event does not match the gateway's setting `advertise`")
                .hint("send it to the broker that advertises such events");
        }
        let problem = Problem::new(status, kind, error.to_string());
        match HINTS.iter().find(|(known, _)| *known == kind) {
            Some((_, hint)) => problem.hint(*hint),
            None => problem,
        }
    }
}

/// The remedies for the broker's refusals, by kind.
const HINTS: [(&str, &str); 10] = [
    ("already_exists", "change the subscription with PATCH, or use another name"),
    ("filter_change", r#"omit the filter to keep the current one, or add "force": true"#),
    ("home_unreachable", "retry when that broker is back"),
    ("in_use", "stop the consumers or the broker that the message names, or wait for the running operation"),
    ("key_reused", "use a new Idempotency-Key for each new body"),
    ("nothing_stored", "start the broker with --data-dir"),
    ("not_owner", "use a name that your access rule owns, or ask an administrator"),
    ("several_homes", "drain one of the subscriptions, and delete it with `enroute durable delete NAME --here`"),
    ("taken_over", "consumers replace each other unless all are shared; a seek or a deletion ends them too"),
    ("unknown_name", "check the name with GET /v1/durable, or create the subscription with a filter"),
];

fn refused(refusal: &enroute_types::Refusal) -> (StatusCode, &'static str) {
    use enroute_types::{Refusal, RejectionKind};
    match refusal {
        Refusal::NotAdvertised => (StatusCode::FORBIDDEN, "not_allowed"),
        Refusal::UnknownName { .. } => (StatusCode::NOT_FOUND, "unknown_name"),
        Refusal::Limit { .. } => match refusal.rejection().map(|rejection| rejection.kind) {
            Some(RejectionKind::InvalidArgument) => (StatusCode::BAD_REQUEST, "invalid_argument"),
            Some(RejectionKind::NotOwner) => (StatusCode::FORBIDDEN, "not_owner"),
            Some(RejectionKind::AlreadyExists) => (StatusCode::CONFLICT, "already_exists"),
            Some(RejectionKind::FilterChange) => (StatusCode::CONFLICT, "filter_change"),
            Some(RejectionKind::InUse) => (StatusCode::CONFLICT, "in_use"),
            Some(RejectionKind::WouldDiscard) => (StatusCode::CONFLICT, "would_discard"),
            Some(RejectionKind::KeyReused) => (StatusCode::UNPROCESSABLE_ENTITY, "key_reused"),
            Some(RejectionKind::Unsupported) => (StatusCode::CONFLICT, "unsupported"),
            Some(RejectionKind::HomeUnreachable) => (StatusCode::SERVICE_UNAVAILABLE, "home_unreachable"),
            Some(RejectionKind::LogFull) => (StatusCode::SERVICE_UNAVAILABLE, "log_full"),
            Some(RejectionKind::NotUploaded) => (StatusCode::GATEWAY_TIMEOUT, "not_uploaded"),
            Some(RejectionKind::NotSynced) => (StatusCode::GATEWAY_TIMEOUT, "not_synced"),
            Some(RejectionKind::UploadLost) => (StatusCode::GONE, "upload_lost"),
            Some(RejectionKind::NotRecorded) => (StatusCode::SERVICE_UNAVAILABLE, "not_recorded"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "broker_full"),
        },
        Refusal::ShuttingDown => (StatusCode::SERVICE_UNAVAILABLE, "broker_stops"),
        Refusal::Reserved => (StatusCode::BAD_REQUEST, "reserved_name"),
        Refusal::Leaf => (StatusCode::CONFLICT, "leaf_broker"),
        Refusal::NothingStored => (StatusCode::CONFLICT, "nothing_stored"),
        Refusal::StorageFailed { .. } => (StatusCode::SERVICE_UNAVAILABLE, "storage_failed"),
        Refusal::NotPermitted(_) => (StatusCode::FORBIDDEN, "not_allowed"),
        Refusal::WrongRules { .. } => (StatusCode::CONFLICT, "wrong_rules"),
        Refusal::SeveralHomes { .. } => (StatusCode::CONFLICT, "several_homes"),
        Refusal::TakenOver { .. } => (StatusCode::CONFLICT, "taken_over"),
    }
}
