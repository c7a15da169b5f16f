//! Notices the streams whose events arrive later and later.
//!
//! 1. The **lag** is the age of an event when it arrives. Responses and feeds carry that age. For live events, the source
//!    [reports](LagReport) how long they wait.
//! 2. A lag is **growing** from its lowest value, for as long as it reaches a new peak every minute.
//! 3. The events of one burst also arrive later and later, although the reader makes headway. A lag is therefore a problem
//!    only while the **backlog** grows too, which is the distance from the cursor to the reported head.
//! 4. Feeds have no reports. Their late events must have been published over more than a minute.
//! 5. Each replay has a trend of its own. Its backlog grows while more new events match it than it receives. If
//!    a relay only passes on the late events of its hub, that backlog stays the same, and rule 4 applies.

use super::Readers;
use crate::envelope::{LagReport, Origin};
use crate::{BrokerId, Problem, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A smaller lag is not tracked.
const NORMAL_LAG: Duration = Duration::from_secs(2);
/// A lag is a problem when it has grown for this long, and by this much.
const MIN_GROWTH_TIME: Duration = Duration::from_secs(120);
const MIN_GROWTH: Duration = Duration::from_secs(5);
/// A lag or a backlog has stopped growing when its peak is this old.
const PEAK_LIFETIME: Duration = Duration::from_secs(60);
/// A stream that is late has a sample at least this often, because it gets a report every ten seconds.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(20);
/// The backlog includes unwanted events, so its growth alone does not tell a short burst from an overload.
const MAX_SHORT_BURST_TIME: Duration = Duration::from_secs(10);
/// See rule 4.
const MAX_BURST_TIME: Duration = Duration::from_secs(60);

const REMEDY: &str = "give the narrowest link on the route from that broker more bandwidth, publish less, or narrow the \
                      filters beyond that link; if no link is full, check this broker's CPU and disk";
const REPLAY_REMEDY: &str = "until the link has room for a second copy, close the streams of server-sent events and the \
                             subscriptions with `since`, which are replays";

/// The streams that have recently been late.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    streams: BTreeMap<Origin, Trend>,
    pruned_at: Time,
}

/// The lag of one replay, while it is late.
#[derive(Debug, Default)]
pub(crate) struct ReplayLag(Option<Box<ReplayTrend>>);

#[derive(Debug)]
struct ReplayTrend {
    /// The source of the peak.
    source: BrokerId,
    trend: Trend,
    /// The change of the backlog in events, its lowest value, and the last time at which it may have fallen that low.
    backlog: i128,
    least_backlog: i128,
    shrunk_at: Time,
}

#[derive(Debug)]
struct Trend {
    low: Sample,
    peak: Sample,
    noted_at: Time,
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
        self.streams.entry(origin).or_insert_with(|| Trend::starting_at(sample)).note(sample);
    }

    /// Whether a cursor is behind. Its events then do not show how fast the backlog of a replay grows.
    pub(crate) fn is_late(&self, origin: Origin, now: Time) -> bool {
        self.streams.get(&origin).is_some_and(|trend| now.since(trend.noted_at) < SAMPLE_LIFETIME)
    }

    /// One problem for all growing lags. It names the source of the largest, and counts the replays that fall behind.
    pub(crate) fn problem<'a>(&self, replays: impl Iterator<Item = &'a ReplayLag>, now: Time) -> Option<Problem> {
        let replays = Vec::from_iter(replays.filter_map(|lag| lag.0.as_deref()).filter(|it| it.trend.is_growing(now)));
        let streams = self.streams.iter().filter(|(_, trend)| trend.is_problem(now));
        let streams = streams.map(|((source, _), trend)| (*source, trend));
        let overloaded = replays.iter().filter(|it| it.is_overloaded(now));
        let growing = Vec::from_iter(streams.chain(overloaded.map(|it| (it.source, &it.trend))));
        let (source, Trend { low, peak, .. }) = growing.iter().max_by_key(|(_, trend)| trend.peak.lag)?;
        let others = match BTreeSet::from_iter(growing.iter().map(|(source, _)| source)).len() - 1 {
            0 => String::new(),
            1 => "; the lag of one other source is growing too".to_owned(),
            more => format!("; the lags of {more} other sources are growing too"),
        };
        let of_replays = describe_replays(&replays, now);
        let whom = if self.streams.values().any(|trend| trend.is_problem(now)) { "" } else { " at replays" };
        let remedy = if replays.is_empty() { REMEDY.to_owned() } else { format!("{REMEDY}; {REPLAY_REMEDY}") };
        let seconds = peak.lag.as_secs();
        let minutes = peak.at.since(low.at).as_secs() / 60;
        Some(Problem::new(
            "lag_growing",
            format!(
                "the events of broker {source} arrive {seconds} s late{whom}, and that lag has grown for {minutes} \
                 minutes{others}{of_replays}"
            ),
            remedy,
        ))
    }
}

