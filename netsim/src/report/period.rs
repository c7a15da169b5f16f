//! The period of the workload, to which the rates of all links refer.
//!
//! It consists of the steps that publish or wait, so no slow link can stretch it. Nor can a `wait` that sits out an
//! outage. The steps between two publishing steps are a **pause**, and a `wait` is **doubtful** if it begins during an
//! outage, or after a fault or repair in the same pause. Doubtful waits fill a pause up to the length of the previous one,
//! which keeps the interval of a periodic workload. The rest of them counts only if publishing resumes and the pause has
//! had no fault or repair.

use enroute_types::Time;
use std::ops::Range;
use std::time::Duration;

/// A shorter time says nothing about a rate.
pub(super) const MIN_PERIOD: Duration = Duration::from_secs(1);

/// What a step does with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// It publishes at its own rate.
    Publishes,
    Waits {
        during_outage: bool,
    },
    /// Its time is not part of the workload, even if it publishes.
    Other,
}

/// Whether a moment belongs to the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    Inside,
    /// The end of the current pause decides.
    Doubtful,
    Outside,
}

#[derive(Clone, Copy, Debug)]
struct RunningStep {
    start: Time,
    pace: Pace,
    /// The time from its start that belongs to the workload, if not all of it does.
    allowance: Option<Duration>,
}

/// The steps since the last one that published.
#[derive(Debug, Default)]
struct Pause {
    /// The number of the run's faults and repairs at its start.
    incidents: usize,
    /// The time of its waits that belongs to the workload.
    counted: Duration,
    doubtful: Vec<Range<Time>>,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Period {
    /// In order, and without overlaps.
    spans: Vec<Range<Time>>,
    step: Option<RunningStep>,
    pause: Pause,
    /// The length of the last pause that had any, and that followed a publication.
    interval: Duration,
    /// The time of the `wait` steps that are not part of the workload.
    pub(super) waited: Duration,
    pub(super) has_publications: bool,
}

impl Period {
    /// `incidents` is the number of faults and repairs so far.
    pub(super) fn begin_step(&mut self, pace: Pace, incidents: usize, now: Time) {
        let allowance = match pace {
            Pace::Waits { during_outage } if during_outage || incidents > self.pause.incidents => {
                Some(self.interval.saturating_sub(self.pause.counted))
            }
            Pace::Publishes | Pace::Waits { .. } => None,
            Pace::Other => Some(Duration::ZERO),
        };
        self.step = Some(RunningStep { start: now, pace, allowance });
    }

    pub(crate) fn end_step(&mut self, incidents: usize, now: Time) {
        let Some(RunningStep { start, pace, allowance }) = self.step.take() else { return };
        let end = allowance.map_or(now, |allowance| now.min(start + allowance));
        self.include(start..end);
        match pace {
            Pace::Publishes => self.pause.incidents = incidents,
            Pace::Waits { .. } => {
                self.pause.counted += end.since(start);
                self.waited += now.since(end);
                if end < now {
                    self.pause.doubtful.push(end..now);
                }
            }
            Pace::Other => {}
        }
    }

    /// Ends the pause before a publishing step. Returns the membership of its doubtful time, if it has any.
    pub(super) fn end_pause(&mut self, incidents: usize) -> Option<Membership> {
        let Pause { incidents: earlier, mut counted, doubtful } = std::mem::take(&mut self.pause);
        let membership = if incidents == earlier { Membership::Inside } else { Membership::Outside };
        if membership == Membership::Inside {
            for span in &doubtful {
                counted += span.end.since(span.start);
                self.waited -= span.end.since(span.start);
                self.include(span.clone());
            }
        }
        if self.has_publications && !counted.is_zero() {
            self.interval = counted;
        }
        (!doubtful.is_empty()).then_some(membership)
    }

    pub(crate) fn include(&mut self, span: Range<Time>) {
        if span.is_empty() {
            return;
        }
        let first = self.spans.partition_point(|other| other.end < span.start);
        let after = self.spans.partition_point(|other| other.start <= span.end);
        let join = |joined: Range<Time>, other: Range<Time>| joined.start.min(other.start)..joined.end.max(other.end);
        let joined = self.spans.drain(first..after).fold(span, join);
        self.spans.insert(first, joined);
    }

    pub(super) fn membership(&self, at: Time) -> Membership {
        let next = self.spans.partition_point(|span| span.end <= at);
        if self.spans.get(next).is_some_and(|span| span.start <= at) {
            return Membership::Inside;
        }
        match self.step.filter(|step| step.start <= at) {
            Some(step) if step.allowance.is_none_or(|allowance| at < step.start + allowance) => Membership::Inside,
            Some(RunningStep { pace: Pace::Waits { .. }, .. }) => Membership::Doubtful,
            _ if self.pause.doubtful.iter().any(|span| span.contains(&at)) => Membership::Doubtful,
            _ => Membership::Outside,
        }
    }

    pub(super) fn length(&self) -> Duration {
        self.spans.iter().map(|span| span.end.since(span.start)).sum()
    }
}
