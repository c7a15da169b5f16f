//! The sending side of a synchronised filter set.
//!
//! The receiver first gets a full sync and then steps. A step has additions, removals and the digest of the resulting
//! set. While [`STEP_WINDOW`] steps are unacknowledged, changes are queued and opposite ones cancel out. Urgent steps
//! ignore that window, up to [`MAX_STEPS_IN_FLIGHT`]. All queued changes belong to the answer to a new scope. If that
//! takes several steps, the receiver sees them as parts of one, because it relies on the set after a complete step.

use crate::overlay::interest::SnapshotKey;
use crate::{AnnouncedFilter, Digest, InterestPart};
use std::collections::{BTreeSet, VecDeque};

/// The number of unacknowledged steps at which further changes are queued.
pub(crate) const STEP_WINDOW: usize = 8;

/// The limit for unacknowledged steps, including urgent ones.
pub(crate) const MAX_STEPS_IN_FLIGHT: usize = 64;

/// The maximum bytes of filters in one message. A larger step is split, because applying a message blocks its receiver
/// for some milliseconds.
pub(crate) const PART_BYTES: usize = 32 << 10;
/// The maximum bytes of filters that one step changes. A larger change takes several steps.
const STEP_BYTES: usize = 64 << 10;
/// The bytes that each filter counts in addition to its size.
pub(crate) const FILTER_OVERHEAD: usize = 64;

/// The sync state for one receiver. Most senders are idle most of the time, and then hold only a few numbers.
#[derive(Debug, Default)]
pub(crate) struct InterestSender {
    /// The version of the receiver's scope that the set refers to.
    pub(crate) scope_version: u64,
    digest: Digest,
    filters: u64,
    /// The number of steps so far.
    steps: u64,
    /// `None` while the sender is idle.
    pending: Option<Box<Pending>>,
}

/// The queued changes and the unacknowledged steps.
#[derive(Debug, Default)]
struct Pending {
    /// The queued additions.
    added: BTreeSet<AnnouncedFilter>,
    /// The queued removals. They are sent after all additions, so that no event is missed in between.
    removed: BTreeSet<AnnouncedFilter>,
    /// The version of the oldest queued change.
    oldest_queued_version: u64,
    /// The unacknowledged steps, oldest first.
    in_flight: VecDeque<SentStep>,
    /// The scope version for which a full sync is due. The sync waits while the window is full.
    full_sync_due: Option<u64>,
    /// The scope version that the queued changes lead to, if it is a new one.
    next_scope: Option<u64>,
    /// The snapshot that is being sent, and the number of its next part. Later changes are queued as usual.
    snapshot: Option<(SnapshotKey, usize)>,
}

/// A step that awaits its acknowledgement.
#[derive(Debug)]
struct SentStep {
    /// The mark that acknowledges it.
    mark: u64,
    /// The version of its oldest change.
    since: u64,
}

impl Pending {
    fn is_all_sent(&self) -> bool {
        !self.is_syncing() && self.has_no_changes()
    }

    /// Whether the answer to a scope has yet to be sent completely.
    fn is_syncing(&self) -> bool {
        self.full_sync_due.is_some() || self.snapshot.is_some() || self.next_scope.is_some()
    }

    fn has_no_changes(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// A step to be sent.
#[derive(Debug)]
pub(crate) struct Step {
    /// The version of its oldest change, or 0 for a full sync or the answer to a new scope.
    pub(crate) since: u64,
    /// Its parts in order. There is at least one.
    pub(crate) parts: Vec<InterestPart>,
}

impl InterestSender {
    /// The number of filters that have been sent.
    pub(crate) fn filters(&self) -> u64 {
        self.filters
    }

    /// The most filters that the receiver will have while the queued changes are sent. Additions come first.
    pub(crate) fn peak_filters(&self) -> u64 {
        self.filters + self.pending.as_ref().map_or(0, |pending| pending.added.len() as u64)
    }

    /// The queued additions and removals, if there are any and the next step to a leaf would have them.
    pub(crate) fn ready_changes(&self) -> Option<impl Iterator<Item = &AnnouncedFilter>> {
        let has_room = |it: &Pending| it.in_flight.len() < STEP_WINDOW || it.next_scope.is_some();
        let pending = self.pending.as_ref().filter(|it| has_room(it) && !it.has_no_changes())?;
        Some(pending.added.iter().chain(&pending.removed))
    }

    /// Requests a full sync for the latest scope.
    pub(crate) fn resync(&mut self) {
        self.request_full_sync(self.latest_scope());
    }

    /// The scope version that the set refers to once everything is sent.
    fn latest_scope(&self) -> u64 {
        self.pending.as_ref().and_then(|it| it.full_sync_due.or(it.next_scope)).unwrap_or(self.scope_version)
    }

    /// Whether a scope version has been answered, or the answer is queued.
    pub(crate) fn answers(&self, scope_version: u64) -> bool {
        self.latest_scope() == scope_version
    }

    /// Whether the sent and queued filters are those of a scope version, so that further changes can follow them.
    pub(crate) fn follows(&self, scope_version: u64) -> bool {
        self.answers(scope_version) && self.pending.as_ref().is_none_or(|pending| pending.full_sync_due.is_none())
    }

    /// Makes the queued changes the answer to a new scope, even if there are none.
    pub(crate) fn change_scope(&mut self, scope_version: u64) {
        self.pending.get_or_insert_default().next_scope = Some(scope_version);
    }

    pub(crate) fn is_changing_scope(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.next_scope.is_some())
    }

    pub(crate) fn queued_removals(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.removed.len())
    }

