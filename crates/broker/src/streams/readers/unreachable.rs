//! Reports sources that stay unreachable.
//!
//! A reader cannot know whether a source published anything after their last contact, so it reports a gap without an
//! end. It keeps its position: if the source returns, the events still arrive, once and in order.

use super::Readers;
use super::cursor::Discovery;
use crate::context::{Context, Timer};
use crate::envelope::{Absence, Origin, PositionKind, Stream};
use crate::journal::{Journal, RosterRecord};
use crate::overlay::interest::Network;
use crate::streams::gaps::Cause;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position};

/// A source that has just been given up.
#[derive(Debug)]
pub(crate) struct GivenUp {
    pub(crate) offset: Position,
    /// Whether this run of the broker has never heard from it.
    pub(crate) is_from_log: bool,
}

/// Whether a reader has the events of a source, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Supply {
    Complete,
    Delayed,
    /// It may lack some, and the source is no longer expected.
    Lost,
}

impl Readers {
    /// Starts the timeout after which a stream's source counts as given up, unless it is reachable by then.
    pub(crate) fn watch_source(&self, origin: Origin, net: &mut Network) {
        let is_watched = net.interest.uplink.is_none() && origin.0 != net.cx.identity.id;
        let Some(cursor) = self.cursors.get(&origin).filter(|_| is_watched) else { return };
        // Durable events survive maintenance, and leaf brokers are expected to be offline at times.
        let is_volatile = origin.1 == Stream::Reliable && cursor.proxy() == Some(origin.0);
        let timeout = if is_volatile { net.cx.config.grace } else { net.cx.config.stream_age };
        net.cx.timers.set(Timer::SourceUnreachable(origin), Some(net.cx.now + timeout));
    }

    /// Whether some broker can serve a stream.
    pub(crate) fn is_source_reachable(&self, origin: Origin, sources: &Sources, net: &Network) -> bool {
        let Some(cursor) = self.cursors.get(&origin) else { return false };
        let topology = net.router.topology();
        match cursor.proxy() {
            None => false,
            Some(proxy) if proxy == net.cx.identity.id => sources.serves(origin),
            Some(proxy) if proxy != origin.0 => topology.route(proxy).is_some(),
            // A source that has restarted without its log sends no new prompt.
            Some(source) => {
                topology.route(source).is_some() && topology.incarnation(source) <= Some(cursor.prompt().incarnation)
            }
        }
    }

    /// Gives a source up, unless it is reachable, is [excused](super::absence) or has been reported already.
    pub(crate) fn give_up(
        &mut self,
        origin: Origin,
        sources: &Sources,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<GivenUp> {
        if self.is_source_reachable(origin, sources, net) || self.excuse_absence(origin, journal, net) {
            return None;
        }
        let cursor = self.cursors.get_mut(&origin)?;
        let (prompt, offset) = (cursor.prompt(), cursor.offset());
        // Without a prompt, only the log knows the source: from before this broker's restart.
        let is_from_log = prompt.is_unset() && cursor.discovery == Discovery::Direct;
        // The end of a reliable stream has been reported already.
        let has_ended = origin.1 == Stream::Reliable && cursor.has_ended();
        if has_ended || cursor.is_given_up() {
            return None;
        }
        cursor.given_up_at = Some(net.cx.uptime());
        if !is_from_log {
            cursor.active_at = Some(net.cx.now);
        }
        if origin.1 == Stream::Durable && is_from_log {
            journal.note_absent_source(origin.0, &mut net.cx);
        }
        Some(GivenUp { offset, is_from_log })
    }

    /// What a leaf is told of a source that its feed lacks.
    pub(crate) fn absence(&self, origin: Origin, is_lost: bool, journal: &Journal, cx: &Context) -> Absence {
        let given_up_at = self.cursors.get(&origin).and_then(|cursor| cursor.given_up_at);
        let listed = journal.roster_record(origin.0).filter(|_| origin.1 == Stream::Reliable).map(|it| it.age(cx));
        let age = match is_lost {
            true => journal.dismissed_for(origin.0, cx),
            false => given_up_at.map(|at| cx.uptime().since(at)).or(listed).unwrap_or_default(),
        };
        Absence { source: origin.0, age, is_lost }
    }

    /// The cause of a replay's gap for an unreachable source.
    pub(crate) fn cause_of_absence(&self, source: BrokerId) -> Cause {
        let is_given_up = self.cursors.get(&(source, Stream::Durable)).is_some_and(|cursor| cursor.is_given_up());
        if is_given_up { Cause::Outage(Stream::Durable) } else { Cause::Absence }
    }

    /// The state of a stream at this core broker.
    pub(crate) fn supply(&self, origin: Origin, sources: &Sources, journal: &Journal, net: &Network) -> Supply {
        let has_all = self.is_drained(origin, journal, &net.cx) || self.is_current(origin, sources, journal, net);
        if has_all {
            Supply::Complete
        } else if self.has_ended_silently(origin, journal, net) {
            Supply::Lost
        } else if self.is_source_reachable(origin, sources, net) {
            // Its prompt can precede the entry of the roster that undoes its retirement.
            Supply::Delayed
        } else {
            self.prospect(origin.0, journal, net)
        }
    }

    /// Whether only the roster shows the end of a reliable stream. A restarted source may send no prompt for it.
    fn has_ended_silently(&self, origin: Origin, journal: &Journal, net: &Network) -> bool {
        let cursor = self.cursors.get(&origin).filter(|it| origin.1 == Stream::Reliable && it.is_given_up());
        cursor.zip(journal.roster_record(origin.0)).is_some_and(|(cursor, record)| {
            cursor.prompt.max(cursor.offset).incarnation < record.entry.incarnation
                && record.known_for(&net.cx) >= net.cx.config.grace
        })
    }

    /// The state of a source for a reader that may lack some of its events.
    pub(crate) fn prospect(&self, source: BrokerId, journal: &Journal, net: &Network) -> Supply {
        let record = journal.roster_record(source);
        let is_over = self.is_source_retired(source, journal, &net.cx) || journal.is_retired(source);
        if is_over && !record.is_some_and(|it| it.is_online(net)) { Supply::Lost } else { Supply::Delayed }
    }

    /// Whether this broker follows a stream without a backlog, or knows that there is none to follow.
    pub(crate) fn is_current(&self, origin: Origin, sources: &Sources, journal: &Journal, net: &Network) -> bool {
        let (source, stream) = origin;
        match self.cursors.get(&origin) {
            _ if source == net.cx.identity.id => true,
            // The end of a reliable stream has a gap of its own.
            Some(cursor) if stream == Stream::Reliable && cursor.has_ended() => true,
            Some(cursor) => {
                cursor.is_live()
                    && self.is_source_reachable(origin, sources, net)
                    && !sources.expects_delayed_events(origin, net.cx.now)
            }
            None => {
                let record = journal.roster_record(source).filter(|it| it.is_online(net));
                // Nothing tells whether the leaf of another hub has no stream, or its prompt is still on the way.
                let may_prompt = |it: &RosterRecord| {
                    it.entry.hub != net.cx.identity.id && it.known_for(&net.cx) < net.cx.config.subscribe_wait
                };
                (net.router.topology().route(source).is_some() || record.is_some_and(|it| !may_prompt(it)))
                    && !(stream == Stream::Durable && journal.ledger().sources.contains_key(&source))
                    && !net.interest.may_discover_sources(&net.router, &net.cx)
            }
        }
    }
}
