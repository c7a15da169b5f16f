//! All timers of the core, as plain values.

use crate::envelope::{Origin, Stream};
use crate::{BrokerId, LinkId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The start of a source's incarnation, which ends the reliable stream of an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Restart {
    pub(crate) source: BrokerId,
    pub(crate) incarnation: u64,
    /// The run that this broker was reading when it learnt of that.
    pub(crate) ended: u64,
}

/// The purpose of a timer. Each value is scheduled at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The start phase times out.
    StartPhaseEnd,
    /// Coalesced changes of this broker's link state are due to be flooded.
    FloodLinkState,
    /// New links of a broker in a large network are due to enter its link state.
    ListLinks,
    /// So are the corrected costs of its links.
    ListCosts,
    /// A leaving broker checks whether it can stop.
    CheckDeparture,
    /// The delay before this broker supersedes an impersonator again has passed.
    JumpIncarnation,
    /// A neighbour is asked for its records again, because some had an implausible incarnation.
    ResendOffer(LinkId),
    /// The unacknowledged messages of a channel are due for retransmission.
    Resend(BrokerId),
    /// A link's batch of control messages is due.
    SendBatch(LinkId),
    /// A broker's interest is missing or has failed its digest, so a full sync is requested.
    Resync(BrokerId),
    /// Confirmations stop waiting for an unreachable broker.
    Unreachable(BrokerId),
    /// The grace period of an unreachable broker ends.
    Purge(BrokerId),
    /// The first waiting publication times out.
    PublishDeadline,
    /// The first pending confirmation of a subscription or advertisement times out.
    ConfirmDeadline,
    /// The first parked event times out.
    ParkDeadline,
    /// The oldest retired part of the scope is withdrawn.
    NarrowScope,
    /// Coalesced changes of this broker's scope are due to be announced.
    AnnounceScope,
    /// The lease of the leaf on this link has certainly expired.
    LeafLeaseEnd(LinkId),
    /// Acknowledgements have waited for a leaf, which may have failed during a long lease.
    CheckStalledLeaves,
    /// The next step of removing departed filters, or of a long change of the forests, is due.
    Cleanup,
    /// A wide filter may have lasted long enough to replace those that it covers.
    WithdrawCovered,
    /// This leaf requests its next lease.
    RenewLease,
    /// This leaf's lease expires.
    LeaseEnd,
    /// Queued interest changes go to the parent, although many steps are unacknowledged.
    AnnounceUp,
    /// The old events of a stream are evicted from memory.
    EvictEvents(Origin),
    /// The first reliable publication that waits for buffer space times out.
    StreamBufferDeadline,
    /// A fetch from a source has no response.
    RetryFetch(BrokerId, Stream),
    /// A probe to a broker has no echo.
    Probe(BrokerId, Stream),
    /// Stream messages to a broker that were put off are due.
    Resume(BrokerId, Stream),
    /// Ask a known source of durable events for a prompt.
    Prompt(BrokerId),
    /// A reader acknowledges its offset in a stream.
    SendAck(BrokerId, Stream),
    /// A fetch of a replay has no response.
    RetryReplay(u64),
    /// Replays that wait for something, or have dropped events, are checked.
    CheckReplays,
    /// The rewinds of slow clients are checked.
    ReviewRewinds,
    /// A source may have been unreachable for long enough to report a gap.
    SourceUnreachable(Origin),
    /// A leaf broker requests a feed for its changed readers.
    RequestFeed(Stream),
    /// The events that were fetched ahead for this leaf's feed are dropped.
    DropReadAhead(BrokerId),
    /// The log records which sources and homes are still in contact.
    RecordContacts,
    /// A neighbour gets the changes of the roster.
    SendRoster(BrokerId),
    /// The roster's quiet links may have changed.
    ReviewForest,
    /// This leaf reports its backlog to its hub.
    ReportBacklog,
    /// This leaf's statement has no answer.
    RepeatStatement,
    /// The statement of this leaf has not arrived.
    AwaitStatement(BrokerId),
    /// This leaf asks again how far its durable events are stored.
    AskStored,
    /// A client has waited long enough for this leaf's durable events to be stored.
    UploadDeadline,
    /// A hub that follows the archive is asked for its position, or gets the positions that were put off.
    PromptFollower(BrokerId),
    /// The archive checks whether it has caught up with the other hubs.
    SettleArchive,
    /// A hub checks the reliable runs that only the feeds of its leaves know.
    ReviewUnheardRuns,
    /// The archive reads more events of absent leaves.
    StandIn,
    /// The archive has had time to bring the last events of this retired leaf.
    ReportRetired(BrokerId),
    /// An input may have ended the delay of a reader.
    CheckDelays,
    /// The delays have not been checked for a long time.
    CheckIdleDelays,
    /// A source has begun an incarnation, and has not stated the scope of the lost events of an earlier one in time.
    EndReliableStream(Restart),
    /// The idle feeds get their positions, and the idle readers of the archive their bookmarks.
    PassSources(Stream),
    /// The offsets in other brokers' durable streams are stored.
    StoreOffsets,
    /// The idempotency keys get back the time of a suspend.
    PostponeKeys,
    /// A nacked event is due for redelivery, or a consumer's ack timeout expires.
    Redelivery,
    /// The first of the timers of stored sessions expires.
    Sessions,
    /// A lookup of a durable subscription times out.
    LookupDeadline,
    /// Events that wait for a group member may have timed out.
    AssignmentDeadline,
    /// Urgent changes of the retained messages are announced to all peers.
    AnnounceRetainedSoon,
    /// Routine changes of the retained messages are announced to the core brokers.
    AnnounceRetainedToCore,
    /// They are announced to the parent and the leaves too.
    AnnounceRetainedToAll,
    /// A leaf announces those that it has held back.
    AnnounceRetainedWithheld,
    /// A leaf checks whether other brokers now want retained messages that it has held back.
    SendWithheld,
    /// The parent has not answered a lookup of retained messages.
    RetainedLookup,
    /// An announcement of the retained messages has no acknowledgement.
    RetryRetainedAnnouncement(BrokerId),
    /// A pull of retained messages has no response.
    RetryRetainedPull(BrokerId),
    /// The parent has not said which of this leaf's retained messages were deleted.
    RetryRetainedCheck,
    /// The parent has not said which of this leaf's retained messages it has stored.
    RetryRetainedConfirmation,
    /// The positions of the intake of retained messages are stored, as they are regularly.
    StoreRetainedSources,
    /// They are stored because it has received an event.
    StoreRetainedSourcesSoon,
    /// The sweep of the retained messages continues with its next page.
    SweepRetained,
    /// This leaf has waited long enough for a path to the core.
    PathDeadline,
}

