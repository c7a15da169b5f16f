//! The names that remain of messages which a worker has partly processed.
//!
//! Such a message keeps its entry, and so its position, its place in the order of its key and its count of failures.

use super::notes::Note;
use super::{Journal, Matched};
use crate::context::Context;
use crate::{NameHash, Position, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

/// The most names in one message, so that the hashes of its failed names fit into a request.
pub(crate) const MAX_MESSAGE_NAMES: usize = 32_768;
/// The most failed names of a broker, which every checkpoint holds.
const MAX_FAILED_NAMES: usize = 1_000_000;

/// The sorted hashes of the remaining names, by set and message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailedNames {
    sets: BTreeMap<Arc<str>, BTreeMap<Position, Vec<NameHash>>>,
    /// The sum of [`weight`] over all messages.
    total: usize,
}

fn weight(names: &[NameHash]) -> usize {
    names.len().max(1)
}

impl FailedNames {
    fn get(&self, set: &str, at: Position) -> Option<&Vec<NameHash>> {
        self.sets.get(set)?.get(&at)
    }

    pub(super) fn insert(&mut self, set: Arc<str>, at: Position, names: Vec<NameHash>) {
        self.total += weight(&names);
        self.total -= self.sets.entry(set).or_default().insert(at, names).map_or(0, |old| weight(&old));
    }

    /// Forgets the messages of a set after the first position and up to the second.
    pub(super) fn forget(&mut self, set: &str, (after, upto): (Position, Position)) {
        let Some(messages) = self.sets.get_mut(set).filter(|_| after < upto) else { return };
        let ended = messages.extract_if((Excluded(after), Included(upto)), |_, _| true);
        self.total -= ended.map(|(_, names)| weight(&names)).sum::<usize>();
        if messages.is_empty() {
            self.sets.remove(set);
        }
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = (&Arc<str>, Position)> {
        self.sets.iter().flat_map(|(set, messages)| messages.keys().map(move |at| (set, *at)))
    }
}

impl Journal {
    /// Those names of a message that no worker has processed yet.
    pub(crate) fn remaining_names(&self, set: &str, at: Position, matched: &Matched) -> Matched {
        let Some(failed) = self.ledger.notes.failed_names.get(set, at) else { return matched.clone() };
        matched.iter().filter(|name| failed.binary_search(&NameHash::of(name)).is_ok()).cloned().collect()
    }

    /// Records that a worker has processed all names of a message but these. A processed name never returns.
    pub(crate) fn keep_only_names(
        &mut self,
        set: &Arc<str>,
        at: Position,
        mut names: Vec<NameHash>,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        let limit = |what: &str, limit: usize| Err(Refusal::Limit { what: what.into(), limit: limit as u64 });
        if at > self.stored || self.check_durable(set)?.acked.has(at) {
            return Ok(());
        }
        names.sort_unstable();
        names.dedup();
        let failed = &self.ledger.notes.failed_names;
        if let Some(earlier) = failed.get(set, at) {
            names.retain(|name| earlier.binary_search(name).is_ok());
            if names == *earlier {
                return Ok(());
            }
        } else if names.len() > MAX_MESSAGE_NAMES {
            return limit("failed names of one message", MAX_MESSAGE_NAMES);
        } else if failed.total + weight(&names) > MAX_FAILED_NAMES {
            return limit("failed names that wait for a retry at this broker", MAX_FAILED_NAMES);
        }
        self.append_note(&Note::FailedNames { set: set.clone(), at, names }, cx);
        Ok(())
    }
}
