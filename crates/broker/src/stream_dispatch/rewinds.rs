//! Passes the inputs about slow clients to the [rewinds](crate::streams::rewinds).

use super::Streams;
use crate::context::Context;
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::base::base;
use crate::streams::readers::Supply;
use crate::streams::rewinds::{Lower, Rewinds};
use crate::{BrokerId, ClientId};

impl Streams {
    /// Lends the rewinds, with the owners below them.
    pub(crate) fn with_rewinds(&mut self, local: &mut Recipients, act: impl FnOnce(&mut Rewinds, &mut Lower)) {
        let lower = &mut Lower { clients: &mut local.clients, replays: &mut self.replays, base: base!(self) };
        act(&mut self.rewinds, lower);
    }

    #[inline]
    pub(crate) fn has_rewinds_due(&self, cx: &Context) -> bool {
        self.rewinds.has_work(cx)
    }

    /// Returns whether there was any work.
    pub(crate) fn run_rewinds(&mut self, local: &mut Recipients, net: &mut Network) -> bool {
        let has_work = self.rewinds.has_work(&net.cx);
        if has_work {
            self.with_rewinds(local, |rewinds, lower| rewinds.run(lower, net));
        }
        has_work
    }

    /// Whether a client's postponed events of a source are available. Their rewind reports any loss itself.
    pub(super) fn supply_of_rewind(
        &mut self,
        client: ClientId,
        source: BrokerId,
        local: &Recipients,
        net: &mut Network,
    ) -> Supply {
        if !local.clients.postponed.get(&client).is_some_and(|it| it.ranges.contains_key(&source)) {
            return Supply::Complete;
        }
        let supply = self.rewinds.replay_of(client).map(|key| self.supply_of_replay(&key, source, net));
        supply.map_or(Supply::Delayed, |supply| supply.min(Supply::Delayed))
    }
}
