//! Acknowledgements that the broker has not confirmed yet. They never hold up the output.

use crate::failure::Failure;
use crate::output::tell;
use crate::table::counted;
use enroute_client::{Client, ClientError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The time that a broker has to store an acknowledgement.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time in which a confirmation that arrived just before a barrier is processed.
const BARRIER_GRACE: Duration = Duration::from_millis(500);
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

    /// Returns when an acknowledgement fails. If they stall, this returns too or only warns. For `barrier`, see
    /// [`stall`].
    pub(super) async fn watch(&self, fail_on_stall: bool, barrier: impl AsyncFn()) -> Failure {
        let (mut changes, mut has_warned) = (self.0.subscribe(), false);
        loop {
            let unconfirmed = match &*changes.borrow_and_update() {
                State { error: Some(error), .. } => return failed(error),
                State { unconfirmed, .. } => *unconfirmed,
            };
            tokio::select! {
                biased;
                _ = changes.changed() => has_warned = false,
                () = stall(&barrier), if unconfirmed > 0 && !has_warned => {
                    if fail_on_stall {
                        return stalled(unconfirmed);
                    }
                    tell(format_args!("warning: {}: {HINT}", describe(unconfirmed)));
                    has_warned = true;
                }
            }
        }
    }

    /// Waits for all confirmations, unless they [`stall`].
    pub(super) async fn settle(&self, barrier: impl AsyncFn()) -> Result<(), Failure> {
        let mut changes = self.0.subscribe();
        loop {
            let unconfirmed = match &*changes.borrow_and_update() {
                State { error: Some(error), .. } => return Err(failed(error)),
                State { unconfirmed: 0, .. } => return Ok(()),
                State { unconfirmed, .. } => *unconfirmed,
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = stall(&barrier) => return Err(stalled(unconfirmed)),
            }
        }
    }
}

/// Returns when a confirmation is overdue. On a slow link it can queue behind events for minutes, so time alone proves
/// nothing. It is overdue once the `barrier` has passed through the same queue.
async fn stall(barrier: &impl AsyncFn()) {
    sleep(STALL_TIMEOUT).await;
    barrier().await;
    sleep(BARRIER_GRACE).await;
}

/// Returns when everything that the broker has queued for this client has arrived, or when there is no connection.
pub(super) async fn round_trip(client: &Client) {
    let mut connection = client.connection();
    tokio::select! {
        biased;
        _ = connection.wait_for(|status| !status.is_connected()) => {}
        // A broker of any version refuses this immediately, because the client has no such subscription.
        _ = client.unsubscribe("\0") => {}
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
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn an_unconfirmed_acknowledgement_is_a_failure_and_not_a_hang() {
        let acks = Acks::default();
        acks.track(ready(Ok(())));
        assert!(acks.settle(async || {}).await.is_ok());
        acks.track(pending());
        assert!(acks.settle(async || {}).await.unwrap_err().text().contains("has not confirmed 1 acknowledgement"));
        assert!(acks.watch(true, async || {}).await.text().contains("has not confirmed 1 acknowledgement"));
        assert!(timeout(10 * STALL_TIMEOUT, acks.watch(false, async || {})).await.is_err(), "a service keeps running");
    }

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_may_queue_behind_events_for_any_time() {
        let (acks, behind_events) = (Acks::default(), async || sleep(30 * STALL_TIMEOUT).await);
        acks.track(async move {
            behind_events().await;
            Ok(())
        });
        tokio::select! {
            settled = acks.settle(behind_events) => assert!(settled.is_ok()),
            failure = acks.watch(true, behind_events) => panic!("{}", failure.text()),
        }
    }
}
