//! Notices the streams whose events arrive later and later.
//!
//! 1. The **lag** is the age of an event when it arrives. Responses and feeds carry that age. For live events, the source
//!    [reports](LagReport) how long they wait.
//! 2. A lag is **growing** from its lowest value, for as long as it reaches a new peak every minute.
//! 3. The events of one burst also arrive later and later, although the reader makes headway. A lag is therefore a problem
//!    only while the **backlog** grows too, which is the distance from the cursor to the reported head.
//! 4. Feeds and older sources have no reports. Their late events must have been published over more than a minute.

use super::Readers;
use crate::envelope::{LagReport, Origin};
use crate::{Position, Problem, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A smaller lag is not tracked.
const NORMAL_LAG: Duration = Duration::from_secs(2);
/// A lag is a problem when it has grown for this long, and by this much.
const MIN_GROWTH_TIME: Duration = Duration::from_secs(120);
const MIN_GROWTH: Duration = Duration::from_secs(5);
/// A lag or a backlog has stopped growing when its peak is this old.
const PEAK_LIFETIME: Duration = Duration::from_secs(60);
/// The backlog includes unwanted events, so its growth alone does not tell a short burst from an overload.
const MAX_SHORT_BURST_TIME: Duration = Duration::from_secs(10);
/// See rule 4.
const MAX_BURST_TIME: Duration = Duration::from_secs(60);

/// The streams that have recently been late.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    streams: BTreeMap<Origin, Trend>,
    pruned_at: Time,
}

#[derive(Debug)]
struct Trend {
    low: Sample,
    peak: Sample,
    backlog: Option<Backlog>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    lag: Duration,
    at: Time,
}

/// The largest backlog of a trend.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    /// The incarnations of the cursor and of the head. Sizes are comparable only while both stay the same.
    incarnations: [u64; 2],
    /// It is off by a constant if the incarnations differ.
    size: i128,
    /// `None` if no report has exceeded the first one.
    grown_at: Option<Time>,
    reported_at: Time,
}

fn is_recent(at: Time, now: Time) -> bool {
    now.since(at) < PEAK_LIFETIME
}

impl Lags {
    /// Records the age of an event that has arrived.
    pub(crate) fn note(&mut self, origin: Origin, lag: Duration, now: Time) {
        if lag < NORMAL_LAG {
            self.streams.remove(&origin);
            return;
        }
        if !is_recent(self.pruned_at, now) {
            self.streams.retain(|_, trend| is_recent(trend.peak.at, now));
            self.pruned_at = now;
        }
        let sample = Sample { lag, at: now };
        let trend = self.streams.entry(origin).or_insert_with(|| Trend::starting_at(sample));
        if lag <= trend.low.lag || !is_recent(trend.peak.at, now) {
            *trend = Trend::starting_at(sample);
        } else if lag > trend.peak.lag {
            trend.peak = sample;
        }
    }

    /// One problem for all growing lags, which names the source of the largest.
    pub(crate) fn problem(&self, now: Time) -> Option<Problem> {
        let growing = || self.streams.iter().filter(|(_, trend)| trend.is_problem(now));
        let ((source, _), Trend { low, peak, .. }) = growing().max_by_key(|(_, trend)| trend.peak.lag)?;
        let sources: BTreeSet<_> = growing().map(|((source, _), _)| source).collect();
        let others = match sources.len() - 1 {
            0 => String::new(),
            1 => "; the lag of one other source is growing too".to_owned(),
            more => format!("; the lags of {more} other sources are growing too"),
        };
        let seconds = peak.lag.as_secs();
        let minutes = peak.at.since(low.at).as_secs() / 60;
        Some(Problem::new(
            "lag_growing",
            format!(
                "the events of broker {source} arrive {seconds} s late, and that lag has grown for {minutes} \
                 minutes{others}"
            ),
            "give the narrowest link on the route from that broker more bandwidth, publish less, or narrow the filters \
             beyond that link; if no link is full, check this broker's CPU and disk",
        ))
    }
}

impl Trend {
    fn starting_at(sample: Sample) -> Trend {
        Trend { low: sample, peak: sample, backlog: None }
    }

    fn note_backlog(&mut self, cursor: Position, head: Position, now: Time) {
        let incarnations = [cursor.incarnation, head.incarnation];
        let size = i128::from(head.number) - i128::from(cursor.number);
        let first = Backlog { incarnations, size, grown_at: None, reported_at: now };
        self.backlog = Some(match self.backlog.filter(|known| known.incarnations == incarnations) {
            Some(known) if size > known.size => Backlog { grown_at: Some(now), ..first },
            Some(known) => Backlog { reported_at: now, ..known },
            None => first,
        });
    }

    fn is_problem(&self, now: Time) -> bool {
        let time = self.peak.at.since(self.low.at);
        let growth = self.peak.lag - self.low.lag;
        let publishing_time = time.saturating_sub(growth);
        let is_overloaded = match self.backlog.filter(|backlog| is_recent(backlog.reported_at, now)) {
            Some(backlog) => {
                publishing_time > MAX_SHORT_BURST_TIME && backlog.grown_at.is_some_and(|at| is_recent(at, now))
            }
            None => publishing_time > MAX_BURST_TIME,
        };
        is_recent(self.peak.at, now) && time >= MIN_GROWTH_TIME && growth >= MIN_GROWTH && is_overloaded
    }
}

impl Readers {
    pub(crate) fn on_lag_report(&mut self, origin: Origin, report: LagReport, now: Time) {
        let Some(cursor) = self.cursors.get(&origin) else { return };
        if let Some(lag) = report.live_wait {
            self.lags.note(origin, lag, now);
        }
        if let Some(trend) = self.lags.streams.get_mut(&origin) {
            trend.note_backlog(cursor.offset, report.head, now);
        }
    }
}
