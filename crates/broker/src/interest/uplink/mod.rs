//! The uplink of a leaf broker, which it has in place of the mesh: its parent, what they tell each other, and events on
//! their way up.

mod announce;
mod attach;
mod buffer;
mod lease;
mod send;

use crate::context::Context;
use crate::interest::Interests;
use crate::interest::sync::sender::InterestSender;
use crate::routing::LinkCounts;
use crate::{AnnouncedFilter, BrokerId, EventId, LeafMessage, LinkId, Message, Output, Time, UplinkStatus};
use buffer::OutgoingQueue;
use lease::Lease;
use std::sync::Arc;

/// The parent, or one that may become it.
#[derive(Debug)]
struct Parent {
    link: LinkId,
    id: BrokerId,
    peer_id: Arc<str>,
    /// Whether it has taken this leaf in.
    attached: bool,
    /// Whether it knows requests and their answers.
    supports_control: bool,
    /// Its path to the core, itself first; empty while it has none.
    path: Vec<BrokerId>,
    counts: LinkCounts,
}

/// What a leaf broker knows of the world above.
#[derive(Debug)]
pub(crate) struct Uplink {
    parent: Option<Parent>,
    /// Whether there has been no way up for so long that answers do not wait for one any more.
    is_offline: bool,
    /// Counts the attachments.
    epoch: u64,
    /// The last path of the last attachment.
    previous: Vec<BrokerId>,
    /// What the parent has been told of the own interest.
    sender: InterestSender,
    /// When it was told the last step.
    announced_at: Time,
    /// At how many brokers the interest that was last acknowledged is in force.
    brokers: u32,
    /// Which had not acknowledged that.
    missing: Vec<BrokerId>,
    lease: Lease,
    outgoing: OutgoingQueue,
}

impl Uplink {
    /// None yet.
    pub(crate) fn new() -> Uplink {
        let mut sender = InterestSender::default();
        sender.request_full_sync(0);
        Uplink {
            parent: None,
            is_offline: false,
            epoch: 0,
            previous: Vec::new(),
            sender,
            announced_at: Time::default(),
            brokers: 0,
            missing: Vec::new(),
            lease: Lease::default(),
            outgoing: OutgoingQueue::default(),
        }
    }

    /// The parent, if it has taken this leaf in.
    fn attached(&self) -> Option<&Parent> {
        self.parent.as_ref().filter(|parent| parent.attached)
    }

    /// The parent's path to the core; empty if there is none.
    pub(crate) fn path(&self) -> &[BrokerId] {
        self.attached().map_or(&[], |parent| &parent.path)
    }

    /// The most recent path to the core, even if it is lost; empty if there has never been one.
    pub(crate) fn last_path(&self) -> &[BrokerId] {
        &self.previous
    }

    /// The parent, if it has taken this leaf in.
    pub(crate) fn parent(&self) -> Option<BrokerId> {
        self.attached().map(|parent| parent.id)
    }

    /// The parent, if it is one that asks and answers.
    pub(crate) fn control_capable_parent(&self) -> Option<(LinkId, BrokerId)> {
        self.attached().filter(|parent| parent.supports_control).map(|parent| (parent.link, parent.id))
    }

    /// Whether the parent is too old for that.
    fn is_old(&self) -> bool {
        self.attached().is_some_and(|parent| !parent.supports_control)
    }

    /// Whether a parent has been asked to take this leaf in, and has not answered.
    pub(crate) fn is_attaching(&self) -> bool {
        self.parent.is_some() && self.attached().is_none()
    }

    /// Whether there is no way up, and has not been for a short while only.
    pub(crate) fn waits_for_path(&self) -> bool {
        self.path().is_empty() && !self.is_offline
    }

    /// A filter has been added to the own interest, or removed from it.
    pub(crate) fn queue_change(&mut self, filter: &AnnouncedFilter, is_added: bool, version: u64) {
        self.sender.queue_change(filter, is_added, version);
    }

    /// Whether a broker is the parent and holds the own interest as it was at a version.
    pub(crate) fn holds(&self, broker: BrokerId, version: u64) -> bool {
        self.parent() == Some(broker) && self.sender.holds(version)
    }

    /// At how many brokers the interest that was last acknowledged is in force, and which had not acknowledged it.
    pub(crate) fn last_confirmation(&self) -> (u32, &[BrokerId]) {
        (self.brokers, &self.missing)
    }

    /// The events that wait for an uplink.
    pub(crate) fn queued_events(&self) -> impl Iterator<Item = EventId> {
        self.outgoing.ids()
    }

    /// Whether any do.
    pub(crate) fn has_queued_events(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Counts an event that has come from the parent.
    pub(crate) fn count_event_received(&mut self) {
        if let Some(parent) = &mut self.parent {
            parent.counts.events_received += 1;
        }
    }

    /// Until when the leaf may rely on what it holds of others' interest; long ago if it may not.
    pub(crate) fn lease_until(&self) -> Time {
        self.lease.until
    }

    /// What a leaf says of its uplink when asked; `interest` is how many filters the parent has told it.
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
