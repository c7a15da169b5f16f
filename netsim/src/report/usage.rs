//! The figures that a planner needs of each link: its utilisation, its backlog and its volume in a month.
//!
//! A link's rate is that of the workload's events, whenever they cross it, and of its upkeep during the workload. Both
//! are divided by the [period](super::period) of the workload. Costs that arise once count only for the whole run,
//! unless the workload has [cycles](super::cycles).
//!
//! A link's **backlog** consists of the events that its sender has, and that cross the link later.

use super::OVERLOAD_THRESHOLD;
use super::cycles::Cycles;
use super::period::{MIN_PERIOD, Membership, Pace, Period};
use crate::wire::Volume;
use crate::world::network::link::Edge;
use enroute_broker::TrafficKind;
use enroute_types::Time;
use serde::Serialize;
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

pub(crate) const HOURS_PER_MONTH: f64 = 30.0 * 24.0;
/// An event that leaves sooner belongs to no backlog.
const MIN_WAIT: Duration = Duration::from_millis(100);
/// A link that sends for less of the time in which its backlog drains is not the cause of that backlog.
const MIN_BUSY_SHARE: f64 = 0.75;

/// The usage of a link. A pair has the direction from its first end, and then the reverse.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinkUsage {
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
    /// Set if its own rate has kept a backlog waiting.
    #[serde(skip)]
    pub(crate) overload: Option<Overload>,
}

/// A backlog that has waited for a busy link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Overload {
    pub(crate) longest_wait: Duration,
    pub(crate) events: u64,
    pub(crate) drain: Duration,
}

impl LinkUsage {
    /// The usage of a real link, of which only the bytes from each end are known.
    pub fn measured(wire_bytes: [u64; 2]) -> LinkUsage {
        LinkUsage { wire_bytes: Some(wire_bytes), ..LinkUsage::default() }
    }

    /// The utilisation of the busier direction.
    pub(crate) fn max_utilisation(&self) -> Option<f64> {
        self.utilisation.map(|[there, back]| there.max(back))
    }
}

/// The record of one direction of a link.
#[derive(Clone, Debug, Default)]
struct Direction {
    /// All traffic of the whole run.
    total: Volume,
    events: Volume,
    /// The upkeep of the whole run, the part of it during the workload, and the part of which that is not yet known.
    upkeep: Volume,
    upkeep_in_period: Volume,
    doubtful_upkeep: Volume,
    /// The upkeep since the first cycle began, and all other traffic since then.
    upkeep_in_cycles: Volume,
    rest_in_cycles: Volume,
    /// Samples of the time for which it had been sending until then, at least [`MIN_WAIT`] apart.
    busy: Vec<(Time, Duration)>,
    /// The waits of events at its sender. A limited link also has them with their time at earlier brokers.
    waits: Vec<Range<Time>>,
    waits_since_publication: Vec<Range<Time>>,
}

impl Direction {
    fn busy_until(&self, at: Time) -> Duration {
        let next = self.busy.partition_point(|(sampled_at, _)| *sampled_at < at);
        self.busy.get(next).map_or(self.total.time, |(_, busy)| *busy)
    }

    /// Its backlog, and its overload if it has any. A source keeps its events in its log until the slowest link of
    /// their path has room, so the backlog of that link includes the events that have not reached its sender yet.
    fn backlog(&self, span_us: u64, outages: &[Range<Time>]) -> (Backlog, Option<Overload>) {
        let of = |waits: &[Range<Time>]| {
            let backlog = Backlog::of(waits, span_us);
            let overload = self.overload(waits, &backlog, outages);
            (backlog, overload)
        };
        match of(&self.waits_since_publication) {
            (_, None) => of(&self.waits),
            overloaded => overloaded,
        }
    }

    /// Events also wait for another link, or for a slow or absent reader. This link is then not busy.
    fn overload(&self, waits: &[Range<Time>], backlog: &Backlog, outages: &[Range<Time>]) -> Option<Overload> {
        let longest_wait = waits.iter().map(|wait| wait.end.since(wait.start)).max()?;
        let drain = backlog.drain_time();
        let busy = self.busy_until(backlog.drain.end).saturating_sub(self.busy_until(backlog.drain.start));
        let overlap = |it: &Range<Time>| it.end.min(backlog.drain.end).since(it.start.max(backlog.drain.start));
        let up = drain.saturating_sub(outages.iter().map(overlap).sum());
        let is_overloaded = longest_wait.min(up).min(busy) > OVERLOAD_THRESHOLD && busy >= up.mul_f64(MIN_BUSY_SHARE);
        is_overloaded.then_some(Overload { longest_wait, events: backlog.peak, drain })
    }
}

/// The record of a link.
#[derive(Clone, Debug, Default)]
struct Link {
    directions: [Direction; 2],
    /// The time from its first event to its last, without the gaps that exceed [`MIN_PERIOD`]. It is the period of bursts.
    burst_time: Duration,
    /// The time at which its last event has left.
    last_event: Option<Time>,
    /// The times from the last event on one connection to the start of the next connection.
    outages: Vec<Range<Time>>,
}

