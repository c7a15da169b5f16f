//! The invariants of the audits.

use super::Auditor;
use crate::common::invariants::{Checked, ensure};
use std::collections::BTreeMap;

impl Auditor {
    pub(crate) fn check_invariants(&self) -> Checked {
        let mut open = BTreeMap::new();
        let fetching = self.fetches.values().map(|fetch| (fetch.audit.leaf, fetch.origin.1));
        for audit in fetching.chain(self.held.values().copied()) {
            *open.entry(audit).or_insert(0) += 1;
        }
        for (audit, progress) in &self.latest {
            let (known, scans) = (open.remove(audit).unwrap_or(0), usize::from(progress.suspects.is_some()));
            ensure!(
                (known..=known + scans).contains(&progress.pending),
                "the audit {audit:?} has miscounted its fetches"
            );
        }
        ensure!(open.is_empty(), "a fetch has outlived its audit");
        for (origin, number) in self.findings.keys() {
            ensure!(self.fetches.contains_key(number), "a finding in {origin:?} has outlived its fetch");
        }
        Ok(())
    }
}
