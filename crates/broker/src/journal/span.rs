//! The part of the log in which a durable subscription may have a backlog.

use super::acked::before;
use crate::Position;
use serde::{Deserialize, Serialize};

/// A range that contains all stored events and gaps which a subscription has not acknowledged. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    after: Position,
    upto: Position,
}

impl Span {
    /// The whole log up to a position.
    pub(super) fn upto(upto: Position) -> Span {
        Span { after: Position::default(), upto }
    }

    /// Includes an entry. Everything up to `cursor` is acknowledged.
    pub(super) fn include(&mut self, at: Position, cursor: Position) {
        self.after = if self.upto <= cursor { before(at) } else { self.after.min(before(at)) };
        self.upto = self.upto.max(at);
    }

    /// The part after a cursor, as the position before it and its last one, unless it is empty.
    pub(super) fn after(self, cursor: Position) -> Option<(Position, Position)> {
        (cursor < self.upto).then_some((self.after.max(cursor), self.upto))
    }

    /// The position to which a reader at `offset` may move without reading, in a log that ends at `stored`.
    pub(crate) fn skip(self, offset: Position, stored: Position) -> Position {
        offset.max(if offset < self.upto { self.after.min(stored) } else { stored })
    }
}
