//! Waiting until the hubs have stored a leaf's durable events.

use crate::{Client, ClientError};
use enroute_types::{Command, RejectionKind};
use std::time::Duration;
use tokio::time::Instant;

/// A longer wait is made of several calls, because the broker keeps an abandoned one until its timeout.
const MAX_CALL_TIME: Duration = Duration::from_secs(60);
/// The broker applies the timeout, because only it knows the cause. A client gives up this much later.
const REPLY_TIME: Duration = Duration::from_secs(5);
const NO_REPLY: &str = "the durable events are not known to be stored at the hubs: this client's broker has not answered; \
                        check the connection to it, and its disk";

impl Client {
    /// Waits until the core brokers have stored all durable events that this client's broker, a leaf, has accepted so
    /// far from any client. After that, the leaf's machine can be switched off.
    ///
    /// Under either retention policy, the call waits for each hub's archive and for each core broker with durable
    /// subscriptions. That includes an absent broker if the hub remembers its subscriptions. Events that no core broker
    /// wants, and local events, are stored nowhere else, and do not make it fail.
    /// After each minute, the call also includes the events that the leaf has accepted meanwhile.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client, reading: enroute_filter::Event)
    /// # -> Result<(), enroute_client_core::ClientError> {
    /// client.publish_as(enroute_types::Mode::Durable, reading).await?;
    /// client.wait_uploaded(std::time::Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Refused`], with [`RejectionKind::NotUploaded`] after the timeout.
    /// Its message names what the leaf was waiting for, and the events stay in the leaf's log. If the leaf's retention
    /// has deleted unsent events, one call ends with [`RejectionKind::UploadLost`] instead of a success. A core broker and a
    /// leaf without a data directory refuse without waiting for the timeout. The client needs the right to publish or the
    /// admin right.
    pub async fn wait_uploaded(&self, timeout: Duration) -> Result<(), ClientError> {
        let began = Instant::now();
        loop {
            let remaining = timeout.saturating_sub(began.elapsed());
            match self.call_wait_uploaded(remaining.min(MAX_CALL_TIME)).await {
                Err(ClientError::Refused(refusal))
                    if remaining > MAX_CALL_TIME
                        && refusal.rejection().is_some_and(|it| it.kind == RejectionKind::NotUploaded) => {}
                result => return result,
            }
        }
    }

    async fn call_wait_uploaded(&self, timeout: Duration) -> Result<(), ClientError> {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let reply = self.execute(Command::WaitUploaded { timeout_ms });
        match tokio::time::timeout(timeout.saturating_add(REPLY_TIME), reply).await {
            Ok(reply) => reply.map(drop),
            Err(_) => Err(RejectionKind::NotUploaded.refusal(NO_REPLY).into()),
        }
    }
}
