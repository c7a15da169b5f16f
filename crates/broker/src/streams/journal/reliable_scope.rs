//! The advertisements under which a run has accepted reliable events.
//!
//! They are stored with the marker of those events, as the payload of the entry's event, which earlier releases ignore.
//! A marker without them leaves the scope unknown, and so does a checkpoint until the marker is repeated.

use super::{Journal, LogRecord, OnCommit};
use crate::Position;
use crate::context::Context;
use crate::envelope::{MAX_RUN_SCOPE_BYTES, RunScope};
use crate::interest::Network;
use enroute_filter::{Event, Filter, Limits};

pub(super) fn decode(event: Option<&Event>) -> Option<Filter> {
    Filter::from_bytes(&event?.payload()).ok()
}

impl Journal {
    /// Appends the marker for an event, unless this run has one that covers it. Returns whether it did.
    pub(super) fn extend_marker(&mut self, event: &Event, net: &mut Network) -> bool {
        let is_marked = self.ledger.lineage.unconfirmed_reliable == Some(net.cx.identity.incarnation);
        let known = self.ledger.reliable_scope.as_ref().filter(|_| is_marked);
        if is_marked && known.is_none_or(|scope| scope.matches(event)) {
            return false;
        }
        let wider = net.interest.scope().advertisement_of(event).and_then(|advertised| {
            let parts = known.into_iter().flat_map(Filter::conjunctions).chain([advertised]);
            Filter::any_of(parts.cloned(), &Limits::default()).ok()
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

    fn append_marker(&mut self, scope: Option<&Filter>, cx: &mut Context) {
        let encoded = scope.map(Filter::to_bytes).filter(|bytes| bytes.len() <= MAX_RUN_SCOPE_BYTES);
        let event = encoded.and_then(|bytes| Event::builder().payload(bytes).build().ok());
        self.append(&LogRecord::ReliableEvents { are_confirmed: false }, event.as_ref(), OnCommit::Marker, cx);
    }

    /// The scope of the marker, as a statement about the events up to a position that this run has reached.
    pub(crate) fn run_scope(&self, until: Position) -> Option<RunScope> {
        let filter = self.ledger.reliable_scope.clone()?;
        let first_run = self.ledger.lineage.unconfirmed_reliable?;
        Some(RunScope { first_run, last_run: self.stored.incarnation, until, filter })
    }
}
