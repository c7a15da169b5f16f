//! The reliable and durable events of this run that a stop would leave behind.
//!
//! 1. A broker that is still joining the network has sent none of them.
//! 2. A core broker has sent them when all reachable brokers have fetched them.
//! 3. A leaf has sent them when it has pushed them, and the readers have had time for the fetches that follow its offer.
//!    Only the leaf can answer those, and no message says that the last one has come. For durable events, the
//!    [stored position](super::upload) ends that wait earlier.
//! 4. A leaf that was uploading a durable backlog before the stop does not wait for durable events.

use super::Sources;
use super::source::ReaderState;
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::journal::Journal;
use crate::streams::pacing::{Flow, Pacer};
use crate::streams::shared::core_of;
use std::time::Duration;

/// The time in which a proxy gets the fetches of all its readers. A leaf adds two round trips to the proxy.
const FETCH_TIME: Duration = Duration::from_secs(1);

impl Sources {
    /// Whether a stop has to wait for the events that this run has accepted.
    pub(crate) fn has_events_to_send(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        let mut streams = Stream::ALL.into_iter().filter(|stream| self.has_accepted(*stream, journal, net));
        streams.any(|stream| match &net.interest.uplink {
            None => net.router.is_joining() || self.has_fetching_reader(stream, pacer, net),
            Some(_) if net.interest.has_path_to_core() => self.is_sending_up(stream, pacer, journal, net),
            Some(uplink) => uplink.is_attaching() || !net.router.has_tried_peers(),
        })
    }

    /// Lets a leaf that begins to leave learn soon that its durable events are stored.
    pub(crate) fn ask_before_stop(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if net.interest.has_path_to_core()
            && net.interest.uplink.is_some()
            && self.has_accepted(Stream::Durable, journal, net)
            && self.is_sending_up(Stream::Durable, pacer, journal, net)
        {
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
        let others = net.router.topology().reachable().filter(|broker| *broker != own.0);
        others.filter(|broker| net.router.reads_streams(*broker, &net.cx)).any(|broker| {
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
        let stop = net.router.leaving_since().unwrap_or(net.cx.now);
        if stream == Stream::Durable
            && upstream.offered_at < stop
            && self.has_backlog(is_responding, pacer, journal, net)
        {
            return false;
        }
        let fetches_end = upstream.offered_at.max(upstream.fetched_at) + FETCH_TIME + 2 * net.uplink_round_trip();
        source.first_unsent() < source.events.len() || is_responding || net.cx.now < fetches_end
    }

    /// Whether durable events have waited long for the uplink, or a reader fetches more than the window holds.
    fn has_backlog(&self, is_responding: bool, pacer: &Pacer, journal: &Journal, net: &Network) -> bool {
        self.unsent(pacer, net).is_late || is_responding && self.has_older_events(journal, &net.cx)
    }
}
