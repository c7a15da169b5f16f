//! The task that owns a consumer. It answers calls, holds a fetch until there is something to return, and ends the
//! consumer.

use super::state::{Consumer, Fetch, Fetched, Settled, Settlement};
use crate::access::ended_by_rules;
use crate::problem::Problem;
use crate::quotas::StreamPermit;
use enroute_client_core::ClientError;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// The time for which calls get the reason why a consumer has failed. A client that saw only an unknown consumer would
/// create a new one, and take the subscription back from its successor.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);

pub(super) type Answer<T> = oneshot::Sender<Result<T, Problem>>;

/// A request to the task. Its sender may stop waiting at any time, so answers are sent without a check.
pub(super) enum Call {
    Settle(Settlement, Answer<Option<Settled>>),
    Fetch(Fetch, Answer<Fetched>),
    /// Asks for the number that the last event from the broker has or will get.
    LastPrefetched(Answer<u64>),
    /// Discards the events up to a number.
    Discard(u64, Answer<()>),
    Leave(Answer<()>),
}

/// A fetch that waits for an event.
struct Poll {
    fetch: Fetch,
    deadline: Instant,
    answer: Answer<Fetched>,
}

/// The reason why a consumer that has not failed ends.
enum End {
    Left(Answer<()>),
    TimedOut,
    /// The gateway is shutting down, or a reload has changed the user.
    Cancelled,
}

struct Task {
    consumer: Consumer,
    poll: Option<Poll>,
    last_activity: Instant,
}

/// Serves a consumer until it ends. The permit counts towards the gateway's limit on consumers.
pub(super) async fn run(
    consumer: Consumer,
    mut calls: mpsc::Receiver<Call>,
    permit: StreamPermit,
    stopping: CancellationToken,
) {
    let mut task = Task { consumer, poll: None, last_activity: Instant::now() };
    let end = stopping.run_until_cancelled(task.serve(&mut calls)).await.unwrap_or(Ok(End::Cancelled));
    if let (Some(poll), Err(problem)) = (task.poll, &end) {
        let _ = poll.answer.send(Err(problem.clone()));
    }
    task.consumer.leave(matches!(end, Ok(End::TimedOut))).await;
    drop(permit);
    match end {
        Ok(End::Left(answer)) => drop(answer.send(Ok(()))),
        Ok(End::TimedOut | End::Cancelled) => {}
        Err(problem) => _ = stopping.run_until_cancelled(timeout(FAILURE_LIFETIME, report(problem, calls))).await,
    }
}

/// Answers the calls to a consumer that has failed, until the client deletes it.
async fn report(problem: Problem, mut calls: mpsc::Receiver<Call>) {
    while let Some(call) = calls.recv().await {
        match call {
            Call::Settle(_, answer) => drop(answer.send(Err(problem.clone()))),
            Call::Fetch(_, answer) => drop(answer.send(Err(problem.clone()))),
            Call::LastPrefetched(_) | Call::Discard(..) => {}
            Call::Leave(answer) => return drop(answer.send(Ok(()))),
        }
    }
}

/// Resolves when the client of a waiting fetch has disconnected.
async fn abandoned(poll: &mut Option<Poll>) {
    match poll {
        Some(poll) => poll.answer.closed().await,
        None => std::future::pending().await,
    }
}

impl Task {
    async fn serve(&mut self, calls: &mut mpsc::Receiver<Call>) -> Result<End, Problem> {
        let (client, revoked) = (self.consumer.client.clone(), self.consumer.caller.revoked().clone());
        loop {
            let Task { consumer, poll, last_activity } = self;
            let deadline = poll.as_ref().map_or(*last_activity + consumer.settings.ack_wait, |poll| poll.deadline);
            // Events are taken only for a client that asks, so that the others can still go to other consumers.
            let (wants_event, wants_gap) = (poll.is_some() && consumer.has_room(), consumer.has_room_for_gaps());
            tokio::select! {
                biased;
                () = revoked.cancelled() => return Ok(End::Cancelled),
                error = ended_by_rules(Some(client.clone())) => return Err(error.into()),
                Some(gap) = client.next_gap(), if wants_gap => {
                    consumer.add_gap(gap);
                    self.answer_poll(true)?;
                }
                () = abandoned(poll) => (*poll, *last_activity) = (None, Instant::now()),
                Some(call) = calls.recv() => {
                    if let Some(end) = self.on_call(call)? {
                        return Ok(end);
                    }
                }
                received = consumer.source.next(), if wants_event => {
                    let closed = || ClientError::Disconnected { reason: "the broker closed the session".to_owned() };
                    let received = received.and_then(Result::ok).ok_or_else(|| consumer.source.ended().unwrap_or_else(closed))?;
                    consumer.accept(received)?;
                    self.answer_poll(false)?;
                }
                () = sleep_until(deadline) => match poll { // sleep: the end of a long poll, or the ack timeout
                    Some(_) => self.answer_poll(true)?,
                    None => return Ok(End::TimedOut),
                },
            }
        }
    }

    fn on_call(&mut self, call: Call) -> Result<Option<End>, Problem> {
        if matches!(call, Call::Settle(..) | Call::Fetch(..)) {
            self.last_activity = Instant::now();
        }
        match call {
            Call::LastPrefetched(answer) => drop(answer.send(Ok(self.consumer.last_prefetched()))),
            Call::Discard(upto, answer) => {
                self.consumer.discard(upto);
                let _ = answer.send(Ok(()));
            }
            Call::Leave(answer) => return Ok(Some(End::Left(answer))),
            Call::Settle(settlement, answer) => {
                if let Err(problem) = self.check_source() {
                    let _ = answer.send(Err(problem.clone()));
                    return Err(problem);
                }
                let _ = answer.send(self.consumer.settle(settlement));
            }
            // It returns no events, so it need not replace the waiting fetch.
            Call::Fetch(fetch @ Fetch { max: 0, .. }, answer) => drop(answer.send(self.consumer.fetch(fetch))),
            Call::Fetch(fetch, answer) => {
                let replaced = self.poll.replace(Poll { fetch, deadline: self.last_activity + fetch.wait, answer });
                if let Some(old) = replaced {
                    let _ = old.answer.send(self.consumer.fetch(Fetch { max: 0, ..old.fetch }));
                }
                self.answer_poll(fetch.wait.is_zero())?;
            }
        }
        Ok(None)
    }

    /// Fails if the subscription has ended. Its buffered events then belong to another consumer.
    fn check_source(&self) -> Result<(), Problem> {
        self.consumer.source.ended().map_or(Ok(()), |error| Err(error.into()))
    }

    /// Answers the waiting fetch if there are events for it, or in any case if it `is_due`.
    fn answer_poll(&mut self, is_due: bool) -> Result<(), Problem> {
        let Some(Poll { fetch, .. }) = self.poll else { return Ok(()) };
        self.check_source()?;
        let fetched = self.consumer.fetch(fetch)?;
        if let Some(poll) = self.poll.take_if(|_| is_due || !fetched.events.is_empty()) {
            let _ = poll.answer.send(Ok(fetched));
            self.last_activity = Instant::now();
        }
        Ok(())
    }
}
