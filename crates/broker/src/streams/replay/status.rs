//! The replays that the status and traces count as subscriptions.

use super::Replays;
use crate::ClientId;
use enroute_filter::Filter;

impl Replays {
    /// The replays of connected clients, each with its name and filter.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = (ClientId, &str, &Filter)> {
        self.replays.iter().filter_map(|((_, name), it)| Some((it.target.client()?, &**name, &*it.filter)))
    }
}
