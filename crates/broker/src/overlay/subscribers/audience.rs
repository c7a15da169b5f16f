//! The plain subscriptions that a gap can concern.

use super::{Clients, Subscription};
use crate::envelope::reserved::attribute::{ASK, REVOCATION, REVOCATION_RECIPIENT, TABLE};
use crate::{ClientId, Time};
use enroute_filter::{Constraint, Filter, Test};

/// Whether a subscription only carries the messages of live queries or revocations. Those are best-effort events, and
/// their protocols repair any loss.
pub(super) fn is_internal(subscription: &Subscription) -> bool {
    let is_mark = |it: &Constraint| {
        *it.test() != Test::Absent && [ASK, TABLE, REVOCATION, REVOCATION_RECIPIENT].contains(&&**it.attribute())
    };
    subscription.filter.conjunctions().iter().all(|it| it.constraints().iter().any(is_mark))
}

impl Clients {
    /// The clients with a subscription that existed at `latest`, and that `wants` selects.
    pub(crate) fn subscribed_by(&self, latest: Time, wants: impl Fn(&Filter) -> bool) -> Vec<ClientId> {
        let is_concerned = |it: &Subscription| it.created_at <= latest && wants(&it.filter);
        self.clients.keys().copied().filter(|client| self.external(*client).any(is_concerned)).collect()
    }

    pub(crate) fn has_subscriptions(&self, client: ClientId) -> bool {
        self.external(client).next().is_some()
    }

    pub(super) fn external(&self, client: ClientId) -> impl Iterator<Item = &Subscription> {
        let slots = self.clients.get(&client).into_iter().flat_map(|client| client.subscriptions.slots());
        slots.map(|slot| &self.index[slot]).filter(|it| !is_internal(it))
    }
}
