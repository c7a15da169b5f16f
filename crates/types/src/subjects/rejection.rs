//! Reasons for a refusal that [`Refusal`] has no variant for.
//!
//! A rejection travels as `Refusal::Limit` with a limit of 0 and the text `[code] message`. Every client
//! can show that, and programs that match on `Refusal` keep compiling.

use crate::Refusal;
use std::fmt;

/// A refusal with a kind for programs and a message for people. See [`Refusal::rejection`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Rejection {
    /// The reason.
    pub kind: RejectionKind,
    /// The cause, and the remedy if there is one.
    pub message: String,
}

/// The reason for a [`Rejection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectionKind {
    /// The broker does not know the command or one of its options.
    Unsupported,
    /// An argument is out of range, or names something that does not exist.
    InvalidArgument,
    /// A durable subscription of this name exists with another filter or other options.
    AlreadyExists,
    /// The change of a filter or ordering key would discard events or take them from other consumers.
    FilterChange,
    /// The subscription has consumers or is busy with another operation.
    InUse,
    /// A producer's sequence number is not the next one.
    OutOfSequence,
    /// The log is full of unacknowledged events, and the retention policy forbids evicting them.
    LogFull,
    /// The name belongs to another access rule.
    NotOwner,
    /// A durable subscription or producer id lives at a broker that is unreachable.
    HomeUnreachable,
    /// An idempotency key has been used for other content.
    KeyReused,
    /// A reason that this release does not know.
    Unknown,
    /// The hubs have not confirmed in time that they have stored a leaf's durable events.
    NotUploaded,
    /// Neither the broker's disk nor a neighbour has recorded in time that the broker has reliable events.
    NotRecorded,
    /// A leaf's retention has deleted durable events before they were uploaded, or it has accepted some after a reset
    /// that no archive could take. The hubs have stored all others.
    UploadLost,
    /// A leaf's uploads are stored, but its durable subscriptions have not caught up in time.
    NotSynced,
    /// A retirement would discard events or subscriptions that only that broker has.
    WouldDiscard,
}

const CODES: [(RejectionKind, &str); 15] = [
    (RejectionKind::Unsupported, "unsupported"),
    (RejectionKind::InvalidArgument, "invalid-argument"),
    (RejectionKind::AlreadyExists, "already-exists"),
    (RejectionKind::FilterChange, "filter-change"),
    (RejectionKind::InUse, "in-use"),
    (RejectionKind::OutOfSequence, "out-of-sequence"),
    (RejectionKind::LogFull, "log-full"),
    (RejectionKind::NotOwner, "not-owner"),
    (RejectionKind::HomeUnreachable, "home-unreachable"),
    (RejectionKind::KeyReused, "key-reused"),
    (RejectionKind::NotUploaded, "not-uploaded"),
    (RejectionKind::NotRecorded, "not-recorded"),
    (RejectionKind::UploadLost, "upload-lost"),
    (RejectionKind::NotSynced, "not-synced"),
    (RejectionKind::WouldDiscard, "would-discard"),
];

impl RejectionKind {
    /// Whether a call that waits for a leaf's hubs has only run out of time.
    pub fn is_timeout(self) -> bool {
        matches!(self, RejectionKind::NotUploaded | RejectionKind::NotSynced)
    }

    /// The refusal of this kind with a message.
    pub fn refusal(self, message: impl fmt::Display) -> Refusal {
        let code = CODES.iter().find(|(kind, _)| *kind == self).map_or("unknown", |(_, code)| code);
        Refusal::Limit { what: format!("[{code}] {message}"), limit: 0 }
    }
}

impl Refusal {
    /// The reason for this refusal, if it is one that `Refusal` has no variant for.
    pub fn rejection(&self) -> Option<Rejection> {
        let Refusal::Limit { what, limit } = self else { return None };
        let (code, message) = split(what, *limit)?;
        let kind = CODES.iter().find(|(_, known)| *known == code).map_or(RejectionKind::Unknown, |(kind, _)| *kind);
        Some(Rejection { kind, message: message.to_owned() })
    }
}

fn split(what: &str, limit: u64) -> Option<(&str, &str)> {
    what.strip_prefix('[').filter(|_| limit == 0)?.split_once("] ")
}

/// The message of a `Refusal::Limit`, which may carry a rejection.
pub(crate) fn describe_limit(what: &str, limit: u64) -> String {
    match split(what, limit) {
        Some((_, message)) => message.to_owned(),
        None => format!("{what}: the limit of {limit} is reached"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_survives_the_trip_through_a_refusal() {
        for (kind, _) in CODES {
            let refusal = kind.refusal("no [such] thing");
            assert_eq!(refusal.rejection(), Some(Rejection { kind, message: "no [such] thing".into() }));
            assert_eq!(refusal.to_string(), "no [such] thing");
        }
    }

    #[test]
    fn a_newer_code_keeps_its_message_and_a_real_limit_is_no_rejection() {
        let newer = Refusal::Limit { what: "[no-quorum] wait".into(), limit: 0 };
        assert_eq!(newer.rejection(), Some(Rejection { kind: RejectionKind::Unknown, message: "wait".into() }));
        let limit = Refusal::Limit { what: "clients".into(), limit: 0 };
        assert_eq!((limit.rejection(), limit.to_string()), (None, "clients: the limit of 0 is reached".into()));
    }
}
