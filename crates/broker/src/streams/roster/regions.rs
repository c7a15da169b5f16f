//! Tells a region that is cut off from one that was stopped or retired.

use super::Listing;
use crate::envelope::RosterState;
use crate::overlay::routing::AbsentBroker;
use crate::{Problem, RegionStatus, StatusExt};

/// The most regions that get a problem, and the most brokers that each problem names.
const MAX_PROBLEMS: usize = 32;
const MAX_NAMED_BROKERS: usize = 3;

impl Listing<'_> {
    /// Adds the regions without a reachable broker, and a problem for each that has overdue ones.
    pub(crate) fn add_absent_regions(&self, status: &mut StatusExt) {
        let mut problems = Vec::new();
        for (name, mut brokers) in self.net.router.absent_regions(&self.net.cx) {
            brokers.retain(|broker| !self.journal.is_retired(broker.id));
            if brokers.is_empty() {
                continue;
            }
            let mut region = RegionStatus::default();
            region.name = name.to_string();
            let place = status.regions.partition_point(|other| other.name < region.name);
            status.regions.insert(place, region);
            brokers.retain(|broker| !self.has_stopped(broker));
            if !brokers.is_empty() && problems.len() < MAX_PROBLEMS {
                problems.push(problem(&name, &brokers));
            }
        }
        status.problems.extend(problems);
    }

    pub(super) fn has_stopped(&self, broker: &AbsentBroker) -> bool {
        broker.has_left
            || self.journal.roster_record(broker.id).is_some_and(|it| it.entry.state == RosterState::Stopped)
    }
}

fn problem(region: &str, overdue: &[AbsentBroker]) -> Problem {
    let named: Vec<String> = overdue.iter().take(MAX_NAMED_BROKERS).map(|broker| broker.id.to_string()).collect();
    let rest = match overdue.len() - named.len() {
        0 if named.len() == 1 => "is".to_owned(),
        0 => "are".to_owned(),
        more => format!("and {more} more are"),
    };
    Problem::new(
        "region_unreachable",
        format!("no broker of region '{region}' is reachable, and {} {rest} overdue", named.join(", ")),
        "check that region's brokers and the network to it; if they are gone for good, retire each with \
         `enroute fleet retire`",
    )
}
