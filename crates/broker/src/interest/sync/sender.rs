//! The telling end of a set of filters that another broker holds a copy of: what it has been told, and what not yet.
//!
//! The set is told whole at first, and afterwards in steps: what is added, what is removed, and the digest of all that
//! results. While [`STEP_WINDOW`] steps are not acknowledged, changes gather and cancel out, and go later. What
//! is pressing goes all the same, up to [`MAX_STEPS_IN_FLIGHT`].

use crate::interest::SnapshotKey;
use crate::{AnnouncedFilter, Digest, InterestPart};
use std::collections::{BTreeSet, VecDeque};

/// Steps under way to one broker before further changes gather.
pub(crate) const STEP_WINDOW: usize = 8;

/// Steps under way to one broker at most.
pub(crate) const MAX_STEPS_IN_FLIGHT: usize = 64;

/// Bytes of filters in one message, where each filter counts as [`FILTER_OVERHEAD`] more; a larger step takes several. Whoever takes one in does
/// nothing else for some milliseconds.
pub(crate) const PART_BYTES: usize = 32 << 10;
/// Bytes of the filters that one step changes, reckoned likewise. A larger change takes several.
const STEP_BYTES: usize = 64 << 10;
/// See [`PART_BYTES`].
pub(crate) const FILTER_OVERHEAD: usize = 64;

/// What one broker has been told. Most are told nothing most of the time: then it takes no more than these numbers.
#[derive(Debug, Default)]
pub(crate) struct InterestSender {
    /// The sequence of its scope that was answered.
    pub(crate) scope_version: u64,
    digest: Digest,
    filters: u64,
    /// Counts the steps.
    steps: u64,
    /// None while there is nothing of it.
    pending: Option<Box<Pending>>,
}

/// What has not been told yet, or not acknowledged.
#[derive(Debug, Default)]
struct Pending {
    /// What is not told yet, as the difference to what was told.
    added: BTreeSet<AnnouncedFilter>,
    /// Likewise. Told when nothing is left to add, so that no event falls between.
    removed: BTreeSet<AnnouncedFilter>,
    /// The version of the oldest gathered change.
    oldest_queued_version: u64,
    /// Steps not acknowledged: the mark of each, and the version of the oldest change in it.
    in_flight: VecDeque<(u64, u64)>,
    /// The whole is wanted, as the answer to this version of the scope; it waits while too much is under way.
    full_sync_due: Option<u64>,
    /// A long whole of which parts are still to be sent, and the number of the next one. Changes that come later gather as ever.
    snapshot: Option<(SnapshotKey, usize)>,
}

impl Pending {
    /// Whether all that is known has been sent.
    fn is_all_sent(&self) -> bool {
        self.full_sync_due.is_none() && self.snapshot.is_none() && self.has_no_changes()
    }

