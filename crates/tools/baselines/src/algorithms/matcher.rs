//! Implements [`Engine`] for the engines of `enroute-matcher`.

use crate::Engine;
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, NaiveScan, Owner, Scratch, SubscriptionId};

/// An engine and its scratch buffers.
#[derive(Debug, Default)]
pub(crate) struct MatcherAdapter<E> {
    engine: E,
    scratch: Scratch,
}

macro_rules! engine {
    ($($engine:ident = $name:literal),*) => {$(
        impl Engine for MatcherAdapter<$engine> {
            fn name(&self) -> &'static str {
                $name
            }

            fn insert(&mut self, id: SubscriptionId, filter: &Filter) -> bool {
                self.engine.insert(id, Owner(0), filter)
            }

            fn remove(&mut self, id: SubscriptionId) -> bool {
                self.engine.remove(id)
            }

            fn matches(&mut self, event: &Event, out: &mut Vec<SubscriptionId>) {
                self.engine.matches(event, &mut self.scratch, out);
            }

            fn len(&self) -> usize {
                self.engine.len()
            }

            fn memory_usage(&self) -> usize {
                self.engine.memory_usage()
            }
        }
    )*};
}

engine!(NaiveScan = "scan", Enindex = "enroute");
