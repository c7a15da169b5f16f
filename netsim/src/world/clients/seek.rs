//! Seeks of durable subscriptions. The module [`seek`](crate::oracle::durable::seek) has the oracle's rules for them.
//!
//! Clients act like an operator and the consumers that a seek has ended: the request is repeated until the broker has
//! confirmed it, and only then do consumers attach again. No delivery can therefore come from an unknown position.

use super::consumer::DurableRequest;
use crate::oracle::durable::DurableId;
use crate::oracle::durable::seek::Seek;
use crate::{SeekTarget, World};
use enroute_types::{DurableCommand, EventId, Refusal, Reply, StartPosition};
use std::time::Duration;

/// A seek that the broker has not confirmed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingSeek {
    to: SeekTarget,
    /// The broker's generation when the request was last sent.
    sent_in: Option<u64>,
}

impl World {
    /// Moves a durable subscription, and ends its consumers.
    pub(crate) fn seek(&mut self, client: usize, name: &str, to: SeekTarget) {
        let place = self.clients.durable_id(client, name);
        if self.oracle.durable.confirmed_filter(&place).is_some() {
            self.clients.seeks.entry(place).or_insert(PendingSeek { to, sent_in: None });
            self.send_seeks(client);
        }
    }

    /// Sends the pending seeks that a connected client's broker has not received since its start.
    pub(super) fn send_seeks(&mut self, client: usize) {
        let host = self.clients[client].host;
        let sent_in = Some(self.hosts[host].generation);
        for (place, pending) in self.clients.seeks.clone() {
            if place.0 != host || pending.sent_in == sent_in || self.clients[client].session.is_none() {
                continue;
            }
            self.clients.seeks.insert(place.clone(), PendingSeek { sent_in, ..pending });
            let (to, seek) = match (pending.to, self.stored_event(host, pending.to)) {
                (SeekTarget::End, _) => (StartPosition::End, Seek::End(self.hosts[host].disk.log.stored())),
                (_, Some(id)) => (StartPosition::Event(id), Seek::Event(id)),
                (_, None) => (StartPosition::Start, Seek::Start),
            };
            self.administer(client, DurableRequest::Seek(place, seek), DurableCommand::Seek { to, force: true });
        }
    }

    /// The id of a target event, if a broker's log has that event.
    fn stored_event(&self, host: usize, target: SeekTarget) -> Option<EventId> {
        let SeekTarget::Event(index) = target else { return None };
        let (_, event) = self.oracle.reliable.acknowledged().nth(index)?;
        event.id.filter(|_| self.log(host).has(&event.event))
    }

    /// Handles the reply to a seek, and lets the subscription's consumers attach again.
    pub(super) fn on_seek_reply(&mut self, place: &DurableId, seek: &Seek, reply: &Reply) {
        let Some(pending) = self.clients.seeks.remove(place) else { return };
        match reply {
            Reply::Stored => self.oracle.durable.seek(place, seek, &self.oracle.reliable, self.oracle.history.moment()),
            // A client has deleted the subscription meanwhile.
            Reply::Refused(Refusal::UnknownName { .. }) if self.oracle.durable.confirmed_filter(place).is_none() => {}
            // The seek could lose carried events, so the operator purges them. A crash may have hidden an earlier success.
            Reply::Refused(refusal) if refusal.to_string().contains("this seek could lose them") => {
                self.oracle.history.count("seeks_refused_for_carried_events");
                self.clients.seeks.insert(place.clone(), PendingSeek { to: SeekTarget::End, sent_in: None });
            }
            // Retention has deleted the target while the broker searched its log.
            Reply::Refused(_) if matches!(seek, Seek::Event(_)) && self.stored_event(place.0, pending.to).is_none() => {
                self.clients.seeks.insert(place.clone(), PendingSeek { sent_in: None, ..pending });
            }
            _ => self.complain(format!("an unexpected reply to the seek of {}: {reply:?}", place.1)),
        }
        let place = place.clone();
        self.later(Duration::ZERO, Box::new(move |world| world.resume_after_seek(&place)));
    }

    fn resume_after_seek(&mut self, place: &DurableId) {
        for client in 0..self.clients.len() {
            if self.clients[client].host == place.0 {
                self.send_seeks(client);
                self.attach_if_wanted(client, place);
            }
        }
    }
}
