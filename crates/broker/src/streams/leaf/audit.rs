//! A leaf's reliable events on a path with a broker of release 0.1.7, which has no reliable feed.
//!
//! The leaf then delivers their copies at once. After an outage it sends an **audit**: its core broker searches the
//! sources for a matching event after the leaf's positions, and each finding is a gap.

use super::{LeafStreams, Wanted};
use crate::context::Context;
use crate::envelope::{FeedRequest, MAX_UPSTREAM_HOPS, Stream};
use crate::overlay::interest::Network;
use crate::streams::readers::Readers;
use crate::streams::shared::before;
use crate::{BrokerId, EventId, Position, Time};
use std::time::Duration;

/// An outage begins this much earlier than the link's timeout, for the events that were queued.
const QUEUEING_MARGIN: Duration = Duration::from_secs(15);

/// The time without a path, until a feed or an audit has covered it.
#[derive(Debug)]
pub(super) struct Outage {
    start: Time,
    /// The positions that had moved shortly before.
    after: Vec<(BrokerId, Position)>,
}

impl LeafStreams {
    /// Records that this leaf has lost its path to the core, or has started without one.
    pub(crate) fn begin_outage(&mut self, readers: &Readers, net: &Network) {
        let cx = &net.cx;
        let margin = QUEUEING_MARGIN + 3 * (cx.config.keep_alive + net.uplink_round_trip());
        // A suspended leaf notices nothing until it wakes.
        let suspend = cx.last_suspend.as_ref().filter(|it| cx.now <= it.end + margin);
        let has_had_path = net.interest.uplink.as_ref().is_some_and(|uplink| !uplink.last_path().is_empty());
        let start = if has_had_path { before(suspend.map_or(cx.now, |it| it.start), margin) } else { cx.started_at };
        self.outage.get_or_insert_with(|| {
            let recent = readers.reliable_streams().filter(|it| readers.moved_at(*it) >= Some(start));
            Outage { start, after: recent.map(|origin| (origin.0, readers.cursors()[&origin].offset())).collect() }
        });
    }

    /// Handles the confirmation of a path.
    pub(crate) fn on_path_confirmed(&mut self, has_plain_feeds: bool) {
        self.has_old_path = !has_plain_feeds;
        self.outage.take_if(|_| has_plain_feeds);
    }

    pub(crate) fn has_old_path(&self) -> bool {
        self.has_old_path
    }

    /// Moves a position to a reliable copy, from which the next feed or audit continues.
    pub(crate) fn note_reliable_copy(&mut self, id: EventId, readers: &mut Readers, cx: &mut Context) {
        readers.advance((id.origin, Stream::Reliable), id.into(), None, cx);
        self.feeds[Stream::Reliable as usize].heard_at = Some(cx.now);
    }

    pub(super) fn request_audit(&mut self, wanted: &Wanted, net: &mut Network) {
        let Some((filter, earliest)) = wanted.cover().zip(wanted.earliest()) else {
            self.outage = None;
            return;
        };
        let Some(Outage { start, after }) = &self.outage else { return };
        let since = net.cx.now.since(earliest.max(*start)) + self.transit_margin(Stream::Reliable, net);
        let feed = &mut self.feeds[Stream::Reliable as usize];
        feed.number += 1;
        let request = FeedRequest { feed: feed.id(&net.cx), since, after: after.clone(), filter, starts: Vec::new() };
        self.hold_request(Stream::Reliable, net.cx.next_control_id(), MAX_UPSTREAM_HOPS, request, net);
    }

    pub(crate) fn on_audited(&mut self, id: Position, net: &Network) {
        let is_latest = id == self.feeds[Stream::Reliable as usize].id(&net.cx);
        self.outage.take_if(|_| is_latest && net.has_confirmed_path());
    }
}
