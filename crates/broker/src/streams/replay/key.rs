//! The keys of replays.

use crate::common::ReaderId;
use crate::context::{Receiver, Subsystem};
use crate::{BrokerId, ClientId, Position};
use std::sync::Arc;

/// The name of a replay, after the namespace in which it is unique.
pub(crate) type Key = (Namespace, Arc<str>);

pub(super) fn reader_id((namespace, name): &Key) -> ReaderId {
    ReaderId::Replay(namespace.0, name.clone())
}

/// The replays of one client, leaf or subsystem. Replays are served in the order of these numbers, which have no other
/// meaning. Drivers count their clients from 0, so they never reach the fixed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Namespace(u64);

impl Namespace {
    pub(super) const ARCHIVE: Namespace = Namespace(0xa7c4 << 48);
    pub(super) const ROLL_CALL: Namespace = Namespace(0xe5 << 56);

    pub(crate) fn of(receiver: Receiver) -> Namespace {
        Namespace(match receiver {
            Receiver::Client(client) => client.0,
            Receiver::Internal(Subsystem::Intake) => 0x7e7a << 48,
            Receiver::Internal(Subsystem::Backfill(number)) => u64::MAX - number,
            Receiver::Internal(Subsystem::Rewind(_)) => 0x7e3d << 48,
        })
    }

    pub(crate) fn of_client(client: ClientId) -> Namespace {
        Namespace::of(Receiver::Client(client))
    }

    pub(crate) fn of_subsystem(subsystem: Subsystem) -> Namespace {
        Namespace::of(Receiver::Internal(subsystem))
    }

    /// The namespace of a leaf's feeds and its relays.
    pub(crate) fn of_leaf(leaf: BrokerId) -> Namespace {
        Namespace(leaf.0)
    }

    /// The inverse of [`reader_id`].
    pub(crate) fn of_reader(number: u64) -> Namespace {
        Namespace(number)
    }

    /// The position with which the receiver acknowledges the delivery with this number.
    pub(super) fn delivery(self, number: u64) -> Position {
        Position { incarnation: self.0, number }
    }
}
