//! [`Bundle`], which exists only so that older programs still compile.

use crate::SecurityError;
use crate::dns::Connection;
use futures::future::BoxFuture;
use libp2p::core::transport::Boxed;
use libp2p::identity::Keypair;
use std::time::Duration;
use tokio::runtime::Handle;

/// A group of tasks whose members tokio schedules like any other task. Use `tokio::spawn` and
/// [`transport`](crate::transport) directly.
#[derive(Clone, Debug, Default)]
pub struct Bundle {
    has_threads: bool,
}

impl Bundle {
    /// Creates a bundle for the current runtime.
    pub fn new() -> Bundle {
        let has_threads = Handle::try_current().is_ok_and(|runtime| runtime.metrics().num_workers() > 1);
        Bundle { has_threads: has_threads && !cfg!(enroute_small) }
    }

    /// Whether the bundle was created on a runtime with several worker threads.
    pub fn has_threads(&self) -> bool {
        self.has_threads
    }

    /// Lets other threads run the tasks that the caller has woken, before it keeps its own thread busy.
    pub fn spread(&self) {
        if self.has_threads {
            // tokio reserves the task that was woken last for this thread. An empty task takes that slot.
            drop(tokio::spawn(async {}));
        }
    }

    /// Returns `work` unchanged.
    pub fn member<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        work
    }

    /// Calls [`transport`](crate::transport).
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn transport(self, keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
        crate::transport(keypair, limit)
    }

    /// Calls [`dialling_transport`](crate::dialling_transport).
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn dialling_transport(self, keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
        crate::dialling_transport(keypair, limit)
    }
}
