//! The message that carries one event to the feeds of several leaves behind one link.

use super::fields::{Header, Numbers};
use super::{StreamMessage, max_event_bytes, micros};
use crate::envelope::reserved::stream_kind::JOINED_FEED_EVENTS;
use crate::{BrokerId, Position};
use bytes::Bytes;
use std::time::Duration;

/// The most bytes that a member takes.
const MAX_MEMBER_BYTES: usize = 38;

/// Stands for one feed event of each member. The frame carries the event's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinedFeeds {
    pub(crate) members: Vec<JoinedFeed>,
    pub(crate) age: Duration,
    pub(crate) event: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JoinedFeed {
    pub(crate) leaf: BrokerId,
    pub(crate) feed: Position,
    pub(crate) number: u64,
}

impl JoinedFeeds {
    /// Begins with the message for one leaf, if that is a feed event.
    pub(crate) fn of(leaf: BrokerId, message: &StreamMessage) -> Option<JoinedFeeds> {
        let StreamMessage::FeedEvent { feed, number, age, ref event } = *message else { return None };
        Some(JoinedFeeds { members: vec![JoinedFeed { leaf, feed, number }], age, event: event.clone() })
    }

    /// Adds a message with the same id that has waited for some time. Returns whether the frame can stand for it too.
    pub(crate) fn add(&mut self, leaf: BrokerId, message: &StreamMessage, waited: Duration) -> bool {
        let StreamMessage::FeedEvent { feed, number, age, ref event } = *message else { return false };
        let has_room = self.event.len() + MAX_MEMBER_BYTES * (self.members.len() + 1) <= max_event_bytes();
        // A restored source can use one id for two events.
        let fits = has_room && (std::ptr::eq(&**event, &*self.event) || *event == self.event);
        if fits {
            self.members.push(JoinedFeed { leaf, feed, number });
            // An age that is too long would withhold the event from a new subscription.
            self.age = self.age.min(age.saturating_add(waited));
        }
        fits
    }

    /// The message for some of the members, and the leaf that it names. A single member gets its own.
    pub(crate) fn message_for(&self, members: Vec<JoinedFeed>) -> (Option<BrokerId>, StreamMessage) {
        let (age, event) = (self.age, self.event.clone());
        match members[..] {
            [JoinedFeed { leaf, feed, number }] => (Some(leaf), StreamMessage::FeedEvent { feed, number, age, event }),
            _ => (None, StreamMessage::JoinedFeeds(JoinedFeeds { members, age, event })),
        }
    }
}

impl Header {
    pub(super) fn write_joined_feeds(&self, joined: &JoinedFeeds) -> Bytes {
        let mut rest = Vec::with_capacity(MAX_MEMBER_BYTES * joined.members.len() + joined.event.len());
        for JoinedFeed { leaf, feed, number } in &joined.members {
            rest.extend(leaf.0.to_le_bytes());
            for value in [feed.incarnation, feed.number, *number] {
                self.put(value, &mut rest);
            }
        }
        rest.extend_from_slice(&joined.event);
        self.write(JOINED_FEED_EVENTS, &[], [micros(joined.age), joined.members.len() as u64], &rest)
    }
}

impl Numbers {
    pub(super) fn joined_feeds(mut self) -> Option<JoinedFeeds> {
        let age = self.duration()?;
        // The length of the body limits this allocation.
        let mut members = Vec::new();
        for _ in 0..self.number()? {
            members.push(JoinedFeed { leaf: BrokerId(self.fixed()?), feed: self.position()?, number: self.number()? });
        }
        Some(JoinedFeeds { members, age, event: self.rest })
    }
}
