//! A leaf broker's uplink, which replaces the links of a core broker: its parent, their messages, and events going up.

mod announce;
mod attach;
mod buffer;
mod lease;
mod send;

use crate::context::Context;
use crate::output::Output;
use crate::overlay::interest::Interests;
use crate::overlay::interest::sync::sender::InterestSender;
use crate::overlay::routing::LinkCounts;
use crate::{AnnouncedFilter, Bound, BrokerId, EventId, LeafMessage, LinkId, Message, Time, UplinkStatus};
use buffer::OutgoingQueue;
use lease::Lease;
use std::sync::Arc;

/// A connected parent, which may not have accepted this leaf yet.
#[derive(Debug)]
struct Parent {
    link: LinkId,
    id: BrokerId,
    peer_id: Arc<str>,
    /// Whether it has accepted this leaf.
    attached: bool,
    /// Its path to the core, starting with itself. It is empty while there is none.
    path: Vec<BrokerId>,
    counts: LinkCounts,
}

/// A leaf broker's state towards its parent.
#[derive(Debug, Default)]
pub(crate) struct Uplink {
    parent: Option<Parent>,
    /// Whether the path to the core has been missing for so long that confirmations no longer wait for it.
    is_offline: bool,
    /// The number of attachments so far.
    epoch: u64,
    /// The most recent path to the core.
    previous: Vec<BrokerId>,
    pub(super) sender: InterestSender,
    /// The time at which the last step was sent.
    announced_at: Time,
    /// The number of brokers that the last acknowledged step has reached.
    brokers: u32,
    /// The brokers that had not acknowledged that step.
    missing: Vec<BrokerId>,
    lease: Lease,
    outgoing: OutgoingQueue,
    /// The events that it does not let this leaf publish stay at the site.
    confinement: Option<Arc<Bound>>,
    /// The filters of this leaf's invitation.
    own_bound: Option<Arc<Bound>>,
}

impl Uplink {
    pub(crate) fn new() -> Uplink {
        let mut sender = InterestSender::default();
        sender.request_full_sync(0);
        Uplink { sender, ..Uplink::default() }
    }

    /// The parent, if it has accepted this leaf.
    fn attached(&self) -> Option<&Parent> {
        self.parent.as_ref().filter(|parent| parent.attached)
    }

    /// The parent's path to the core. It is empty if there is none.
    pub(crate) fn path(&self) -> &[BrokerId] {
        self.attached().map_or(&[], |parent| &parent.path)
    }

    /// The most recent path to the core, even if it is lost; empty if there has never been one.
    pub(crate) fn last_path(&self) -> &[BrokerId] {
        &self.previous
    }

    /// The id of the parent, if it has accepted this leaf.
    pub(crate) fn parent(&self) -> Option<BrokerId> {
        self.attached().map(|parent| parent.id)
    }

    pub(crate) fn link(&self) -> Option<LinkId> {
        self.parent.as_ref().map(|parent| parent.link)
    }

    /// Whether an `Attach` is waiting for its response.
    pub(crate) fn is_attaching(&self) -> bool {
        self.parent.is_some() && self.attached().is_none()
    }

    /// Whether the path to the core is missing and is still being waited for.
    pub(crate) fn waits_for_path(&self) -> bool {
        self.path().is_empty() && (!self.is_offline || self.is_attaching())
    }

    /// Queues a change of the local interest for the parent.
    pub(crate) fn queue_change(&mut self, filter: &AnnouncedFilter, is_added: bool, version: u64) {
        self.sender.queue_change(filter, is_added, version);
    }

    /// Whether a broker is the parent and has acknowledged this version of the interest.
    pub(crate) fn has_acked(&self, broker: BrokerId, version: u64) -> bool {
        self.parent() == Some(broker) && self.sender.has_acked(version)
    }

    /// The number of brokers that the last acknowledged step has reached, and those that it has not.
    pub(crate) fn last_confirmation(&self) -> (u32, &[BrokerId]) {
        (self.brokers, &self.missing)
    }

    /// The ids of the events that wait for an uplink.
    pub(crate) fn queued_events(&self) -> impl Iterator<Item = EventId> {
        self.outgoing.ids()
    }

    pub(crate) fn has_queued_events(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(crate) fn count_event_received(&mut self) {
        if let Some(parent) = &mut self.parent {
            parent.counts.events_received += 1;
        }
    }

    /// The expiry time of the lease. It is in the past if there is none.
    pub(crate) fn lease_until(&self) -> Time {
        self.lease.until
    }

    /// The uplink's status. `interest` is the number of filters that the parent has announced.
    pub(crate) fn status(&self, interest: u64) -> UplinkStatus {
        let counts = self.parent.as_ref().map(|parent| &parent.counts);
        UplinkStatus {
            link: self.parent.as_ref().map(|parent| parent.link.0),
            peer_id: self.parent.as_ref().map(|parent| parent.peer_id.to_string()),
            path: self.path().iter().map(BrokerId::to_string).collect(),
            announced: self.sender.filters(),
            interest,
            kept_events: self.outgoing.len() as u64,
            control_sent: counts.map_or(0, |counts| counts.control_sent),
            control_received: counts.map_or(0, |counts| counts.control_received),
            events_sent: counts.map_or(0, |counts| counts.events_sent),
            events_received: counts.map_or(0, |counts| counts.events_received),
        }
    }
}

impl Interests {
    pub(crate) fn send_up(&mut self, message: LeafMessage, cx: &mut Context) {
        if let Some(parent) = self.uplink.as_mut().and_then(|uplink| uplink.parent.as_mut()) {
            parent.counts.control_sent += 1;
            cx.out.push(Output::Send { link: parent.link, message: Message::Leaf(message) });
        }
    }

    /// Whether a link is the uplink.
    pub(crate) fn is_uplink(&self, link: LinkId) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.parent.as_ref().is_some_and(|parent| parent.link == link))
    }
}
