//! The clock that tells whether a delayed event is older than a filter.
//!
//! It is the machine's boot clock, which continues across a restart of the broker. After a reboot or a failover,
//! only the wall clock could measure the downtime. If that had lost time, filters would silently miss events that are
//! newer than they are. A filter with a time of another clock therefore wants all events that arrive.
//!
//! The boot clock misses a pause of the machine, which a later run does not remember. It therefore counts as another
//! clock once the wall clock has been set, or if the first peer of a run has another time.

use crate::Time;
use crate::context::Context;
use enroute_filter::Filter;
use std::time::Duration;

/// The id of a clock that ends with the process.
const TRANSIENT: u64 = 0;

#[derive(Clone, Copy)]
pub(crate) struct SetClock {
    pub(super) id: u64,
    pub(super) now: Time,
}

impl SetClock {
    pub(crate) fn read(cx: &Context) -> SetClock {
        let (id, start) = cx.config.boot_clock.unwrap_or((TRANSIENT, Duration::ZERO));
        let now = cx.now + start;
        let boot_time = cx.wall_clock.uncorrected(cx.now).checked_sub(now.0).filter(|_| id != TRANSIENT);
        SetClock { id: id ^ boot_time.map_or(0, |micros| (micros + 500_000) / 1_000_000), now }
    }

    /// Converts the `latest` time of a publication to this clock. Only its `age` reaches back before the broker's time.
    pub(crate) fn latest_publish_time(self, latest: Time, age: Duration, cx: &Context) -> Time {
        let elapsed = if latest > Time(0) { cx.now.since(latest) } else { cx.pauses.least_elapsed(age, cx.now) };
        let elapsed = if cx.pauses.is_start_doubted() { elapsed.min(cx.now.since(cx.started_at)) } else { elapsed };
        Time(self.now.0.saturating_sub(elapsed.as_micros() as u64))
    }

    /// Converts a time of this clock into the broker's time, which is 0 for an earlier incarnation.
    pub(crate) fn to_local(self, time: Time, cx: &Context) -> Time {
        let local = Time(time.0.saturating_sub(self.now.0 - cx.now.0));
        if local < cx.started_at { Time(0) } else { local }
    }

    /// Returns a time that an earlier incarnation has stored, if it is of this clock.
    pub(super) fn restore(self, id: u64, time: Time) -> Option<Time> {
        (id == self.id && id != TRANSIENT && time <= self.now).then_some(time)
    }

    /// The stored form of a filter that wants events from a time on.
    pub(super) fn encode(self, filter: &Filter, since: Time) -> Vec<u8> {
        [&self.id.to_le_bytes()[..], &since.0.to_le_bytes(), &filter.to_bytes()].concat()
    }

    pub(super) fn decode(self, bytes: &[u8]) -> Option<(Filter, Time)> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (since, filter) = rest.split_first_chunk()?;
        let since = self.restore(u64::from_le_bytes(*id), Time(u64::from_le_bytes(*since)));
        Some((Filter::from_bytes(filter).ok()?, since.unwrap_or(Time(0))))
    }
}