/// The scheduled timers. Large networks have many at a time, so `T` should be small.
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
    /// The earliest expiry time.
    pub(crate) fn next(&self) -> Option<Time> {
        self.by_time.first().map(|&(at, _)| at)
    }

    /// The latest expiry time.
    pub(crate) fn last(&self) -> Option<Time> {
        self.by_time.last().map(|&(at, _)| at)
    }

    /// Starts or reschedules a timer, or cancels it with `None`.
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

    /// Starts a timer unless it is already running. Returns whether it was started.
    pub(crate) fn start(&mut self, timer: T, at: Time) -> bool {
        let starts = !self.by_timer.contains_key(&timer);
        if starts {
            self.set(timer, Some(at));
        }
        starts
    }

    /// Starts or reschedules a timer, unless it expires earlier already.
    pub(crate) fn hasten(&mut self, timer: T, at: Time) {
        if self.by_timer.get(&timer).is_none_or(|scheduled| at < *scheduled) {
            self.set(timer, Some(at));
        }
    }

    pub(crate) fn is_running(&self, timer: T) -> bool {
        self.by_timer.contains_key(&timer)
    }

    /// Removes and returns the earliest timer that has expired by `now`.
    pub(crate) fn pop(&mut self, now: Time) -> Option<T> {
        let &(at, timer) = self.by_time.first()?;
        if at > now {
            return None;
        }
        self.set(timer, None);
        Some(timer)
    }
}
