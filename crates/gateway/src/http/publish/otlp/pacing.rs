//! Makes a request wait until its user is within its rate, and then charges it.
//!
//! The requests that find a debt take turns in the order of their arrival. Each waits out the debt that it finds at its
//! turn, and keeps the turn until it is charged. So only one of them has a body in memory, and the user's other events
//! cannot keep it waiting. A request that finds no debt needs no turn.

use crate::http::publish::admission::Room;
use crate::problem::Problem;
use axum::http::StatusCode;
use enroute_client_core::rate::{Prepayment, Rate};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// The longest time for which a request waits in all. It is half of Fluent Bit's timeout.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A refund or a higher limit can end a debt early, so a waiting request checks it at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A request loses its turn if its body takes longer than this, so that a stalled sender does not stop the others.
const MAX_READING_TURN: Duration = Duration::from_secs(1);

/// The wait of one request. Without a rate, there is none.
pub(super) struct Pacing<'u> {
    rate: Option<&'u Rate>,
    turns: &'u Mutex<()>,
    stopping: CancellationToken,
    /// Present once the request has waited out its debt.
    turn: Option<MutexGuard<'u, ()>>,
    waited: Duration,
}

impl<'u> Pacing<'u> {
    pub(super) fn new(rate: Option<&'u Rate>, turns: &'u Mutex<()>, stopping: CancellationToken) -> Pacing<'u> {
        Pacing { rate, turns, stopping, turn: None, waited: Duration::ZERO }
    }

    pub(super) fn has_rate(&self) -> bool {
        self.rate.is_some()
    }

    /// Waits out the user's debt, or refuses as soon as it is clear that this would take too long.
    pub(super) async fn wait(&mut self) -> Result<(), Problem> {
        let Some(rate) = self.rate else { return Ok(()) };
        let start = Instant::now();
        let deadline = start + MAX_WAIT.saturating_sub(self.waited);
        if end_of_debt(rate, deadline)?.is_none() {
            return Ok(());
        }
        let turn = self.stopping.run_until_cancelled(take_turn(rate, self.turns, deadline)).await;
        self.turn = turn.ok_or_else(Problem::shutting_down)??;
        self.waited += start.elapsed();
        Ok(())
    }

    /// Awaits room for the body. Returns `None` if the request has waited too long in all, or the gateway stops.
    pub(super) async fn wait_for_room<T>(&mut self, room: impl Future<Output = T>) -> Option<T> {
        let start = Instant::now();
        let stopping = self.stopping.clone();
        let limited = timeout(MAX_WAIT.saturating_sub(self.waited), room);
        let result = self.while_reading(stopping.run_until_cancelled(limited)).await;
        self.waited += start.elapsed();
        result?.ok()
    }

    /// Awaits the reading of the body, for which the request keeps its turn only briefly.
    pub(super) async fn while_reading<T>(&mut self, read: impl Future<Output = T>) -> T {
        let mut read = pin!(read);
        if self.turn.is_some()
            && let Ok(result) = timeout(MAX_READING_TURN, &mut read).await
        {
            return result;
        }
        self.turn = None;
        read.await
    }

    /// Charges the request's records. If a parallel request has come first, it returns its room for input and waits.
    pub(super) async fn prepay(mut self, records: u64, room: Option<&Room>) -> Result<Option<Prepayment<'u>>, Problem> {
        let Some(rate) = self.rate else { return Ok(None) };
        loop {
            // The end of a connection shows only after its body. This lets the server read it, and drop the request of a
            // sender that has left.
            tokio::task::yield_now().await;
            if self.turn.is_some() {
                return Ok(Some(rate.prepay_in_turn(records, Instant::now())));
            }
            if let Ok(prepayment) = rate.prepay(records, Instant::now()) {
                return Ok(Some(prepayment));
            }
            if let Some(room) = room {
                room.lock().take();
            }
            self.wait().await?;
        }
    }
}

/// Waits for the turn, and then for the debt. Returns no turn if slow senders have kept it although there is no debt.
async fn take_turn<'u>(
    rate: &Rate,
    turns: &'u Mutex<()>,
    deadline: Instant,
) -> Result<Option<MutexGuard<'u, ()>>, Problem> {
    let turn = timeout_at(deadline, turns.lock()).await.ok();
    let Some(end) = end_of_debt(rate, deadline)? else { return Ok(turn) };
    while Instant::now() < end && rate.check(Instant::now()).is_err() {
        sleep(CHECK_INTERVAL.min(end - Instant::now())).await; // sleep: the rate demands it
    }
    Ok(turn)
}