    /// The number of steps that are unacknowledged or only partly sent.
    pub(crate) fn in_flight(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.in_flight.len() + usize::from(pending.snapshot.is_some()))
    }

    /// Whether nothing is queued.
    pub(crate) fn all_sent(&self) -> bool {
        self.pending.as_ref().is_none_or(|pending| pending.is_all_sent())
    }

    /// Whether the receiver has acknowledged all changes up to a version.
    pub(crate) fn has_acked(&self, version: u64) -> bool {
        self.pending.as_ref().is_none_or(|pending| {
            !pending.is_syncing()
                && pending.in_flight.front().is_none_or(|step| step.since > version)
                && (pending.has_no_changes() || pending.oldest_queued_version > version)
        })
    }

    /// Queues a change. Opposite changes cancel out.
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

    /// Replaces the queued changes with a full sync.
    pub(crate) fn request_full_sync(&mut self, scope_version: u64) {
        let pending = self.pending.get_or_insert_default();
        pending.full_sync_due = Some(scope_version);
        pending.added.clear();
        pending.removed.clear();
        pending.next_scope = None;
    }

    /// The number of the next step, counted from 1.
    pub(crate) fn next_number(&self) -> u64 {
        self.steps + 1
    }

    /// Returns the next step, unless nothing is queued or the window is full. If a full sync is due, `whole` provides
    /// its filters. The parts carry `version`. The caller must then call [`InterestSender::sent`].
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
                self.scope_version = scope_version;
                self.digest = Digest::default();
                self.filters = 0;
                (0, whole(), Vec::new())
            }
            None => {
                let mut budget = if is_urgent { usize::MAX } else { STEP_BYTES };
                let [added, removed] =
                    [&mut pending.added, &mut pending.removed].map(|all| take_within(all, &mut budget));
                let since = pending.next_scope.map_or(pending.oldest_queued_version, |_| 0);
                self.scope_version = pending.next_scope.unwrap_or(self.scope_version);
                pending.next_scope = pending.next_scope.filter(|_| !pending.has_no_changes());
                (since, added, removed)
            }
        };
        let is_complete = pending.next_scope.is_none();
        self.update_digest_and_count(&added, &removed);
        let parts = parts(added, removed);
        let last = parts.len() - 1;
        let part = |(index, (added, removed))| InterestPart {
            version,
            whole: is_whole,
            added,
            removed,
            last: index == last && is_complete,
            digest: self.digest,
        };
        Some(Step { since, parts: parts.into_iter().enumerate().map(part).collect() })
    }

    /// Whether a full sync is due and the window has room for it.
    pub(crate) fn can_start_full_sync(&self) -> bool {
        let may =
            |it: &Pending| it.full_sync_due.is_some() && it.snapshot.is_none() && it.in_flight.len() < STEP_WINDOW;
        self.pending.as_deref().is_some_and(may)
    }

    /// Starts a full sync from a chunked snapshot.
    pub(crate) fn begin_snapshot(&mut self, of: SnapshotKey) {
        let Some(pending) = &mut self.pending else { return };
        let Some(scope_version) = pending.full_sync_due.take() else { return };
        pending.snapshot = Some((of, 0));
        self.steps += 1;
        self.scope_version = scope_version;
        self.digest = Digest::default();
        self.filters = 0;
    }

    /// The snapshot that is being sent, and the number of its next part.
    pub(crate) fn snapshot_in_progress(&self) -> Option<(SnapshotKey, usize)> {
        self.pending.as_ref()?.snapshot
    }

    /// Records that the next part of the snapshot was sent. After the last one, the caller must call
    /// [`InterestSender::sent`].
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
        // The scope of a restarted broker can arrive before its link state. Until then, a change can remove a filter
        // that was never sent. The following full sync corrects the count.
        self.filters = (self.filters + added.len() as u64).saturating_sub(removed.len() as u64);
    }

    /// Records a sent step. Acknowledging `mark` acknowledges the step.
    pub(crate) fn sent(&mut self, mark: u64, since: u64) {
        self.pending.get_or_insert_default().in_flight.push_back(SentStep { mark, since });
    }

    /// Acknowledges all steps up to a mark.
    pub(crate) fn acknowledge(&mut self, mark: u64) {
        let Some(pending) = &mut self.pending else { return };
        while pending.in_flight.pop_front_if(|step| step.mark <= mark).is_some() {}
        self.release_if_idle();
    }

    fn release_if_idle(&mut self) {
        self.pending.take_if(|pending| pending.in_flight.is_empty() && pending.is_all_sent());
    }
}

/// Removes filters until the budget is spent. The last one may exceed it.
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

/// Splits a step into one or more parts, each with at most [`PART_BYTES`] or a single filter.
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
