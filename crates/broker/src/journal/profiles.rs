//! The stored [profiles](Profile) of leaves, and the bounds that limit the audience of their gaps.

use super::Journal;
use crate::context::{Context, Timer};
use crate::envelope::{PositionKind, Profile, PublishBound};
use crate::journal::{CONTACT_INTERVAL, RETIREMENT_TIME};
use crate::overlay::interest::Network;
use crate::{BrokerId, Gap};
use enroute_covering::{filter_overlaps, overlaps};
use enroute_filter::{Conjunction, Filter};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A filter that all events of a gap match, if one is known.
#[derive(Clone, Debug, Default)]
pub(crate) struct GapFilter(pub(crate) Option<Arc<Filter>>);

impl GapFilter {
    /// Whether a reader with this filter could have received one of the events.
    pub(crate) fn concerns(&self, reader: &Filter) -> bool {
        self.0.as_ref().is_none_or(|filter| filter_overlaps(filter, reader))
    }

    /// The same for a reader with many conjunctions, which are decoded only if that can make a difference.
    pub(crate) fn concerns_any(&self, mut reader: impl Iterator<Item = Conjunction>) -> bool {
        let Some(own) = self.0.as_ref().map(|filter| filter.conjunctions()) else { return true };
        !own.is_empty() && reader.any(|wanted| own.iter().any(|it| overlaps(it, &wanted)))
    }
}

impl Journal {
    pub(crate) fn profile(&self, leaf: BrokerId) -> Option<&Profile> {
        self.ledger.notes.profiles.get(&leaf)
    }

    /// Stores a profile, and returns false if there is no room for it.
    pub(crate) fn put_profile(&mut self, leaf: BrokerId, profile: Profile, cx: &mut Context) -> bool {
        let profiles = &mut self.ledger.notes.profiles;
        if profiles.len() >= cx.config.brokers && !profiles.contains_key(&leaf) {
            return false;
        }
        // The leaf's entry in the roster begins the log, but a refused leaf may have none.
        let begins_log = profile.refusal.is_some();
        profiles.insert(leaf, profile);
        self.unrecorded_profiles.insert(leaf);
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        if begins_log || self.last_appended().is_set() {
            self.record_roster(cx);
        }
        true
    }

    /// Forgets the leaves that have no entry in the roster, unless they are connecting or were refused recently.
    pub(crate) fn forget_unlisted_profiles(&mut self, net: &Network) {
        let (roster, now) = (&self.ledger.roster, net.cx.unix_micros() / 1_000_000);
        let linked: BTreeSet<_> = net.interest.leaves.interests().map(|(_, leaf, _)| leaf).collect();
        self.ledger.notes.profiles.retain(|leaf, profile| {
            let is_recent = |at: u64| now.saturating_sub(at) < RETIREMENT_TIME.as_secs();
            roster.contains_key(leaf)
                || linked.contains(leaf)
                || profile.refusal.as_ref().is_some_and(|it| is_recent(it.value.at))
        });
    }

    /// The bound of a source, unless it is unrestricted or the source has since had a run of which no hub has stated one.
    pub(crate) fn bound_of(&self, source: BrokerId) -> Option<&PublishBound> {
        let is_current = |bound: &&PublishBound| {
            self.roster_record(source).is_none_or(|it| bound.includes_run(it.entry.incarnation))
        };
        let stored = self.profile(source).and_then(|it| it.bound.as_ref()).filter(is_current);
        stored.or(self.bounds_from_parent.get(&source)).filter(|it| !it.is_unrestricted())
    }

    pub(crate) fn gap_filter(&self, gap: Gap) -> GapFilter {
        GapFilter(self.bound_of(gap.until.origin).filter(|it| it.covers(gap)).map(|it| it.filter.clone()))
    }

    /// Replaces or withdraws the bound that this leaf's parent has stated for a source.
    pub(crate) fn set_bound_from_parent(&mut self, source: BrokerId, bound: Option<PublishBound>, cx: &Context) {
        let bounds = &mut self.bounds_from_parent;
        bounds.remove(&source);
        bounds.extend(bound.filter(|_| bounds.len() < cx.config.brokers).map(|bound| (source, bound)));
    }

    /// Forgets those bounds, because the core broker of a new path may not withdraw them.
    pub(crate) fn forget_bounds_from_parent(&mut self) {
        self.bounds_from_parent.clear();
    }
}
