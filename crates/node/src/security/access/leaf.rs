//! Applies the [`Rights`] of a leaf broker to the frames on its link, and so to all clients below it.
//!
//! An event that the rights forbid is removed from its frame. If the leaf has published it in a stream, the readers get
//! a gap. A leaf without any right would lose everything in that way, so it is [refused](LeafGate::admit) instead, and
//! its backlog waits.

use super::rights::has_any_right;
use super::{Access, Permit, Principal, Rights};
use crate::Invitation;
use enroute_broker::{
    Bound, event_of, forbidden_as_gap, group_event_of, is_about_request, is_revocation, without_event, without_retained,
};
use enroute_filter::{Event, Filter, Limits};
use enroute_types::attribute::is_about_fleet;
use enroute_types::{EventFrame, Right};
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tokio::time::Instant;

/// The number of most recent group events that a leaf can always return.
const MAX_RETURNABLE: usize = 16_384;

/// Filters and paces the events on a link to a leaf broker.
pub(crate) struct LeafGate {
    access: Arc<Access>,
    limits: Limits,
    /// The team in the leaf's invitation, if teams do not apply to leaves.
    ignored_team: Option<String>,
    /// The filters of the leaf's invitation, with their guards.
    bound: Option<Arc<Bound>>,
    /// Whether the events of an unrestricted leaf are checked too, because this hub relies on the fleet's topics.
    guards_fleet: bool,
    state: Mutex<LeafState>,
}

struct LeafState {
    rights: Rights,
    /// Whether the leaf has been a hub, and still has that invitation.
    is_former_hub: bool,
    /// The [permits](Rights::permits_for_events) under the current rules.
    permits: Vec<Permit>,
    /// Whether the leaf has neither right under the current rules, so that its link is about to close.
    is_shut_out: bool,
    /// Whether the warning about withheld events has been logged under the current rules.
    has_warned: bool,
    returnable: ReturnableEvents,
}

impl LeafState {
    /// A former hub that no rule lists keeps the rights of a core broker, so that it can hand its events over.
    fn apply_rules(&mut self) {
        let permit = &self.rights.permit;
        self.permits = match self.is_former_hub && permit.rule().is_none() {
            true => vec![permit.rules.permit_for(&Principal::Own)],
            false => self.rights.permits_for_events(),
        };
        self.is_shut_out = !has_any_right(&self.permits);
        self.has_warned = false;
    }
}

/// Fingerprints of the group events sent to the leaf. Returning one of them is not publishing, so it needs no right.
#[derive(Default)]
struct ReturnableEvents {
    hasher: RandomState,
    recent: HashSet<u64>,
    older: HashSet<u64>,
}

impl ReturnableEvents {
    fn insert(&mut self, fingerprint: u64) {
        if self.recent.len() >= MAX_RETURNABLE {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(fingerprint);
    }

    fn remove(&mut self, fingerprint: u64) -> bool {
        self.recent.remove(&fingerprint) || self.older.remove(&fingerprint)
    }
}

impl LeafGate {
    pub(crate) fn new(
        access: Arc<Access>,
        limits: Limits,
        peer_id: String,
        invitation: Option<&Invitation>,
    ) -> LeafGate {
        let mut team = invitation.and_then(|invitation| invitation.team.clone());
        let ignored_team = team.take_if(|_| !access.leaf_teams_and_rates);
        let filters = invitation.and_then(Invitation::filters);
        let rights = Rights::new(access.subscribe(), Principal::Peer(peer_id, team), filters);
        let bound = invitation.and_then(Invitation::bound);
        let mut state = LeafState {
            rights,
            is_former_hub: false,
            permits: Vec::new(),
            is_shut_out: true,
            has_warned: false,
            returnable: ReturnableEvents::default(),
        };
        state.apply_rules();
        LeafGate { access, limits, ignored_team, bound, guards_fleet: false, state: Mutex::new(state) }
    }

    /// Sets whether the leaf is a former hub, and whether this hub publishes the states of sites.
    pub(crate) fn with_roles(mut self, is_former_hub: bool, guards_fleet: bool) -> LeafGate {
        self.guards_fleet = guards_fleet;
        if is_former_hub {
            let state = self.state.get_mut();
            state.is_former_hub = true;
            state.apply_rules();
        }
        self
    }

    /// Checks whether the leaf may be linked under the current rules, and warns of those that have no effect on it.
    ///
    /// # Errors
    /// The reason, with a hint.
    pub(crate) fn admit(&self) -> Result<(), String> {
        const OPTION: &str = "set `leaf_teams_and_rates = true`";
        let state = self.current();
        let Rights { principal, permit, .. } = &state.rights;
        let peer = principal.peer_id();
        let as_member = self.ignored_team.clone().map(|team| Principal::Peer(peer.to_owned(), Some(team)));
        let as_member = as_member.map(|member| permit.rules.permit_for(&member));
        let missed_rule = as_member.as_ref().and_then(Permit::rule).filter(|rule| Some(*rule) != permit.rule());
        if let Some(rule) = missed_rule {
            self.access
                .warn_once(format!("the team in the access rule '{rule}' has no effect on leaf brokers: {OPTION}"));
        }
        if let Some(rule) = permit.rule().filter(|_| permit.limits().events_per_second.is_some() && !self.is_paced()) {
            self.access.warn_once(format!(
                "events_per_second in the access rule '{rule}' has no effect on leaf brokers: {OPTION}"
            ));
        }
        let reason = match (missed_rule, permit.rule()) {
            _ if !state.is_shut_out => return Ok(()),
            (Some(_), _) => format!("only its team has a rule with rights: {OPTION} at its parent"),
            (None, Some(rule)) => format!("the access rule '{rule}' and its invitation permit no event"),
            (None, None) => "no access rule lists it: add one at its parent, and reload".to_owned(),
        };
        Err(format!("the leaf broker {peer} may neither publish nor subscribe, because {reason}"))
    }

