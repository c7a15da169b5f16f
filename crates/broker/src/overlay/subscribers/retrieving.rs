//! The subscriptions that receive missed MQTT messages: those of an outage, and copies of retained ones.

use super::{Clients, Subscription};
use crate::context::Context;
use crate::{ClientId, EventId, Refusal, Time};
use enroute_filter::{Event, Filter};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Clients {
    pub(crate) fn follow_retained(&mut self, id: ClientId) {
        self.clients.entry(id).or_default().follows_retained = true;
    }

    /// Delivers a copy of a retained message to some subscriptions of the clients that have asked for copies.
    pub(crate) fn deliver_copy(
        &mut self,
        id: EventId,
        event: &Event,
        is_chosen: impl Fn(ClientId, &Subscription) -> bool,
        cx: &mut Context,
    ) {
        let matching = self.index.matches(event).into_iter().map(|slot| self.index.client(slot));
        let following: BTreeSet<ClientId> =
            matching.filter(|id| self.clients.get(id).is_some_and(|client| client.follows_retained)).collect();
        self.deliver_if(id, event, |client, it| following.contains(&client) && is_chosen(client, it), cx);
    }

    /// Makes a subscription retrieve missed messages from now until its end, also if its filter is replaced.
    /// Returns that filter.
    pub(crate) fn retrieve_missed(&mut self, id: ClientId, name: Arc<str>, now: Time) -> Result<&Filter, Refusal> {
        let found = self.clients.get_mut(&id).and_then(|it| Some((it.subscriptions.get(&name, &self.index)?, it)));
        let Some((slot, client)) = found else { return Err(Refusal::UnknownName { name }) };
        client.retrieving.entry(name).or_insert(now);
        Ok(&self.index[slot].filter)
    }

    /// All retrieving subscriptions, each with its client and the time from which it retrieves.
    pub(crate) fn retrieving(&self) -> impl Iterator<Item = (ClientId, Time, &Filter)> {
        self.clients.iter().flat_map(move |(id, client)| {
            client.retrieving.iter().filter_map(move |(name, since)| {
                Some((*id, *since, &self.index[client.subscriptions.get(name, &self.index)?].filter))
            })
        })
    }

    /// Whether a client has such a subscription.
    pub(crate) fn retrieves(&self, id: ClientId) -> bool {
        self.clients.get(&id).is_some_and(|client| !client.retrieving.is_empty())
    }

    /// Whether a client has only such subscriptions.
    pub(crate) fn retrieves_all(&self, id: ClientId) -> bool {
        self.clients.get(&id).is_some_and(|client| client.retrieving.len() == client.subscriptions.len())
    }

    /// The clients that had such a subscription for an event at `latest`.
    pub(crate) fn retrieving_for(&mut self, event: &Event, latest: Time) -> BTreeSet<ClientId> {
        let slots = self.index.matches(event);
        let retrieving = slots.into_iter().filter_map(|slot| {
            let client = self.index.client(slot);
            let since = self.clients.get(&client)?.retrieving.get(self.index[slot].name.text())?;
            (*since <= latest).then_some(client)
        });
        retrieving.collect()
    }

    /// Delivers an event to those clients only.
    pub(crate) fn deliver_retrieved(&mut self, id: EventId, event: &Event, latest: Time, cx: &mut Context) {
        let clients = self.retrieving_for(event, latest);
        self.deliver_if(id, event, |client, it| clients.contains(&client) && it.created_at <= latest, cx);
    }
}
