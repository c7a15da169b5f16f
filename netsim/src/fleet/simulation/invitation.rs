//! The invitation of a confined site, as `enroute fleet add` writes it and as the daemons apply it.

use crate::fleet::name;
use enroute_broker::{Bound, Input, LeafInvitation, Membership, event_of, without_event};
use enroute_filter::{Filter, Limits};
use enroute_types::rights::{guard_publish, guard_read};
use enroute_types::{EventFrame, LinkId};
use std::sync::Arc;

/// A time at which no scenario has ended, in seconds since 1970.
const EXPIRY: u64 = 1_800_000_000;

pub(super) struct Invitation {
    /// The events that the site may publish and receive.
    own: Filter,
    /// The same filter with the guards of a right.
    bound: Arc<Bound>,
}

impl Invitation {
    pub(super) fn of(site: usize) -> Invitation {
        let own = Filter::parse(&format!("topic.l1 = '{}'", name(site))).expect("a name needs no quoting");
        Invitation { bound: Arc::new(Bound { publish: guard_publish(&own), subscribe: guard_read(&own) }), own }
    }

    /// The input with which the site starts.
    pub(super) fn confinement(&self) -> Input {
        Input::KeepForbiddenLocal(Some(Arc::clone(&self.bound)))
    }

    /// The inputs that follow a new link at the hub.
    pub(super) fn rights(&self, link: LinkId) -> Vec<Input> {
        let invitation = LeafInvitation {
            expires_at: EXPIRY,
            team: Some("sites".into()),
            publish: Some(self.own.clone()),
            subscribe: Some(self.own.clone()),
            ..LeafInvitation::default()
        };
        vec![
            Input::LeafTrust { link, is_restricted: true },
            Input::LeafRights { link, readable: vec![self.bound.subscribe.clone()] },
            Input::LeafBound { link, bound: Arc::clone(&self.bound) },
            Input::Membership(Box::new(Membership::Admitted { link, invitation: Some(invitation) })),
        ]
    }

    /// Removes an event that the site may not receive from a frame. Returns `None` if nothing remains.
    pub(super) fn filter_outbound(&self, frame: EventFrame) -> Option<EventFrame> {
        match event_of(&frame.event, &Limits::default()) {
            Some(event) if !self.bound.may_get(&event) => {
                Some(EventFrame { event: without_event(&frame.event)?, ..frame })
            }
            _ => Some(frame),
        }
    }
}
