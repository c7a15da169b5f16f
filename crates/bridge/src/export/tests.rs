//! Runs a window against models of destinations, in simulated time.

use super::Outcome;
use super::window::{REFUSALS_PER_SUCCESS, Settled, Window};
use crate::failure::Failure;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The usual response time. All times are in seconds.
const FAST: f64 = 0.002;

#[derive(Default)]
struct Report {
    delivered: Vec<usize>,
    rejected: Vec<usize>,
    attempts: usize,
}

/// Exports a backlog. `answer` maps an event and the time to the outcome and the response time.
fn export(
    max_in_flight: usize,
    events: usize,
    seconds: u64,
    mut answer: impl FnMut(usize, f64) -> (Outcome, f64),
) -> Report {
    let start = Instant::now();
    let (mut window, mut now, mut report) = (Window::new(max_in_flight, start), start, Report::default());
    let (mut backlog, mut responses) = (0..events, BTreeMap::new());
    backlog.by_ref().take(max_in_flight + usize::from(super::LOOKAHEAD)).for_each(|event| window.push(event, now));
    loop {
        while let Some((ticket, event)) = window.start(now) {
            let (outcome, delay) = answer(*event, (now - start).as_secs_f64());
            responses.insert((now + Duration::from_secs_f64(delay), ticket), outcome);
            report.attempts += 1;
        }
        assert!(responses.len() <= max_in_flight);
        assert!(window.deadline().is_none_or(|deadline| deadline > now), "the loop would spin");
        let next = responses.keys().map(|(time, _)| *time).take(1).chain(window.deadline()).min();
        assert_eq!(next.is_none(), window.is_empty());
        let Some(next) = next.filter(|next| (*next - start).as_secs() < seconds) else { return report };
        now = next;
        let Some(response) = responses.first_entry().filter(|it| it.key().0 == now) else { continue };
        match window.finish(response.key().1, response.remove(), now) {
            Some(Settled::Delivered(event)) => report.delivered.push(event),
            Some(Settled::Rejected(event, _)) => report.rejected.push(event),
            None => continue,
        }
        if let Some(event) = backlog.next() {
            window.push(event, now);
        }
    }
}

fn failed() -> Outcome {
    Outcome::Failed(Failure::temporary("500"))
}

fn throttled(retry_after: u64) -> Outcome {
    Outcome::Throttled(Failure::temporary("429"), Duration::from_secs(retry_after))
}

fn refuse_if(condition: bool, outcome: &Outcome) -> (Outcome, f64) {
    (if condition { outcome.clone() } else { Outcome::Delivered }, FAST)
}

/// A token bucket, which also checks that its `Retry-After` is honoured.
fn rate_limit(rate: f64, burst: f64, retry_after: u64, latency: f64) -> impl FnMut(usize, f64) -> (Outcome, f64) {
    let (mut tokens, mut last, mut pause) = (burst + 1.0, 0.0, 0.0..0.0);
    move |_, time| {
        assert!(!pause.contains(&time), "a request at {time} in {pause:?}");
        (tokens, last) = ((tokens + (time - last) * rate).min(burst + 1.0), time);
        if tokens < 1.0 {
            pause = time + 2.0 * FAST..time + retry_after as f64;
            return (throttled(retry_after), FAST);
        }
        tokens -= 1.0;
        (Outcome::Delivered, latency)
    }
}

#[test]
fn a_server_that_starts_to_forbid_everything_leaves_the_backlog() {
    let forbidden = Outcome::Forbidden(Failure::temporary("not authorized"));
    for (first, rejected) in [(0, 0), (100, REFUSALS_PER_SUCCESS as usize)] {
        let report = export(8, 1000, 120, |event, time| refuse_if(event >= first && time < 60.0, &forbidden));
        assert_eq!((report.rejected.len(), report.delivered.len()), (rejected, 1000 - rejected));
    }
}

#[test]
fn an_export_uses_most_of_a_rate_limit() {
    for (rate, burst, latency) in [
        (2.0, 0.0, FAST),
        (5.0, 0.0, FAST),
        (5.0, 2.0, FAST),
        (10.0, 0.0, FAST),
        (20.0, 0.0, FAST),
        (20.0, 5.0, FAST),
        (20.0, 5.0, 0.3),
        (200.0, 20.0, FAST),
    ] {
        for retry_after in [0, 1] {
            let report = export(16, usize::MAX, 180, rate_limit(rate, burst, retry_after, latency));
            let share = report.delivered.len() as f64 / (rate * 180.0);
            assert!(share >= 0.8, "{share} of {rate}/s, burst {burst}, Retry-After {retry_after}");
            assert!(report.rejected.is_empty());
        }
    }
}

