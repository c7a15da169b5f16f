//! The replays that the status and traces count as subscriptions.

use super::{Replays, Target};
use crate::ClientId;
use crate::envelope::reserved::is_internal_client;
use enroute_filter::Filter;

impl Replays {
    /// The replays of connected clients, each with its name and filter.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = (ClientId, &str, &Filter)> {
        let own = self.replays.iter().filter(|(key, it)| it.target == Target::Client && !is_internal_client(key.0));
        own.map(|((client, name), replay)| (*client, &**name, &*replay.filter))
    }
}
