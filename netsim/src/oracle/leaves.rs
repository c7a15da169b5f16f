//! The oracle's tracking of events between leaves and their parents.

use super::Oracle;

use enroute_broker::{is_about_request, is_control};
use enroute_types::{EventFrame, EventId, Time};

impl Oracle {
    /// Records that an event is sent from a leaf to its parent, or the other way.
    pub(crate) fn leaf_link_sent(&mut self, hop: [usize; 2], up: bool, frame: &EventFrame, now: Time) {
        if is_control(&frame.event) || is_about_request(frame.id) {
            return;
        }
        let Some(number) = self.number(frame.id, &frame.event) else {
            return self.history.complain(format!("a broker forwarded event {}, which was never published", frame.id));
        };
        let is_durable = self.reliable.get(number).is_some_and(|it| it.is_durable);
        if !up
            && !is_durable
            && let Err(complaint) = self.copies.goes_down(hop, frame)
        {
            self.history.complain(complaint);
        }
        if let Some(publication) = self.moved(number, now) {
            publication.crossings.push(hop);
        }
    }

    /// Records an arrival over a link between a leaf and its parent.
    pub(crate) fn leaf_link_arrived(&mut self, at: usize, frame: &EventFrame, now: Time) {
        self.copies.leaf_link_arrived(frame);
        if !self.settled {
            self.uploads.note_changed_readers(at);
        }
        if let Some(publication) = self.touch(frame.id, now) {
            publication.visited.insert(at);
        }
    }

    /// Records that an event has left a leaf's buffer.
    pub(crate) fn left_buffer(&mut self, id: EventId, now: Time) {
        self.touch(id, now);
    }

    /// Records that a buffered event was lost in a crash. Its lifetime extends until now for all subscribers.
    pub(super) fn lost_waiting(&mut self, id: EventId, now: Time) {
        if let Some(publication) = self.touch(id, now) {
            publication.lost_up = true;
        }
    }

    /// Records a loss on a link between a leaf and its parent. On the way up, it affects all brokers above. On the way
    /// down, it affects the leaves in `below`.
    pub(crate) fn leaf_link_lost(&mut self, up: bool, below: Vec<usize>, frame: &EventFrame, now: Time) {
        if let Some(publication) = self.touch(frame.id, now) {
            if up {
                publication.lost_up = true;
            } else {
                publication.lost_down.extend(below);
            }
        }
    }

    /// Records that a broken uplink has returned an unsent event to the leaf, which will send it over the next one.
    pub(crate) fn leaf_link_returned(&mut self, from: usize, frame: &EventFrame, now: Time) {
        if let Some(publication) = self.touch(frame.id, now)
            && let Some(place) = publication.crossings.iter().rposition(|hop| hop[0] == from)
        {
            publication.crossings.remove(place);
        }
    }
}