    /// The filters of the leaf's invitation, if it has any.
    pub(crate) fn bound(&self) -> Option<Arc<Bound>> {
        self.bound.clone()
    }

    /// The filters that an event must all match for the leaf to read it.
    pub(crate) fn readable(&self) -> Vec<Filter> {
        self.current().permits.iter().map(Permit::guarded_or_readable).filter(|it| *it != Filter::always()).collect()
    }

    /// Whether there is any event that the leaf may not read or may not publish.
    pub(crate) fn is_restricted(&self) -> bool {
        !self.readable().is_empty()
            || self.current().permits.iter().any(|it| it.may(Right::Publish) != Filter::always())
    }

    /// Caps the size of a batch from the leaf at the events of one second.
    pub(crate) fn batch(&self, limit: usize) -> usize {
        if self.is_paced() { self.current().rights.rate_limiter.batch(limit) } else { limit }
    }

    /// Removes the events that the leaf may not publish from a batch. If the leaf is over its rate, it returns the time
    /// until which reading must pause. `link` identifies the leaf in the audit log.
    pub(crate) fn filter_inbound(&self, batch: &mut Vec<EventFrame>, link: u64) -> Option<Instant> {
        if self.is_unrestricted() && !self.guards_fleet {
            return None;
        }
        // The lock is taken for each frame, because the event loop needs it for the other direction.
        batch.retain_mut(|frame| self.passes_inbound(frame, link));
        self.current().rights.rate_limiter.next_allowed(Instant::now()).filter(|_| self.is_paced())
    }

    fn passes_inbound(&self, frame: &mut EventFrame, link: u64) -> bool {
        let Some(event) = self.event_in(frame) else { return !self.current().is_shut_out };
        let mut state = self.current();
        state.rights.rate_limiter.published += 1;
        let denial = state.permits.iter().find_map(|it| it.publish(&event).err());
        if denial.is_none() && !(self.guards_fleet && is_about_fleet(&event)) {
            return true;
        }
        if self.fingerprint(frame, &state).is_some_and(|fingerprint| state.returnable.remove(fingerprint)) {
            return true;
        }
        if state.is_shut_out {
            return false;
        }
        // A leaf also offers the retained messages that it has only read, so this is no violation.
        let rest = without_retained(&frame.event).or_else(|| {
            if let Some(denial) = &denial {
                self.access.audit.denied(denial, link, Some(&event), None);
            }
            forbidden_as_gap(&frame.event)
        });
        rest.map(|rest| frame.event = rest).is_some()
    }

    /// Returns the frame to send to the leaf: unchanged, stripped of an event that the leaf may not receive, or `None`
    /// if nothing remains. Frames about requests always pass, because a reply belongs to its requester.
    pub(crate) fn filter_outbound<'a>(&self, frame: &'a EventFrame) -> Option<Cow<'a, EventFrame>> {
        if self.is_unrestricted() || is_about_request(frame.id) {
            return Some(Cow::Borrowed(frame));
        }
        let mut state = self.current();
        // The core has checked group events against `readable`. Dropping one here would take it from all members.
        if let Some(fingerprint) = self.fingerprint(frame, &state) {
            state.returnable.insert(fingerprint);
            return Some(Cow::Borrowed(frame));
        }
        if state.is_shut_out {
            return None;
        }
        let Some(denial) =
            self.event_in(frame).and_then(|event| state.permits.iter().find_map(|it| it.get(&event).err()))
        else {
            return Some(Cow::Borrowed(frame));
        };
        if !std::mem::replace(&mut state.has_warned, true) {
            let leaf = state.rights.principal.peer_id();
            tracing::warn!(leaf, "withholding events that a leaf broker has subscribed to: {denial}");
        }
        let event = without_event(&frame.event)?;
        Some(Cow::Owned(EventFrame { event, ..frame.clone() }))
    }

    fn is_unrestricted(&self) -> bool {
        self.access.is_open() && self.bound.is_none()
    }

    fn is_paced(&self) -> bool {
        self.access.leaf_teams_and_rates
    }

    /// The event in a frame, if rights apply to it. Most messages between brokers contain none.
    fn event_in(&self, frame: &EventFrame) -> Option<Event> {
        event_of(&frame.event, &self.limits).filter(|event| !is_revocation(event))
    }

    /// Identifies the group event in a frame, if there is one.
    fn fingerprint(&self, frame: &EventFrame, state: &LeafState) -> Option<u64> {
        let (id, group, event) = group_event_of(&frame.event, &self.limits)?;
        Some(state.returnable.hasher.hash_one((id, group, event.as_bytes())))
    }

    /// The leaf's state under the current rules.
    fn current(&self) -> MutexGuard<'_, LeafState> {
        let mut state = self.state.lock();
        if state.rights.refresh() {
            state.apply_rules();
        }
        state
    }
}
