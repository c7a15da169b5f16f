//! Errors as a code and a cause. `_errors.py` chooses the exception, its message and its hint by the code.

use enroute_client::{ClientError, Refusal, RejectionKind, RequestError};
use enroute_node::NodeError;
use pyo3::prelude::*;
use std::fmt::Display;

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) code: &'static str,
    pub(crate) cause: String,
}

impl Failure {
    pub(crate) fn new(code: &'static str, cause: impl Display) -> Failure {
        Failure { code, cause: cause.to_string() }
    }

    pub(crate) fn invalid(cause: impl Display) -> Failure {
        Failure::new("invalid_argument", cause)
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> PyErr {
        Python::attach(|py| {
            let module = py.import("enroute_pubsub._errors");
            match module.and_then(|module| module.call_method1("error", (failure.code, failure.cause))) {
                Ok(exception) => PyErr::from_value(exception),
                Err(error) => error,
            }
        })
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let code = match &error {
            ClientError::Address { .. } => "invalid_address",
            ClientError::Unreachable { .. } => "unreachable",
            ClientError::HelloRefused(_) => "connection_refused",
            ClientError::Refused(refusal) => refusal_code(refusal),
            ClientError::Unsendable(_) => "unsupported",
            ClientError::Disconnected { .. } => "disconnected",
            ClientError::Protocol { .. } => "internal",
        };
        Failure::new(code, error)
    }
}

fn refusal_code(refusal: &Refusal) -> &'static str {
    match (refusal, refusal.rejection().map(|rejection| rejection.kind)) {
        (Refusal::NotAdvertised, _) => "not_advertised",
        (Refusal::UnknownName { .. }, _) => "unknown_name",
        (Refusal::NothingStored, _) => "no_storage",
        (Refusal::TakenOver { .. }, _) => "taken_over",
        (Refusal::ShuttingDown, _) => "disconnected",
        (Refusal::NotPermitted(_), _) | (_, Some(RejectionKind::NotOwner)) => "not_allowed",
        (_, Some(RejectionKind::Unsupported)) => "unsupported",
        (_, Some(RejectionKind::InvalidArgument)) => "invalid_argument",
        (_, Some(RejectionKind::AlreadyExists)) => "already_exists",
        (_, Some(RejectionKind::FilterChange)) => "filter_change",
        (_, Some(RejectionKind::KeyReused)) => "key_reused",
        (_, Some(RejectionKind::OutOfSequence)) => "out_of_sequence",
        (_, Some(RejectionKind::HomeUnreachable)) => "home_unreachable",
        (_, Some(RejectionKind::NotUploaded)) => "not_uploaded",
        (_, Some(RejectionKind::NotSynced)) => "not_synced",
        (_, Some(RejectionKind::UploadLost)) => "upload_lost",
        _ => "refused",
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        match error {
            RequestError::Nobody => Failure::new("no_responders", "no subscription matches the request"),
            RequestError::TimedOut => Failure::new("timeout", "no reply has arrived"),
            RequestError::Client(error) => error.into(),
        }
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Failure {
        Failure::new(if matches!(error, NodeError::Config(_)) { "invalid_settings" } else { "node" }, error)
    }
}
