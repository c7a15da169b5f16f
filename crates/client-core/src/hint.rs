//! Remedies for errors. The libraries for other languages show them beside the message.

use crate::{ClientError, RequestError};
use enroute_types::{Refusal, RejectionKind};
use enroute_wire::RefusalCode;

impl ClientError {
    /// Returns a suggested remedy, unless there is none or the message already contains it.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            ClientError::Address { .. } => Some("give HOST:PORT, a wss:// URL or a multiaddress"),
            ClientError::Unreachable { .. } => Some("start a broker with `enroute run`, or check the address"),
            ClientError::HelloRefused(refused) if refused.code == RefusalCode::Version => None,
            ClientError::HelloRefused(_) => Some("check the client's identity and invitation"),
            ClientError::Refused(refusal) => refusal_hint(refusal),
            ClientError::Disconnected { .. } => {
                Some("the operation may or may not have taken effect; retry it once the client is connected")
            }
            ClientError::Unsendable(_) | ClientError::Protocol { .. } => None,
        }
    }
}

impl RequestError {
    /// Returns a suggested remedy, as [`ClientError::hint`] does.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            RequestError::Nobody => Some("start a responder whose filter matches the request"),
            RequestError::TimedOut => Some("raise the timeout, or check that the matching subscribers reply"),
            RequestError::Client(error) => error.hint(),
        }
    }
}

fn refusal_hint(refusal: &Refusal) -> Option<&'static str> {
    Some(match (refusal, refusal.rejection().map(|rejection| rejection.kind)) {
        (Refusal::UnknownName { .. }, _) => "check the name, or give a filter to create the subscription",
        (Refusal::NothingStored, _) => "set `data_dir` in the broker's configuration",
        (Refusal::TakenOver { .. }, _) => "give each client its own name, or let consumers share the subscription",
        (Refusal::NotPermitted(_), _) => "connect with an identity that the broker's access rules allow to do this",
        (_, Some(RejectionKind::Unsupported)) => "upgrade the broker",
        (_, Some(RejectionKind::AlreadyExists | RejectionKind::FilterChange)) => {
            "use the subscription's current filter, or change it with `enroute durable update`"
        }
        (_, Some(RejectionKind::OutOfSequence)) => "claim the producer id again, and resume after its last event",
        (_, Some(RejectionKind::LogFull)) => {
            "free disk space if the disk is full, or else consume or purge the backlogs that `enroute durable list` shows"
        }
        (_, Some(RejectionKind::HomeUnreachable)) => "retry when that broker is reachable again",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_has_the_hint_of_its_kind() {
        let full = RequestError::from(ClientError::from(RejectionKind::LogFull.refusal("the log is full")));
        assert!(full.hint().is_some_and(|hint| hint.contains("purge")));
        assert_eq!(ClientError::from(Refusal::Limit { what: "clients".into(), limit: 1 }).hint(), None);
    }
}
