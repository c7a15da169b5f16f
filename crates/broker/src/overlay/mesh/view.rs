//! The input of a decision: the network as one broker knows it, and the state of its own links and dials.

use super::{LinkLimits, Purpose};
use crate::context::Context;
use crate::overlay::routing::{LEAVING, Router, is_leaving};
use crate::{BrokerId, LinkEnd, LinkState, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A core broker, as the rules see it.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// `None` if only the driver remembers it.
    pub record: Option<Arc<LinkState>>,
    pub placement: Placement,
    /// Whether there is a path to it that has no leaving broker.
    pub reachable: bool,
    /// Whether its invitation has filters, so that routes avoid it.
    pub is_restricted: bool,
    /// Whether it can be dialled now: it has an address, and no backoff is pending. The driver sets this.
    pub dialable: bool,
    /// The number of recent dials that have failed, or 0 if it has only had no room. The driver sets this.
    pub failures: u32,
}

impl Member {
    /// All brokers that a router knows, including its own.
    pub(crate) fn all(router: &Router, cx: &Context) -> BTreeMap<BrokerId, Member> {
        let member = |(record, _): (&Arc<LinkState>, bool)| {
            let id = record.origin;
            let route = router.topology().route(id);
            let member = Member {
                record: Some(record.clone()),
                placement: router.placement(id, cx).clone(),
                reachable: id == cx.identity.id || route.is_some_and(|route| route.distance.cost < LEAVING.into()),
                is_restricted: router.is_restricted(id, cx),
                ..Member::default()
            };
            (id, member)
        };
        router.topology().link_states().map(member).collect()
    }

    /// The links that it lists.
    pub fn links(&self) -> &[LinkEnd] {
        self.record.as_ref().map_or(&[], |record| &record.links)
    }

    pub(super) fn link_to(&self, neighbour: BrokerId) -> Option<&LinkEnd> {
        self.record.as_ref()?.link_to(neighbour)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.record.as_deref().is_some_and(is_leaving)
    }
}

/// The origin of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The neighbour is a configured peer.
    Configured,
    /// This broker has chosen it.
    Chosen {
        /// Whether this is the far link of rule 1.
        far: bool,
    },
    /// The other end has dialled.
    Accepted,
    /// The other end has dialled again after this broker closed the link, and has said that it needs it.
    Demanded,
}

/// The input of a decision.
#[derive(Clone, Debug)]
pub struct View {
    pub me: BrokerId,
    pub limits: LinkLimits,
    /// All known brokers, including this one.
    pub members: BTreeMap<BrokerId, Member>,
    /// This broker's links, including those that it does not list yet.
    pub links: BTreeMap<BrokerId, Reason>,
    /// The dials in progress.
    pub dials: BTreeMap<BrokerId, Purpose>,
    /// A new neighbour, and the one that it replaces.
    pub swap: Option<(BrokerId, BrokerId)>,
    /// Whether a measurement is due.
    pub measure: bool,
}

impl View {
    /// The number of links that count against the maximum.
    pub fn counted_links(&self) -> usize {
        self.links.keys().filter(|neighbour| self.is_counted(**neighbour)).count()
    }

    /// Whether a peer may refuse a link from this broker if it is full: another path to it exists within the region,
    /// and this broker has its minimum of links or may find them elsewhere. Only failed dials show that it cannot.
    pub fn is_spare(&self, peer: BrokerId) -> bool {
        let is_untried = |to: BrokerId| to != peer && self.members.get(&to).is_some_and(|it| it.failures == 0);
        let can_choose = self.local_links() >= self.limits.min
            || self.members.values().all(|member| member.failures == 0)
            || self.choices().map(|(to, _)| to).chain(self.dials.keys().copied()).any(is_untried);
        can_choose
            && !self.links.is_empty()
            && self.members.get(&peer).is_some_and(|it| it.reachable)
            && !self.are_apart(self.me, peer)
    }

    /// The cost that this broker lists for a link, once that is synchronized.
    pub fn cost(&self, neighbour: BrokerId) -> Option<u32> {
        Some(self.members.get(&self.me)?.link_to(neighbour)?.cost)
    }

