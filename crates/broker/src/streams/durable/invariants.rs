//! The invariants of the consumers, backfills and producers.

use super::Durables;
use crate::streams::invariants::{Checked, ensure};
use crate::streams::journal::Journal;
use crate::streams::replay::Replays;

impl Durables {
    pub(crate) fn check_invariants(&self, journal: &Journal, replays: &Replays) -> Checked {
        let subscriptions = &journal.ledger().subscriptions;
        for (name, consumers) in &self.consumers {
            ensure!(subscriptions.contains_key(name), "the consumers of {name} have outlived their subscription");
            consumers.check_invariants().map_err(|violation| format!("{violation} in the subscription {name}"))?;
        }
        for (namespace, backfill) in &self.backfills {
            let (name, key) = (&backfill.name, (*namespace, backfill.name.clone()));
            ensure!(replays.has_replay(&key), "the backfill of {name} has lost its replay");
            ensure!(self.backfill_key(name) == Some(key), "{name} has two backfills");
            ensure!(
                subscriptions.get(name).is_some_and(|it| it.details.backfill.is_some()),
                "a restart would not resume the backfill of {name}"
            );
        }
        self.producers.check_invariants()
    }
}
