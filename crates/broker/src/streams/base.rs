//! The four lowest owners together, because a fetch with a filter needs all of them.

use super::pacing::Pacer;
use super::readers::Readers;
use super::sources::{LocalRequester, Outlets, Response, Sources};
use super::statements::state_to_peer;
use crate::Position;
use crate::envelope::{FetchResponse, Origin, PositionKind, Request, StreamMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

/// The owners that replays borrow.
pub(crate) struct Base<'a> {
    pub(crate) journal: &'a mut Journal,
    pub(crate) pacer: &'a mut Pacer,
    pub(crate) sources: &'a mut Sources,
    pub(crate) readers: &'a mut Readers,
}

/// Borrows a [`Base`] from the fields of a struct. Unlike a method, it leaves the other fields available.
macro_rules! base {
    ($owners:ident) => {
        &mut $crate::streams::base::base!(owned $owners)
    };
    (owned $owners:ident) => {
        $crate::streams::base::Base {
            journal: &mut $owners.journal,
            pacer: &mut $owners.pacer,
            sources: &mut $owners.sources,
            readers: &mut $owners.readers,
        }
    };
}
pub(crate) use base;

/// The fetch of a replay.
pub(crate) struct FilteredFetch {
    pub(crate) origin: Origin,
    pub(crate) number: u64,
    pub(crate) after: Position,
    /// How far it reaches back if it has no position.
    pub(crate) since: Duration,
    pub(crate) filter: Arc<Filter>,
}

/// An owner that sends fetches with a filter.
pub(crate) trait Fetcher {
    fn has_fetch(&self, number: u64) -> bool;

    /// Handles one message of the response to such a fetch.
    fn on_response(&mut self, part: FetchResponse, base: &mut Base, net: &mut Network);
}

/// Lets a fetcher receive the responses of this broker's own sources.
pub(crate) struct LocalFetcher<'a, F> {
    pub(crate) fetcher: &'a mut F,
    pub(crate) readers: &'a mut Readers,
}

impl<F: Fetcher> LocalRequester for LocalFetcher<'_, F> {
    fn is_waiting(&self, fetch: u64) -> bool {
        self.fetcher.has_fetch(fetch)
    }

    fn on_response(
        &mut self,
        part: FetchResponse,
        sources: &mut Sources,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.fetcher.on_response(part, &mut Base { journal, pacer, sources, readers: self.readers }, net);
    }
}

impl Base<'_> {
    /// Sends a fetch with a filter to the broker that serves its stream. If that is this broker, the response begins now.
    pub(crate) fn send_fetch(&mut self, fetcher: &mut impl Fetcher, fetch: FilteredFetch, net: &mut Network) {
        let FilteredFetch { origin, number, after, since, filter } = fetch;
        let Base { journal, pacer, sources, readers } = self;
        let (proxy, fetch_id) = (readers.proxy_or_source(origin), net.cx.own_position(number));
        if proxy == net.cx.identity.id {
            let response = Response::new(proxy, origin, fetch_id, Some(filter), after);
            let requester = &mut LocalFetcher { fetcher, readers };
            sources.begin_response(response, since, &mut Outlets { journal, pacer, requester }, net);
        } else {
            // Without a prompt, no fetch of a cursor has carried the statement, and gaps would lack their lost range.
            if !readers.cursors().get(&origin).is_some_and(|cursor| cursor.prompt().is_entry()) {
                state_to_peer(proxy, pacer, net);
            }
            pacer.send_message(proxy, origin, &StreamMessage::ReplayFetch { fetch_id, after, since, filter }, net);
        }
    }

    /// Whether this broker is still answering such a fetch of its own.
    pub(crate) fn is_responding_to(
        &mut self,
        fetcher: &mut impl Fetcher,
        origin: Origin,
        request: Request,
        net: &mut Network,
    ) -> bool {
        let Base { journal, pacer, sources, readers } = self;
        let requester = &mut LocalFetcher { fetcher, readers };
        sources.is_answering(net.cx.identity.id, origin, request, &mut Outlets { journal, pacer, requester }, net)
    }
}

/// The same owners by value, for the tests of higher ones.
#[cfg(test)]
#[derive(Default)]
pub(crate) struct OwnedBase {
    pub(crate) journal: Journal,
    pub(crate) pacer: Pacer,
    pub(crate) sources: Sources,
    pub(crate) readers: Readers,
}

#[cfg(test)]
impl OwnedBase {
    /// Owners that have published durable events. The attribute `n` of each is its sequence number.
    pub(crate) fn with_events(events: i64, fetcher: &mut impl Fetcher, net: &mut Network) -> OwnedBase {
        let mut owners = OwnedBase::default();
        let OwnedBase { journal, pacer, sources, readers } = &mut owners;
        let outlets = &mut Outlets { journal, pacer, requester: &mut LocalFetcher { fetcher, readers } };
        for event in (1..=events).map(crate::fixtures::event) {
            sources.publish_in_stream(crate::envelope::Stream::Durable, net.cx.next_event_id(), &event, outlets, net);
        }
        owners
    }
}
