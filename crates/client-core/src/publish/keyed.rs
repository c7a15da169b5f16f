//! Publishing with an idempotency key.

use crate::client::expect_receipt;
use crate::{Client, ClientError};
use enroute_filter::Event;
use enroute_types::{Command, KeyedEvent, Receipt, Reply, chain_digest};

/// The result of [`Client::publish_once`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyedReceipt {
    /// The receipt. That of a duplicate has the id of the stored event, and no destinations.
    pub receipt: Receipt,
    /// Whether the broker already had the event, and has not stored it again.
    pub is_duplicate: bool,
}

impl Client {
    /// Publishes a durable event with an idempotency key, so that a retry creates no duplicate.
    ///
    /// The broker remembers its last million keys for ten minutes of running time, also across a crash. Other brokers
    /// do not know them. Each gateway user and each access rule has keys of its own.
    ///
    /// The event is queued immediately, in the order of the calls, and the future resolves when it is stored. The call
    /// applies no backpressure, so limit the number of outstanding futures.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the connection was lost; call it again with the same key.
    /// [`RejectionKind::KeyReused`](enroute_types::RejectionKind::KeyReused) if the key was used for another event.
    pub fn publish_once(
        &self,
        key: &str,
        event: Event,
    ) -> impl Future<Output = Result<KeyedReceipt, ClientError>> + Send + use<> {
        self.publish_once_with(key, chain_digest(0, event.without_markers().as_bytes()), event)
    }

    /// Like [`Client::publish_once`], for an event that may differ between attempts, for example in its trace context.
    /// The broker compares `fingerprint` instead of the event to detect a reused key.
    ///
    /// # Errors
    /// As [`Client::publish_once`].
    #[doc(hidden)]
    pub fn publish_once_with(
        &self,
        key: &str,
        fingerprint: u64,
        event: Event,
    ) -> impl Future<Output = Result<KeyedReceipt, ClientError>> + Send + use<> {
        super::warn_of_hidden_values(&event);
        super::warn_of_missing_levels(enroute_types::Purpose::Event(crate::Mode::Durable), &event);
        let reply = self.execute_pipelined(Command::PublishOnce(KeyedEvent::new(key, fingerprint, event)));
        async move {
            match reply.await? {
                Reply::Duplicate(id) => {
                    Ok(KeyedReceipt { receipt: Receipt { id, destinations: 0, complete: true }, is_duplicate: true })
                }
                reply => Ok(KeyedReceipt { receipt: expect_receipt(reply)?, is_duplicate: false }),
            }
        }
    }
}