    pub(super) fn region(&self, of: BrokerId) -> Option<&str> {
        self.members.get(&of)?.placement.region.as_deref()
    }

    pub(super) fn are_apart(&self, a: BrokerId, b: BrokerId) -> bool {
        self.region(a).zip(self.region(b)).is_some_and(|(a, b)| a != b)
    }

    /// Whether a link between two brokers counts towards the minimum: it stays within a region, and is not about to end.
    pub(super) fn is_local(&self, own: BrokerId, neighbour: BrokerId) -> bool {
        !self.are_apart(own, neighbour) && !self.members.get(&neighbour).is_some_and(Member::is_leaving)
    }

    pub(super) fn local_links(&self) -> usize {
        self.links.keys().filter(|neighbour| self.is_local(self.me, **neighbour)).count()
    }

    pub(super) fn local_links_of(&self, id: BrokerId) -> usize {
        let links = self.members.get(&id).map_or(&[][..], Member::links);
        links.iter().filter(|link| self.is_local(id, link.neighbour)).count()
    }

    pub(super) fn has_fixed_links(&self, id: BrokerId) -> bool {
        self.members.get(&id).is_some_and(|member| member.placement.has_fixed_links)
    }

    /// Whether a link of this broker counts against the maximum. That of a dialler which cannot choose another does not.
    pub(super) fn is_counted(&self, neighbour: BrokerId) -> bool {
        let is_needed = match self.links.get(&neighbour) {
            Some(Reason::Accepted) => self.has_fixed_links(neighbour),
            reason => reason == Some(&Reason::Demanded),
        };
        !is_needed && self.is_local(self.me, neighbour)
    }

    /// Whether a member is reachable and, as far as is known, has room for another link.
    pub(super) fn has_room(&self, id: BrokerId, member: &Member) -> bool {
        let is_counted = |link: &&LinkEnd| self.is_local(id, link.neighbour) && !self.has_fixed_links(link.neighbour);
        let max = self.limits.max;
        member.reachable && (member.links().len() < max || member.links().iter().filter(is_counted).count() < max)
    }

    /// The other members that can be dialled and are neither linked nor being dialled.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (BrokerId, &Member)> {
        let is_free = |to: &BrokerId| *to != self.me && !self.links.contains_key(to) && !self.dials.contains_key(to);
        self.members.iter().map(|(&to, member)| (to, member)).filter(move |(to, member)| member.dialable && is_free(to))
    }

    /// The candidates with room that are not in another region.
    pub(super) fn choices(&self) -> impl Iterator<Item = (BrokerId, &Member)> {
        self.candidates().filter(|(to, member)| !self.are_apart(self.me, *to) && self.has_room(*to, member))
    }

    /// Whether a far link exists or is being dialled.
    pub(super) fn has_far(&self) -> bool {
        self.links.values().any(|reason| *reason == Reason::Chosen { far: true })
            || self.dials.values().any(|purpose| *purpose == Purpose::Grow { far: true })
    }

    /// The brokers that some neighbours lead to, over links that both ends list and through brokers that `may_pass`.
    pub(super) fn reached_through(
        &self,
        neighbours: impl Iterator<Item = BrokerId>,
        may_pass: impl Fn(BrokerId) -> bool,
    ) -> BTreeSet<BrokerId> {
        let mut to_visit = Vec::from_iter(neighbours);
        let mut seen = BTreeSet::from([self.me]);
        while let Some(broker) = to_visit.pop() {
            let member = self.members.get(&broker).filter(|it| !it.is_leaving() && may_pass(broker));
            let Some(member) = member.filter(|_| seen.insert(broker)) else { continue };
            let lists_back = |other: &BrokerId| self.members.get(other).is_some_and(|it| it.link_to(broker).is_some());
            let next = member.links().iter().map(|link| link.neighbour);
            to_visit.extend(next.filter(|other| !seen.contains(other) && lists_back(other)));
        }
        seen
    }
}
