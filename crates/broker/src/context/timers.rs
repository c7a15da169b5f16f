//! All timers of the core, as plain values.

use crate::envelope::{Origin, Stream};
use crate::{BrokerId, LinkId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// What a timer is for; each runs at most once at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The broker stops counting as starting.
    StartPhaseEnd,
    /// The own link state has changes that are not flooded yet.
    FloodLinkState,
    /// Somebody else speaks under this broker's name and is to be outdone once more.
    JumpIncarnation,
    /// A neighbour is asked again for its records, some of which were not believed.
    ResendOffer(LinkId),
    /// Unacknowledged messages of a channel go out again.
    Resend(BrokerId),
    /// The batch of control that has gathered for a link goes.
    SendBatch(LinkId),
    /// An interest that did not come out right, or has not come, is asked for.
    Resync(BrokerId),
    /// A broker has been unreachable for so long that no wait is for it any more.
    Unreachable(BrokerId),
    /// A broker has been unreachable for so long that it is forgotten.
    Purge(BrokerId),
    /// The first waiting publication has waited long enough.
    PublishDeadline,
    /// The first waiting subscription or advertisement has.
    ConfirmDeadline,
    /// The first parked event has.
    ParkDeadline,
    /// The first part of the scope that is no longer needed is given up.
    NarrowScope,
    /// The own scope has changes that are not told yet.
    AnnounceScope,
    /// A leaf below has no lease any more, whatever it heard.
    LeafLeaseEnd(LinkId),
    /// More is forgotten of what those wanted who have gone, or more is done of a change of the forests.
    Cleanup,
    /// A lease of others' interest is to be asked for again.
    RenewLease,
    /// The lease of others' interest has run out.
    LeaseEnd,
    /// What has gathered for the parent is told it, though much is not acknowledged.
    AnnounceUp,
    /// Events of a stream are old enough to be forgotten.
    EvictEvents(Origin),
    /// The first reliable publication has waited long enough for room.
    StreamBufferDeadline,
    /// A source has not answered a question.
    RetryFetch(BrokerId, Stream),
    /// A source is told what has been taken of its stream.
    SendAck(BrokerId, Stream),
    /// A question of a subscription that begins in the past has no answer.
    RetryReplay(u64),
    /// Replays that wait for something, or have dropped events, are checked.
    CheckReplays,
    /// A source may have been unreachable for long enough to report a gap.
    SourceUnreachable(Origin),
    /// A leaf broker requests the feed for its changed durable subscriptions.
    RequestFeed,
    /// How far the durable events of others have been read is stored again.
    StoreOffsets,
    /// An event that was refused is to be tried again, or somebody takes too long for one.
    Redelivery,
    /// Some broker has not said whether it has a durable subscription.
    LookupDeadline,
    /// Events that wait for a member of a group have perhaps waited for long enough.
    AssignmentDeadline,
    /// The parent has been without a path to the core for long enough.
    PathDeadline,
}

/// The timers that run. Large networks have very many at a time, so each should be small.
#[derive(Debug)]
pub(crate) struct Timers<T = Timer> {
    by_timer: BTreeMap<T, Time>,
    by_time: BTreeSet<(Time, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Timers { by_timer: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<T: Copy + Ord> Timers<T> {
    /// When the first one runs out.
    pub(crate) fn next(&self) -> Option<Time> {
        self.by_time.first().map(|&(at, _)| at)
    }

    /// Starts or moves a timer; `None` stops it.
    pub(crate) fn set(&mut self, timer: T, at: Option<Time>) {
        let before = match at {
            Some(at) => self.by_timer.insert(timer, at),
            None => self.by_timer.remove(&timer),
        };
        if let Some(before) = before {
            self.by_time.remove(&(before, timer));
        }
        if let Some(at) = at {
            self.by_time.insert((at, timer));
        }
    }

    /// Starts a timer unless it runs already, and says whether it did not.
    pub(crate) fn start(&mut self, timer: T, at: Time) -> bool {
        let starts = !self.by_timer.contains_key(&timer);
        if starts {
            self.set(timer, Some(at));
        }
        starts
    }

    /// Stops and returns the first timer that has run out by `now`.
    pub(crate) fn pop(&mut self, now: Time) -> Option<T> {
        let &(at, timer) = self.by_time.first()?;
        if at > now {
            return None;
        }
        self.set(timer, None);
        Some(timer)
    }
}
