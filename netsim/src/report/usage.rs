//! The figures that a planner needs of each link: its utilisation, its backlog and its volume in a month.
//!
//! Rates refer to the **period of the workload**, which leaves out the start of the network and the wait for its final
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
    /// The share of the bandwidth that the workload takes, if the bandwidth is limited.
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
    /// The messages since the start of the workload.
    traffic: Volume,
    /// The heartbeats and pings of the whole run.
    upkeep: Volume,
    waits: Vec<Range<Time>>,
}

/// The measurements during a run.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    period: Option<Range<Time>>,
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

    pub(super) fn period(&self) -> Duration {
        self.period.as_ref().map_or(Duration::ZERO, |period| period.end.since(period.start))
    }

    pub(super) fn count_traffic(&mut self, link: usize, side: usize, at: Time, volume: Volume) {
        self.link(link)[side].bytes += volume.bytes;
        if self.period.as_ref().is_some_and(|period| period.start <= at) {
            self.link(link)[side].traffic += volume;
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
        let (period, directions) = (self.period(), std::mem::take(self.link(link)));
        let rates = |size: fn(Volume) -> u64| {
            let rate = |volume, span: Duration| size(volume) as f64 / span.as_secs_f64();
            directions.each_ref().map(|it| rate(it.traffic, period) + rate(it.upkeep, end.since(Time(0))))
        };
        let month = |size: fn(Volume) -> u64| {
            (period >= MIN_PERIOD).then(|| (rates(size).iter().sum::<f64>() * HOURS_PER_MONTH * 3_600.0) as u64)
        };
        let share = |bandwidth: u64| rates(|it| it.bytes).map(|rate| (rate / bandwidth.max(1) as f64).min(1.0));
        let [there, back] = directions.each_ref().map(|it| Backlog::of(&it.waits, span_us));
        let in_interval = |at| [&there, &back].map(|it| it.intervals.get(at).copied().unwrap_or(0));
        let (drain_us, max_backlog) = (there.drain_us, there.peak).max((back.drain_us, back.peak));
        LinkUsage {
            wire_bytes: Some(directions.each_ref().map(|it| it.bytes)),
            utilisation: bandwidth.filter(|_| !period.is_zero()).map(share),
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
