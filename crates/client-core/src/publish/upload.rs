//! Waiting until a leaf and its hubs have stored each other's durable events.

use crate::client::unexpected;
use crate::{Client, ClientError};
use enroute_types::{Command, RejectionKind, Reply, Synced};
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
    /// The call waits for the archive of the leaf's hub, for a second one if another reachable hub can store, and for the
    /// core brokers without an archive. Under the policy `refuse`, or if its hub does not archive the leaf, it waits for
    /// every core broker. That includes an absent one if the hub remembers its durable subscriptions. Events that no core
    /// broker wants, and local events, are stored nowhere else, and do not make it fail.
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
    /// has deleted unsent events, or no archive could take those that followed a reset, one call ends with [`RejectionKind::UploadLost`] instead of a success. A core broker and a
    /// leaf without a data directory refuse without waiting for the timeout. The client needs the right to publish or the
    /// admin right.
    pub async fn wait_uploaded(&self, timeout: Duration) -> Result<(), ClientError> {
        self.call_until(timeout, |timeout_ms| Command::WaitUploaded { timeout_ms }).await.map(drop)
    }

    /// Like [`wait_uploaded`](Self::wait_uploaded), and also waits until the leaf's durable subscriptions have stored the
    /// events that its hub can reach. It is the one call of a device that wakes, and it always needs a hub.
    ///
    /// ```no_run
    /// # async fn example(client: enroute_client_core::Client) -> Result<(), enroute_client_core::ClientError> {
    /// let synced = client.sync(std::time::Duration::from_secs(30)).await?;
    /// println!("{} commands wait", synced.waiting);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of `wait_uploaded`, and [`RejectionKind::NotSynced`] if only the subscriptions are behind at the timeout.
    pub async fn sync(&self, timeout: Duration) -> Result<Synced, ClientError> {
        match self.call_until(timeout, |timeout_ms| Command::Sync { timeout_ms }).await? {
            Reply::Synced(synced) => Ok(synced),
            reply => Err(unexpected(reply)),
        }
    }

    /// Repeats a command with a part of the timeout, until it ends for another reason or no time is left.
    async fn call_until(&self, timeout: Duration, command: fn(u64) -> Command) -> Result<Reply, ClientError> {
        let began = Instant::now();
        loop {
            let remaining = timeout.saturating_sub(began.elapsed());
            let part = remaining.min(MAX_CALL_TIME);
            let reply = tokio::time::timeout(part + REPLY_TIME, self.execute(command(part.as_millis() as u64))).await;
            match reply.unwrap_or_else(|_| Err(RejectionKind::NotUploaded.refusal(NO_REPLY).into())) {
                Err(ClientError::Refused(refusal))
                    if part < remaining && refusal.rejection().is_some_and(|it| it.kind.is_timeout()) => {}
                result => return result,
            }
        }
    }
}
