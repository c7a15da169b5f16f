//! Keeps the filters of other brokers within their share of the memory.
//!
//! 1. Beyond the share, the origin with the most filter bytes is **summarised**: a small cover replaces its filters, at
//!    worst one that matches everything. That costs traffic, and loses no event.
//! 2. The filters of its queue groups stay exact, because they decide which single broker gets an event.
//! 3. The origin does not know of this. Its further steps widen the cover and update the size of the exact set.
//! 4. A full sync is requested only when that size fits with room to spare. Every full sync starts as an exact set.

use super::Interests;
use super::sync::receiver::{Changes, Progress};
use crate::common::cover;
use crate::context::{Context, Timer};
use crate::envelope::{has_group_marker, is_core_owner, plain_part};
use crate::output::Output;
use crate::overlay::routing::Router;
use crate::{AnnouncedFilter, BrokerId, Digest, InterestPart};
use enroute_covering::covers;
use enroute_filter::{Conjunction, Filter};
use std::time::Duration;

/// The estimated memory of a stored filter, and the factor for each byte of its encoding.
const FILTER_BYTES: usize = 320;
const BYTES_PER_ENCODED_BYTE: usize = 16;
/// The encoded size of a cover. Among many origins, it is this fraction of each one's part of the share.
const MAX_COVER_BYTES: usize = 2 << 10;
const SHARE_PER_COVER_BYTE: usize = 128;
/// The number of filters that widen a cover together.
const BATCH_FILTERS: usize = 64;
/// Reading more stored filters than this would stall the broker, so their cover matches everything.
pub(super) const MAX_READ_FILTERS: usize = 100_000;
/// The time for which there must be room before a summarised origin is fetched again.
const REFETCH_DELAY: Duration = Duration::from_secs(5);

/// The estimated memory of some filters in the matcher.
pub(super) fn memory_of<'a>(filters: impl IntoIterator<Item = &'a AnnouncedFilter>) -> usize {
    filters.into_iter().map(|filter| FILTER_BYTES + BYTES_PER_ENCODED_BYTE * filter.0.len()).sum()
}

/// A few filters that cover all those that do not belong to a group.
pub(super) fn cover_of(filters: &[AnnouncedFilter]) -> Vec<AnnouncedFilter> {
    let mut summary = Summary { max_cover_bytes: MAX_COVER_BYTES, ..Summary::default() };
    summary.widen(filters);
    summary.cover()
}

/// The state that replaces the exact set of one origin.
#[derive(Debug, Default)]
pub(super) struct Summary {
    cover: Vec<Conjunction>,
    max_cover_bytes: usize,
    /// The digest and the memory of the exact set, as far as it has arrived.
    digest: Digest,
    exact_bytes: usize,
    /// The filters of groups that an incomplete full sync has listed so far.
    listed_groups: Option<Vec<AnnouncedFilter>>,
}

impl Summary {
    /// Whether a part continues the set that this stands for. Otherwise it begins a full sync.
    pub(super) fn continues_with(&self, part: &InterestPart) -> bool {
        !part.whole || self.listed_groups.is_some()
    }

    pub(super) fn discard_partial_step(&mut self) {
        self.listed_groups = None;
    }

    fn count(&mut self, added: &[AnnouncedFilter], removed: &[AnnouncedFilter]) {
        self.digest = removed.iter().fold(added.iter().fold(self.digest, Digest::with), Digest::without);
        self.exact_bytes = (self.exact_bytes + memory_of(added)).saturating_sub(memory_of(removed));
    }

    /// Widens the cover, so that it includes the filters that do not belong to a group.
    fn widen(&mut self, filters: &[AnnouncedFilter]) {
        for batch in filters.chunks(BATCH_FILTERS) {
            if self.cover == [Conjunction::always()] {
                return;
            }
            let plain = batch.iter().filter(|it| !has_group_marker(it)).map(|it| plain_part(&it.or_always()));
            let new: Vec<_> = plain.filter(|it| !self.cover.iter().any(|known| covers(known, it))).collect();
            if !new.is_empty() {
                let wider: Filter = cover(self.cover.iter().chain(&new), self.max_cover_bytes);
                self.cover = wider.conjunctions().to_vec();
            }
        }
    }

    fn cover(&self) -> Vec<AnnouncedFilter> {
        self.cover.iter().map(AnnouncedFilter::of).collect()
    }
}

fn groups_in(filters: &[AnnouncedFilter]) -> impl Iterator<Item = AnnouncedFilter> {
    filters.iter().filter(|filter| has_group_marker(filter)).cloned()
}

