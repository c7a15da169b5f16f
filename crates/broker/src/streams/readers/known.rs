//! The sources of durable events that this broker knows, and whether it can read them.

use super::Readers;
use super::cursor::{Cursor, Presence};
use crate::context::Context;
use crate::envelope::is_bookmark;
use crate::envelope::{Goodbye, Origin, PositionKind, Stream, is_same_run};
use crate::journal::{Journal, is_retired};
use crate::overlay::interest::Network;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position};
use std::collections::BTreeSet;
use std::time::Duration;

impl Readers {
    /// The known sources of durable events.
    pub(crate) fn durable_sources(
        &self,
        sources: &Sources,
        journal: &Journal,
        cx: &Context,
    ) -> impl Iterator<Item = BrokerId> {
        let met = self.cursors.keys().filter(|(_, stream)| *stream == Stream::Durable).map(|(source, _)| *source);
        let is_unmet = |source: &BrokerId| !self.cursors.contains_key(&(*source, Stream::Durable));
        let others = met.chain(journal.remembered_sources(cx).filter(is_unmet)).filter(|it| *it != cx.identity.id);
        [cx.identity.id].into_iter().chain(others).filter(|it| self.is_durable_source(*it, sources, journal, cx))
    }

    /// The absent members of the roster that may have durable events, although they are no known sources. Such a broker
    /// has a log, is still expected, and has not said goodbye without a stream.
    pub(crate) fn absent_members(&self, journal: &Journal, net: &Network) -> Vec<BrokerId> {
        let absent = journal.ledger().roster.values().filter(|it| !it.entry.is_transient && !it.is_online(net));
        let expected = absent.filter(|it| !it.expected_for(&net.cx).is_zero()).map(|it| &it.entry);
        let has_no_stream = |goodbye: Goodbye| goodbye.heads[Stream::Durable as usize].is_unset();
        let possible = expected.filter(|it| !it.final_goodbye().is_some_and(has_no_stream)).map(|it| it.id);
        possible.filter(|it| *it != net.cx.identity.id && !self.cursors.contains_key(&(*it, Stream::Durable))).collect()
    }

    /// The broker that serves a source's durable stream, and its prompt.
    pub(crate) fn offer_of(&self, source: BrokerId) -> Option<(BrokerId, Position)> {
        let cursor = self.cursors.get(&(source, Stream::Durable))?;
        Some((cursor.proxy?, cursor.prompt))
    }

    /// Whether a position lies above the run that its source has offered, as it does after a restore with a slow clock.
    pub(crate) fn is_above_offer(&self, source: BrokerId, at: Position) -> bool {
        self.offer_of(source).is_some_and(|(_, prompt)| prompt.incarnation < at.incarnation)
    }

    /// Whether a restore has abandoned the run of a position, so that it says nothing about the lower ones that follow.
    pub(crate) fn is_abandoned(&self, source: BrokerId, at: Position) -> bool {
        let cursor = self.cursors.get(&(source, Stream::Durable)).filter(|it| it.offset.incarnation < at.incarnation);
        cursor.is_some_and(|it| it.trail.positions().any(|end| is_same_run(end, at)))
    }

    /// Keeps a position in a hub's archive among the cursors of a leaf's feed, so that it is stored with them.
    pub(crate) fn set_bookmark(&mut self, origin: Origin, at: Position) {
        self.cursors.insert(origin, Cursor::after(at));
    }

    pub(crate) fn has_bookmark(&self) -> bool {
        self.cursors.values().any(|cursor| is_bookmark(cursor.offset))
    }

    /// Whether a broker is known to have durable events.
    pub(crate) fn is_durable_source(
        &self,
        broker: BrokerId,
        sources: &Sources,
        journal: &Journal,
        cx: &Context,
    ) -> bool {
        if broker == cx.identity.id {
            return sources.serves(cx.own_stream(Stream::Durable));
        }
        let cursor = self.cursors.get(&(broker, Stream::Durable));
        cursor.map_or_else(|| journal.remembers_source(broker, cx), |it| !is_bookmark(it.offset))
            && !self.is_source_retired(broker, journal, cx)
    }

