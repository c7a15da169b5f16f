//! Searches the archive for the sources that an audit has to ask, so that it need not ask every leaf.

use crate::BrokerId;
use crate::envelope::FeedRequest;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::replay::{Key, Namespace, ReplayOptions, Replays, Selection, Target};
use std::time::Duration;

/// An event counts as older than the request unless it is clearly younger. Its age omits its time in transit.
const TRANSIT_MARGIN: Duration = Duration::from_secs(15);

/// A result of the search.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Finding {
    /// This source has a matching event or a gap. An event that reaches the archive late can follow the end of the scan.
    Suspect(BrokerId),
    Scanned,
}

impl Replays {
    /// Starts the search for a leaf, in place of its previous one.
    pub(crate) fn search_archive(&mut self, leaf: BrokerId, request: &FeedRequest, base: &mut Base, net: &mut Network) {
        let key: Key = (Namespace::of_leaf(leaf), "audit".into());
        let selection = Selection { filter: request.filter.clone(), since: request.since, after: Vec::new() };
        let options = ReplayOptions { reads_archive: true, ..ReplayOptions::MINIMAL };
        self.begin_replay(&key, Target::Audit(leaf), selection, options, base, net);
        self.scan_archive(&key, base, net);
    }

    pub(super) fn suspect(&mut self, leaf: BrokerId, source: BrokerId, age: Duration, elapsed: Duration) {
        if age.saturating_add(TRANSIT_MARGIN) >= elapsed {
            self.findings.push((leaf, Finding::Suspect(source)));
        }
    }

    pub(crate) fn take_findings(&mut self) -> Vec<(BrokerId, Finding)> {
        std::mem::take(&mut self.findings)
    }
}
