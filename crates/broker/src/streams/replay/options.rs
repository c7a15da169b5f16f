//! The request for a replay: its events, and the options in which its callers differ.

use crate::context::Receiver;
use crate::envelope::{Age, is_bookmark};
use crate::{BrokerId, EventId, LinkId, Position};
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

/// The request for a replay whose receiver is at this broker.
#[derive(Debug)]
pub(crate) struct ReplayRequest {
    pub(crate) receiver: Receiver,
    pub(crate) name: Arc<str>,
    pub(crate) selection: Selection,
    pub(crate) options: ReplayOptions,
}

/// The events that a replay asks for.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) filter: Filter,
    /// The length of the time window, for the sources without a position.
    pub(crate) since: Duration,
    pub(crate) after: Vec<(BrokerId, Position)>,
}

impl Selection {
    pub(crate) fn after_events(filter: Filter, since: Duration, after: Vec<EventId>) -> Selection {
        Selection { filter, since, after: after.into_iter().map(|id| (id.origin, id.into())).collect() }
    }
}

/// The period in which a replay waits for the events that leaves have not sent yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AsksLeaves {
    Never,
    UntilCaughtUp,
    /// It also keeps asking the sources that the archive covers, and each of its later relays asks the leaves.
    Always,
}

impl AsksLeaves {
    pub(crate) fn until_caught_up_if(is_needed: bool) -> AsksLeaves {
        if is_needed { AsksLeaves::UntilCaughtUp } else { AsksLeaves::Never }
    }
}

/// The behaviour of a replay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayOptions {
    pub(crate) asks_leaves: AsksLeaves,
    /// Whether its filter becomes part of this broker's interest.
    pub(crate) adds_interest: bool,
    /// Whether it reads the archive, if there is one.
    pub(crate) reads_archive: bool,
    /// Whether its receiver gets the positions in that archive.
    pub(crate) sends_bookmarks: bool,
    /// Whether it gets the events of a leaf's site ahead of their order while its relay is unavailable.
    pub(crate) delivers_early: bool,
    /// Whether it gets the reliable events that were published before it began, but arrive later.
    pub(crate) takes_earlier_reliable: bool,
    /// Whether it reports an unreachable source even if it starts at the present.
    pub(crate) reports_every_absence: bool,
    /// Whether it also reports the absent members of the roster that have never offered a durable stream.
    pub(crate) expects_members: bool,
    /// Whether it gets an event that may follow its request, even if the source's downtime puts it before the window.
    pub(crate) doubts_downtime: bool,
    /// Whether its window includes events by their source's running time alone, which no wall clock affects. An
    /// internal receiver then gets that part of an event's age.
    pub(crate) ignores_downtime: bool,
    /// Whether it omits the events that no log has.
    pub(crate) only_durable: bool,
    /// Whether its events may have to wait for an internal receiver. They then count as a reader's memory, and its window
    /// is small.
    pub(crate) holds_events: bool,
    /// The age of its receiver at the start, if that waits for an absent source rather than skip its events since then.
    pub(crate) subscribed_for: Option<Duration>,
    /// The link to its leaf, if it omits the events that the interest on that link does not match.
    pub(crate) pruned_by: Option<LinkId>,
}

impl ReplayOptions {
    /// The options of a replay that only fetches and delivers. Callers add what they need.
    pub(crate) const MINIMAL: ReplayOptions = ReplayOptions {
        asks_leaves: AsksLeaves::Never,
        adds_interest: false,
        reads_archive: false,
        sends_bookmarks: false,
        delivers_early: false,
        takes_earlier_reliable: false,
        reports_every_absence: false,
        expects_members: false,
        doubts_downtime: false,
        ignores_downtime: false,
        only_durable: false,
        holds_events: false,
        subscribed_for: None,
        pruned_by: None,
    };

    /// The options that the feed and the relays of a leaf share. The leaf applies the window again, with the downtime if
    /// its receiver wants that.
    pub(super) const FOR_LEAF: ReplayOptions =
        ReplayOptions { reads_archive: true, sends_bookmarks: true, ignores_downtime: true, ..ReplayOptions::MINIMAL };

    /// The part of an event's age that is compared with the window.
    pub(super) fn counted(self, age: Age) -> Duration {
        if self.ignores_downtime { age.running } else { age.total() }
    }

    /// The options of a client's replay. It asks the leaves unless it starts at the present, or resumes from a bookmark.
    /// Their unsent events then come through the archive.
    pub(crate) fn for_client(selection: &Selection) -> ReplayOptions {
        let has_past = !selection.since.is_zero() || !selection.after.is_empty();
        let has_bookmark = selection.after.iter().any(|(_, at)| is_bookmark(*at));
        ReplayOptions {
            asks_leaves: AsksLeaves::until_caught_up_if(has_past && !has_bookmark),
            expects_members: has_past,
            adds_interest: true,
            reads_archive: true,
            sends_bookmarks: true,
            delivers_early: true,
            ..ReplayOptions::MINIMAL
        }
    }
}
