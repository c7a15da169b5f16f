//! The periods in which a reader could not follow a stream. The events of such a period pass this broker only at its
//! end, so a leaf can miss them in an outage that began long after their publication.

use crate::envelope::PositionKind;
use crate::streams::shared::before;
use crate::{Position, Time};
use std::time::Duration;

/// A source can publish into a dead link for this long before its readers notice the interruption.
pub(crate) const DETECTION_MARGIN: Duration = Duration::from_secs(300);
/// A shorter interruption lies within the margin of an audit, unless it has brought a backlog.
const MIN_LENGTH: Duration = Duration::from_secs(5);
/// Beyond this number, the two oldest interruptions count as one.
const MAX_KEPT: usize = 16;

/// The start of an interruption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interruption {
    /// When the reader noticed it.
    pub(crate) since: Time,
    /// The reader's position at that time.
    pub(crate) offset: Position,
    /// When the reader had reached that position. The link may have been dead from then on.
    moved_at: Time,
}

#[derive(Debug, Default)]
pub(super) struct Interruptions {
    current: Option<Interruption>,
    /// The earlier ones, oldest first.
    ended: Vec<Ended>,
}

#[derive(Debug)]
struct Ended {
    start: Interruption,
    end: Time,
}

impl Interruptions {
    pub(super) fn begin(&mut self, since: Time, offset: Position, moved_at: Time) {
        self.current.get_or_insert(Interruption { since, offset, moved_at });
    }

    pub(super) fn current(&self) -> Option<Interruption> {
        self.current
    }

    /// Ends the current interruption, because the reader has caught up at a position.
    pub(super) fn end(&mut self, now: Time, offset: Position) {
        let matters = |it: &Interruption| now.since(it.since) >= MIN_LENGTH || it.offset.is_set() && it.offset < offset;
        self.ended.extend(self.current.take().filter(matters).map(|start| Ended { start, end: now }));
        if self.ended.len() > MAX_KEPT {
            self.ended[0].end = self.ended.remove(1).end;
        }
    }

    /// The interruption that may include a time.
    pub(super) fn at(&self, time: Time) -> Option<Interruption> {
        let next = self.ended.iter().find(|it| time <= it.end).map(|it| it.start);
        next.or(self.current).filter(|it| it.moved_at.max(before(it.since, DETECTION_MARGIN)) < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::at;

    #[test]
    fn old_interruptions_are_merged_and_not_forgotten() {
        let time = |seconds| Time(0) + Duration::from_secs(seconds);
        let mut interruptions = Interruptions::default();
        for number in 1..=20 {
            interruptions.begin(time(100 * number), at(number), time(100 * number));
            interruptions.end(time(100 * number + 50), at(number));
        }
        let found = [90, 110, 310, 1_910, 1_960].map(|seconds| interruptions.at(time(seconds)).map(|it| it.offset));
        assert_eq!(found, [None, Some(at(1)), Some(at(1)), Some(at(19)), None]);
    }
}