    fn has_no_changes(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// A step to be sent.
#[derive(Debug)]
pub(crate) struct Step {
    /// The version of the oldest change in it; 0 for a whole, which has them all.
    pub(crate) since: u64,
    /// Its parts, in order; at least one.
    pub(crate) parts: Vec<InterestPart>,
}

impl InterestSender {
    /// How many filters it has been told.
    pub(crate) fn filters(&self) -> u64 {
        self.filters
    }

    /// How many filters it will hold at most while it is told what has gathered: what is added comes first.
    pub(crate) fn peak_filters(&self) -> u64 {
        self.filters + self.pending.as_ref().map_or(0, |pending| pending.added.len() as u64)
    }

    /// How many steps are not acknowledged, or not even sent to their end.
    pub(crate) fn in_flight(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.in_flight.len() + usize::from(pending.snapshot.is_some()))
    }

    /// Whether all that is known has been sent.
    pub(crate) fn all_sent(&self) -> bool {
        self.pending.as_ref().is_none_or(|pending| pending.is_all_sent())
    }

    /// Whether it holds the set as it was at a version: it has acknowledged all changes up to that one.
    pub(crate) fn holds(&self, version: u64) -> bool {
        self.pending.as_ref().is_none_or(|pending| {
            pending.full_sync_due.is_none()
                && pending.snapshot.is_none()
                && pending.in_flight.front().is_none_or(|&(_, since)| since > version)
                && (pending.has_no_changes() || pending.oldest_queued_version > version)
        })
    }

    /// Adds a change to those not told yet; a change and its opposite cancel out.
    pub(crate) fn queue_change(&mut self, filter: &AnnouncedFilter, is_added: bool, version: u64) {
        let pending = self.pending.get_or_insert_default();
        if pending.full_sync_due.is_some() {
            return;
        }
        if pending.has_no_changes() {
            pending.oldest_queued_version = version;
        }
        let Pending { added, removed, .. } = &mut **pending;
        let (same, opposite) = if is_added { (added, removed) } else { (removed, added) };
        if !opposite.remove(filter) {
            same.insert(filter.clone());
        }
        self.release_if_idle();
    }

    /// The set is to be told from nothing.
    pub(crate) fn request_full_sync(&mut self, scope_version: u64) {
        let pending = self.pending.get_or_insert_default();
        pending.full_sync_due = Some(scope_version);
        (pending.added, pending.removed) = Default::default();
    }

    /// The number of the next step, counted from 1.
    pub(crate) fn next_number(&self) -> u64 {
        self.steps + 1
    }

    /// What is to be sent next, if anything, and if not too much is under way for one that is `is_urgent` or not: the
    /// whole that `whole` gives, if that is due, else what has gathered. The parts bear `version`; [`InterestSender::sent`] must
    /// follow.
    pub(crate) fn next_step(
        &mut self,
        version: u64,
        is_urgent: bool,
        whole: impl FnOnce() -> Vec<AnnouncedFilter>,
    ) -> Option<Step> {
        let most = if is_urgent { MAX_STEPS_IN_FLIGHT } else { STEP_WINDOW };
        let pending = self.pending.as_mut();
        let pending = pending.filter(|it| it.in_flight.len() < most && it.snapshot.is_none() && !it.is_all_sent())?;
        self.steps += 1;
        let is_whole = pending.full_sync_due.is_some();
        let (since, added, removed) = match pending.full_sync_due.take() {
            Some(scope_version) => {
                (self.scope_version, self.digest, self.filters) = (scope_version, Digest::default(), 0);
                (0, whole(), Vec::new())
            }
            None => {
                let mut budget = if is_urgent { usize::MAX } else { STEP_BYTES };
                let [added, removed] =
                    [&mut pending.added, &mut pending.removed].map(|all| take_within(all, &mut budget));
                (pending.oldest_queued_version, added, removed)
            }
        };
        self.update_digest_and_count(&added, &removed);
        let parts = parts(added, removed);
        let last = parts.len() - 1;
        let part = |(index, (added, removed))| InterestPart {
            version,
            whole: is_whole,
            added,
            removed,
            last: index == last,
            digest: self.digest,
        };
        Some(Step { since, parts: parts.into_iter().enumerate().map(part).collect() })
    }

    /// Whether the next step is a whole, and may begin.
    pub(crate) fn can_start_full_sync(&self) -> bool {
        let may =
            |it: &Pending| it.full_sync_due.is_some() && it.snapshot.is_none() && it.in_flight.len() < STEP_WINDOW;
        self.pending.as_deref().is_some_and(may)
    }

    /// Begins to tell a whole that is too long to be told at once.
    pub(crate) fn begin_snapshot(&mut self, of: SnapshotKey) {
        let Some(pending) = &mut self.pending else { return };
        let Some(scope_version) = pending.full_sync_due.take() else { return };
        pending.snapshot = Some((of, 0));
        self.steps += 1;
        (self.scope_version, self.digest, self.filters) = (scope_version, Digest::default(), 0);
    }

    /// The long whole that is being told, and the number of its next part.
    pub(crate) fn snapshot_in_progress(&self) -> Option<(SnapshotKey, usize)> {
        self.pending.as_ref()?.snapshot
    }

    /// The next part of a long whole has been sent. If it was the last one, [`InterestSender::sent`] must follow.
    pub(crate) fn sent_part(&mut self, part: &InterestPart) {
        self.digest = part.digest;
        self.filters += part.added.len() as u64;
        if let Some(pending) = &mut self.pending {
            pending.snapshot = pending.snapshot.filter(|_| !part.last).map(|(of, number)| (of, number + 1));
        }
    }

    fn update_digest_and_count(&mut self, added: &[AnnouncedFilter], removed: &[AnnouncedFilter]) {
        self.digest = added.iter().fold(self.digest, Digest::with);
        self.digest = removed.iter().fold(self.digest, Digest::without);
        // The scope of a broker's new life may come before its link state; until then a change can take away what was
        // never told. The whole that follows puts it right.
        self.filters = (self.filters + added.len() as u64).saturating_sub(removed.len() as u64);
    }

    /// A step has been sent; the acknowledgement of `mark` will be that of the step.
    pub(crate) fn sent(&mut self, mark: u64, since: u64) {
        self.pending.get_or_insert_default().in_flight.push_back((mark, since));
    }

    /// All steps up to that mark are acknowledged.
    pub(crate) fn acknowledge(&mut self, mark: u64) {
        let Some(pending) = &mut self.pending else { return };
        while pending.in_flight.pop_front_if(|&mut (first, _)| first <= mark).is_some() {}
        self.release_if_idle();
    }

    /// Frees the memory for what is pending when nothing is.
    fn release_if_idle(&mut self) {
        self.pending.take_if(|pending| pending.in_flight.is_empty() && pending.is_all_sent());
    }
}

/// Takes out as many filters as there is room for, or one.
fn take_within(all: &mut BTreeSet<AnnouncedFilter>, budget: &mut usize) -> Vec<AnnouncedFilter> {
    let mut some = Vec::new();
    while *budget > 0
        && let Some(filter) = all.pop_first()
    {
        *budget = budget.saturating_sub(filter.0.len() + FILTER_OVERHEAD);
        some.push(filter);
    }
    some
}

/// Cuts a step into parts, added and removed, of at most [`PART_BYTES`] bytes (or one filter), at least one part.
fn parts(
    added: Vec<AnnouncedFilter>,
    removed: Vec<AnnouncedFilter>,
) -> Vec<(Vec<AnnouncedFilter>, Vec<AnnouncedFilter>)> {
    let mut parts = vec![(Vec::new(), Vec::new())];
    let mut bytes = 0;
    let changes = added.into_iter().map(|filter| (filter, true));
    for (filter, is_added) in changes.chain(removed.into_iter().map(|filter| (filter, false))) {
        let size = filter.0.len() + FILTER_OVERHEAD;
        if bytes > 0 && bytes + size > PART_BYTES {
            parts.push((Vec::new(), Vec::new()));
            bytes = 0;
        }
        bytes += size;
        let (added, removed) = parts.last_mut().expect("there is always one part");
        if is_added { added.push(filter) } else { removed.push(filter) }
    }
    parts
}
