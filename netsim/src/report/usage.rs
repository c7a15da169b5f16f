//! The figures that a planner needs of each link: its utilisation, its backlog and its volume in a month.
//!
//! Rates refer to the **period of the workload**, which leaves out the start of the network and the waits for
//! convergence. A link's **backlog** consists of the events that its sender has, and that cross the link later.

use crate::wire::Volume;
use enroute_broker::Time;
use serde::Serialize;
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

pub(crate) const HOURS_PER_MONTH: f64 = 30.0 * 24.0;
/// An event that leaves sooner belongs to no backlog.
const MIN_WAIT: Duration = Duration::from_millis(100);
/// A shorter workload says nothing about a month.
const MIN_PERIOD: Duration = Duration::from_secs(1);

/// The usage of a link. A pair has the direction from its first end, and then the reverse.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LinkUsage {
    /// The TCP payload of the whole run, if it was counted.
    pub(crate) wire_bytes: Option<[u64; 2]>,
    /// The share of the workload's time in which it sends, if the bandwidth is limited.
    pub(crate) utilisation: Option<[f64; 2]>,
    /// The most waiting events in each interval of the report's load. Trailing empty intervals are omitted.
    pub(crate) backlog: Vec<[u64; 2]>,
    /// The most waiting events, and the time from then until none waited, in the direction for which that took longer.
    pub(crate) max_backlog: Option<u64>,
    pub(crate) drain_us: Option<u64>,
    /// Both directions together in 30 days of the same workload, and the same with TCP/IP headers.
    pub(crate) month_bytes: Option<u64>,
    pub(crate) month_bytes_with_headers: Option<u64>,
}

impl LinkUsage {
    /// The utilisation of the busier direction.
    pub(crate) fn max_utilisation(&self) -> Option<f64> {
        self.utilisation.map(|[there, back]| there.max(back))
    }
}

/// The record of one direction of a link.
#[derive(Clone, Debug, Default)]
struct Direction {
    bytes: u64,
    /// The messages of the workload.
    traffic: Volume,
    /// The later messages, which belong to it if it goes on, and the end that it had when they were sent.
    pending: (Volume, Time),
    /// The heartbeats and pings of the whole run.
    upkeep: Volume,
    waits: Vec<Range<Time>>,
}

impl Direction {
    /// Adds the pending messages to a workload that has gone on until `end`.
    fn extend(&mut self, end: Time) {
        if self.pending.1 < end {
            self.traffic += std::mem::replace(&mut self.pending, (Volume::default(), end)).0;
        }
    }
}

/// The measurements during a run.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    period: Option<Range<Time>>,
    /// The times at which the scenario has only waited for convergence.
    pauses: Vec<Range<Time>>,
    links: Vec<[Direction; 2]>,
    /// The time at which a publication first reached a broker over a link.
    reached: HashMap<(usize, usize), Time>,
}

impl Usage {
    fn link(&mut self, link: usize) -> &mut [Direction; 2] {
        self.links.resize_with(self.links.len().max(link + 1), Default::default);
        &mut self.links[link]
    }

    pub(super) fn extend_period(&mut self, at: Time) {
        let period = self.period.get_or_insert(at..at);
        period.end = period.end.max(at);
    }

    /// Leaves a `settle` step out of the workload, from its last delivery on.
    pub(crate) fn pause(&mut self, step: Range<Time>) {
        self.pauses.extend(self.period.as_ref().map(|period| period.end.max(step.start)..step.end));
    }

    pub(super) fn period(&self) -> Duration {
        let Some(period) = &self.period else { return Duration::ZERO };
        let pauses = self.pauses.iter().map(|pause| pause.end.min(period.end).since(pause.start));
        period.end.since(period.start).saturating_sub(pauses.sum())
    }

    pub(super) fn count_traffic(&mut self, link: usize, side: usize, volume: Volume) {
        let (end, direction) = (self.period.as_ref().map(|period| period.end), &mut self.link(link)[side]);
        direction.bytes += volume.bytes;
        if let Some(end) = end {
            direction.extend(end);
            direction.pending.0 += volume;
        }
    }

