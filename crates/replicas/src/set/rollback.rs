//! Limits the harm of a replica that was rolled back, for example to a disk snapshot.
//!
//! Such a replica has forgotten entries that a majority counted on, and cannot know that.
//!
//! 1. After each start, a replica helps to elect only the replica with the longest log. Nothing is then lost if the
//!    others answer within [`CAUTION_TIME`].
//! 2. Otherwise it may elect one that lacks those entries too. The replica that has them returns with a log that
//!    [diverges](crate::lineage), and the others refuse its connections.
//! 3. That replica gives way, because the majority has acknowledged new events meanwhile. It presents its lineage, the
//!    leader stores a gap, and only then does it set its data aside.

use super::report::{Report, Reports};
use super::supervisor::TICK;
use super::view::View;
use crate::lineage::Lineage;
use crate::types::LogEnd;
use enroute_node::replication::{Losses, from_log};
use std::time::Duration;

/// How long after its start a replica insists on the longest log, whose replica may be unable to win.
pub(super) const CAUTION_TIME: Duration = Duration::from_secs(5);

/// Returns the longest log among the other voters that could win an election.
pub(super) fn longest_log(view: &View, own: &Lineage, others: &[Report]) -> Option<LogEnd> {
    if view.awaits_answers() {
        return Some(LogEnd::UNKNOWN);
    }
    let can_win =
        |other: &&Report| other.is_working() && other.leadership.is_none() && !other.lineage.diverges_from(own);
    others.iter().filter(can_win).filter_map(|other| other.log_end).max()
}

/// Whether the other two voters agree on a log from which this replica's diverges.
pub(super) fn is_outvoted(own: &Lineage, others: &[Report]) -> bool {
    matches!(others, [one, other] if !one.lineage.diverges_from(&other.lineage))
        && others.iter().all(|other| other.lineage.diverges_from(own))
}

/// Whether a leader has stored the gap for an outvoted log.
pub(super) fn is_recorded(outvoted: &Lineage, reports: &Reports) -> bool {
    reports.values().any(|report| report.recorded.as_ref() == Some(outvoted))
}

/// Lets the broker store a gap for each outvoted log. Returns when the broker has stopped.
pub(super) async fn record_losses(view: &View, mut losses: Losses) -> Option<()> {
    loop {
        let outvoted = view.reports().into_values().find_map(|report| report.outvoted);
        if let Some(lineage) = outvoted.as_ref().filter(|_| outvoted != view.own().recorded) {
            losses.report_copy(lineage.ends().map(from_log).collect()).await?;
        }
        view.update(|own| own.recorded = outvoted);
        tokio::time::sleep(TICK).await; // sleep: polls the answers to the probes
    }
}
