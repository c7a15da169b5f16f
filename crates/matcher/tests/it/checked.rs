//! An index that checks every answer against the naive scan. The unit tests include this file too.

use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, NaiveScan, Owner, Scratch, SubscriptionId};

#[derive(Default)]
pub(crate) struct CheckedIndex {
    pub(crate) index: Enindex,
    pub(crate) naive: NaiveScan,
    /// Shared by both engines, because a scratch must not depend on the engine that used it last.
    pub(crate) scratch: Scratch,
}

impl CheckedIndex {
    pub(crate) fn insert(&mut self, id: u64, owner: u64, filter: &Filter) -> bool {
        let (id, owner) = (SubscriptionId(id), Owner(owner));
        let is_new = self.naive.insert(id, owner, filter);
        assert_eq!(self.index.insert(id, owner, filter), is_new, "{id:?}");
        self.check_contents(id, true);
        is_new
    }

    pub(crate) fn remove(&mut self, id: u64) -> bool {
        let id = SubscriptionId(id);
        let was_present = self.naive.remove(id);
        assert_eq!(self.index.remove(id), was_present, "{id:?}");
        self.check_contents(id, false);
        was_present
    }

    fn check_contents(&self, id: SubscriptionId, is_present: bool) {
        assert_eq!([self.index.contains(id), self.naive.contains(id)], [is_present; 2], "{id:?}");
        assert_eq!((self.index.len(), self.index.is_empty()), (self.naive.len(), self.naive.is_empty()));
    }

    /// Compares the matching subscriptions and the interested owners, and returns the sorted ids.
    pub(crate) fn matches(&mut self, event: &Event) -> Vec<u64> {
        // The engines must overwrite what the buffers hold.
        let (mut ids, mut expected) = (vec![SubscriptionId(7)], Vec::new());
        self.index.matches(event, &mut self.scratch, &mut ids);
        self.naive.matches(event, &mut self.scratch, &mut expected);
        ids.sort_unstable();
        assert_eq!(ids, expected, "{event:?}");
        let (mut owners, mut expected) = (vec![Owner(7)], Vec::new());
        self.index.interested(event, &mut self.scratch, &mut owners);
        self.naive.interested(event, &mut self.scratch, &mut expected);
        assert_eq!(owners, expected, "{event:?}");
        ids.into_iter().map(|id| id.0).collect()
    }

    /// Feeds an event to the statistics of the index, without the cost of a scan.
    pub(crate) fn observe(&mut self, event: &Event) {
        self.index.matches(event, &mut self.scratch, &mut Vec::new());
    }
}
