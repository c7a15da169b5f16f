//! The profile of a leaf: the facts that its hubs have learned from admitting or refusing it.
//!
//! Profiles follow the entries of the roster in a message. Each part is merged
//! by itself, so two hubs that know different facts about a leaf keep both. The log stores profiles too, so their
//! encoding never changes.

use super::{PositionKind, content};
use crate::{BrokerId, Gap, Position};
use enroute_covering::filter_covers;
use enroute_filter::{Filter, Limits};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A larger bound counts as unrestricted.
const MAX_BOUND_BYTES: usize = 4 << 10;

/// See the [module documentation](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) credentials: Option<Stamped<Credentials>>,
    pub(crate) refusal: Option<Stamped<LastRefusal>>,
    /// The least number of reliable and durable events that the leaf had yet to send.
    pub(crate) backlog: Option<Stamped<u64>>,
    pub(crate) bound: Option<PublishBound>,
}

/// A fact for the operator, which a later one replaces. No delivery depends on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamped<T> {
    /// The author's wall clock in microseconds, or just above the stamp of the replaced fact if that is higher.
    pub(crate) stamp: u64,
    pub(crate) value: T,
}

/// The key and the invitation that a leaf has last presented.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Credentials {
    pub(crate) peer_id: String,
    pub(crate) invitation: Option<InvitationTerms>,
}

/// An invitation as it is shown. Times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct InvitationTerms {
    pub(crate) issued_at: u64,
    pub(crate) expires_at: u64,
    pub(crate) team: Option<String>,
    pub(crate) publish: Option<String>,
    pub(crate) subscribe: Option<String>,
}

/// The last time that a hub has refused a leaf.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LastRefusal {
    /// In seconds since 1970.
    pub(crate) at: u64,
    pub(crate) hub: BrokerId,
    pub(crate) reason: String,
    /// The name in the handshake. A leaf that has never been admitted has no other.
    pub(crate) name: String,
    /// Whether a hub has admitted the leaf since.
    pub(crate) is_resolved: bool,
}

/// States that no hub accepts an event outside a filter from some runs of a leaf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublishBound {
    /// The union of the invitations that the leaf has presented in those runs.
    pub(crate) filter: Arc<Filter>,
    pub(crate) first_run: u64,
    pub(crate) last_run: u64,
    /// The position up to which a hub has confirmed the bound within the last run, in which it can still grow.
    pub(crate) confirmed: Position,
}

impl<T> Stamped<T> {
    /// A fact that replaces another.
    pub(crate) fn after(replaced: Option<&Stamped<T>>, value: T, unix_micros: u64) -> Option<Stamped<T>> {
        let stamp = replaced.map_or(0, |it| it.stamp.saturating_add(1)).max(unix_micros);
        Some(Stamped { stamp, value })
    }
}

impl Profile {
    /// Combines what two brokers know.
    pub(crate) fn merge(self, other: Profile) -> Profile {
        Profile {
            credentials: self.credentials.max(other.credentials),
            refusal: self.refusal.max(other.refusal),
            backlog: self.backlog.max(other.backlog),
            bound: self.bound.into_iter().chain(other.bound).reduce(PublishBound::merge),
        }
    }
}

impl PublishBound {
    pub(crate) fn is_unrestricted(&self) -> bool {
        *self.filter == Filter::always()
    }

    pub(crate) fn includes_run(&self, incarnation: u64) -> bool {
        (self.first_run..=self.last_run).contains(&incarnation)
    }

    /// Whether the statement holds for all events of a gap. A gap without an end counts as covered, because it is
    /// repeated if the bound grows.
    pub(crate) fn covers(&self, gap: Gap) -> bool {
        let confirmed = Position::start_of(self.first_run)..=self.confirmed.max(Position::start_of(self.last_run));
        self.includes_run(gap.after.incarnation)
            && (gap.is_unreachable() || gap.is_dismissed() || confirmed.contains(&gap.until.into()))
    }

    /// The same statement for a leaf that may also publish the events of a filter.
    pub(crate) fn widened(self, filter: &Filter) -> PublishBound {
        if *self.filter == *filter || filter_covers(&self.filter, filter) {
            return self;
        }
        let union = self.filter.or(filter, &Limits::default()).ok();
        let union = union.filter(|it| content::encode(it).len() <= MAX_BOUND_BYTES);
        PublishBound { filter: Arc::new(union.unwrap_or_else(Filter::always)), ..self }
    }

    /// A statement that is true if both are. It leaves out the earlier runs if those were unrestricted, so that a leaf
    /// can be confined later.
    pub(crate) fn merge(self, other: PublishBound) -> PublishBound {
        let first_run = self.first_run.max(other.first_run);
        let confirmed = self.confirmed.max(other.confirmed);
        let (later, earlier) = if other.last_run > self.last_run { (other, self) } else { (self, other) };
        if earlier.is_unrestricted() && earlier.last_run < later.last_run {
            return PublishBound { first_run: first_run.max(earlier.last_run + 1), confirmed, ..later };
        }
        PublishBound { first_run, confirmed, ..later.widened(&earlier.filter) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EventId;

    fn bound(filter: &str, last_run: u64) -> PublishBound {
        let filter = Arc::new(Filter::parse(filter).unwrap());
        PublishBound { filter, first_run: 0, last_run, confirmed: Position::default() }
    }

    fn id(incarnation: u64, sequence: u64) -> EventId {
        EventId { origin: BrokerId(1), incarnation, sequence }
    }

    #[test]
    fn a_merged_bound_keeps_the_rights_of_all_runs_that_it_includes() {
        for (earlier, later, filter, first_run) in [
            (bound("a = 1", 1), bound("a = 2", 2), "a IN (1, 2)", 0),
            (bound("a = 1", 1), bound("TRUE", 2), "TRUE", 0),
            (bound("TRUE", 1), bound("a = 1", 2), "a = 1", 2),
            (bound("TRUE", 2), bound("a = 1", 2), "TRUE", 0),
        ] {
            let expected = PublishBound { first_run, ..bound(filter, 2) };
            assert_eq!(earlier.clone().merge(later.clone()), expected);
            assert_eq!(later.merge(earlier.clone()), expected);
            assert_eq!(expected.clone().merge(earlier), expected);
        }
    }

    #[test]
    fn a_bound_covers_only_its_runs_and_only_the_confirmed_part_of_the_last() {
        let bound = PublishBound { first_run: 2, confirmed: id(3, 5).into(), ..bound("a = 1", 3) };
        let covers = |after, until| bound.covers(Gap { after, until });
        assert!(covers(id(2, 1), id(3, 0)) && covers(id(3, 1), id(3, 5)));
        assert!(!covers(id(1, 9), id(2, 4)) && !covers(id(3, 1), id(3, 6)) && !covers(id(3, 1), id(1, 0)));
        assert_eq!([1, 2, 4].map(|run| bound.covers(Gap::unreachable(id(run, 1)))), [false, true, false]);
    }
}