/// The measurements during a run.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) period: Period,
    pub(crate) cycles: Cycles,
    /// The bytes that each broker had stored at the first publication.
    pub(super) log_marks: Option<Vec<u64>>,
    links: Vec<Link>,
    /// The time at which a publication first reached a broker over a link.
    reached: HashMap<(usize, usize), Time>,
}

/// The time to which the rates refer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Basis {
    /// The period of the workload, and the time of the `wait` steps outside it.
    Workload { period: Duration, waited: Duration },
    /// A broker or a link goes down repeatedly, in a workload of this length that begins at this time.
    Cycles { period: Duration, start: Time },
    /// The workload takes less than a second, so each link has the time that it needs for its own events.
    Burst(Duration),
    /// Nothing is published, and the scenario waits for this long.
    Idle(Duration),
}

impl Basis {
    /// Whether the workload is long enough to be extrapolated.
    pub(super) fn has_month(self) -> bool {
        self.length() >= MIN_PERIOD
    }

    pub(super) fn length(self) -> Duration {
        let (Basis::Workload { period, .. }
        | Basis::Cycles { period, .. }
        | Basis::Burst(period)
        | Basis::Idle(period)) = self;
        period
    }
}

impl Usage {
    fn link(&mut self, link: usize) -> &mut Link {
        self.links.resize_with(self.links.len().max(link + 1), Default::default);
        &mut self.links[link]
    }

    pub(super) fn basis(&self) -> Basis {
        if let Some(Range { start, end }) = self.cycles.span()
            && end.since(start) >= MIN_PERIOD
        {
            return Basis::Cycles { period: end.since(start), start };
        }
        let period = self.period.length();
        let waited = self.period.waited;
        match self.period.has_publications {
            true if period >= MIN_PERIOD => Basis::Workload { period, waited },
            true => Basis::Burst(period),
            false => Basis::Idle(period + waited),
        }
    }

    /// `incidents` is the number of faults and repairs so far.
    pub(crate) fn begin_step(&mut self, pace: Pace, incidents: usize, now: Time) {
        if pace == Pace::Publishes
            && let Some(membership) = self.period.end_pause(incidents)
        {
            for direction in self.links.iter_mut().flat_map(|link| &mut link.directions) {
                let upkeep = std::mem::take(&mut direction.doubtful_upkeep);
                if membership == Membership::Inside {
                    direction.upkeep_in_period += upkeep;
                }
            }
        }
        self.period.begin_step(pace, incidents, now);
        if pace != Pace::Other {
            self.cycles.include(now..now);
        }
    }

    pub(crate) fn end_step(&mut self, pace: Pace, incidents: usize, now: Time) {
        self.period.end_step(incidents, now);
        if pace != Pace::Other {
            self.cycles.include(now..now);
        }
    }

    /// Adds time in which a client publishes beside the steps.
    pub(crate) fn include(&mut self, time: Range<Time>) {
        self.period.include(time.clone());
        self.cycles.include(time);
    }

    pub(super) fn note_publication(&mut self, now: Time) {
        self.period.has_publications = true;
        self.cycles.include(now..now);
    }

    /// Records that a link gets a new connection.
    pub(crate) fn note_connection(&mut self, link: usize, now: Time) {
        let link = self.link(link);
        if let Some(last_event) = link.last_event {
            link.outages.pop_if(|outage| outage.start == last_event);
            link.outages.push(last_event..now);
        }
    }

    /// Counts bytes that begin to leave one side of a link at a time.
    pub(super) fn count(&mut self, link: usize, side: usize, at: Time, volume: Volume, kind: TrafficKind) {
        if kind == TrafficKind::Upkeep {
            self.count_upkeep(link, side, at, volume);
        }
        let is_in_cycles = self.cycles.has_begun(at);
        let link = self.link(link);
        let direction = &mut link.directions[side];
        if is_in_cycles && kind == TrafficKind::Upkeep {
            direction.upkeep_in_cycles += volume;
        } else if is_in_cycles {
            direction.rest_in_cycles += volume;
        }
        if !volume.time.is_zero() && direction.busy.last().is_none_or(|(last, _)| at.since(*last) >= MIN_WAIT) {
            direction.busy.push((at, direction.total.time));
        }
        direction.total += volume;
        if kind == TrafficKind::Events {
            direction.events += volume;
            let since = link.last_event.filter(|last| at.since(*last) <= MIN_PERIOD).unwrap_or(at);
            let until = since.max(at + volume.time);
            link.burst_time += until.since(since);
            link.last_event = Some(until);
        }
    }

    /// A simulated handshake does not occupy its line, but repeated ones belong to the utilisation.
    pub(crate) fn count_handshake_time(&mut self, link: usize, side: usize, at: Time, time: Duration) {
        if self.cycles.has_begun(at) {
            self.link(link).directions[side].rest_in_cycles.time += time;
        }
    }