/// The time at which the user's present debt is paid, if it has one. Fails if that is after the deadline.
fn end_of_debt(rate: &Rate, deadline: Instant) -> Result<Option<Instant>, Problem> {
    let now = Instant::now();
    match rate.check(now) {
        Ok(()) => Ok(None),
        Err(debt) if now + debt <= deadline => Ok(Some(now + debt)),
        Err(debt) => Err(over_rate(debt)),
    }
}

fn over_rate(delay: Duration) -> Problem {
    let detail = "the user has exceeded the events_per_second of its access rule";
    let problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, "limit_rate", detail);
    problem.hint("retry after the time in Retry-After, because nothing was published").deferred_by(delay)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;

    const SECOND: Duration = Duration::from_secs(1);

    /// A user with 100 events per second.
    struct User {
        rate: Rate,
        turns: Mutex<()>,
        stopping: CancellationToken,
        start: Instant,
    }

    /// The second in which a request has begun to read its body, if it has, and the one in which it has ended.
    #[derive(Debug, PartialEq)]
    enum Outcome {
        Charged(u64, u64),
        OverRate(Option<u64>, u64),
        Stopped,
    }

    use Outcome::{Charged, OverRate, Stopped};

    impl User {
        fn with_debt(seconds: u64) -> User {
            let start = Instant::now();
            let rate = Rate::default();
            rate.set_limit(Some(100), start);
            rate.charge(100 * (seconds + 1), start);
            User { rate, turns: Mutex::default(), stopping: CancellationToken::new(), start }
        }

        async fn export(&self, records: u64, upload: Duration) -> Outcome {
            let second = || self.start.elapsed().as_secs();
            let refused = |problem: Problem, read_at| match problem.kind() {
                "limit_rate" => OverRate(read_at, second()),
                _ => Stopped,
            };
            let mut pacing = Pacing::new(Some(&self.rate), &self.turns, self.stopping.clone());
            if let Err(problem) = pacing.wait().await {
                return refused(problem, None);
            }
            let read_at = second();
            pacing.while_reading(sleep(upload)).await; // sleep: virtual time
            match pacing.prepay(records, None).await {
                Ok(prepayment) => prepayment.unwrap().set_used(records),
                Err(problem) => return refused(problem, Some(read_at)),
            }
            Charged(read_at, second())
        }

        async fn export_in_parallel(&self, count: usize, records: u64) -> Vec<Outcome> {
            join_all((0..count).map(|_| self.export(records, SECOND / 100))).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_before_its_body_or_is_refused_immediately() {
        for (debt, expected) in [(0, Charged(0, 0)), (30, Charged(30, 30)), (31, OverRate(None, 0))] {
            assert_eq!(User::with_debt(debt).export(1_000, Duration::ZERO).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_read_their_bodies_in_turn() {
        let expected = [Charged(5, 5), Charged(15, 15), Charged(25, 25), OverRate(None, 25), OverRate(None, 25)];
        assert_eq!(User::with_debt(5).export_in_parallel(5, 1_000).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_found_no_debt_wait_for_each_other_with_their_bodies() {
        let expected = [Charged(0, 0), Charged(0, 20), OverRate(Some(0), 20)];
        assert_eq!(User::with_debt(0).export_in_parallel(3, 2_000).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_sender_loses_its_turn_and_both_of_its_waits_count() {
        for (records, expected) in [(1_000, Charged(20, 31)), (2_000, OverRate(Some(20), 25))] {
            let user = User::with_debt(20);
            let outcomes = join_all([user.export(1, 5 * SECOND), user.export(records + 100, Duration::ZERO)]).await;
            assert_eq!(outcomes, [expected, Charged(21, 21)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_events_that_use_the_whole_rate_do_not_keep_a_request_waiting() {
        let user = User::with_debt(5);
        let publish = async {
            loop {
                sleep(user.rate.charge(10, Instant::now())).await; // sleep: virtual time
            }
        };
        tokio::select! {
            biased;
            () = publish => {}
            outcome = user.export(1_000, SECOND / 2) => assert_eq!(outcome, Charged(5, 5)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_higher_limit_or_a_stop_ends_the_wait() {
        let user = User::with_debt(20);
        let raise = async { user.rate.set_limit(Some(1_000), Instant::now()) };
        assert_eq!(tokio::join!(biased; user.export(1, Duration::ZERO), raise).0, Charged(1, 1));

        let user = User::with_debt(20);
        let stop = async { user.stopping.cancel() };
        assert_eq!(tokio::join!(biased; user.export(1, Duration::ZERO), stop).0, Stopped);
    }
}
