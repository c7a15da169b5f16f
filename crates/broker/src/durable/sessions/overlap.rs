//! While a superseded session passes its events on, its heir receives most of them twice: from that session, and from
//! their sources. The heir takes the first copy. Forgetting an id can only repeat an event.

use crate::journal::RETIREMENT_TIME;
use crate::{EventId, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most ids that are remembered for all sessions together.
const MAX_IDS: usize = 65_536;
/// A session keeps its ids for this long after the last transfer's circuit, because that transfer may continue.
const LINGER_TIME: Duration = RETIREMENT_TIME.saturating_add(Duration::from_secs(86_400));

/// The recent events of the sessions that inherit from others.
#[derive(Debug, Default)]
pub(crate) struct Overlaps {
    heirs: BTreeMap<Arc<str>, Heir>,
    /// The ids from the oldest to the newest.
    order: VecDeque<(Arc<str>, EventId)>,
}

#[derive(Debug, Default)]
struct Heir {
    ids: BTreeSet<EventId>,
    /// `None` while a transfer is connected.
    expires_at: Option<Time>,
}

impl Overlaps {
    pub(crate) fn begin(&mut self, name: &Arc<str>) {
        self.heirs.entry(name.clone()).or_default().expires_at = None;
    }

    pub(crate) fn linger(&mut self, name: &str, now: Time) {
        if let Some(heir) = self.heirs.get_mut(name) {
            heir.expires_at = Some(now + LINGER_TIME);
        }
    }

    pub(super) fn end(&mut self, name: &str) {
        if self.heirs.remove(name).is_some() && self.heirs.is_empty() {
            self.order = VecDeque::new();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.heirs.is_empty()
    }

    /// Records an event for a session. Returns false if the session has had it.
    pub(super) fn admit(&mut self, name: &Arc<str>, id: EventId, now: Time) -> bool {
        let Some(heir) = self.heirs.get_mut(name) else { return true };
        if !heir.ids.insert(id) {
            return false;
        }
        self.order.push_back((name.clone(), id));
        if heir.expires_at.is_some_and(|at| at <= now) {
            self.end(name);
        }
        if self.order.len() > MAX_IDS
            && let Some((name, oldest)) = self.order.pop_front()
            && let Some(heir) = self.heirs.get_mut(&name)
        {
            heir.ids.remove(&oldest);
        }
        true
    }
}
