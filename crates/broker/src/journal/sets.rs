//! The entries of filter sets.

use super::entry::{LOG_FORMAT, LogRecord};
use super::notes::Note;
use super::{Journal, Ledger};
use crate::context::Context;
use crate::{EventId, Position, Refusal, RejectionKind};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The sorted names of the filters that have matched an event. It is empty for an ordinary subscription.
pub(crate) type Matched = Arc<[Arc<str>]>;

/// The approximate memory of some names.
pub(crate) fn size_of_names(names: &[Arc<str>]) -> usize {
    names.iter().map(|name| 2 * size_of_val(name) + name.len()).sum()
}

/// A message of a set: the entry's event with some of the filters that have matched it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SetMessage {
    pub(crate) set: Arc<str>,
    pub(crate) id: EventId,
    pub(crate) age: Duration,
    pub(crate) matched: Matched,
    pub(crate) stage: Stage,
}

/// The reason for the entry of a [`SetMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The event has just been appended. With `has_more`, the next message has further names.
    New { has_more: bool },
    /// See [`LogRecord::DeadLettered`].
    DeadLettered,
    /// See [`LogRecord::Redelivered`].
    Redelivered { from: Position },
}

impl LogRecord {
    /// The record of a new dead letter.
    pub(crate) fn dead_lettered(name: Arc<str>, id: EventId, age: Duration, matched: Matched) -> LogRecord {
        match matched.is_empty() {
            true => LogRecord::DeadLettered { name, id, age },
            false => LogRecord::SetMessage(SetMessage { set: name, id, age, matched, stage: Stage::DeadLettered }),
        }
    }

    /// The record that returns the dead letter at `from` to its subscription.
    pub(crate) fn redelivered(
        name: Arc<str>,
        id: EventId,
        age: Duration,
        matched: Matched,
        from: Position,
    ) -> LogRecord {
        let stage = Stage::Redelivered { from };
        match matched.is_empty() {
            true => LogRecord::Redelivered { name, id, age, from },
            false => LogRecord::SetMessage(SetMessage { set: name, id, age, matched, stage }),
        }
    }

    /// The subscription, id and age of the dead letter that this records.
    pub(crate) fn as_dead_letter(&self) -> Option<(&Arc<str>, EventId, Duration)> {
        match self {
            LogRecord::DeadLettered { name, id, age }
            | LogRecord::SetMessage(SetMessage { set: name, id, age, stage: Stage::DeadLettered, .. }) => {
                Some((name, *id, *age))
            }
            _ => None,
        }
    }

    /// The message that this adds to the backlog of a set.
    pub(crate) fn as_queued(&self) -> Option<&SetMessage> {
        match self {
            LogRecord::SetMessage(message) if message.stage != Stage::DeadLettered => Some(message),
            _ => None,
        }
    }

    pub(crate) fn matched(&self) -> Matched {
        if let LogRecord::SetMessage(message) = self { message.matched.clone() } else { Matched::default() }
    }
}

impl Ledger {
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.subscriptions.get(name).is_some_and(|it| it.set.is_some())
    }
}

impl Journal {
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.ledger().is_set(name)
    }

    /// Whether a set has had neither options nor filters, as when a worker has created it.
    pub(crate) fn is_provisional(&self, name: &str) -> bool {
        self.ledger.notes.provisional_sets.contains(name) && self.is_set(name)
    }

    pub(crate) fn set_provisional(&mut self, set: &Arc<str>, is_provisional: bool, cx: &mut Context) {
        if self.ledger.notes.provisional_sets.contains(set) != is_provisional {
            self.append_note(&Note::Provisional { set: set.clone(), is_provisional }, cx);
        }
    }

    /// Checks that the log's format has entries for sets.
    pub(crate) fn check_format_for_sets(&self) -> Result<(), Refusal> {
        let message = "filter sets need log format 2, which begins shortly after the broker and all of its \
                       replicas have been upgraded";
        if self.log_format < LOG_FORMAT { Err(RejectionKind::Unsupported.refusal(message)) } else { Ok(()) }
    }
}
