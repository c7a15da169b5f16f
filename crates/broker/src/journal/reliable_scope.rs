//! The advertisements under which a broker has accepted reliable events since its last clean stop.
//!
//! They are stored with the marker of those events, as the payload of the entry's event, which earlier releases ignore.
//! A marker without them leaves the scope unknown, and so does a checkpoint until the marker is repeated.

use super::{Journal, LogRecord, OnCommit, entry};
use crate::Position;
use crate::context::Context;
use crate::envelope::{MAX_RUN_SCOPE_BYTES, RunScope};
use crate::overlay::interest::Network;
use enroute_filter::{Event, Filter, Limits};
use serde::{Deserialize, Serialize};

/// The stored part of a [`RunScope`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MarkedScope {
    first_run: u64,
    follows_clean_stop: bool,
    filter: Filter,
}

pub(super) fn decode(event: Option<&Event>) -> Option<MarkedScope> {
    Some(entry::decode(&event?.payload())?.0)
}

impl Journal {
    /// Appends the marker for an event, unless this run has one that covers it. Returns whether it did.
    pub(super) fn extend_marker(&mut self, event: &Event, net: &mut Network) -> bool {
        let (marked, run) = (self.ledger.lineage.unconfirmed_reliable, net.cx.identity.incarnation);
        let known = self.ledger.reliable_scope.as_ref();
        if marked == Some(run) && known.is_none_or(|scope| scope.filter.matches(event)) {
            return false;
        }
        let wider = net.interest.scope().advertisement_of(event).and_then(|advertised| {
            let parts = known.into_iter().flat_map(|scope| scope.filter.conjunctions()).chain([advertised]);
            let (first_run, follows_clean_stop) =
                known.map_or((run, marked.is_none()), |it| (it.first_run, it.follows_clean_stop));
            Some(MarkedScope {
                first_run,
                follows_clean_stop,
                filter: Filter::any_of(parts.cloned(), &Limits::default()).ok()?,
            })
        });
        self.append_marker(wider.as_ref(), &mut net.cx);
        true
    }

    /// Repeats the scope of this run after a checkpoint.
    pub(super) fn repeat_marker(&mut self, cx: &mut Context) {
        let is_marked = self.ledger.lineage.unconfirmed_reliable == Some(cx.identity.incarnation);
        if let Some(scope) = self.ledger.reliable_scope.take().filter(|_| is_marked) {
            self.append_marker(Some(&scope), cx);
        }
    }

    fn append_marker(&mut self, scope: Option<&MarkedScope>, cx: &mut Context) {
        let event = scope.and_then(|scope| {
            let mut bytes = Vec::new();
            entry::encode(scope, &mut bytes);
            (bytes.len() <= MAX_RUN_SCOPE_BYTES).then(|| Event::builder().payload(bytes).build().ok())?
        });
        self.append(&LogRecord::ReliableEvents { are_confirmed: false }, event.as_ref(), OnCommit::Marker, cx);
    }

    /// The scope of the marker, as a statement about the events up to a position that this run has reached.
    pub(crate) fn run_scope(&self, until: Position) -> Option<RunScope> {
        let MarkedScope { first_run, follows_clean_stop, filter } =
            self.ledger.reliable_scope.clone().filter(|_| self.failure().is_none())?;
        Some(RunScope { first_run, follows_clean_stop, last_run: self.stored.incarnation, until, filter })
    }
}
