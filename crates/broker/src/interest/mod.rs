//! Interest: what clients want, here and elsewhere, what they may publish, and who has been told of either.

mod announce;
mod bounds;
pub(crate) mod deadlines;
mod filters;
pub(crate) mod leaves;
mod local;
mod remote;
mod scope;
pub(crate) mod sync;
pub(crate) mod uplink;
mod view;
mod waits;
mod watch;

pub use bounds::{Bound, is_revocation};
pub use filters::RemoteFilters;
pub use watch::WatchId;

pub(crate) use filters::OwnFilters;
pub(crate) use local::Source;

pub(crate) use scope::{MAX_BYTES, MAX_FILTERS};
pub(crate) use sync::snapshot::WholeOf;
pub(crate) use waits::Asker;

use crate::broker::Broker;
use crate::{BrokerId, LinkId};
use announce::Announcements;
use bounds::Bounds;
use enroute_covering::{MergingConfig, RootChange};
use enroute_filter::{Conjunction, Event, Filter};
use enroute_matcher::{Owner, SubscriptionId};
use local::LocalInterest;
use remote::RemoteInterest;
use scope::OwnScope;
use std::borrow::Cow;
use std::sync::Arc;
use view::View;
use waits::Waits;
use watch::Watches;

/// All interests that a broker knows, and its own scope. Other rooms read them, and change them by methods of the
/// broker.
pub(crate) struct Interests {
    local: LocalInterest,
    announcements: Announcements,
    remote: RemoteInterest,
    bounds: Bounds,
    scope: OwnScope,
    view: View,
    waits: Waits,
    watches: Watches,
    unsettled: Unsettled,
}

/// What has changed and has consequences that are still to be drawn, once, at the end of an input.
#[derive(Debug, Default)]
struct Unsettled {
    /// What the completeness of the view depends on.
    view: bool,
    /// Scopes of others.
    scopes: bool,
    /// What events have taught about what to announce.
    merging: bool,
}

impl Interests {
    /// Whether no consequence is still to be drawn.
    #[inline]
    pub(crate) fn is_settled(&self) -> bool {
        let Unsettled { view, scopes, merging } = self.unsettled;
        !view && !scopes && !merging
    }

    /// None yet. `filters` is where those of others will stand.
    pub(crate) fn new(merging: MergingConfig, filters: Box<dyn RemoteFilters>) -> Interests {
        Interests {
            local: LocalInterest::new(merging),
            announcements: Announcements::default(),
            remote: RemoteInterest::new(filters),
            bounds: Bounds::default(),
            scope: OwnScope::default(),
            view: View::default(),
            waits: Waits::default(),
            watches: Watches::default(),
            unsettled: Unsettled::default(),
        }
    }

    /// What the clients here and the leaves below want.
    pub(crate) fn local(&self) -> &LocalInterest {
        &self.local
    }

    /// What others have been told of that.
    pub(crate) fn announcements(&self) -> &Announcements {
        &self.announcements
    }

    /// What others want.
    pub(crate) fn remote(&self) -> &RemoteInterest {
        &self.remote
    }

    /// What others may publish and get, whatever they say.
    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// What may be published here and below.
    pub(crate) fn scope(&self) -> &OwnScope {
        &self.scope
    }

    /// The version of the own interest.
    pub(crate) fn version(&self) -> u64 {
        self.announcements.version
    }

    /// Clients want some of this, and do not want the rest any more.
    pub(crate) fn change(&mut self, added: &[Subscribed], removed: &[Subscribed]) -> RootChange {
        self.local.change(added, removed)
    }

    /// Clients will want these next: see [`enroute_covering::Forest::expect`].
    pub(crate) fn expect(&mut self, conjunctions: &[&Conjunction]) {
        self.local.expect(conjunctions);
    }

    /// A leaf wants some of this, and does not want the rest any more.
    pub(crate) fn change_of_leaf(
        &mut self,
        added: &[(Arc<Conjunction>, SubscriptionId)],
        removed: &[(Arc<Conjunction>, SubscriptionId)],
    ) -> RootChange {
        self.local.change_of_leaf(added, removed)
    }

    /// An event has been matched here: merging learns from it.
    pub(crate) fn observe(&mut self, event: &Event) {
        self.unsettled.merging |= self.local.observe(event);
    }

    /// The core brokers that want an event and may get it, sorted; in a leaf broker [`PARENT`] stands for all others.
    pub(crate) fn interested(&mut self, event: &Event) -> &[Owner] {
        self.remote.interested(event, &self.bounds)
    }

    /// Finds out by several threads who wants what will be published next.
    pub(crate) fn look_ahead(&mut self, events: &[Event], threads: usize) {
        self.remote.look_ahead(events, threads);
    }

    /// Asks the processor for what finding out who wants these events will need.
    pub(crate) fn expect_events(&mut self, events: &[&Event]) {
        self.remote.expect_events(events);
    }

    /// The reachable brokers that have not said what they want of what may be published here.
    pub(crate) fn silent(&self) -> impl Iterator<Item = BrokerId> {
        self.view.silent()
    }

    /// Forgets what a broker has been told.
    pub(crate) fn forget_told(&mut self, broker: BrokerId) {
        self.announcements.forget(broker);
    }

    /// Forgets the parts of a step whose other parts will not come: their channel has begun anew.
    pub(crate) fn discard_partial_step(&mut self, broker: BrokerId) {
        self.remote.discard_partial_step(broker);
    }

    /// See [`RemoteInterest::lose_parent`].
    pub(crate) fn lose_parent(&mut self) {
        self.remote.lose_parent();
    }

    /// Publications wait for a broker as long as for any, since it has answered.
    pub(crate) fn answered(&mut self, broker: BrokerId) {
        self.view.patience.answered(broker);
    }

    /// How many acknowledgements a leaf waits for.
    pub(crate) fn asked_by_leaf(&self, link: LinkId) -> usize {
        self.waits.asked_by_leaf(link)
    }
}

/// A client's filter, with the number of the subscription.
pub(crate) type Subscribed = (SubscriptionId, Arc<Filter>);

/// What others are told of a filter: all but what it says of formulas, which some brokers could not read. That is wider, so that more events
/// come; they are matched here with the filter itself.
fn announced(filter: &Filter) -> Cow<'_, [Conjunction]> {
    let conjunctions = filter.conjunctions();
    if conjunctions.iter().all(|conjunction| conjunction.formulas().is_empty()) {
        return Cow::Borrowed(conjunctions);
    }
    Cow::Owned(conjunctions.iter().map(Conjunction::without_formulas).collect())
}

impl Broker {
    /// Draws the consequences of changes that concern interest, each once.
    pub(crate) fn settle_interest(&mut self) {
        if std::mem::take(&mut self.interests.unsettled.merging) {
            self.announce_as_learnt();
        }
        let scopes = std::mem::take(&mut self.interests.unsettled.scopes);
        let view = std::mem::take(&mut self.interests.unsettled.view);
        if scopes || view {
            self.check_waits();
        }
        if view {
            self.interests.watches.mark_stale();
            self.publish_waiting();
            self.judge_leases(false);
        }
    }

    /// Scopes of others have changed, or who can be reached.
    pub(crate) fn scopes_changed(&mut self) {
        self.interests.unsettled.scopes = true;
    }
}
