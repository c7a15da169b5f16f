//! Acknowledgements that the broker has not confirmed yet. They never hold up the output.

use crate::failure::Failure;
use crate::output::tell;
use crate::table::counted;
use enroute_client::ClientError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The time without any progress after which acknowledgements count as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const HINT: &str = "the broker may be down, or its disk may be full; check `enroute status`";

#[derive(Clone, Default)]
pub(super) struct Acks(watch::Sender<State>);

#[derive(Default)]
struct State {
    unconfirmed: u64,
    /// The first acknowledgement that failed for good.
    error: Option<ClientError>,
}

impl Acks {
    /// Waits for a confirmation in the background.
    pub(super) fn track(&self, confirmation: impl Future<Output = Result<(), ClientError>> + Send + 'static) {
        self.0.send_modify(|state| state.unconfirmed += 1);
        let state = self.0.clone();
        tokio::spawn(async move {
            let error = confirmation.await.err();
            state.send_modify(|state| {
                state.unconfirmed -= 1;
                state.error = state.error.take().or(error);
            });
        });
    }

    /// Returns when an acknowledgement fails. If they stall, this returns too or only warns.
    pub(super) async fn watch(&self, fail_on_stall: bool) -> Failure {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(error) = &changes.borrow_and_update().error {
                return failed(error);
            }
            if timeout(STALL_TIMEOUT, changes.changed()).await.is_err() {
                let unconfirmed = changes.borrow().unconfirmed;
                if unconfirmed > 0 && fail_on_stall {
                    return stalled(unconfirmed);
                } else if unconfirmed > 0 {
                    tell(format_args!("warning: {}: {HINT}", describe(unconfirmed)));
                }
                let _ = changes.changed().await;
            }
        }
    }

    /// Waits for all confirmations, as long as there is progress. On a slow link they queue behind events, so a change
    /// in the number of `buffered` events is progress too.
    pub(super) async fn settle(&self, buffered: impl Fn() -> usize) -> Result<(), Failure> {
        let mut changes = self.0.subscribe();
        loop {
            let unconfirmed = match &*changes.borrow_and_update() {
                State { error: Some(error), .. } => return Err(failed(error)),
                State { unconfirmed: 0, .. } => return Ok(()),
                State { unconfirmed, .. } => *unconfirmed,
            };
            let before = buffered();
            if timeout(STALL_TIMEOUT, changes.changed()).await.is_err() && buffered() == before {
                return Err(stalled(unconfirmed));
            }
        }
    }
}

fn describe(unconfirmed: u64) -> String {
    let acks = counted(unconfirmed, "acknowledgement", "acknowledgements");
    format!("the broker has not confirmed {acks}, so events may be redelivered")
}

fn stalled(unconfirmed: u64) -> Failure {
    Failure::new(describe(unconfirmed)).hint(HINT)
}

fn failed(error: &ClientError) -> Failure {
    Failure::new("cannot acknowledge processed events, so they may be redelivered").because(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test(start_paused = true)]
    async fn an_unconfirmed_acknowledgement_is_a_failure_and_not_a_hang() {
        let acks = Acks::default();
        acks.track(ready(Ok(())));
        assert!(acks.settle(|| 0).await.is_ok());
        acks.track(pending());
        assert!(acks.settle(|| 0).await.unwrap_err().text().contains("has not confirmed 1 acknowledgement"));
        assert!(acks.watch(true).await.text().contains("has not confirmed 1 acknowledgement"));
        assert!(timeout(10 * STALL_TIMEOUT, acks.watch(false)).await.is_err(), "a service keeps running");
    }
}
