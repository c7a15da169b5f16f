//! The workload of a run in which the same broker or link goes down repeatedly, as a site does that sleeps or dials in.
//!
//! Its outages are then part of the workload, and so are the connections that follow them. The [period](super::period)
//! does not apply: the rate of each link has all bytes and all time since the workload began.

use enroute_types::Time;
use std::collections::BTreeSet;
use std::ops::Range;

/// Something that can go down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Broker(usize),
    Link(usize),
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Cycles {
    /// From the first wait, publication or outage to the end of the last. It lacks the start of the network, and the time
    /// in which a final `settle` lets a backlog drain.
    span: Option<Range<Time>>,
    have_gone_down: BTreeSet<Part>,
    has_repetition: bool,
}

impl Cycles {
    /// Extends the workload to the end of a time that begins now.
    pub(crate) fn include(&mut self, time: Range<Time>) {
        let span = self.span.get_or_insert(time.clone());
        span.end = span.end.max(time.end);
    }

    pub(crate) fn note_outage(&mut self, part: Part, now: Time) {
        self.has_repetition |= !self.have_gone_down.insert(part);
        self.include(now..now);
    }

    pub(super) fn has_begun(&self, at: Time) -> bool {
        self.span.as_ref().is_some_and(|span| span.start <= at)
    }

    /// The time of the workload, if a part has gone down repeatedly.
    pub(super) fn span(&self) -> Option<Range<Time>> {
        self.span.clone().filter(|_| self.has_repetition)
    }
}