/// The part of a problem that names the replays whose lag is growing.
fn describe_replays(replays: &[&ReplayTrend], now: Time) -> String {
    let Some(seconds) = replays.iter().map(|it| it.trend.peak.lag.as_secs()).max() else { return String::new() };
    let verb = if replays.iter().any(|it| it.trend.has_growing_backlog(now)) { "are" } else { "may be" };
    let count = replays.len();
    format!(
        "; further copies for replays {verb} the cause: at least {count} cannot catch up, with a lag of up to {seconds} s"
    )
}

impl ReplayLag {
    /// Counts a new event that matches the replay, and that its own fetch or relay has yet to bring.
    pub(crate) fn note_new_event(&mut self) {
        if let Some(late) = &mut self.0 {
            late.backlog += 1;
        }
    }

    /// Records the age of an event that has arrived. It counts for the backlog if the new events of its source do.
    pub(crate) fn note(&mut self, source: BrokerId, lag: Duration, is_counted: bool, now: Time) {
        let sample = Sample { lag, at: now };
        // A prompt source must not hide a late one.
        let is_decisive = self.0.as_deref().is_none_or(|late| {
            late.source == source || lag > late.trend.peak.lag || !is_recent(late.trend.peak.at, now)
        });
        if is_decisive && lag < NORMAL_LAG {
            self.0 = None;
            return;
        }
        let trend = Trend::starting_at(sample);
        let new = || Box::new(ReplayTrend { source, trend, backlog: 0, least_backlog: 0, shrunk_at: now });
        let late = self.0.get_or_insert_with(new);
        if is_decisive {
            late.source = source;
            late.trend.note(sample);
        }
        late.backlog -= i128::from(is_counted);
        if late.backlog < late.least_backlog || !is_counted || late.trend.backlog.is_none() {
            late.least_backlog = late.backlog;
            late.shrunk_at = now;
        }
        late.trend.note_backlog(Default::default(), late.backlog, now);
    }
}

impl ReplayTrend {
    /// Applies rule 5.
    fn is_overloaded(&self, now: Time) -> bool {
        let makes_headway = is_recent(self.shrunk_at, now);
        self.trend.has_growing_backlog(now) || !makes_headway && self.trend.publishing_time() > MAX_BURST_TIME
    }
}

impl Trend {
    fn starting_at(sample: Sample) -> Trend {
        Trend { low: sample, peak: sample, noted_at: sample.at, backlog: None }
    }

    fn note(&mut self, sample: Sample) {
        self.noted_at = sample.at;
        if sample.lag <= self.low.lag || !is_recent(self.peak.at, sample.at) {
            *self = Trend::starting_at(sample);
        } else if sample.lag > self.peak.lag {
            self.peak = sample;
        }
    }

    fn note_backlog(&mut self, incarnations: [u64; 2], size: i128, now: Time) {
        let first = Backlog { incarnations, size, grown_at: None, reported_at: now };
        self.backlog = Some(match self.backlog.filter(|known| known.incarnations == incarnations) {
            Some(known) if size > known.size => Backlog { grown_at: Some(now), ..first },
            Some(known) => Backlog { reported_at: now, ..known },
            None => first,
        });
    }

    /// The time from the lowest lag to the peak, and the growth in that time.
    fn rise(&self) -> (Duration, Duration) {
        (self.peak.at.since(self.low.at), self.peak.lag - self.low.lag)
    }

    /// The time in which the events of the rise were published.
    fn publishing_time(&self) -> Duration {
        let (time, growth) = self.rise();
        time.saturating_sub(growth)
    }

    fn is_growing(&self, now: Time) -> bool {
        let (time, growth) = self.rise();
        is_recent(self.peak.at, now) && time >= MIN_GROWTH_TIME && growth >= MIN_GROWTH
    }

    fn has_growing_backlog(&self, now: Time) -> bool {
        self.backlog.and_then(|backlog| backlog.grown_at).is_some_and(|at| is_recent(at, now))
    }

    /// Applies rules 2 to 4 to a stream.
    fn is_problem(&self, now: Time) -> bool {
        let publishing_time = self.publishing_time();
        let is_overloaded = match self.backlog.is_some_and(|backlog| is_recent(backlog.reported_at, now)) {
            true => publishing_time > MAX_SHORT_BURST_TIME && self.has_growing_backlog(now),
            false => publishing_time > MAX_BURST_TIME,
        };
        self.is_growing(now) && is_overloaded
    }
}

impl Readers {
    pub(crate) fn on_lag_report(&mut self, origin: Origin, report: LagReport, now: Time) {
        let Some(cursor) = self.cursors.get(&origin) else { return };
        if let Some(lag) = report.live_wait {
            self.lags.note(origin, lag, now);
        }
        if let Some(trend) = self.lags.streams.get_mut(&origin) {
            let size = i128::from(report.head.number) - i128::from(cursor.offset.number);
            trend.note_backlog([cursor.offset.incarnation, report.head.incarnation], size, now);
        }
    }
}