    pub(super) fn count_upkeep(&mut self, link: usize, side: usize, volume: Volume) {
        self.link(link)[side].bytes += volume.bytes;
        self.link(link)[side].upkeep += volume;
    }

    pub(super) fn count_wait(&mut self, link: usize, side: usize, wait: Range<Time>) {
        if wait.end.since(wait.start) >= MIN_WAIT {
            self.link(link)[side].waits.push(wait);
        }
    }

    /// Records the arrival of a publication at a broker, and returns whether it is the first.
    pub(super) fn reach(&mut self, host: usize, number: usize, now: Time) -> bool {
        self.reached(host, number).is_none() && self.reached.insert((host, number), now).is_none()
    }

    pub(super) fn reached(&self, host: usize, number: usize) -> Option<Time> {
        self.reached.get(&(host, number)).copied()
    }

    /// The figures of a link after a run that ended at `end`, whose load has intervals of `span_us`.
    pub(super) fn of(&mut self, link: usize, bandwidth: Option<u64>, end: Time, span_us: u64) -> LinkUsage {
        let (period, mut directions) = (self.period(), std::mem::take(self.link(link)));
        for direction in &mut directions {
            direction.extend(self.period.as_ref().map_or(Time(0), |period| period.end));
        }
        let rates = |size: fn(Volume) -> u64| {
            let rate = |volume, span: Duration| size(volume) as f64 / span.as_secs_f64();
            directions.each_ref().map(|it| rate(it.traffic, period) + rate(it.upkeep, end.since(Time(0))))
        };
        let month = |size: fn(Volume) -> u64| {
            (period >= MIN_PERIOD).then(|| (rates(size).iter().sum::<f64>() * HOURS_PER_MONTH * 3_600.0) as u64)
        };
        let shares = || rates(|it| it.time.as_nanos() as u64).map(|nanoseconds| (nanoseconds / 1e9).min(1.0));
        let is_limited = bandwidth.is_some() || directions.iter().any(|it| !it.traffic.time.is_zero());
        let [there, back] = directions.each_ref().map(|it| Backlog::of(&it.waits, span_us));
        let in_interval = |at| [&there, &back].map(|it| it.intervals.get(at).copied().unwrap_or(0));
        let (drain_us, max_backlog) = (there.drain_us, there.peak).max((back.drain_us, back.peak));
        LinkUsage {
            wire_bytes: Some(directions.each_ref().map(|it| it.bytes)),
            utilisation: (is_limited && !period.is_zero()).then(shares),
            backlog: (0..there.intervals.len().max(back.intervals.len())).map(in_interval).collect(),
            max_backlog: Some(max_backlog),
            drain_us: Some(drain_us),
            month_bytes: month(|it| it.bytes),
            month_bytes_with_headers: month(Volume::with_headers),
        }
    }
}

/// The backlog of one direction over time.
#[derive(Debug, Default, PartialEq)]
struct Backlog {
    intervals: Vec<u64>,
    peak: u64,
    drain_us: u64,
}

impl Backlog {
    fn of(waits: &[Range<Time>], span_us: u64) -> Backlog {
        let mut changes: Vec<(u64, i64)> = waits.iter().flat_map(|it| [(it.start.0, 1), (it.end.0, -1)]).collect();
        changes.sort_unstable();
        let (mut backlog, mut waiting, mut falling_since) = (Backlog::default(), 0, None);
        for (at, change) in changes {
            let interval = (at / span_us) as usize;
            backlog.intervals.resize(interval + 1, waiting);
            if change < 0 && waiting >= backlog.peak {
                (backlog.peak, falling_since) = (waiting, Some(at));
            }
            waiting = waiting.saturating_add_signed(change);
            backlog.intervals[interval] = backlog.intervals[interval].max(waiting);
            if let Some(since) = falling_since.take_if(|_| waiting == 0) {
                backlog.drain_us = at - since;
            }
        }
        backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_backlog_drains_from_its_first_departure() {
        let waits = [0..5, 12..40, 13..45, 21..52, 70..99].map(|it| Time(it.start)..Time(it.end));
        let intervals = vec![1, 2, 3, 3, 3, 1, 0, 1, 1, 1];
        assert_eq!(Backlog::of(&waits, 10), Backlog { intervals, peak: 3, drain_us: 12 });
    }
}