    /// Adds upkeep to the rate of a link, but not to the bytes that it has carried.
    pub(crate) fn count_upkeep(&mut self, link: usize, side: usize, at: Time, volume: Volume) {
        let membership = self.period.membership(at);
        let direction = &mut self.link(link).directions[side];
        direction.upkeep += volume;
        match membership {
            Membership::Inside => direction.upkeep_in_period += volume,
            Membership::Doubtful => direction.doubtful_upkeep += volume,
            Membership::Outside => {}
        }
    }

    pub(super) fn count_wait(&mut self, link: usize, side: usize, published: Time, wait: Range<Time>) {
        let direction = &mut self.link(link).directions[side];
        if !direction.total.time.is_zero() && wait.end.since(published) >= MIN_WAIT {
            direction.waits_since_publication.push(published..wait.end);
        }
        if wait.end.since(wait.start) >= MIN_WAIT {
            direction.waits.push(wait);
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
    pub(super) fn of(&mut self, link: usize, edge: &Edge, end: Time, span_us: u64) -> LinkUsage {
        let basis = self.basis();
        let Link { directions, burst_time, outages, .. } = std::mem::take(self.link(link));
        let period = match basis {
            Basis::Burst(period) => period.max(burst_time + Duration::from_micros(edge.delay)),
            Basis::Workload { period, .. } | Basis::Cycles { period, .. } | Basis::Idle(period) => period,
        };
        let rates = |size: fn(Volume) -> u64| {
            let rate = |volume, span: Duration| size(volume) as f64 / span.as_secs_f64();
            directions.each_ref().map(|it| match basis {
                Basis::Workload { .. } => rate(it.events, period) + rate(it.upkeep_in_period, period),
                // The upkeep continues through a final `settle`.
                Basis::Cycles { start, .. } => {
                    rate(it.rest_in_cycles, period) + rate(it.upkeep_in_cycles, end.since(start).max(period))
                }
                Basis::Burst(_) | Basis::Idle(_) => rate(it.events, period) + rate(it.upkeep, end.since(Time(0))),
            })
        };
        let month = |size: fn(Volume) -> u64| {
            basis.has_month().then(|| (rates(size).iter().sum::<f64>() * HOURS_PER_MONTH * 3_600.0) as u64)
        };
        let shares = || rates(|it| it.time.as_nanos() as u64).map(|nanoseconds| (nanoseconds / 1e9).min(1.0));
        let is_limited = edge.bandwidth.is_some() || directions.iter().any(|it| !it.total.time.is_zero());
        let [(there, overload_there), (back, overload_back)] =
            directions.each_ref().map(|it| it.backlog(span_us, &outages));
        let in_interval = |at| [&there, &back].map(|it| it.intervals.get(at).copied().unwrap_or(0));
        let (drain, max_backlog) = (there.drain_time(), there.peak).max((back.drain_time(), back.peak));
        LinkUsage {
            wire_bytes: Some(directions.each_ref().map(|it| it.total.bytes)),
            utilisation: (is_limited && !period.is_zero()).then(shares),
            backlog: (0..there.intervals.len().max(back.intervals.len())).map(in_interval).collect(),
            max_backlog: Some(max_backlog),
            drain_us: Some(drain.as_micros() as u64),
            month_bytes: month(|it| it.bytes),
            month_bytes_with_headers: month(Volume::with_headers),
            overload: overload_there.max(overload_back),
        }
    }
}

/// The backlog of one direction over time.
#[derive(Debug, Default, PartialEq)]
struct Backlog {
    intervals: Vec<u64>,
    peak: u64,
    /// From the first departure after the peak until no event waits.
    drain: Range<Time>,
}

impl Backlog {
    fn of(waits: &[Range<Time>], span_us: u64) -> Backlog {
        let mut changes: Vec<(u64, i64)> = waits.iter().flat_map(|it| [(it.start.0, 1), (it.end.0, -1)]).collect();
        changes.sort_unstable();
        let mut backlog = Backlog::default();
        let mut waiting = 0;
        let mut falling_since = None;
        for (at, change) in changes {
            let interval = (at / span_us) as usize;
            backlog.intervals.resize(interval + 1, waiting);
            if change < 0 && waiting >= backlog.peak {
                backlog.peak = waiting;
                falling_since = Some(at);
            }
            waiting = waiting.saturating_add_signed(change);
            backlog.intervals[interval] = backlog.intervals[interval].max(waiting);
            if let Some(since) = falling_since.take_if(|_| waiting == 0) {
                backlog.drain = Time(since)..Time(at);
            }
        }
        backlog
    }

    fn drain_time(&self) -> Duration {
        self.drain.end.since(self.drain.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_backlog_drains_from_its_first_departure() {
        let waits = [0..5, 12..40, 13..45, 21..52, 70..99].map(|it| Time(it.start)..Time(it.end));
        let intervals = vec![1, 2, 3, 3, 3, 1, 0, 1, 1, 1];
        assert_eq!(Backlog::of(&waits, 10), Backlog { intervals, peak: 3, drain: Time(40)..Time(52) });
    }
}
