//! The scope of a source's reliable events, which limits the audience of their gap.
//!
//! It follows a prompt, an offer or a report of missed events.

use super::content;
use crate::{Gap, Position};
use bytes::Bytes;
use enroute_covering::overlaps;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The largest encoded filter of a scope. Each reliable event is matched against it.
pub(crate) const MAX_RUN_SCOPE_BYTES: usize = 1_024;

/// States that all reliable events from the start of one run up to a position match a filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunScope {
    pub(crate) first_run: u64,
    /// Whether all earlier runs with reliable events have stopped cleanly, so that they cause no gap of their own.
    pub(crate) follows_clean_stop: bool,
    /// The last run in the source's log. A reader that has seen a later one has read another copy of that log.
    pub(crate) last_run: u64,
    pub(crate) until: Position,
    pub(crate) filter: Filter,
}

impl RunScope {
    /// Whether the statement covers all events of a gap.
    pub(crate) fn covers(&self, gap: Gap) -> bool {
        (self.first_run..=self.last_run).contains(&gap.after.incarnation) && Position::from(gap.until) <= self.until
    }

    /// Whether one of the events could match a filter.
    pub(crate) fn overlaps(&self, filter: &Filter) -> bool {
        filter.conjunctions().iter().any(|wanted| self.filter.conjunctions().iter().any(|own| overlaps(own, wanted)))
    }

    pub(super) fn write(scope: Option<&RunScope>) -> Vec<u8> {
        scope.map(content::encode).unwrap_or_default()
    }

    /// An unreadable scope counts as unknown, so that all subscribers get the gap.
    pub(super) fn read(rest: &Bytes) -> Option<Arc<RunScope>> {
        (1..=2 * MAX_RUN_SCOPE_BYTES).contains(&rest.len()).then(|| content::decode(rest))?.map(Arc::new)
    }
}
