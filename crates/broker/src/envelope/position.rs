//! The positions that name no entry.
//!
//! Messages and the log have one type for three meanings. Their order is that of the type, so no position precedes the
//! start of each incarnation, and that start precedes its entries.
//!
//! | value | meaning |
//! | --- | --- |
//! | 0.0 | No position. A fetch without one begins at a time, and a gap without one includes all earlier events. |
//! | *n*.0 | The start of incarnation *n*, after the end of all earlier ones. |
//! | any other | An entry. |

use crate::{BrokerId, EventId, Position};

/// The id of the event at a position in the stream of `origin`.
pub(crate) fn event_id(origin: BrokerId, at: Position) -> EventId {
    EventId { origin, incarnation: at.incarnation, sequence: at.number }
}

/// Tells the [meanings](self) of a position apart.
pub(crate) trait PositionKind {
    /// The start of an incarnation.
    fn start_of(incarnation: u64) -> Self;

    /// Whether this stands for no position.
    fn is_unset(&self) -> bool;

    /// Whether this is an entry, or the start of an incarnation.
    fn is_set(&self) -> bool {
        !self.is_unset()
    }

    fn is_entry(&self) -> bool;

    /// Whether this precedes all events of its incarnation in a log. The first entry there is never an event.
    fn precedes_events(&self) -> bool;
}

impl PositionKind for Position {
    fn start_of(incarnation: u64) -> Position {
        Position { incarnation, number: 0 }
    }

    fn is_unset(&self) -> bool {
        *self == Position::default()
    }

    fn is_entry(&self) -> bool {
        self.number > 0
    }

    fn precedes_events(&self) -> bool {
        self.number <= 1
    }
}
