//! Finds the members that receive less than the Raft log grows, and so cannot catch up.

use crate::ReplicaId;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Deficits {
    /// For each member that is behind, the bytes by which the log has grown more than it has received.
    members: BTreeMap<ReplicaId, u64>,
    max_bytes: u64,
}

impl Deficits {
    /// A member is too slow while its deficit exceeds `max_bytes`.
    pub(super) fn new(max_bytes: u64) -> Deficits {
        Deficits { members: BTreeMap::new(), max_bytes }
    }

    /// Adds the bytes that were appended and delivered since the last call. Members that are not `behind` are forgotten.
    pub(super) fn update(&mut self, behind: &[ReplicaId], appended: u64, delivered: &BTreeMap<ReplicaId, u64>) {
        self.members.retain(|id, _| behind.contains(id));
        for id in behind {
            let deficit = self.members.entry(*id).or_default();
            let received = delivered.get(id).copied().unwrap_or_default();
            // The cap lets the verdict follow a link that has recovered, long before the member has caught up.
            *deficit = (*deficit + appended).saturating_sub(received).min(2 * self.max_bytes);
        }
    }

    pub(super) fn too_slow(&self) -> BTreeSet<ReplicaId> {
        self.members.iter().filter(|(_, deficit)| **deficit > self.max_bytes).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_too_slow_only_while_it_loses_ground() {
        let member = ReplicaId(1);
        let mut deficits = Deficits::new(100);
        let mut is_too_slow_after = |rounds: usize, behind: &[ReplicaId], delivered: u64| {
            for _ in 0..rounds {
                deficits.update(behind, 50, &BTreeMap::from([(member, delivered)]));
            }
            deficits.too_slow().contains(&member)
        };
        assert!(!is_too_slow_after(100, &[member], 60));
        assert!(!is_too_slow_after(2, &[member], 0));
        assert!(is_too_slow_after(100, &[member], 40));
        assert!(!is_too_slow_after(10, &[member], 60));
        assert!(is_too_slow_after(1, &[member], 0));
        assert!(!is_too_slow_after(1, &[], 0));
    }
}
