//! What the status and traces say about the replays.

use super::{Key, Replays};
use crate::streams::readers::ReplayLag;
use crate::{BrokerId, ClientId, Time};
use enroute_filter::Filter;
use std::time::Duration;

impl Replays {
    /// The replays of connected clients, each with its name and filter.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = (ClientId, &str, &Filter)> {
        self.replays.iter().filter_map(|((_, name), it)| Some((it.target.client()?, &**name, &*it.filter)))
    }

    /// The filters of those replays, each after the time of its creation.
    pub(crate) fn filters_of_clients(&self) -> impl Iterator<Item = (Time, &Filter)> {
        self.replays.values().filter(|it| it.target.client().is_some()).map(|it| (it.created, &*it.filter))
    }

    pub(crate) fn lags(&self) -> impl Iterator<Item = &ReplayLag> {
        self.replays.values().map(|replay| &replay.lag)
    }

    /// Records the age of an event that a response or a relay has just brought to a replay. See [`ReplayLag::note`].
    pub(super) fn note_lag(&mut self, key: &Key, source: BrokerId, lag: Duration, is_counted: bool, now: Time) {
        let Some(replay) = self.replays.get_mut(key).filter(|it| it.target.has_subscribers()) else { return };
        // A replay without room waits for its receiver, whose slowness is no problem of this broker.
        match replay.can_read() {
            true => replay.lag.note(source, lag, is_counted, now),
            false => replay.lag = ReplayLag::default(),
        }
    }
}
