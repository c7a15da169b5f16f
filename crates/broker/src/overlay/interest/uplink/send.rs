//! Sends events and control messages to the parent. Events are buffered while there is no uplink.
//!
//! A confined leaf can keep the events that it may not publish **local**. It then neither sends nor buffers them, in any
//! kind of message. They still reach its own clients, its log and its map of retained messages.

use super::Uplink;
use super::buffer::QueuedEvent;
use crate::context::Context;
use crate::envelope::{MAX_UPSTREAM_HOPS, event_of, is_housekeeping};
use crate::output::Output;
use crate::overlay::interest::Interests;
use crate::overlay::routing::SentCopies;
use crate::{Bound, EventFrame, EventId};
use bytes::Bytes;
use enroute_filter::Event;
use smallvec::SmallVec;
use std::sync::Arc;

/// A leaf's decision about an event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Upstream {
    /// It must not leave this site.
    Forbidden,
    /// The leaf has a lease, and no remote filter matches.
    Unwanted,
    Wanted,
}

impl Interests {
    pub(crate) fn keep_forbidden_local(&mut self, bound: Option<Arc<Bound>>) {
        if let Some(uplink) = &mut self.uplink {
            uplink.confinement = bound;
        }
    }

    pub(crate) fn set_own_bound(&mut self, bound: Option<Arc<Bound>>) {
        if let Some(uplink) = &mut self.uplink {
            uplink.own_bound = bound;
        }
    }

