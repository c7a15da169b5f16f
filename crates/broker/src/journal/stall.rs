//! Notices a disk whose writes do not end. Unlike a failed or a full one, it reports nothing itself.

use super::Journal;
use crate::context::Context;
use crate::{Problem, Time};
use std::time::Duration;

/// A disk has stalled if a commit has taken this long, and as long as this many of its usual ones.
const STALL_TIME: Duration = Duration::from_secs(4);
const STALL_COMMITS: u32 = 4;

/// The times of the commits. They omit the suspends of the machine.
#[derive(Debug, Default)]
pub(super) struct Commits {
    /// The start of the wait for the next one.
    pub(super) awaited_since: Duration,
    /// The average of the recent waits.
    usual: Duration,
}

impl Journal {
    /// Notes that the driver has stored some entries.
    pub(crate) fn note_progress(&mut self, cx: &Context) {
        // One long stall must not hide the next.
        let waited = self.commit_wait(cx).min(self.stall_limit());
        self.commits.usual = (7 * self.commits.usual + waited) / 8;
        self.commits.awaited_since = cx.time_awake();
    }

    fn commit_wait(&self, cx: &Context) -> Duration {
        if self.unstored.is_empty() {
            Duration::ZERO
        } else {
            cx.time_awake().saturating_sub(self.commits.awaited_since)
        }
    }

    fn stall_limit(&self) -> Duration {
        STALL_TIME.max(STALL_COMMITS * self.commits.usual)
    }

    fn is_stalled(&self, cx: &Context) -> bool {
        self.commit_wait(cx) >= self.stall_limit()
    }

    /// The time at which the disk counts as stalled, unless it has stored something by then or does so already.
    pub(crate) fn stall_deadline(&self, cx: &Context) -> Option<Time> {
        let remaining = self.stall_limit().checked_sub(self.commit_wait(cx)).filter(|it| !it.is_zero())?;
        (!self.unstored.is_empty()).then(|| cx.now + remaining)
    }

    /// Whether the log has failed or stalled, or has no room for the events of other brokers.
    pub(crate) fn cannot_store(&self, cx: &Context) -> bool {
        self.failed.is_some() || self.holds_back_sources() || self.is_stalled(cx)
    }

    /// A replica set reports the disk of each replica instead.
    pub(crate) fn stall_problem(&self, cx: &Context) -> Option<Problem> {
        (self.is_stalled(cx) && !self.is_fenced(cx)).then(|| {
            Problem::new(
                "disk_stalled",
                format!(
                    "the disk has completed no write for {} s, so durable events wait",
                    self.commit_wait(cx).as_secs()
                ),
                "check the disk; the broker resumes when it does",
            )
        })
    }
}
