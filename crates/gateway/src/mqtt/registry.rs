//! Session takeover: one session per user and client id, and at most one connection per session.

use super::session::Session;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

/// Maximum number of sessions, connected or not.
const SESSIONS: usize = 100_000;

/// The user's name, if any, and the client id.
pub(super) type Key = (Option<String>, String);

/// All sessions.
#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<HashMap<Key, Place>>);

#[derive(Debug, Default)]
struct Place {
    /// The session that the previous owner handed over.
    left: Arc<tokio::sync::Mutex<Option<Session>>>,
    /// Cancelled to evict the current owner.
    leave: CancellationToken,
}

/// Ownership of a client id, until another connection claims it.
#[derive(Debug)]
pub(super) struct Claim {
    sessions: Arc<Sessions>,
    key: Key,
    left: OwnedMutexGuard<Option<Session>>,
    leave: CancellationToken,
}

impl Sessions {
    /// Evicts the current owner of a client id and waits for it to release the session. Returns `None` at the session
    /// limit.
    pub(super) async fn claim(self: &Arc<Sessions>, key: Key) -> Option<Claim> {
        let leave = CancellationToken::new();
        let left = {
            let mut places = self.0.lock();
            if places.len() >= SESSIONS && !places.contains_key(&key) {
                return None;
            }
            let place = places.entry(key.clone()).or_default();
            std::mem::replace(&mut place.leave, leave.clone()).cancel();
            Arc::clone(&place.left)
        };
        Some(Claim { sessions: Arc::clone(self), key, left: left.lock_owned().await, leave })
    }
}

impl Claim {
    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    /// Waits until another connection claims this client id.
    pub(super) async fn is_claimed(&self) {
        self.leave.cancelled().await;
    }

    /// Takes the session that the previous owner handed over.
    pub(super) fn take(&mut self) -> Option<Session> {
        self.left.take()
    }

    /// Hands a session over to the next owner.
    pub(super) fn leave(mut self, session: Session) {
        *self.left = Some(session);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut places = self.sessions.0.lock();
        // If the claim is not cancelled, no other connection is waiting for the entry.
        if !self.leave.is_cancelled() {
            places.remove(&self.key);
        }
    }
}