#[test]
fn refusals_that_ignore_the_rate_do_not_stop_the_export() {
    for period in [2, 3, 10] {
        let mut attempts = (0..period).cycle();
        let report = export(16, 300, 60, |_, _| refuse_if(attempts.next() == Some(0), &throttled(0)));
        assert_eq!(report.delivered.len(), 300, "one refusal in {period}");
    }
}

#[test]
fn the_rate_recovers_when_a_limit_is_lifted() {
    let mut limit = rate_limit(20.0, 5.0, 1, FAST);
    let report =
        export(16, 20_000, 90, |event, time| if time < 20.0 { limit(event, time) } else { (Outcome::Delivered, FAST) });
    assert_eq!(report.delivered.len(), 20_000);
}

#[test]
fn a_hanging_request_does_not_block_a_shrunken_window() {
    let mut limit = rate_limit(20.0, 5.0, 0, FAST);
    let report =
        export(16, 1000, 20, |event, time| if event % 100 == 7 { (failed(), 30.0) } else { limit(event, time) });
    assert!(report.delivered.len() >= 320, "{}", report.delivered.len());
}

#[test]
fn an_event_that_is_always_throttled_lets_the_others_pass() {
    for retry_after in [0, 1] {
        let report = export(16, 1000, 20, |event, _| refuse_if(event == 5, &throttled(retry_after)));
        assert_eq!((report.delivered.len(), report.rejected.len()), (999, 0));
    }
}

#[test]
fn an_outage_rejects_nothing_and_keeps_the_order_of_a_single_slot() {
    for outcome in [failed(), throttled(0), throttled(3), Outcome::Unavailable(Failure::temporary("down"))] {
        for max_in_flight in [1, 16] {
            let report = export(max_in_flight, 500, 75, |_, time| refuse_if((0.011..60.0).contains(&time), &outcome));
            assert_eq!(report.delivered.len(), 500, "{outcome:?}");
            assert!(max_in_flight > 1 || report.delivered.is_sorted(), "{outcome:?}");
            assert!(report.attempts < 1500, "{} attempts for {outcome:?}", report.attempts);
        }
    }
}

#[test]
fn a_single_slot_keeps_its_order_through_sporadic_failures() {
    for outcome in [failed(), throttled(0)] {
        let mut attempts = (0..3).cycle();
        let report = export(1, 100, 60, |_, _| refuse_if(attempts.next() == Some(0), &outcome));
        assert_eq!(report.delivered, Vec::from_iter(0..100));
    }
}

#[test]
fn a_run_of_failing_events_is_rejected_however_slowly_they_fail() {
    for (max_in_flight, latency) in [(1, FAST), (1, 30.0), (16, FAST), (16, 30.0)] {
        let answer =
            |event, _| if (10..50).contains(&event) { (failed(), latency) } else { (Outcome::Delivered, FAST) };
        let report = export(max_in_flight, 200, 10_000, answer);
        assert_eq!((report.delivered.len(), report.rejected.len()), (160, 40));
    }
}

#[test]
fn a_lost_connection_resends_the_oldest_event_alone() {
    let now = Instant::now();
    let mut window = Window::new(16, now);
    for event in 0..3 {
        window.push(event, now);
        window.start(now).unwrap();
    }
    window.restart(now);
    let now = window.deadline().unwrap();
    assert_eq!(window.start(now), Some((3, &0)));
    assert_eq!(window.start(now), None);
}

#[test]
fn refused_content_does_not_slow_down_other_events() {
    let mut attempts = [0; 5_000];
    let report = export(256, attempts.len(), 5, |event, _| {
        attempts[event] += 1;
        match (event % 100, attempts[event]) {
            (0, 5) => (Outcome::Rejected(String::new()), FAST),
            (0, _) => (Outcome::BatchRefused(Failure::temporary("too large")), FAST),
            _ => (Outcome::Delivered, FAST),
        }
    });
    assert_eq!((report.delivered.len(), report.rejected.len()), (4_950, 50));
}
