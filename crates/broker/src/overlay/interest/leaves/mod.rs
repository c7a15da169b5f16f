//! The leaf brokers attached to this one, with their interest, their scopes and the filters announced to them.

mod attach;
mod budget;
mod inbound;
mod matcher;
mod narrowing;
mod quench;
mod source_links;
mod wanted;

pub(crate) use inbound::LeafUpdate;
pub(crate) use quench::DeferredAck;
pub(super) use quench::{MAX_LEASE, honoured, requested_lease};

use crate::context::Context;
use crate::envelope::{is_for_other_recipient, is_for_revocations};
use crate::output::Output;
use crate::overlay::interest::sync::receiver::{FilterSet, InterestReceiver};
use crate::overlay::routing::{LinkCounts, ScopeView};
use crate::{AnnouncedFilter, Bound, BrokerId, EventFrame, EventId, LeafMessage, LeafStatus, LinkId, Message, Time};
use bytes::Bytes;
use enroute_covering::overlaps;
use enroute_filter::{Conjunction, Event, Filter};
use matcher::LeafMatcher;
use narrowing::Narrowing;
use quench::{Quench, Quenched};
use smallvec::SmallVec;
use source_links::SourceLinks;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of closed links on which events of moved leaves are still accepted.
const MAX_MOVED: usize = 1_024;

/// A connected leaf, which may not have attached yet.
#[derive(Debug)]
struct Leaf {
    id: BrokerId,
    peer_id: Arc<str>,
    incarnation: u64,
    /// Whether its statement has arrived on this link.
    is_confirmed: bool,
    /// The filters that an event must all match for the leaf to read it.
    readable: Vec<Filter>,
    /// The sources whose bounds it has been sent on this link.
    stated_bounds: BTreeSet<BrokerId>,
    /// The number of its attachment, or `None` before it has attached.
    epoch: Option<u64>,
    /// Whether this is its first parent in its current incarnation.
    has_never_moved: bool,
    /// The maximum number of filters that it can store.
    table: usize,
    interest: InterestReceiver,
    filters: LeafFilters,
    scope_version: u64,
    scope: ScopeView,
    /// The owner id of `scope` in this broker's own scope.
    scope_number: u64,
    quenched: Option<Quenched>,
    /// Set while it accepts a match-all filter in place of filters that cost too much.
    budget: Option<budget::Budget>,
    /// The peer id of this broker.
    parent: Arc<str>,
    /// The filters of its invitation.
    bound: Option<Arc<Bound>>,
    counts: LinkCounts,
}

/// The filters that a leaf has announced, and those that stand for them at other brokers.
#[derive(Debug, Default)]
struct LeafFilters {
    announced: FilterSet,
    /// Present if the leaf's invitation limits what it may receive.
    narrowing: Option<Box<Narrowing>>,
}

impl LeafFilters {
    /// The filters that this broker passes on.
    fn passed(&self) -> &FilterSet {
        self.narrowing.as_ref().map_or(&self.announced, |narrowing| &narrowing.passed)
    }
}

/// All links to leaves.
#[derive(Debug, Default)]
pub(crate) struct Leaves {
    by_link: BTreeMap<LinkId, Leaf>,
    attached: BTreeMap<BrokerId, LinkId>,
    moved: BTreeSet<LinkId>,
    /// The filters of departed leaves that have not been removed yet.
    garbage: VecDeque<(LinkId, LeafFilters)>,
    quench: Quench,
    /// Whether the advertisements of any leaf have entered this broker's scope.
    has_had_advertisements: bool,
    pub(crate) matcher: LeafMatcher,
    /// The link that leads to each leaf broker below that has streams, at any depth.
    pub(crate) sources: SourceLinks,
}

impl Leaf {
    /// Whether its events could match a filter.
    fn may_serve(&self, wanted: &Conjunction) -> bool {
        may_serve(&self.scope, self.bound.as_deref(), &self.parent, wanted)
    }

