//! The durable subscriptions and stored sessions as the audience of [gaps](crate::streams::gaps).

use super::Durables;
use crate::context::{Context, Waiter};
use crate::envelope::Stream;
use crate::streams::gaps::{Audience, Cause, Subscriptions, report};
use crate::streams::journal::{Journal, is_table};
use crate::{BrokerId, ClientId, EventId, Gap, Position, Time};
use enroute_filter::Filter;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Durables {
    /// The subscriptions and sessions that `wants` selects by their filters and times of creation. Those of earlier runs
    /// have no such time. The operator is warned on behalf of the sessions.
    pub(crate) fn audience<'a>(
        &mut self,
        gap: Gap,
        wants: impl Fn(&Filter, Option<Time>) -> bool,
        journal: &'a mut Journal,
        cx: &mut Context,
    ) -> Audience<'a> {
        let ledger = journal.ledger();
        let mut values = ledger.sessions.sessions.values().flat_map(|session| &session.values);
        let has_sessions = self.sessions.has_filters()
            && values.any(|it| it.value.filter.as_ref().is_some_and(|filter| wants(filter, Some(it.subscribed_at))));
        if has_sessions {
            self.sessions.note_session_gap(gap, cx);
        }
        let wanting =
            ledger.subscriptions.iter().filter(|(name, it)| wants(&it.filter, self.created.get(*name).copied()));
        let names: Vec<Arc<str>> = wanting.map(|(name, _)| name.clone()).collect();
        // The consumers cannot read a gap from a log that has failed.
        let audience = if !names.is_empty() && names.len() == ledger.subscriptions.len() && journal.failure().is_none()
        {
            Audience { stored: Some((Subscriptions::All, journal)), ..Audience::default() }
        } else {
            self.audience_named(names, journal)
        };
        Audience { has_sessions, ..audience }
    }

    pub(super) fn audience_named<'a>(&self, names: Vec<Arc<str>>, journal: &'a mut Journal) -> Audience<'a> {
        let consumers = Audience::of(names.iter().flat_map(|name| self.consumers_of(name)));
        Audience { stored: Some((Subscriptions::Named(names), journal)), ..consumers }
    }

    pub(super) fn consumers_of(&self, name: &str) -> impl Iterator<Item = ClientId> {
        self.consumers.get(name).into_iter().flat_map(|consumer| consumer.clients())
    }

    /// Reports a gap to all durable subscriptions and stored sessions.
    pub(super) fn record_gap_for_all(&mut self, gap: Gap, journal: &mut Journal, cx: &mut Context) {
        report(gap, Cause::of(gap, Stream::Durable), self.audience(gap, |_, _| true, journal, cx), cx);
    }

    /// Reports a gap of one subscription to its current consumers and to the next ones.
    pub(super) fn record_gap(&mut self, name: &Arc<str>, gap: Gap, journal: &mut Journal, cx: &mut Context) {
        report(gap, Cause::of(gap, Stream::Durable), self.audience_named(vec![name.clone()], journal), cx);
    }

    /// Turns the delay of one subscription into a loss. Any but a table has stored and counted its gap already.
    pub(crate) fn lose_delayed_events(&self, name: &Arc<str>, after: EventId, journal: &mut Journal, cx: &mut Context) {
        if is_table(name) {
            report(Gap::unreachable(after), Cause::Loss, self.audience_named(vec![name.clone()], journal), cx);
        }
    }

    /// The sources that a subscription has been notified of as unreachable, and has not caught up with.
    pub(super) fn delayed_sources(&self, name: &str, cx: &Context) -> BTreeSet<BrokerId> {
        let created = self.created.get(name).copied().unwrap_or_default();
        let shared = cx.delays.of(&Waiter::Stored).filter(|(_, delay)| created <= delay.reported_at);
        shared.chain(cx.delays.of(&Waiter::Subscription(name.into()))).map(|((source, _), _)| *source).collect()
    }

    /// The subscriptions that a client consumes.
    pub(crate) fn consumed_by(&self, client: ClientId) -> Vec<Arc<str>> {
        let names = self.clients.get(&client).into_iter().flat_map(|state| &state.consumes);
        names.filter(|name| self.consumers.get(*name).is_some_and(|it| it.has(client))).cloned().collect()
    }

    /// Whether the consumers of a subscription have been sent its events up to a stored entry.
    pub(crate) fn has_delivered_upto(&self, name: &str, upto: Position) -> bool {
        self.consumers.get(name).is_some_and(|consumer| {
            let is_sent = |at| consumer.get(at).is_some_and(|open| open.tries > 0);
            (consumer.is_live || consumer.offset >= upto) && consumer.open_upto(upto).into_iter().all(is_sent)
        })
    }
}
