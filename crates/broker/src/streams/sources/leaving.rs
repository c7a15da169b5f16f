//! The reliable and durable events of this run that a stop would leave behind.
//!
//! 1. A broker that is still joining the network has sent none of them.
//! 2. A core broker has sent them when all reachable brokers have fetched them.
//! 3. A leaf has sent them when it has pushed them, and the readers have had time for the fetches that follow its offer.
//!    Only the leaf can answer those, and no message says that the last one has come. For durable events, a stop
//!    that begins within that time waits for the [stored position](super::upload) instead, if that can be expected.
//! 4. A leaf that is uploading a durable backlog when the stop begins does not wait for durable events.

use super::Sources;
use super::source::ReaderState;
use super::upstream::BACKLOG_ALERT_DELAY;
use crate::envelope::Stream;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::{Flow, Pacer};
use crate::streams::shared::core_of;
use std::time::Duration;

/// The time in which a proxy gets the fetches of all its readers. A leaf adds two round trips to the proxy.
const FETCH_TIME: Duration = Duration::from_secs(1);

impl Sources {
    /// Whether a stop has to wait for the events that this run has accepted.
    pub(crate) fn has_events_to_send(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        Stream::ALL.into_iter().any(|stream| self.has_to_send(stream, pacer, journal, net))
    }

    /// The same for one stream.
    pub(crate) fn has_to_send(&self, stream: Stream, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        self.has_accepted(stream, journal, net)
            && match &net.interest.uplink {
                None => net.router.is_joining() || self.has_fetching_reader(stream, pacer, net),
                Some(_) if net.interest.has_path_to_core() => self.is_sending_up(stream, pacer, journal, net),
                Some(uplink) => uplink.is_attaching() || !net.router.has_tried_peers(),
            }
    }

    /// The reliable events that a reachable broker may lack if this one stops now.
    pub(super) fn count_endangered(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> usize {
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        if net.router.leaving_since().is_none() {
            0
        } else if self.has_to_send(Stream::Reliable, pacer, journal, net) {
            // A reader on a new path may have yet to fetch any of them.
            source.events.len()
        } else if net.cx.config.leaf {
            0
        } else {
            let acked = |broker| source.readers.get(&broker).map(|reader| reader.acked).unwrap_or_default();
            let lowest = self.unacknowledging_readers(net).map(acked).min();
            lowest.map_or(0, |at| source.events.len() - source.events.partition_point(|it| it.at <= at))
        }
    }

    /// Applies rule 4 at a leaf, and otherwise lets it learn soon that its durable events are stored.
    pub(crate) fn on_leaving(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if !net.interest.has_path_to_core() || !self.has_accepted(Stream::Durable, journal, net) {
            return;
        }
        self.upload.leaves_backlog = self.is_uploading_backlog(pacer, journal, net);
        if self.is_sending_up(Stream::Durable, pacer, journal, net) {
            self.hasten_upload(pacer, journal, net);
        }
    }

    fn has_accepted(&self, stream: Stream, journal: &Journal, net: &Network) -> bool {
        let source = &self.streams[net.cx.own_stream(stream)];
        match stream {
            Stream::Reliable => !source.events.is_empty(),
            Stream::Durable => {
                let after = journal.recovered_upto().max(self.upload.uploaded);
                after < source.head() && journal.may_have_published(after, source.head())
            }
        }
    }

    fn has_fetching_reader(&self, stream: Stream, pacer: &Pacer, net: &Network) -> bool {
        let own = net.cx.own_stream(stream);
        let mut others = net.router.topology().reachable().filter(|broker| *broker != own.0);
        others.any(|broker| {
            self.streams[own].readers.get(&broker).is_none_or(|reader| reader.state != ReaderState::Live)
                || pacer.outbox((broker, stream)).is_some_and(|outbox| outbox.has_queued(Flow::Stream(own.0)))
        })
    }

    fn is_sending_up(&self, stream: Stream, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        let upstream = &self.upstreams[stream as usize];
        if !upstream.is_offered() {
            return true;
        }
        let source = &self.streams[net.cx.own_stream(stream)];
        let outbox = pacer.outbox((core_of(net), stream));
        let is_responding = outbox.is_some_and(|outbox| outbox.is_busy());
        let (stop, leaves_backlog) = match net.router.leaving_since() {
            Some(stop) => (stop, self.upload.leaves_backlog),
            None => (net.cx.now, self.is_uploading_backlog(pacer, journal, net)),
        };
        if stream == Stream::Durable && leaves_backlog {
            return false;
        }
        let fetches_end = upstream.offered_at.max(upstream.fetched_at) + FETCH_TIME + 2 * net.uplink_round_trip();
        let awaits_position = stream == Stream::Durable && stop < fetches_end && self.upload.expects_position(net);
        let awaits_fetches = awaits_position || net.cx.now < fetches_end;
        source.first_unsent() < source.events.len() || is_responding || awaits_fetches
    }

    /// Whether durable events have waited long for the uplink, or a reader fetches more old ones than the window holds.
    fn is_uploading_backlog(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        let is_responding = pacer.outbox((core_of(net), Stream::Durable)).is_some_and(|outbox| outbox.is_busy());
        let is_fetched = is_responding && self.has_older_events(journal, &net.cx) && self.has_aged_events(net);
        self.upstreams[Stream::Durable as usize].is_offered() && (self.unsent(pacer, net).is_late || is_fetched)
    }

    /// Whether the first event that is not known to be stored is of an earlier run, or older than a brief queue.
    fn has_aged_events(&self, net: &Network) -> bool {
        let events = &self.streams[net.cx.own_stream(Stream::Durable)].events;
        let first = events.get(events.partition_point(|kept| kept.at <= self.upload.uploaded));
        self.upload.uploaded < self.upload.inherited_end
            || first.is_some_and(|kept| net.cx.uptime().since(kept.published) >= BACKLOG_ALERT_DELAY)
    }
}
