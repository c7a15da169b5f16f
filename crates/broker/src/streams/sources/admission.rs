//! Holds reliable publications back until the stream has room and its [marker](super::unconfirmed) is stored.

use super::Sources;
use crate::context::{Context, Timer};
use crate::envelope::{Stream, max_event_bytes};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{ClientId, Position, Refusal, RequestId, Time};
use enroute_filter::Event;

impl Sources {
    /// Returns true if a reliable event may be published now, and otherwise queues it.
    pub(crate) fn admit(
        &mut self,
        publisher: (ClientId, RequestId),
        event: &Event,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Result<bool, Refusal> {
        if event.as_bytes().len() > max_event_bytes() {
            return Err(Refusal::Limit { what: "bytes of a reliable event".into(), limit: max_event_bytes() as u64 });
        }
        if self.publications.is_empty() && journal.mark_reliable_events(event, net) && self.make_room(event, net) {
            return Ok(true);
        }
        self.publications.push(publisher, event, net.cx.now, &net.cx.config)?;
        net.cx.timers.start(Timer::StreamBufferDeadline, net.cx.now + net.cx.config.publish_wait);
        Ok(false)
    }

    /// Takes the oldest queued event if there is room for it, or its deadline has passed.
    pub(crate) fn admit_queued(
        &mut self,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<((ClientId, RequestId), Event)> {
        let (event, deadline) = self.publications.front()?;
        if !journal.mark_reliable_events(&event, net) {
            if net.cx.now < deadline {
                return None;
            }
            journal.stop_waiting_for_marker();
        }
        if !self.make_room(&event, net) {
            if net.cx.now < deadline {
                return None;
            }
            self.stop_waiting_for_readers(&net.cx);
        }
        // The first event has waited for its marker. Readers that have a statement expect another after a crash.
        let own = net.cx.own_stream(Stream::Reliable);
        if self.run_scopes.get(own).is_none() {
            self.run_scopes.set(own, journal.run_scope(Position::default()).map(Into::into), &net.cx);
        }
        Some((self.publications.pop()?, event))
    }

    pub(crate) fn admission_deadline(&self) -> Option<Time> {
        self.publications.deadline()
    }

    /// The number of reliable publications that wait for room.
    pub(crate) fn queued_publications(&self) -> usize {
        self.publications.len()
    }

    /// Makes room for a reliable event by evicting events that all reachable readers have acknowledged. Returns false
    /// if that is not enough.
    fn make_room(&mut self, event: &Event, net: &Network) -> bool {
        let (own, limit) = (net.cx.own_stream(Stream::Reliable), net.cx.config.stream_bytes);
        while self.streams[own].bytes + event.as_bytes().len() > limit {
            let source = &self.streams[own];
            let Some(oldest) = source.events.front().map(|kept| kept.at) else { return true };
            if oldest > source.acked {
                let acked = self.acked_by_all(net);
                self.streams[own].acked = acked;
                if oldest > acked {
                    return false;
                }
            }
            self.streams[own].evict_oldest();
        }
        true
    }

    /// Allows all retained events to be evicted, after the wait for readers has timed out. A reader that never
    /// acknowledges thus delays publishers once, and not for each event.
    fn stop_waiting_for_readers(&mut self, cx: &Context) {
        let own = cx.own_stream(Stream::Reliable);
        let source = &mut self.streams[own];
        source.acked = source.head();
    }

    /// The position up to which all reachable readers have acknowledged the reliable stream.
    fn acked_by_all(&self, net: &Network) -> Position {
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        if net.interest.has_path_to_core() && self.upstreams[Stream::Reliable as usize].is_offered() {
            return source.sent_up;
        }
        let reachable = source.readers.iter().filter(|(broker, _)| net.router.topology().route(**broker).is_some());
        let acked = reachable.map(|(_, reader)| if reader.is_due() { reader.acked } else { source.head() });
        acked.min().unwrap_or(source.head())
    }
}
