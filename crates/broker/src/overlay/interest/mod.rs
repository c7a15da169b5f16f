//! The interest subsystem: local and remote subscriptions, scopes, and their exchange with core brokers, leaves and the
//! parent. The [crate documentation](crate) describes the protocol.

mod absent;
mod announce;
mod bounds;
mod confirmations;
mod deadlines;
mod filters;
mod leaves;
mod local;
mod marking;
mod members;
mod network;
mod remote;
mod scope;
mod summary;
mod sync;
mod uplink;
mod view;
mod watch;

use super::routing::Router;
use crate::context::Context;
use crate::{BrokerId, Config};
use absent::AbsentBrokers;
use announce::Announcements;
use bounds::Bounds;
use confirmations::Waits;
use enroute_covering::RootChange;
use enroute_filter::{Conjunction, Event, Filter};
use enroute_matcher::{Owner, SubscriptionId};
use local::LocalInterest;
use marking::MarkedMembers;
use members::MemberCounts;
use remote::RemoteInterest;
use scope::OwnScope;
use std::sync::Arc;
use view::View;
use watch::Watches;

pub use filters::RemoteFilters;
pub(crate) use leaves::{DeferredAck, LeafUpdate, Leaves};
pub(crate) use members::MemberFilter;
pub(crate) use network::Network;
pub use sync::receiver::Changes;
pub(crate) use sync::receiver::FilterSet;
pub(crate) use uplink::Uplink;
pub(crate) use view::answer_deadline;
pub use watch::WatchId;

pub(crate) use filters::PrivateFilters;
pub(crate) use local::Source;

pub(crate) use confirmations::Requester;
pub(crate) use sync::snapshot::SnapshotKey;

/// The state of the interest subsystem.
pub(crate) struct Interests {
    /// The leaf brokers below this one.
    pub(crate) leaves: Leaves,
    /// `None` at a core broker.
    pub(crate) uplink: Option<Uplink>,
    local: LocalInterest,
    announcements: Announcements,
    pub(crate) remote: RemoteInterest,
    absent: AbsentBrokers,
    bounds: Bounds,
    scope: OwnScope,
    view: View,
    waits: Waits,
    watches: Watches,
    members: MemberCounts,
    marked_members: MarkedMembers,
    unsettled: Unsettled,
    changes: InterestChanges,
}

/// The results of the last calls that concern higher layers. The dispatcher [takes](Interests::take_changes) them.
#[derive(Debug, Default)]
pub(crate) struct InterestChanges {
    /// Whether the filters of all other brokers were dropped, before the changes in `remote`.
    pub(crate) is_remote_cleared: bool,
    /// Changes of the filters of other brokers, in order. They include those of group members.
    pub(crate) remote: Vec<Changes>,
    /// Brokers without whose acknowledgement a subscription was confirmed. Their streams may have skipped events.
    pub(crate) unconfirmed: Vec<BrokerId>,
    /// The leaves at or below which a lease has been cancelled.
    pub(crate) cancelled_leases: Vec<BrokerId>,
}

impl InterestChanges {
    fn is_empty(&self) -> bool {
        !self.is_remote_cleared
            && self.remote.is_empty()
            && self.unconfirmed.is_empty()
            && self.cancelled_leases.is_empty()
    }
}

/// Changes whose consequences are deferred to the end of an input, so that each is applied once.
#[derive(Debug, Default)]
struct Unsettled {
    /// The completeness of the view may have changed.
    view: bool,
    /// The scope or reachability of another broker has changed.
    scopes: bool,
    /// Sampled events call for other merged filters.
    merging: bool,
}

impl Interests {
    /// Whether no deferred work is pending.
    #[inline]
    pub(crate) fn is_settled(&self) -> bool {
        let Unsettled { view, scopes, merging } = self.unsettled;
        !view && !scopes && !merging && self.changes.is_empty()
    }

    /// Takes the results that concern higher layers, if there are any.
    pub(crate) fn take_changes(&mut self) -> Option<InterestChanges> {
        (!self.changes.is_empty()).then(|| std::mem::take(&mut self.changes))
    }

