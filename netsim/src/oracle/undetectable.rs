//! The oracle's only excuses for an acknowledged event that a subscriber lacks without a gap.
//!
//! Each names its entry in `docs/design/losses.md`. A durable event of a durable subscription has only those that
//! [need a restore](Undetectable::needs_restore), so no stop, crash or cut excuses its loss.

use std::collections::BTreeMap;

/// A loss of which no surviving process can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Undetectable {
    /// A run with reliable events has ended, and has left [no evidence](super::markers) of them.
    MissingMarker,
    /// A plain copy of a data directory looks exactly like the directory of a broker that crashed when the copy was made.
    /// The only evidence of the later events is a **witness**: a core broker or a leaf of the source that has read one
    /// of them, still has that in its memory or its log, and can reach the source. A subscriber that has received one is its own witness.
    PlainCopy,
    /// A clock can be behind and still ahead of the restored log. The broker then starts below lost incarnations that
    /// it cannot know. The subscriber must get the gap of that restore, but without a witness of those incarnations the
    /// range of the gap does not include their events.
    RunsAboveGap,
    /// A restore or a lost tail took the creation, the last filter change or the last seek of a durable subscription. Its
    /// guarantee starts again when a client attaches.
    UndoneSubscription,
    /// A broker cannot tell a long downtime from a clock that was set forward, so an event can leave the window of a
    /// replay by time.
    ClockSetForward,
    /// A broker that has met no peer since its start has only its own clock to compare theirs with. If that is unset or
    /// fast, or theirs is slow, a pause looks like a start that was later by as much.
    PauseBeforeFirstPeer,
}

/// The number of missing deliveries with each excuse.
pub(crate) type Excused = BTreeMap<Undetectable, u64>;

impl Undetectable {
    /// The words with which its entry in the list of losses begins.
    pub(crate) fn entry(self) -> &'static str {
        match self {
            Undetectable::MissingMarker => "A source without a marker stops with reliable events",
            Undetectable::PlainCopy => "A data directory is replaced by an older plain copy",
            Undetectable::RunsAboveGap => "A restored broker's clock is slow",
            Undetectable::UndoneSubscription => "A restore undoes the creation, a filter change or a seek",
            Undetectable::ClockSetForward => "A source's clock is set forward while it is down",
            Undetectable::PauseBeforeFirstPeer => "A wrong clock hides a pause",
        }
    }

    /// Whether a log must have gone back, which no ordinary fault causes.
    pub(crate) fn needs_restore(self) -> bool {
        match self {
            Undetectable::PlainCopy | Undetectable::RunsAboveGap | Undetectable::UndoneSubscription => true,
            Undetectable::MissingMarker | Undetectable::ClockSetForward | Undetectable::PauseBeforeFirstPeer => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Undetectable::*;

    #[test]
    fn each_excuse_has_its_entry_in_the_list_of_losses() {
        let page =
            include_str!("../../../docs/design/losses.md").replace("](../reference/failures.md#reliable-events)", "");
        let page = page.replace(['*', '['], "");
        for excuse in
            [MissingMarker, PlainCopy, RunsAboveGap, UndoneSubscription, ClockSetForward, PauseBeforeFirstPeer]
        {
            let entry = format!("\n- {}", excuse.entry());
            let section = page.split("\n### ").find(|section| section.contains(&entry)).expect(&entry);
            assert_eq!(section.starts_with("Restores"), excuse.needs_restore(), "{excuse:?}");
        }
    }
}
