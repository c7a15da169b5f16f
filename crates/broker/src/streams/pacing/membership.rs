//! The members of each [convoy](super::convoy).

use super::{Destination, Flow};
use crate::envelope::Origin;
use crate::{BrokerId, LinkId, Position};
use std::collections::BTreeMap;

/// Identifies a convoy by its stream, and by the first link of its members' routes.
pub(super) type ConvoyId = (Origin, LinkId);

#[derive(Debug, Default)]
pub(super) struct Member {
    /// The fetch for which it has been sent the private message that must precede shared ones.
    pub(super) introduced: Option<Position>,
    /// The bytes that it has been sent as a member.
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct Convoy {
    /// Never empty.
    members: BTreeMap<BrokerId, Member>,
    turns: u64,
}

/// All convoys of a broker.
#[derive(Debug, Default)]
pub(super) struct Convoys {
    convoys: BTreeMap<ConvoyId, Convoy>,
    by_member: BTreeMap<(Destination, Flow), ConvoyId>,
}

impl Convoys {
    /// Adds a reader, or moves it from the convoy of another link. Returns false if it is a member already.
    pub(super) fn join(&mut self, id: ConvoyId, reader: BrokerId) -> bool {
        let ((source, stream), _) = id;
        let key @ (destination, flow) = ((reader, stream), Flow::Stream(source));
        if self.by_member.get(&key) == Some(&id) {
            return false;
        }
        self.leave(destination, flow);
        self.by_member.insert(key, id);
        self.convoys.entry(id).or_default().members.insert(reader, Member::default());
        true
    }

    pub(super) fn leave(&mut self, destination: Destination, flow: Flow) {
        let Some(id) = self.by_member.remove(&(destination, flow)) else { return };
        let Some(convoy) = self.convoys.get_mut(&id) else { return };
        convoy.members.remove(&destination.0);
        if convoy.members.is_empty() {
            self.convoys.remove(&id);
        }
    }

    pub(super) fn leave_all(&mut self, destination: Destination) {
        let [first, last] = [0, u64::MAX].map(|source| (destination, Flow::Stream(BrokerId(source))));
        for flow in Vec::from_iter(self.by_member.range(first..=last).map(|((_, flow), _)| *flow)) {
            self.leave(destination, flow);
        }
    }

    pub(super) fn has(&self, destination: Destination, flow: Flow) -> bool {
        self.by_member.contains_key(&(destination, flow))
    }

    /// The convoy of a flow, if it has further members.
    pub(super) fn shared_by(&self, destination: Destination, flow: Flow) -> Option<ConvoyId> {
        self.by_member.get(&(destination, flow)).copied().filter(|id| self.convoys[id].members.len() > 1)
    }

    pub(super) fn members(&self, id: ConvoyId) -> impl Iterator<Item = (&BrokerId, &Member)> {
        self.convoys.get(&id).into_iter().flat_map(|convoy| &convoy.members)
    }

    pub(super) fn member_mut(&mut self, destination: Destination, flow: Flow) -> Option<&mut Member> {
        let id = self.by_member.get(&(destination, flow))?;
        self.convoys.get_mut(id)?.members.get_mut(&destination.0)
    }

    /// Counts a turn of a convoy, and returns its number.
    pub(super) fn count_turn(&mut self, id: ConvoyId) -> u64 {
        let Some(convoy) = self.convoys.get_mut(&id) else { return 0 };
        convoy.turns += 1;
        convoy.turns
    }
}
