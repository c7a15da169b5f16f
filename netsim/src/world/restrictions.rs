//! Restricted brokers. A core broker ignores its own publish and subscribe limits, so the other brokers must enforce
//! them. A leaf keeps its forbidden events local, and its parent enforces what it may receive. A parent may also
//! have a rule for the events that a leaf publishes, which the leaf does not know.

use crate::oracle::history::number_of;
use crate::oracle::reliable::ReliableEvent;
use crate::{Settings, World};
use enroute_broker::{Bound, Input, LeafInvitation, Membership, event_of, without_retained};
use enroute_filter::Event;
use enroute_types::rights::{guard_publish, guard_read};
use enroute_types::{EventFrame, LinkId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A time at which no scenario has ended, in seconds since 1970.
const INVITATION_EXPIRY: u64 = 1_800_000_000;
/// The team that `enroute fleet add` names.
const TEAM: &str = "sites";

/// The restrictions of brokers, by broker index.
pub type Bounds = BTreeMap<usize, Arc<Bound>>;

/// Whether an event may travel from its source broker to another one. Local delivery is never restricted.
pub fn is_permitted(bounds: &Bounds, [from, to]: [usize; 2], event: &Event) -> bool {
    let may_leave = || bounds.get(&from).is_none_or(|bound| bound.may_publish(event));
    let may_enter = || bounds.get(&to).is_none_or(|bound| bound.may_get(event));
    from == to || may_leave() && may_enter()
}

/// Gives the leaves' restrictions in a closed network the guards of a right, as a node does with the filters of an
/// invitation. Returns those filters as they were written.
pub(super) fn guard_invitations(settings: &mut Settings) -> Bounds {
    let mut written = Bounds::new();
    for (leaf, bound) in settings.bounds.iter_mut().filter(|_| settings.closed) {
        if settings.uplinks.contains_key(leaf) {
            let guarded = Bound { publish: guard_publish(&bound.publish), subscribe: guard_read(&bound.subscribe) };
            written.insert(*leaf, std::mem::replace(bound, Arc::new(guarded)));
        }
    }
    written
}

impl World {
    /// Gives a starting broker the restrictions of the other core brokers, and a leaf its own.
    pub(crate) fn send_restrictions(&mut self, host: usize) {
        if let Some(own) = self.settings.bounds.get(&host).filter(|_| self.net.is_leaf(host)) {
            self.feed_alone(host, Input::KeepForbiddenLocal(Some(Arc::clone(own))));
        }
        let others = self.net.restricted_hubs.iter().filter(|other| **other != host && !self.net.is_leaf(**other));
        let told = Vec::from_iter(others.map(|other| (self.hosts[*other].id, self.settings.bounds[other].clone())));
        for (broker, bound) in told {
            self.feed(host, Input::Bound { broker, bound: Some(bound) });
        }
    }

    /// Applies the rule of a leaf's parent to a frame from that leaf, as the node's gate does.
    pub(super) fn apply_publish_rule(&mut self, leaf: usize, frame: EventFrame) -> Option<EventFrame> {
        let Some(rule) = &self.hosts[leaf].profile.publish_rule else { return Some(frame) };
        let forbidden = event_of(&frame.event, &self.settings.config.limits).filter(|event| !rule.matches(event));
        let Some(forbidden) = forbidden else { return Some(frame) };
        if let Some(event) = without_retained(&frame.event) {
            return Some(EventFrame { event, ..frame });
        }
        if let Some(number) = number_of(&forbidden) {
            self.oracle.reliable.forbid(number);
        }
        self.oracle.disturb();
        self.oracle.leaf_link_lost(true, Vec::new(), &frame, self.now);
        let event = enroute_broker::forbidden_as_gap(&frame.event)?;
        Some(EventFrame { event, ..frame })
    }

    /// The leaf that keeps an event within its site, if there is one.
    pub(crate) fn site_of_local(&self, event: &ReliableEvent) -> Option<usize> {
        let bounds = self.settings.bounds.iter();
        let forbidding = bounds.filter(|(host, bound)| self.net.is_leaf(**host) && !bound.may_publish(&event.event));
        forbidding
            .map(|(leaf, _)| *leaf)
            .filter(|leaf| self.is_within(event.host, *leaf))
            .max_by_key(|leaf| self.upstream_of(*leaf).len())
    }

    /// Whether a broker is a given leaf, or can be below it.
    pub(crate) fn is_within(&self, host: usize, site: usize) -> bool {
        self.upstream_of(host).contains(&site)
    }

    /// Gives a parent the restriction of the leaf on a new link.
    pub(crate) fn send_leaf_restriction(&mut self, [leaf, parent]: [usize; 2], link: LinkId) {
        let Some(bound) = self.settings.bounds.get(&leaf).cloned() else { return };
        if !self.settings.closed {
            return self.feed_alone(parent, Input::LeafBound { link, bound });
        }
        let written = self.invitations.get(&leaf).unwrap_or(&bound);
        let invitation = LeafInvitation {
            expires_at: INVITATION_EXPIRY,
            team: Some(TEAM.to_owned()),
            publish: Some(written.publish.clone()),
            subscribe: Some(written.subscribe.clone()),
            ..LeafInvitation::default()
        };
        self.feed_alone(parent, Input::LeafTrust { link, is_restricted: true });
        self.feed_alone(parent, Input::LeafRights { link, readable: vec![bound.subscribe.clone()] });
        self.feed_alone(parent, Input::LeafBound { link, bound });
        self.feed_alone(
            parent,
            Input::Membership(Box::new(Membership::Admitted { link, invitation: Some(invitation) })),
        );
    }
}
