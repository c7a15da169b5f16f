//! The period of the workload, to which the rates of all links refer.
//!
//! It consists of the steps that publish, so it follows from the scenario alone and no fault or slow link can stretch
//! it. A `wait` belongs to it only directly after a **burst**, which is a step that publishes in less than a second and
//! so has no pace of its own.

use enroute_broker::Time;
use std::ops::Range;
use std::time::Duration;

/// A shorter time says nothing about a rate.
pub(super) const MIN_PERIOD: Duration = Duration::from_secs(1);

/// What a step does with its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pace {
    /// It publishes at its own rate.
    Publishes,
    Waits,
    /// Its time is not part of the workload, even if it publishes.
    #[default]
    Other,
}

#[derive(Debug, Default)]
struct RunningStep {
    start: Time,
    pace: Pace,
    is_workload: bool,
    has_published: bool,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Period {
    /// In order, and without overlaps.
    spans: Vec<Range<Time>>,
    step: RunningStep,
    follows_burst: bool,
    pub(super) last_publication: Option<Time>,
    /// The time of the `wait` steps that are not part of the workload.
    pub(super) waited: Duration,
}

impl Period {
    pub(crate) fn begin_step(&mut self, pace: Pace, now: Time) {
        let is_workload = pace == Pace::Publishes || pace == Pace::Waits && self.follows_burst;
        self.step = RunningStep { start: now, pace, is_workload, has_published: false };
    }

    pub(crate) fn end_step(&mut self, now: Time) {
        let RunningStep { start, pace, is_workload, has_published } = std::mem::take(&mut self.step);
        if is_workload {
            self.include(start..now);
        }
        let end = self.spans.last().map_or(start, |span| span.end.max(start));
        if pace == Pace::Waits {
            self.waited += now.since(end);
        } else {
            // A publisher that goes on in the background has a pace.
            self.follows_burst = has_published && now.since(start) < MIN_PERIOD && end <= now;
        }
    }

    pub(super) fn note_publication(&mut self, now: Time) {
        self.step.has_published = true;
        self.last_publication = Some(now);
    }

    /// Adds a span that has begun, and that has not ended before now.
    pub(crate) fn include(&mut self, mut span: Range<Time>) {
        while let Some(last) = self.spans.pop_if(|last| last.end >= span.start) {
            span = span.start.min(last.start)..span.end.max(last.end);
        }
        self.spans.push(span);
    }

    pub(super) fn contains(&self, at: Time) -> bool {
        let next = self.spans.partition_point(|span| span.end <= at);
        self.step.is_workload && self.step.start <= at || self.spans.get(next).is_some_and(|span| span.start <= at)
    }

    pub(super) fn length(&self) -> Duration {
        self.spans.iter().map(|span| span.end.since(span.start)).sum()
    }
}
