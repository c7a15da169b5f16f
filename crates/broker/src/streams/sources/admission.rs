//! Holds reliable publications back until the stream has room and there is evidence of them: a stored
//! [marker](super::unconfirmed), or an answered [declaration](super::declaration). Without evidence, they are refused.

use super::Sources;
use crate::context::{Context, Timer, stretch};
use crate::envelope::{Stream, max_event_bytes};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{ClientId, Position, Refusal, RejectionKind, RequestId, Time};
use enroute_filter::Event;

const NO_MARKER: &str = "the broker's disk has not recorded in time that there are reliable events, so a crash could lose \
                         this one without a gap; check the disk, and publish again";
const NO_ANSWER: &str = "this broker has no working data directory and is cut off, so a crash could lose its first \
                         reliable event without a gap; publish again when it is connected, or start it with \
                         `data_dir` or `declare_reliable = true`";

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
        let has_evidence = self.secure_evidence(event, journal, net);
        if self.publications.is_empty() && has_evidence && self.make_room(event, net) {
            return Ok(true);
        }
        let mut wait = net.cx.config.publish_wait;
        if self.lacks_evidence(journal, &net.cx) {
            wait = stretch(wait, net.cx.round_trips.longest().max(net.uplink_round_trip()));
        }
        self.publications.push_until(publisher, event, net.cx.now + wait, &net.cx.config)?;
        net.cx.timers.start(Timer::StreamBufferDeadline, net.cx.now + wait);
        Ok(false)
    }

    /// Whether a crash would leave a trace of an event. It appends the marker that the event needs.
    fn secure_evidence(&mut self, event: &Event, journal: &mut Journal, net: &mut Network) -> bool {
        let has_evidence = match journal.records_lineage() {
            true => journal.mark_reliable_events(event, net),
            false if !self.lacks_evidence(journal, &net.cx) || net.interest.is_local(event) => return true,
            false => self.declaration.is_alone(journal, net),
        };
        if has_evidence {
            self.note_evidence(&net.cx);
        }
        has_evidence
    }

    /// Takes the oldest queued event if there is room for it, or its deadline has passed. It refuses those that have
    /// no evidence by then.
    pub(crate) fn admit_queued(
        &mut self,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<((ClientId, RequestId), Event)> {
        let (event, deadline) = loop {
            let (event, deadline) = self.publications.front()?;
            if self.secure_evidence(&event, journal, net) {
                break (event, deadline);
            } else if net.cx.now < deadline {
                return None;
            }
            let (client, request) = self.publications.pop()?;
            let cause = if journal.records_lineage() { NO_MARKER } else { NO_ANSWER };
            net.cx.refuse(client, request, RejectionKind::NotRecorded.refusal(cause));
        };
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
