//! The last known filters of unreachable core brokers, by which a hub decides which events of its leaves they may want.
//!
//! 1. Those filters hold only within the scope that the broker has answered. It may want any other event.
//! 2. They are among the remote filters until the broker is purged or the scope becomes empty. Then they are copied to a
//!    store from which nothing is routed.
//! 3. The copies have a limited size. Beyond it, a cover replaces a broker's filters, or it may want every event.

use super::Interests;
use super::filters::{PrivateFilters, RemoteFilters};
use super::summary::{MAX_READ_FILTERS, cover_of, memory_of};
use crate::context::Context;
use crate::envelope::has_group_marker;
use crate::overlay::routing::{Router, ScopeView};
use crate::{AnnouncedFilter, BrokerId};
use enroute_filter::Event;
use enroute_matcher::Owner;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most memory of all copies. Under a memory limit, they get at most this fraction of the remote filters' share.
const MAX_COPIED_BYTES: usize = 8 << 20;
const SHARE_DIVISOR: usize = 4;

/// The knowledge about one unreachable broker.
#[derive(Debug)]
struct Absence {
    /// The events for which its filters are known. Equal scopes are shared.
    scope: Arc<ScopeView>,
    /// The estimated memory of the copy of its filters, if they have been copied.
    copied_bytes: Option<usize>,
}

/// See the [module documentation](self).
#[derive(Default)]
pub(super) struct AbsentBrokers {
    brokers: BTreeMap<BrokerId, Absence>,
    /// Most brokers never have a copy, and need no matcher for them.
    copies: Option<Box<PrivateFilters>>,
    /// The estimated memory of all copies.
    pub(super) bytes: usize,
}

impl AbsentBrokers {
    /// The brokers whose filters for an event are unknown. Each shared scope is tested once.
    fn with_unknown_filters(&self, event: &Event) -> impl Iterator<Item = BrokerId> {
        let mut results = BTreeMap::new();
        let mut is_known =
            move |scope: &Arc<ScopeView>| *results.entry(Arc::as_ptr(scope)).or_insert_with(|| scope.contains(event));
        self.brokers.iter().filter(move |(_, it)| !is_known(&it.scope)).map(|(broker, _)| *broker)
    }

    /// Notes that the remote filters of a broker no longer answer the scope from before its absence.
    pub(super) fn invalidate(&mut self, broker: BrokerId) {
        if let Some(absence) = self.brokers.get_mut(&broker).filter(|it| it.copied_bytes.is_none()) {
            absence.scope = Arc::new(ScopeView::Nobody);
        }
    }
}

impl Interests {
    /// Starts to remember the filters of a broker that has just become unreachable.
    pub(crate) fn remember_absent(&mut self, broker: BrokerId, router: &Router, cx: &Context) {
        let scope = if self.has_answered(broker, router) {
            router.topology().scope(cx.identity.id).clone()
        } else if self.has_answered_stable_part(broker, router) {
            self.scope.stable.part.clone()
        } else {
            ScopeView::Nobody
        };
        let equal = self.absent.brokers.values().map(|it| &it.scope).find(|it| ***it == scope);
        let scope = equal.map_or_else(|| Arc::new(scope), Arc::clone);
        self.absent.brokers.insert(broker, Absence { scope, copied_bytes: None });
    }

    /// The unreachable brokers that are remembered.
    pub(crate) fn remembered_absent(&self) -> impl Iterator<Item = BrokerId> {
        self.absent.brokers.keys().copied()
    }

    /// Copies the filters of a remembered broker, because its remote filters are about to be dropped.
    pub(crate) fn copy_absent_filters(&mut self, broker: BrokerId, cx: &Context) {
        if self.absent.brokers.get(&broker).is_none_or(|it| it.copied_bytes.is_some()) {
            return;
        }
        let Some(filters) = self.filters_to_copy(broker, cx) else { return self.absent.invalidate(broker) };
        let bytes = memory_of(&filters);
        self.absent.brokers.entry(broker).and_modify(|it| it.copied_bytes = Some(bytes));
        self.absent.copies.get_or_insert_default().change(broker, true, filters, Vec::new());
        self.absent.bytes += bytes;
        self.remote.bytes += bytes;
    }

    /// Applies rule 3. Returns `None` if not even a cover can be kept.
    fn filters_to_copy(&self, broker: BrokerId, cx: &Context) -> Option<Vec<AnnouncedFilter>> {
        let count = self.remote.filters.count(broker);
        if count > MAX_READ_FILTERS {
            return None;
        }
        let mut filters: Vec<AnnouncedFilter> = self.remote.filters.of(broker).collect();
        // A store need not be able to list its filters.
        if filters.len() != count {
            return None;
        }
        // A queue group stores nothing.
        filters.retain(|filter| !has_group_marker(filter));
        let share = cx.config.remote_filter_bytes.map_or(usize::MAX, |share| share / SHARE_DIVISOR);
        let room = share.min(MAX_COPIED_BYTES).saturating_sub(self.absent.bytes);
        // Half of the room remains for the brokers that leave later.
        if memory_of(&filters) > room / 2 {
            filters = cover_of(&filters);
        }
        (memory_of(&filters) <= room).then_some(filters)
    }

    /// Forgets a broker that has returned, or is no longer awaited.
    pub(crate) fn forget_absent(&mut self, broker: BrokerId) {
        let AbsentBrokers { brokers, copies, bytes } = &mut self.absent;
        let Some(copied_bytes) = brokers.remove(&broker).and_then(|it| it.copied_bytes) else { return };
        *bytes -= copied_bytes;
        self.remote.bytes -= copied_bytes;
        if brokers.is_empty() {
            *copies = None;
        } else if let Some(copies) = copies {
            copies.change(broker, true, Vec::new(), Vec::new());
        }
    }

    /// The core brokers that match an event of the announced scope, or whose filters for it are unknown. They may
    /// repeat, and an unreachable one is included only if it is remembered.
    pub(crate) fn possibly_interested(&mut self, event: &Event) -> Vec<BrokerId> {
        let mut owners = Vec::new();
        if let Some(copies) = &mut self.absent.copies {
            copies.interested(event, &mut owners);
        }
        owners.extend_from_slice(self.interested(event));
        let unknown = self.absent.with_unknown_filters(event);
        let all = owners.into_iter().map(|Owner(id)| BrokerId(id)).chain(unknown).chain(self.silent_for(event));
        all.filter(|broker| self.bounds.may_get(*broker, event)).collect()
    }
}