    /// Whether replays no longer expect a source. Its cursor stays, so that its return causes no duplicates.
    pub(crate) fn is_source_retired(&self, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
        let Some(cursor) = self.cursors.get(&(source, Stream::Durable)) else {
            let last_contact = || journal.ledger().sources.get(&source).is_some_and(|at| is_retired(*at, cx));
            return journal.roster_record(source).map_or_else(last_contact, |it| it.expected_for(cx).is_zero());
        };
        let is_absent = cursor.is_given_up() || cursor.prompt().is_unset();
        let last_contact = journal.ledger().sources.get(&source).copied().or(cursor.given_up_at);
        cursor.presence == Presence::Dismissed || is_absent && last_contact.is_some_and(|at| is_retired(at, cx))
    }

    pub(crate) fn is_reachable(&self, source: BrokerId, sources: &Sources, net: &Network) -> bool {
        let proxy = self.proxy_or_source((source, Stream::Durable));
        if proxy != net.cx.identity.id {
            return net.router.topology().route(proxy).is_some();
        }
        // A leaf broker's stream may still have to be offered here.
        source == proxy || sources.serves((source, Stream::Durable))
    }

    /// Whether a source's durable stream has been offered, by the source or its proxy, and can be fetched now.
    pub(crate) fn can_fetch_from(&self, source: BrokerId, sources: &Sources, net: &Network) -> bool {
        let origin = (source, Stream::Durable);
        match self.cursors.get(&origin).and_then(|cursor| cursor.proxy()) {
            Some(proxy) if proxy == net.cx.identity.id => sources.serves(origin),
            Some(proxy) => net.router.topology().route(proxy).is_some(),
            None => false,
        }
    }

    /// Whether this broker has to fetch events of a stream before it gets new ones.
    pub(crate) fn is_behind(&self, origin: Origin, sources: &Sources, net: &Network) -> bool {
        self.cursors.get(&origin).is_some_and(|cursor| !cursor.is_live())
            || sources.is_reader_behind(origin, net.cx.identity.id)
    }

    /// Whether a backlog of durable events is known to be on its way from a reachable broker.
    pub(crate) fn has_backlog(&self, sources: &Sources, net: &Network) -> bool {
        let is_behind = |(origin, cursor): (&Origin, &Cursor)| {
            let is_fetching = cursor.needs_fetch(origin.0, net) && self.is_source_reachable(*origin, sources, net);
            origin.1 == Stream::Durable && (is_fetching || sources.expects_delayed_events(*origin, net.cx.now))
        };
        self.cursors.iter().any(is_behind)
    }

    /// The age of the oldest durable event that may still arrive. An absent broker counts until an operator retires it.
    /// Returns `None` if a source may have a backlog of any age, and at a leaf, which has no roster.
    pub(crate) fn source_lag(&self, sources: &Sources, journal: &Journal, net: &Network) -> Option<Duration> {
        let (ledger, cx) = (journal.ledger(), &net.cx);
        if cx.config.leaf || net.interest.may_discover_sources(&net.router, cx) {
            return None;
        }
        let listed = ledger.roster.values().filter(|it| !it.entry.is_transient).map(|it| it.entry.id);
        let mut lag = Duration::ZERO;
        for source in listed.chain(ledger.sources.keys().copied()) {
            let origin = (source, Stream::Durable);
            if !journal.is_retired(source) && !self.is_current(origin, sources, journal, net) {
                // It may have run offline since its goodbye, also while this broker was down.
                let record = journal.roster_record(source).filter(|_| self.is_drained(origin, journal, cx))?;
                lag = lag.max(record.age(cx).saturating_add(ledger.downtime));
            }
        }
        Some(lag)
    }

    /// The known sources whose durable events may not all have arrived. `None` while the sources are not known.
    pub(crate) fn incomplete_sources(
        &self,
        sources: &Sources,
        journal: &Journal,
        net: &Network,
    ) -> Option<BTreeSet<BrokerId>> {
        let is_unread = |source: &BrokerId| {
            let origin = (*source, Stream::Durable);
            !self.is_source_reachable(origin, sources, net)
                || self.is_behind(origin, sources, net)
                || sources.expects_delayed_events(origin, net.cx.now)
        };
        let others = self.durable_sources(sources, journal, &net.cx).filter(|source| *source != net.cx.identity.id);
        let others = others.filter(|source| !self.is_drained((*source, Stream::Durable), journal, &net.cx));
        (!net.interest.may_discover_sources(&net.router, &net.cx)).then(|| others.filter(is_unread).collect())
    }
}