    fn status(&self, link: LinkId, hides_filters: bool) -> LeafStatus {
        LeafStatus {
            link: link.0,
            id: self.id.to_string(),
            peer_id: self.peer_id.to_string(),
            scope: self.scope.describe_unless(hides_filters),
            interest: self.filters.announced.len() as u64,
            told: self.quenched.as_ref().map_or(0, |quenched| quenched.sender.filters()),
            control_sent: self.counts.control_sent,
            control_received: self.counts.control_received,
            events_sent: self.counts.events_sent,
            events_received: self.counts.events_received,
        }
    }
}

/// Whether an event within a scope and an invitation could match a filter. A leaf compares revocations only with its
/// parent, so it needs none of the filters by which each other broker receives such requests.
fn may_serve(scope: &ScopeView, bound: Option<&Bound>, parent: &str, wanted: &Conjunction) -> bool {
    let is_permitted = |bound: &Bound| bound.publish.conjunctions().iter().any(|it| overlaps(it, wanted));
    scope.overlaps(wanted)
        && (bound.is_none_or(is_permitted) || is_for_revocations(wanted))
        && !is_for_other_recipient(wanted, parent)
}

impl Leaves {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_link.is_empty()
    }

    /// Whether a leaf is at the other end of a link, attached or not.
    pub(crate) fn has_link(&self, link: LinkId) -> bool {
        self.by_link.contains_key(&link)
    }

    /// The filters that are passed on for all leaves, including those of departed leaves that have not been removed yet.
    pub(crate) fn filters(&self) -> impl Iterator<Item = &AnnouncedFilter> {
        let sets = self.by_link.values().map(|leaf| &leaf.filters).chain(self.garbage.iter().map(|(_, set)| set));
        sets.flat_map(|set| set.passed().iter()).map(|(filter, _)| filter)
    }

    /// The link, id and filters of each leaf.
    pub(crate) fn interests(&self) -> impl Iterator<Item = (LinkId, BrokerId, &FilterSet)> {
        self.by_link.iter().map(|(&link, leaf)| (link, leaf.id, &leaf.filters.announced))
    }

    /// The quenched leaves whose events could match a filter, unless they can rely only on a match-all filter.
    pub(crate) fn overlapping_publishers(&self, filter: &Filter) -> impl Iterator<Item = BrokerId> {
        self.following().filter(|leaf| filter.conjunctions().iter().any(|it| leaf.may_serve(it))).map(|leaf| leaf.id)
    }

    /// Whether a leaf has acknowledged this version of the interest or has no lease. `None` if it is not attached here.
    pub(crate) fn has_acked(&self, leaf: BrokerId, version: u64, now: Time) -> Option<bool> {
        let leaf = self.by_link.get(&self.link_to(leaf)?)?;
        Some(leaf.quenched.as_ref().is_none_or(|quenched| quenched.has_acked(version, now)))
    }

    /// Whether any leaf is quenched.
    pub(crate) fn are_quenched(&self) -> bool {
        self.quench.is_active
    }

    /// Pauses the response deadline of a leaf that has left.
    pub(crate) fn pause(&mut self, leaf: BrokerId, now: Time) {
        self.quench.response_deadlines.pause(leaf, now);
    }

    pub(crate) fn count_event_received(&mut self, link: LinkId) {
        if let Some(leaf) = self.by_link.get_mut(&link) {
            leaf.counts.events_received += 1;
        }
    }

    /// Counts an event that is sent on a link, and returns the leaf's id.
    pub(crate) fn count_event_sent(&mut self, link: LinkId) -> Option<BrokerId> {
        let leaf = self.by_link.get_mut(&link)?;
        leaf.counts.events_sent += 1;
        Some(leaf.id)
    }

    pub(crate) fn status(&self, hides_filters: bool) -> Vec<LeafStatus> {
        self.by_link.iter().map(|(&link, leaf)| leaf.status(link, hides_filters)).collect()
    }

    pub(crate) fn has_had_advertisements(&self) -> bool {
        self.has_had_advertisements
    }

    /// The link to an attached leaf.
    pub(crate) fn link_to(&self, leaf: BrokerId) -> Option<LinkId> {
        self.attached.get(&leaf).copied()
    }

    /// The links to all leaves, attached or not.
    pub(crate) fn links(&self) -> Vec<LinkId> {
        self.by_link.keys().copied().collect()
    }

    /// The links to all attached leaves.
    pub(crate) fn attached(&self) -> Vec<LinkId> {
        self.attached.values().copied().collect()
    }

    /// Whether an event on this link falsely names another attached leaf as its origin. That is certain only if that
    /// leaf has had no other parent in this incarnation, and only at a core broker, because events can loop between
    /// leaves.
    pub(crate) fn is_spoofed(&self, link: LinkId, id: EventId) -> bool {
        let own = self.link_to(id.origin).filter(|&own| own != link);
        let own = own.and_then(|own| self.by_link.get(&own));
        own.is_some_and(|leaf| leaf.has_never_moved && leaf.incarnation == id.incarnation)
    }

    /// The leaf on a link.
    pub(crate) fn leaf_on(&self, link: LinkId) -> Option<BrokerId> {
        self.by_link.get(&link).map(|leaf| leaf.id)
    }

    /// Whether events are accepted on this link: its leaf is attached or has just moved.
    pub(crate) fn may_send(&self, link: LinkId) -> bool {
        self.by_link.get(&link).is_some_and(|leaf| leaf.epoch.is_some()) || self.moved.contains(&link)
    }

    fn remove(&mut self, link: LinkId) -> Option<Leaf> {
        let leaf = self.by_link.remove(&link)?;
        self.quench.following.remove(&(leaf.id, link));
        if self.link_to(leaf.id) == Some(link) {
            self.attached.remove(&leaf.id);
        }
        Some(leaf)
    }

    /// Keeps accepting the events that a leaf sent over a link before it moved.
    pub(crate) fn note_moved(&mut self, link: LinkId) {
        self.moved.insert(link);
        if self.moved.len() > MAX_MOVED {
            self.moved.pop_first();
        }
    }

    pub(crate) fn send_to_leaf(&mut self, link: LinkId, message: LeafMessage, cx: &mut Context) {
        if let Some(leaf) = self.by_link.get_mut(&link) {
            leaf.counts.control_sent += 1;
            cx.out.push(Output::Send { link, message: Message::Leaf(message) });
        }
    }

    /// Sends an encoded control message or reply to the leaf broker on a link.
    pub(crate) fn send_to_child(&self, link: LinkId, id: EventId, event: Bytes, cx: &mut Context) {
        if let Some(leaf) = self.leaf_on(link) {
            let frame = EventFrame { hop_limit: 0, destinations: SmallVec::from([leaf]), id, event };
            cx.out.push(Output::Forward { link, frame });
        }
    }

    /// The link that leads to a leaf with streams.
    pub(crate) fn link_to_source(&self, leaf: BrokerId) -> Option<LinkId> {
        self.sources.link_to(leaf)
    }

    pub(crate) fn note_rights(&mut self, link: LinkId, readable: &[Filter]) {
        if let Some(leaf) = self.by_link.get_mut(&link) {
            leaf.readable = readable.iter().filter(|right| **right != Filter::always()).cloned().collect();
        }
    }

    /// The filters that an event must all match to pass a link.
    pub(crate) fn readable(&self, link: LinkId) -> &[Filter] {
        self.by_link.get(&link).map_or(&[], |leaf| &leaf.readable)
    }

    pub(crate) fn may_read_all(&self, link: LinkId) -> bool {
        self.readable(link).is_empty()
    }

    pub(crate) fn peer_id_on(&self, link: LinkId) -> Option<&str> {
        Some(&self.by_link.get(&link)?.peer_id)
    }

    /// Records whether a leaf is sent a bound for a source. Returns false if there is none to state or to withdraw.
    pub(crate) fn note_stated_bound(&mut self, link: LinkId, source: BrokerId, has_bound: bool) -> bool {
        let Some(Leaf { stated_bounds, .. }) = self.by_link.get_mut(&link) else { return false };
        let had_bound = stated_bounds.remove(&source);
        stated_bounds.extend(has_bound.then_some(source));
        had_bound || has_bound
    }

    /// Narrows a filter to the invitation on the link towards a leaf. Returns `None` if it stays as it is.
    pub(crate) fn narrow_for(&self, leaf: BrokerId, filter: &Filter) -> Option<Filter> {
        self.by_link.get(&self.link_to_source(leaf)?)?.filters.narrowing.as_ref()?.narrow_filter(filter)
    }

    /// The limits of the invitation on a link, if it has any.
    pub(crate) fn bound_on(&self, link: LinkId) -> Option<&Bound> {
        self.by_link.get(&link)?.bound.as_deref()
    }

    /// The links of the leaves that want an event and may receive it.
    #[inline]
    pub(crate) fn recipients(&mut self, event: &Event) -> Vec<LinkId> {
        let mut links = self.matcher.links(event);
        // The filters of a departed leaf may still be in the matcher.
        links.retain(|link| {
            self.by_link.get(link).is_some_and(|leaf| leaf.bound.as_ref().is_none_or(|bound| bound.may_get(event)))
        });
        links
    }

    /// Whether the invitation on the link towards a leaf excludes an event.
    pub(crate) fn is_barred_from(&self, leaf: BrokerId, event: &Event) -> bool {
        let child = self.link_to_source(leaf).and_then(|link| self.by_link.get(&link));
        child.and_then(|child| child.bound.as_ref()).is_some_and(|bound| !bound.may_get(event))
    }

    /// The scope of the link that leads to a leaf with streams, unless it is empty.
    pub(crate) fn scope_of_source(&self, leaf: BrokerId) -> Option<&ScopeView> {
        Some(&self.by_link.get(&self.link_to_source(leaf)?)?.scope).filter(|scope| **scope != ScopeView::Nobody)
    }

    /// Whether the interest on the link towards a leaf covers a filter.
    pub(crate) fn is_wanted_below(&self, leaf: BrokerId, filter: &Filter) -> bool {
        let Some(child) = self.link_to_source(leaf).and_then(|link| self.by_link.get(&link)) else { return false };
        let wanted: Vec<_> = child.filters.announced.iter().filter_map(|(it, _)| it.conjunction().ok()).collect();
        filter.conjunctions().iter().all(|part| wanted.iter().any(|it| enroute_covering::covers(it, part)))
    }

    /// The link to a child, if no other leaf is behind it.
    pub(crate) fn link_to_only(&self, leaf: BrokerId) -> Option<LinkId> {
        self.link_to(leaf).filter(|link| self.sources.is_alone_on(*link, leaf))
    }

    /// Whether any link leads to several leaves.
    pub(crate) fn has_lower_leaves(&self) -> bool {
        self.sources.len() > self.sources.link_count()
    }

    /// Whether a link still leads to a leaf, and its interest excludes an event.
    pub(crate) fn is_unwanted_on(&mut self, link: LinkId, leaf: BrokerId, event: &Event) -> bool {
        self.link_to_source(leaf) == Some(link) && !self.matcher.is_wanted_on(link, event)
    }

    /// Sends a stream message towards a leaf broker below.
    pub(crate) fn send_down(&self, leaf: BrokerId, id: EventId, body: Bytes, cx: &mut Context) {
        if let Some(link) = self.link_to_source(leaf) {
            self.send_to_child(link, id, body, cx);
        }
    }
}
