//! The home of a session takes in the subscriptions and events that a superseded session [transfers](super::transfer).

use super::circuits::home_unreachable;
use super::{Layers, Sessions};
use crate::envelope::session::{Change, CircuitId, Edit, Offer, SessionDelivery};
use crate::journal::Step;
use crate::{Refusal, RejectionKind};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The circuits of transfers to this broker.
#[derive(Debug, Default)]
pub(super) struct Intakes {
    /// The session of each, and the stamp of the superseded one.
    circuits: BTreeMap<CircuitId, (Arc<str>, u64)>,
    /// The circuits of each session, each with the batch that waits for the session's inventory.
    by_name: BTreeMap<Arc<str>, BTreeMap<CircuitId, Option<Batch>>>,
}

#[derive(Debug)]
struct Batch {
    events: Vec<SessionDelivery>,
    is_last: bool,
}

impl Sessions {
    /// Checks that a session inherits from a superseded one with this stamp. The sender gives up only after `NotOwner`.
    fn check_heir(&self, name: &Arc<str>, stamp: u64, lower: &Layers) -> Result<(), Refusal> {
        let journal = &lower.streams.journal;
        let session = journal.session(name).ok_or_else(|| Refusal::UnknownName { name: name.clone() })?;
        // Two sessions that transfer to each other would both skip the events that they have in common.
        if session.standing.stamp < stamp || self.transfers.contains(name) {
            return Err(home_unreachable());
        }
        if !session.standing.is_persistent || session.clean_start().is_some_and(|clean| clean >= stamp) {
            return Err(RejectionKind::NotOwner.refusal("the client has asked for a clean start"));
        }
        journal.log_failure().map_or(Ok(()), Err)
    }

    pub(super) fn on_offer(&mut self, circuit: CircuitId, offer: Offer, lower: &mut Layers) {
        if let Err(refusal) = self.accept_offer(circuit, offer, lower) {
            self.close(circuit, refusal, lower.net);
        }
    }

    fn accept_offer(&mut self, circuit: CircuitId, offer: Offer, lower: &mut Layers) -> Result<(), Refusal> {
        let Offer { name, stamp, subscriptions: mut put, .. } = offer;
        self.check_heir(&name, stamp, lower)?;
        let journal = &mut lower.streams.journal;
        put.retain(|(key, _)| journal.session(&name).is_some_and(|session| !session.has_value(key)));
        let edit = Edit { change: Change { put, ..Change::default() }, ..Edit::default() };
        lower.streams.durables.check_edit(&name, &edit, journal, &mut lower.net.cx)?;
        if !edit.change.put.is_empty() {
            // A holder would discard the events of subscriptions that it does not know, so it has to open the session again.
            let reason = RejectionKind::InUse.refusal("the session has inherited subscriptions from an earlier one");
            self.evict_holders(&name, &reason, lower);
        }
        let filter = super::home::new_filters(&edit.change);
        self.apply(&name, Step::Update, edit.change, None, lower);
        self.admit_claimants(&name, lower);
        lower.streams.durables.sessions.overlaps.begin(&name);
        self.intakes.circuits.insert(circuit, (name.clone(), stamp));
        self.intakes.by_name.entry(name).or_default().insert(circuit, None);
        self.confirm_when_stored(circuit, filter, lower);
        Ok(())
    }

    pub(super) fn on_batch(
        &mut self,
        circuit: CircuitId,
        events: Vec<SessionDelivery>,
        is_last: bool,
        lower: &mut Layers,
    ) {
        let Some((name, _)) = self.intakes.circuits.get(&circuit).cloned() else { return };
        self.intakes.by_name.entry(name.clone()).or_default().insert(circuit, Some(Batch { events, is_last }));
        self.take_in(&name, lower);
    }

    /// Merges the batches that wait for a session, as far as its inventory is complete.
    pub(super) fn take_in(&mut self, name: &Arc<str>, lower: &mut Layers) {
        while let Some(batches) = self.intakes.by_name.get_mut(name)
            && let Some((&circuit, batch)) = batches.iter_mut().find(|(_, batch)| batch.is_some())
            && lower.streams.durables.sessions.take_inventory(name, &mut lower.streams.journal, &mut lower.net.cx)
            && let Some(Batch { events, is_last }) = batch.take()
        {
            let stamp = self.intakes.circuits.get(&circuit).map_or(u64::MAX, |(_, stamp)| *stamp);
            let checked = self.check_heir(name, stamp, lower);
            let journal = &mut lower.streams.journal;
            if let Err(refusal) =
                checked.and_then(|()| lower.streams.durables.merge_events(name, events, journal, lower.net))
            {
                self.close(circuit, refusal, lower.net);
                self.end_intake(circuit, lower);
                continue;
            }
            if is_last && lower.streams.durables.sessions.take_inventory(name, journal, &mut lower.net.cx) {
                lower.streams.durables.sessions.sort_merged(name, journal, lower.net);
            }
            self.confirm_when_stored(circuit, None, lower);
        }
    }

    /// Handles the end of a circuit, which may be that of a transfer.
    pub(super) fn end_intake(&mut self, circuit: CircuitId, lower: &mut Layers) {
        let Some((name, _)) = self.intakes.circuits.remove(&circuit) else { return };
        let Some(batches) = self.intakes.by_name.get_mut(&name) else { return };
        batches.remove(&circuit);
        if batches.is_empty() {
            self.intakes.by_name.remove(&name);
            lower.streams.durables.sessions.drop_inventory(&name);
            lower.streams.durables.sessions.overlaps.linger(&name, lower.net.cx.now);
        }
    }
}
