//! Subscription handles, which simulated clients translate into names as real ones do.

use crate::World;
use enroute_broker::{ClientId, Output};
use std::sync::Arc;

/// One connection in this many is that of an older client, which receives only names.
const OLD_CLIENT_INTERVAL: u64 = 4;

impl World {
    /// Starts a client's new connection without any handles.
    pub(super) fn negotiate_handles(&mut self, client: usize, session: ClientId) {
        self.clients[client].handles.clear();
        let core = self.hosts[self.clients[client].host].core.as_mut();
        if let Some(core) = core.filter(|_| !session.0.is_multiple_of(OLD_CLIENT_INTERVAL)) {
            core.use_handles(session);
        }
    }

    /// Fills in the names of the deliveries that have handles, so that the oracle checks them like all others.
    pub(crate) fn resolve_handles(&mut self, host: usize, outputs: &mut [Output]) {
        for output in outputs {
            if let Output::Deliver { client, delivery } = output
                && delivery.subscriptions.is_empty()
                && let Some(handles) = self.hosts[host].core.as_mut().and_then(|core| core.next_handles())
                && let Some(number) = self.clients.of(*client)
            {
                let defined = &mut self.clients[number].handles;
                defined.extend(handles.definitions);
                let names = handles.matching.iter().map(|handle| defined.get(handle).cloned());
                match names.collect::<Option<Vec<Arc<str>>>>() {
                    Some(mut names) => {
                        names.sort_unstable();
                        delivery.subscriptions = names.into();
                    }
                    None => self.complain(format!("event {} was delivered with an undefined handle", delivery.id)),
                }
            }
        }
    }
}
