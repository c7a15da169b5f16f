//! The header `Idempotency-Key`, which covers all events of a request.
//!
//! The broker remembers one key per event, so each event gets the request's key with its index. The retry of an
//! interrupted request therefore publishes only the events that are missing. An event's fingerprint includes whether
//! it is the last one, so that a longer or shorter body counts as different.
//!
//! A body can be sent in parts, whose events get the same keys and fingerprints as in a single request.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use axum::http::HeaderMap;
use enroute_client_core::{Client, ClientError, KeyedReceipt, chain_digest};
use enroute_filter::Event;
use futures::FutureExt;
use futures::future::BoxFuture;

pub(super) const HEADER: &str = "idempotency-key";
/// The parameters that make a request one part of a body.
pub(super) const PART_PARAMETERS: [&str; 2] = ["key_offset", "key_continues"];
const MAX_KEY_BYTES: usize = 255;

pub(super) type KeyedPublication = BoxFuture<'static, Result<KeyedReceipt, ClientError>>;

/// The key of a request, and its progress through the body.
pub(super) struct RequestKey {
    hash: u64,
    next_index: u64,
    /// Whether a later request has further events under this key.
    continues: bool,
    /// The latest event, which waits until it is known whether another follows.
    deferred: Option<Deferred>,
}

pub(super) struct Deferred {
    pub(super) line: u64,
    pub(super) event: Event,
    /// The digest of those parts of the event that are the same in every attempt.
    pub(super) digest: u64,
}

impl RequestKey {
    /// The hash includes the user, because a remote broker sees all users of a gateway as one owner of keys.
    pub(super) fn of(
        parameters: &Parameters,
        headers: &HeaderMap,
        user: Option<&str>,
    ) -> Result<Option<RequestKey>, Problem> {
        let is_first = parameters.all("key_offset").last() == Some("0");
        let next_index = if is_first { 0 } else { parameters.number("key_offset")?.unwrap_or(0) };
        let continues = parameters.flag("key_continues")?;
        match headers.get_all(HEADER).iter().collect::<Vec<_>>()[..] {
            [] if next_index > 0 || continues => {
                Err(Problem::bad("invalid_argument", "key_offset and key_continues need an Idempotency-Key"))
            }
            [] => Ok(None),
            [key] if (1..=MAX_KEY_BYTES).contains(&key.len()) => {
                let hash = chain_digest(chain_digest(0, user.unwrap_or_default().as_bytes()), key.as_bytes());
                Ok(Some(RequestKey { hash, next_index, continues, deferred: None }))
            }
            _ => Err(Problem::bad("idempotency_key", "a request has at most one Idempotency-Key, of 1 to 255 bytes")
                .hint("use a random UUID, or an id from your data such as order-17")),
        }
    }

    pub(super) fn deferred_line(&self) -> Option<u64> {
        self.deferred.as_ref().map(|deferred| deferred.line)
    }

    pub(super) fn deferred_bytes(&self) -> usize {
        self.deferred.as_ref().map_or(0, |deferred| deferred.event.as_bytes().len())
    }

    /// Publishes the deferred event, if there is one, and defers `next`. Returns the line and the publication.
    pub(super) fn advance(
        &mut self,
        client: &Client,
        next: Option<Deferred>,
        is_end: bool,
    ) -> Option<(u64, KeyedPublication)> {
        let Deferred { line, event, digest } = std::mem::replace(&mut self.deferred, next)?;
        let key = format!("http {:016x} {}", self.hash, self.next_index);
        self.next_index = self.next_index.wrapping_add(1);
        let is_end = is_end && !self.continues;
        Some((line, client.publish_once_with(&key, chain_digest(digest, &[is_end.into()]), event).boxed()))
    }
}
