//! Enforces the rule and the invitation of a leaf broker, and with that of all clients below it.

use super::rules::INVITATION_RULE;
use super::{Access, AccessRules, Permit, Principal};
use enroute_broker::{
    Bound, Denial, EventFrame, Right, event_of, group_event_of, is_about_request, is_revocation,
    response_without_event, without_event, without_retained,
};
use enroute_filter::{Event, Filter, Limits};
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tokio::sync::watch;

/// The number of most recent group events that a leaf can always return.
const MAX_RETURNABLE: usize = 16_384;

/// Filters the events on a link to a leaf broker.
pub(crate) struct LeafAuthorizer {
    access: Arc<Access>,
    limits: Limits,
    leaf: Principal,
    /// The filters of the leaf's invitation.
    bound: Option<Arc<Bound>>,
    state: Mutex<LeafState>,
}

struct LeafState {
    rules: watch::Receiver<AccessRules>,
    permit: Permit,
    /// Whether the warning about withheld events has been logged under the current rules.
    has_warned: bool,
    returnable: ReturnableEvents,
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

impl LeafAuthorizer {
    pub(crate) fn new(access: Arc<Access>, limits: Limits, peer_id: &str, bound: Option<Arc<Bound>>) -> LeafAuthorizer {
        let leaf = Principal::Peer(peer_id.to_owned(), None);
        let mut rules = access.subscribe();
        let permit = rules.borrow_and_update().permit_for(&leaf);
        let state = LeafState { rules, permit, has_warned: false, returnable: ReturnableEvents::default() };
        LeafAuthorizer { access, limits, leaf, bound, state: Mutex::new(state) }
    }

    /// The filters that an event must all match for the leaf to read it.
    pub(crate) fn readable(&self) -> Vec<Filter> {
        let by_rule = self.current().permit.guarded_or_readable();
        let by_invitation = self.bound.iter().map(|bound| bound.subscribe.clone());
        by_invitation.chain([by_rule]).filter(|filter| *filter != Filter::always()).collect()
    }

    /// Whether there is any event that the leaf may not read or may not publish.
    pub(crate) fn is_restricted(&self) -> bool {
        let by_rule = self.current().permit.may(Right::Publish);
        let by_invitation = self.bound.iter().map(|bound| bound.publish.clone());
        !self.readable().is_empty() || by_invitation.chain([by_rule]).any(|filter| filter != Filter::always())
    }

    /// Whether a frame from the leaf may pass. `link` identifies the leaf in the audit log.
    pub(crate) fn filter_inbound(&self, frame: &mut EventFrame, link: u64) -> bool {
        let Some((denial, event)) = self.authorize(frame, Right::Publish) else { return true };
        // A leaf also offers the retained messages that it has only read, so this is no violation.
        if let Some(rest) = without_retained(&frame.event) {
            frame.event = rest;
            return true;
        }
        if self.fingerprint(frame).is_some_and(|fingerprint| self.current().returnable.remove(fingerprint)) {
            return true;
        }
        self.access.audit.denied(&denial, link, Some(&event), None);
        let Some(rest) = response_without_event(&frame.event) else { return false };
        frame.event = rest;
        true
    }

    /// Returns the frame to send to the leaf: unchanged, stripped of an event that the leaf may not receive, or `None`
    /// if nothing remains. Frames about requests always pass, because a reply belongs to its requester.
    pub(crate) fn filter_outbound<'a>(&self, frame: &'a EventFrame) -> Option<Cow<'a, EventFrame>> {
        if is_about_request(frame.id) {
            return Some(Cow::Borrowed(frame));
        }
        // The core has checked group events against `readable`. Dropping one here would take it from all members.
        if let Some(fingerprint) = self.fingerprint(frame) {
            self.current().returnable.insert(fingerprint);
            return Some(Cow::Borrowed(frame));
        }
        let Some((denial, _)) = self.authorize(frame, Right::Subscribe) else {
            return Some(Cow::Borrowed(frame));
        };
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.has_warned, true) {
            tracing::warn!(
                leaf = self.leaf.peer_id(),
                "withholding events that a leaf broker has subscribed to: {denial}"
            );
        }
        let event = without_event(&frame.event)?;
        Some(Cow::Owned(EventFrame { event, ..frame.clone() }))
    }

    /// Identifies the group event in a frame, if there is one and the leaf may be restricted.
    fn fingerprint(&self, frame: &EventFrame) -> Option<u64> {
        if self.access.is_open() && self.bound.is_none() {
            return None;
        }
        let (id, group, event) = group_event_of(&frame.event, &self.limits)?;
        Some(self.current().returnable.hasher.hash_one((id, group, event.as_bytes())))
    }

    /// Returns the denial and the event if the rule or the invitation forbids the frame's event.
    fn authorize(&self, frame: &EventFrame, right: Right) -> Option<(Denial, Event)> {
        if self.access.is_open() && self.bound.is_none() {
            return None;
        }
        // Other messages between brokers contain no event.
        let event = event_of(&frame.event, &self.limits).filter(|event| !is_revocation(event))?;
        let by_rule = self.check_rule(&event, right);
        by_rule.and_then(|()| self.check_invitation(&event, right)).err().map(|denial| (denial, event))
    }

    fn check_invitation(&self, event: &Event, right: Right) -> Result<(), Denial> {
        let Some(bound) = &self.bound else { return Ok(()) };
        let (may, is_permitted) = match right == Right::Publish {
            true => (&bound.publish, bound.may_publish(event)),
            false => (&bound.subscribe, bound.may_get(event)),
        };
        if is_permitted {
            return Ok(());
        }
        Err(Denial::new(self.leaf.peer_id().into(), Some(INVITATION_RULE.into()), right)
            .with_permitted(may.clone(), None))
    }

    fn check_rule(&self, event: &Event, right: Right) -> Result<(), Denial> {
        let state = self.current();
        if right == Right::Publish { state.permit.publish(event) } else { state.permit.get(event) }
    }

    /// The leaf's state under the current rules.
    fn current(&self) -> MutexGuard<'_, LeafState> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.rules.has_changed().unwrap_or(false) {
            state.permit = state.rules.borrow_and_update().permit_for(&self.leaf);
            state.has_warned = false;
        }
        guard
    }
}