    /// Creates an empty interest. `filters` stores the filters of other brokers.
    pub(crate) fn new(config: &Config, filters: Box<dyn RemoteFilters>) -> Interests {
        Interests {
            leaves: Leaves::default(),
            uplink: config.leaf.then(Uplink::new),
            local: LocalInterest::new(config.merging),
            announcements: Announcements::default(),
            remote: RemoteInterest::new(filters),
            absent: AbsentBrokers::default(),
            bounds: Bounds::default(),
            scope: OwnScope::default(),
            view: View::default(),
            waits: Waits::default(),
            watches: Watches::default(),
            members: MemberCounts::new(),
            marked_members: MarkedMembers::default(),
            unsettled: Unsettled::default(),
            changes: InterestChanges::default(),
        }
    }

    pub(crate) fn local(&self) -> &LocalInterest {
        &self.local
    }

    pub(crate) fn announcements(&self) -> &Announcements {
        &self.announcements
    }

    pub(crate) fn remote(&self) -> &RemoteInterest {
        &self.remote
    }

    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(crate) fn scope(&self) -> &OwnScope {
        &self.scope
    }

    /// The version of the local interest.
    pub(crate) fn version(&self) -> u64 {
        self.announcements.version
    }

    /// Adds and removes client subscriptions. The caller propagates the returned change.
    pub(crate) fn change(&mut self, added: &[Subscribed], removed: &[Subscribed]) -> RootChange {
        self.local.change(added, removed)
    }

    /// Prefetches the memory for inserting these conjunctions into the clients' forest.
    pub(crate) fn prefetch(&mut self, conjunctions: &[&Conjunction]) {
        self.local.prefetch(conjunctions);
    }

    /// Samples a matched event for merging.
    pub(crate) fn observe(&mut self, event: &Event) {
        self.unsettled.merging |= self.local.observe(event);
    }

    /// The sorted core brokers that match an event and may receive it. At a leaf,
    /// [`PARENT`](crate::envelope::reserved::PARENT) represents all other brokers.
    pub(crate) fn interested(&mut self, event: &Event) -> &[Owner] {
        self.remote.interested(event, &self.bounds)
    }
}

/// A client's filter with its subscription id.
pub(crate) type Subscribed = (SubscriptionId, Arc<Filter>);

impl Interests {
    /// Announces what merging has learnt, and answers the requests that no longer wait. Returns whether the view may
    /// have changed, so that waiting publications and leases have to be checked.
    pub(crate) fn settle_interest(&mut self, router: &mut Router, cx: &mut Context) -> bool {
        if std::mem::take(&mut self.unsettled.merging) {
            self.announce_remerged(router, cx);
        }
        let scopes = std::mem::take(&mut self.unsettled.scopes);
        let view = std::mem::take(&mut self.unsettled.view);
        if scopes || view {
            self.check_waits(router, cx);
        }
        if view {
            self.watches.mark_stale();
        }
        view
    }

    /// Notes that the scope or reachability of another broker has changed.
    pub(crate) fn scopes_changed(&mut self) {
        self.unsettled.scopes = true;
    }

    /// Forgets the announcements to a broker and the acknowledgements that it is owed, because its channel was dropped.
    /// The broker's next incarnation would take those acknowledgements for its own.
    pub(crate) fn on_channel_dropped(&mut self, broker: BrokerId) {
        self.leaves.drop_deferred_acks(broker);
        self.announcements.stated.remove(&broker);
        self.announcements.forget(broker);
    }

    /// Starts a full sync with a broker whose channel has dropped all unacknowledged messages.
    pub(crate) fn on_channel_restarted(&mut self, broker: BrokerId, router: &mut Router, cx: &mut Context) {
        self.schedule_resync(broker, cx);
        self.announcements.forget(broker);
        self.start_full_sync(broker, router, cx);
    }

    /// Adds and removes client subscriptions, and propagates the change.
    pub(crate) fn replace_subscriptions(
        &mut self,
        added: &[Subscribed],
        removed: &[Subscribed],
        router: &mut Router,
        cx: &mut Context,
    ) {
        let roots = self.change(added, removed);
        self.clients_interest_changed(&roots, router, cx);
    }
}