    /// Whether this is a leaf whose invitation has filters. Its clients have no right to the filters of other brokers,
    /// so no report may show one.
    pub(crate) fn hides_other_filters(&self) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.own_bound.is_some())
    }

    /// Whether this leaf's invitation forbids an event, so that its parent may have left out the filters that match it.
    pub(crate) fn is_beyond_invitation(&self, event: &Event) -> bool {
        self.uplink.as_ref().and_then(|it| it.own_bound.as_ref()).is_some_and(|bound| !bound.may_publish(event))
    }

    /// The bound of this leaf, if it keeps the events outside it local.
    pub(crate) fn confinement(&self) -> Option<&Bound> {
        self.uplink.as_ref()?.confinement.as_deref()
    }

    /// Whether an event must not leave this site.
    pub(crate) fn is_local(&self, event: &Event) -> bool {
        self.confinement().is_some_and(|bound| !bound.may_publish(event))
    }

    /// Whether this is a leaf, and an event may leave its site.
    pub(crate) fn is_uploadable(&self, event: &Event) -> bool {
        self.uplink.is_some() && !self.is_local(event)
    }

    /// As [`Interests::is_local`], for the event in the body of a frame.
    pub(crate) fn has_local_event(&self, body: &Bytes, cx: &Context) -> bool {
        self.confinement().is_some() && event_of(body, &cx.config.limits).is_some_and(|event| self.is_local(&event))
    }

    fn decide_upstream(&mut self, event: &Event, cx: &Context) -> Upstream {
        if self.is_local(event) {
            Upstream::Forbidden
        } else if self.is_leased(cx) && self.interested(event).is_empty() {
            Upstream::Unwanted
        } else {
            Upstream::Wanted
        }
    }

    /// Whether an attached leaf would send an event to its parent.
    pub(crate) fn would_send_up(&mut self, event: &Event, cx: &Context) -> bool {
        self.decide_upstream(event, cx) == Upstream::Wanted
    }

    /// Sends an event to the parent unless it is quenched, or buffers it if there is no uplink.
    pub(crate) fn send_event_up(&mut self, id: EventId, hop_limit: u16, event: &Event, cx: &mut Context) -> SentCopies {
        let mut sent = SentCopies::default();
        let decision = self.decide_upstream(event, cx);
        if decision == Upstream::Forbidden {
            cx.note_local_event(event);
            return sent;
        }
        let Some(uplink) = &mut self.uplink else { return sent };
        // A request is never buffered, because its replies are addressed to the current core broker.
        if id.is_request() && uplink.parent().is_none() {
            return sent;
        }
        let Some(parent) = uplink.parent.as_mut().filter(|parent| parent.attached) else {
            uplink.outgoing.push(QueuedEvent { id, hop_limit, event: event.clone(), queued_at: cx.now });
            self.trim_queue(cx);
            return sent;
        };
        let Some(hop_limit) = hop_limit.checked_sub(1) else {
            cx.counters.lost_hop_limit += 1;
            return sent;
        };
        if decision == Upstream::Unwanted {
            cx.counters.quenched += 1;
            return sent;
        }
        parent.counts.events_sent += 1;
        cx.counters.forwarded += 1;
        let frame =
            EventFrame { hop_limit, destinations: SmallVec::from([parent.id]), id, event: event.as_bytes().clone() };
        sent.add(parent.id.0);
        cx.out.push(Output::Forward { link: parent.link, frame });
        sent
    }

    /// Whether this is a leaf that a parent has accepted.
    pub(crate) fn has_parent(&self) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_some())
    }

    /// Whether there is a path to the core.
    pub(crate) fn has_path_to_core(&self) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_some() && !uplink.path().is_empty())
    }

    /// Sends a stream message to the core, if there is a path to it.
    pub(crate) fn send_stream_message_up(&mut self, parcel: Bytes, cx: &mut Context) {
        let id = cx.next_control_id();
        self.send_stream_frame_up(id, parcel, cx);
    }

    /// As [`Interests::send_stream_message_up`], for a message that has the id of its event.
    pub(crate) fn send_stream_frame_up(&mut self, id: EventId, event: Bytes, cx: &mut Context) {
        self.forward_up(EventFrame { hop_limit: MAX_UPSTREAM_HOPS, destinations: SmallVec::new(), id, event }, cx);
    }

    /// Sends a control frame to the parent, if that has a path to the core.
    pub(crate) fn forward_up(&mut self, frame: EventFrame, cx: &mut Context) {
        let parent = self.uplink.as_mut().and_then(|uplink| uplink.parent.as_mut());
        let Some(parent) = parent.filter(|it| it.attached && !it.path.is_empty()) else {
            return;
        };
        parent.counts.events_sent += u64::from(!is_housekeeping(&frame.event));
        let frame = EventFrame { destinations: SmallVec::from([parent.id]), ..frame };
        cx.out.push(Output::Forward { link: parent.link, frame });
    }

    /// Sends the buffered events.
    pub(crate) fn send_queued(&mut self, cx: &mut Context) {
        while let Some(uplink) = self.uplink.as_mut().filter(|uplink| uplink.attached().is_some())
            && let Some(queued) = uplink.outgoing.pop()
        {
            if queued.has_expired(cx.now) {
                cx.counters_ext.expired += 1;
            } else {
                self.send_event_up(queued.id, queued.hop_limit, &queued.event, cx);
            }
        }
    }

    /// Buffers the events that a lost uplink had not started to send.
    pub(crate) fn queue_unsent(&mut self, unsent: Vec<EventFrame>, cx: &mut Context) {
        for frame in unsent.into_iter().rev().filter(|frame| !frame.id.is_request()) {
            let event = Event::from_bytes(frame.event, &cx.config.limits);
            if let (Some(uplink), Ok(event)) = (&mut self.uplink, event) {
                uplink.outgoing.push_front(QueuedEvent {
                    id: frame.id,
                    hop_limit: frame.hop_limit,
                    event,
                    queued_at: cx.now,
                });
            }
        }
        self.trim_queue(cx);
        self.view_changed();
    }

    fn trim_queue(&mut self, cx: &mut Context) {
        if let Some(uplink) = &mut self.uplink {
            cx.counters.lost_kept += uplink.outgoing.trim(cx.config.kept_events, cx.config.kept_bytes);
        }
    }

    /// Sends an encoded control message or reply to the parent. Returns false if there is none.
    pub(crate) fn send_to_parent(&self, id: EventId, event: Bytes, hop_limit: u16, cx: &mut Context) -> bool {
        let Some(parent) = self.uplink.as_ref().and_then(Uplink::attached) else { return false };
        let frame = EventFrame { hop_limit, destinations: SmallVec::from([parent.id]), id, event };
        cx.out.push(Output::Forward { link: parent.link, frame });
        true
    }

    /// Sends the parent a control message that it does not forward. Returns false if there is no parent.
    pub(crate) fn send_control_to_parent(&self, body: Bytes, cx: &mut Context) -> bool {
        if !self.has_parent() {
            return false;
        }
        let id = cx.next_control_id();
        self.send_to_parent(id, body, 0, cx)
    }

    /// The id for a request that is published here. At a leaf, replies are addressed to its core broker.
    pub(crate) fn request_id(&self, token: u64, cx: &Context) -> EventId {
        let above = self.uplink.as_ref().and_then(|uplink| uplink.path().last().copied());
        EventId::of_request(above.unwrap_or(cx.identity.id), token)
    }
}
