//! Collects the tokens of the deliveries that clients have taken, so that the core can read further ahead of them.

use enroute_broker::DeliveryToken;
use enroute_client_core::memory::Untaken;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// The size of a batch if no reader waits for it, because there is no limit.
const UNLIMITED_BATCH_BYTES: usize = 1 << 20;

/// The tokens that the event loop has not returned yet.
#[derive(Debug)]
pub(crate) struct TakenDeliveries {
    tokens: Mutex<Vec<DeliveryToken>>,
    /// The size of their deliveries. It changes only under the lock.
    bytes: AtomicUsize,
    batch_bytes: usize,
    batch_is_full: Notify,
}

#[derive(Debug)]
struct Guard {
    token: Option<DeliveryToken>,
    taken: Arc<TakenDeliveries>,
}

impl TakenDeliveries {
    pub(crate) fn new(is_limited: bool) -> TakenDeliveries {
        TakenDeliveries {
            tokens: Mutex::default(),
            bytes: AtomicUsize::new(0),
            batch_bytes: if is_limited { DeliveryToken::MAX_UNREPORTED_BYTES } else { UNLIMITED_BATCH_BYTES },
            batch_is_full: Notify::new(),
        }
    }

    /// Wraps a token, so that it is collected in whichever way its delivery ends.
    pub(crate) fn guard(self: &Arc<TakenDeliveries>, token: DeliveryToken) -> Untaken {
        Box::new(Guard { token: Some(token), taken: Arc::clone(self) })
    }

    pub(crate) fn has_batch(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.batch_bytes
    }

    /// Waits until there may be a batch. Cancel safe.
    pub(crate) async fn batch(&self) {
        self.batch_is_full.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<DeliveryToken> {
        let mut tokens = self.tokens.lock();
        self.bytes.store(0, Ordering::Relaxed);
        std::mem::take(&mut tokens)
    }

    fn add(&self, token: DeliveryToken) {
        let mut tokens = self.tokens.lock();
        let before = self.bytes.load(Ordering::Relaxed);
        let after = before + token.bytes();
        self.bytes.store(after, Ordering::Relaxed);
        tokens.push(token);
        drop(tokens);
        if before < self.batch_bytes && after >= self.batch_bytes {
            self.batch_is_full.notify_one();
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(token) = self.token.take() {
            self.taken.add(token);
        }
    }
}
