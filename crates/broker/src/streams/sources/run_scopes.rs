//! The latest [`RunScope`] of each source. A broker passes on its own, and those of the leaves whose proxy it is.

use crate::context::Context;
use crate::envelope::{Origin, RunScope, Stream};
use crate::{BrokerId, Gap};
use std::collections::BTreeMap;
use std::sync::Arc;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct RunScopes(BTreeMap<BrokerId, Arc<RunScope>>);

impl RunScopes {
    /// Replaces or withdraws a statement. A durable stream has none.
    pub(crate) fn set(&mut self, (source, stream): Origin, scope: Option<Arc<RunScope>>, cx: &Context) {
        if stream == Stream::Reliable {
            self.0.remove(&source);
            self.0.extend(scope.filter(|_| self.0.len() < cx.config.brokers).map(|scope| (source, scope)));
        }
    }

    /// Takes the statement in another broker's message, unless it is about this broker.
    pub(crate) fn learn(&mut self, origin: Origin, scope: Option<Arc<RunScope>>, cx: &Context) {
        if origin.0 != cx.identity.id {
            self.set(origin, scope, cx);
        }
    }

    pub(crate) fn get(&self, (source, stream): Origin) -> Option<Arc<RunScope>> {
        self.0.get(&source).filter(|_| stream == Stream::Reliable).cloned()
    }

    /// The scope of the events in a gap, if it is known.
    pub(crate) fn of_gap(&self, stream: Stream, gap: Gap) -> Option<Arc<RunScope>> {
        self.get((gap.until.origin, stream)).filter(|scope| scope.covers(gap))
    }
}
