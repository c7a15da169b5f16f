//! Session takeover: one session per user and client id, and at most one connection per session.

use super::session::Session;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

/// Maximum number of sessions, connected or not.
const MAX_SESSIONS: usize = 100_000;

/// The user's name, if any, and the client id.
pub(super) type Key = (Option<String>, String);

/// All sessions.
#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<HashMap<Key, Entry>>);

#[derive(Debug, Default)]
struct Entry {
    /// The session that the previous owner handed over.
    handover: Arc<tokio::sync::Mutex<Option<Session>>>,
    /// Cancelled to evict the current owner.
    evicted: CancellationToken,
}

/// Ownership of a client id, until another connection claims it.
#[derive(Debug)]
pub(super) struct Claim {
    sessions: Arc<Registry>,
    key: Key,
    handover: OwnedMutexGuard<Option<Session>>,
    evicted: CancellationToken,
}

impl Registry {
    /// Evicts the current owner of a client id and waits for it to release the session. Returns `None` at the session
    /// limit.
    pub(super) async fn claim(self: &Arc<Registry>, key: Key) -> Option<Claim> {
        let evicted = CancellationToken::new();
        let handover = {
            let mut entries = self.0.lock();
            if entries.len() >= MAX_SESSIONS && !entries.contains_key(&key) {
                return None;
            }
            let entry = entries.entry(key.clone()).or_default();
            std::mem::replace(&mut entry.evicted, evicted.clone()).cancel();
            Arc::clone(&entry.handover)
        };
        Some(Claim { sessions: Arc::clone(self), key, handover: handover.lock_owned().await, evicted })
    }
}

impl Claim {
    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    /// Waits until another connection claims this client id.
    pub(super) async fn is_claimed(&self) {
        self.evicted.cancelled().await;
    }

    /// Takes the session that the previous owner handed over.
    pub(super) fn take(&mut self) -> Option<Session> {
        self.handover.take()
    }

    /// Hands a session over to the next owner.
    pub(super) fn leave(mut self, session: Session) {
        *self.handover = Some(session);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut entries = self.sessions.0.lock();
        // If the claim is not cancelled, no other connection is waiting for the entry.
        if !self.evicted.is_cancelled() {
            entries.remove(&self.key);
        }
    }
}
