//! The scope of the durable events in a log, which the broker announces after a restart.
//!
//! A broker records an advertised filter before the first event that needs it. An event without such a record, as in the
//! log of an earlier release, makes the scope unknown. So does a loss.

use super::{Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use enroute_filter::{Event, Filter};

/// The most filters of a stored scope. Each durable event is matched against them.
const MAX_FILTERS: usize = 64;

/// See the [module documentation](self).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredScope {
    pub(super) filters: Vec<Filter>,
    pub(super) is_unknown: bool,
}

impl StoredScope {
    fn contains(&self, event: &Event) -> bool {
        self.is_unknown || self.filters.iter().any(|filter| filter.matches(event))
    }

    pub(super) fn apply(&mut self, record: &LogRecord, event: Option<&Event>) {
        if is_loss(record) || is_publication(record) && event.is_some_and(|event| !self.contains(event)) {
            *self = StoredScope { filters: Vec::new(), is_unknown: true };
        } else if let LogRecord::Advertised(filter) = record
            && !self.is_unknown
        {
            self.filters.push(filter.clone());
        }
    }
}

/// Whether the event of an entry, if it has one, was published here.
pub(super) fn is_publication(record: &LogRecord) -> bool {
    matches!(record, LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_))
}

pub(super) fn is_loss(record: &LogRecord) -> bool {
    matches!(record, LogRecord::Lost { .. } | LogRecord::Abandoned(_))
}

impl Journal {
    /// Records the advertisement of an event that is appended next, unless the stored scope contains the event.
    pub(crate) fn record_scope(&mut self, event: &Event, net: &mut Network) {
        let stored = &self.ledger.scope;
        if self.records_lineage()
            && stored.filters.len() < MAX_FILTERS
            && !stored.contains(event)
            && let Some(advertised) = net.interest.scope().advertisement_of(event)
        {
            self.append(&LogRecord::Advertised(advertised.clone().into()), None, OnCommit::Nothing, &mut net.cx);
        }
    }

    /// Adds the scope of the stored events to the broker's, so that others announce their filters for them.
    pub(crate) fn announce_scope(&self, net: &mut Network) {
        if self.ledger.scope.is_unknown {
            return net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        let conjunctions: Vec<_> = self.ledger.scope.filters.iter().flat_map(Filter::conjunctions).cloned().collect();
        net.cx.ids.last_filter += 1;
        net.interest.widen_scope(net.cx.ids.last_filter, &conjunctions, &mut net.router, &mut net.cx);
    }

    /// Widens the scope after a new loss, which may concern any reader.
    pub(crate) fn announce_lost_scope(&mut self, net: &mut Network) {
        if std::mem::take(&mut self.has_new_loss) && self.ledger.publishes {
            self.announce_scope(net);
        }
    }
}