impl Interests {
    /// Applies a part of a summarised origin's step.
    pub(super) fn apply_summarised(
        &mut self,
        from: BrokerId,
        scope_version: u64,
        part: &InterestPart,
        limit: usize,
    ) -> (Progress, Changes) {
        let Some(peer) = self.remote.peers.get_mut(&from) else { return (Progress::Incomplete, Changes::default()) };
        let summary = peer.summary.get_or_insert_default();
        let before = summary.cover();
        let removed = if part.whole { &[][..] } else { &part.removed };
        summary.count(&part.added, removed);
        summary.widen(&part.added);
        if part.last && summary.digest == Digest::default() {
            summary.cover.clear();
        }
        if let Some(listed) = &mut summary.listed_groups {
            listed.extend(groups_in(&part.added));
        }
        let listed_count = summary.listed_groups.as_ref().map_or(0, Vec::len);
        let after = summary.cover();
        let listed = summary.listed_groups.take_if(|_| part.last);
        let removed = groups_in(removed).chain(before.into_iter().filter(|it| !after.contains(it))).collect();
        let is_whole = listed.is_some();
        let added = listed.unwrap_or_else(|| groups_in(&part.added).collect()).into_iter().chain(after).collect();
        if part.last {
            peer.interest.scope_version = scope_version;
            peer.interest.is_verified = summary.digest == part.digest;
        }
        let changes = self.remote.filters.change(from, is_whole, added, removed);
        match part.last {
            _ if listed_count.max(self.remote.filters.count(from)) > limit => (Progress::TooMany, changes),
            true => (Progress::Complete, changes),
            false => (Progress::Incomplete, changes),
        }
    }

    /// Summarises the largest origins while the filters exceed their share, or schedules a return to an exact set.
    pub(super) fn review_filter_memory(&mut self, router: &mut Router, cx: &mut Context) {
        let Some(share) = cx.config.remote_filter_bytes else { return };
        while self.remote.bytes > share
            && let exact = self.remote.peers.iter().filter(|(_, peer)| peer.summary.is_none() && peer.bytes > 0)
            && let Some((&largest, _)) = exact.max_by_key(|(_, peer)| peer.bytes)
        {
            self.summarise(largest, share / self.remote.peers.len(), router, cx);
        }
        // The room is for one at a time. The arrival of its filters causes the next review.
        let is_reachable = |origin| !is_core_owner(origin) || router.topology().route(origin).is_some();
        let is_due = |origin: &&BrokerId| self.has_room_for(**origin, cx) && is_reachable(**origin);
        if let Some(&origin) = self.remote.summarised.iter().find(is_due) {
            cx.timers.start(Timer::Resync(origin), cx.now + REFETCH_DELAY);
        }
    }

    /// Whether the exact set of a summarised origin would leave a quarter of the share free.
    pub(super) fn has_room_for(&self, origin: BrokerId, cx: &Context) -> bool {
        let summary = self.remote.peers.get(&origin).and_then(|peer| peer.summary.as_ref());
        let most = cx.config.remote_filter_bytes.map_or(usize::MAX, |share| share / 4 * 3);
        let fits = |it: &Summary| it.listed_groups.is_none() && self.remote.bytes + it.exact_bytes <= most;
        summary.is_some_and(|it| fits(it))
    }

    fn summarise(&mut self, origin: BrokerId, part_of_share: usize, router: &mut Router, cx: &mut Context) {
        let stored: Vec<AnnouncedFilter> = self.remote.filters.of(origin).collect();
        let Some(peer) = self.remote.peers.get_mut(&origin) else { return };
        let listed = peer.interest.take_partial_sync();
        let max_cover_bytes = MAX_COVER_BYTES.min(part_of_share / SHARE_PER_COVER_BYTE);
        let mut summary = Summary { max_cover_bytes, ..Summary::default() };
        summary.count(listed.as_ref().unwrap_or(&stored), &[]);
        summary.listed_groups = listed.map(|listed| groups_in(&listed).collect());
        match stored.len() {
            ..=MAX_READ_FILTERS => summary.widen(&stored),
            _ => summary.cover = vec![Conjunction::always()],
        }
        let kept = groups_in(&stored).chain(summary.cover()).collect();
        peer.summary = Some(Box::new(summary));
        self.remote.summarised.insert(origin);
        self.remote.forget_filters_of(origin);
        cx.schedule_cleanup();
        let changes = self.remote.filters.change(origin, false, kept, Vec::new());
        self.remote.count_memory(origin, &changes);
        self.remote_interest_changed(changes, router, cx);
        let whose = if is_core_owner(origin) { format!("broker {origin}") } else { "the other brokers".to_owned() };
        cx.out.push(Output::Warning(format!(
            "the filters of {whose} do not fit into memory_limit, so this broker also sends events that they do not \
             match; to avoid that, raise the limit, or let the publishers advertise their events"
        )));
    }

    /// Ends the summary of an origin at the start of its full sync, which removes the cover at its end.
    pub(super) fn end_summary(&mut self, origin: BrokerId) {
        if let Some(peer) = self.remote.peers.get_mut(&origin).filter(|peer| peer.summary.is_some()) {
            peer.summary = None;
            peer.interest.resume_with(self.remote.filters.of(origin));
            self.remote.summarised.remove(&origin);
        }
    }
}
