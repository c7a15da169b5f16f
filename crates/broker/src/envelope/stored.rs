//! The question of how far a leaf's durable events are stored, and its answer. Both are [signals](super::Signal).
//!
//! The leaf asks its proxy, and the proxy asks the readers. A leaf names its offer, and a proxy the prompt of the reader.

use super::roster::printable;
use super::stream::Numbers;
use crate::{BrokerId, Position};

/// See the [module documentation](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AskStored {
    pub(crate) offer: Position,
    /// The position that the leaf waits for.
    pub(crate) target: Position,
    /// Whether the leaf's retention policy is `refuse`, so that it also waits for absent brokers.
    pub(crate) refuses: bool,
}

/// See the [module documentation](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) offer: Position,
    /// No reader needs the leaf's events up to here. `None` while a reader has not answered.
    pub(crate) position: Option<Position>,
    pub(crate) awaited: Option<Awaited>,
}

/// The core broker that keeps the position from reaching the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Awaited {
    pub(crate) broker: BrokerId,
    /// It may be empty. A leaf has no roster in which it could look it up.
    pub(crate) name: String,
    pub(crate) is_absent: bool,
}

impl AskStored {
    pub(super) fn numbers(self) -> impl Iterator<Item = u64> {
        let AskStored { offer, target, refuses } = self;
        [offer.incarnation, offer.number, target.incarnation, target.number, u64::from(refuses)].into_iter()
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<AskStored> {
        Some(AskStored { offer: numbers.position()?, target: numbers.position()?, refuses: numbers.number()? != 0 })
    }
}

impl Stored {
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        let positions = [self.offer, self.position.unwrap_or_default()];
        let positions = positions.into_iter().flat_map(|at| [at.incarnation, at.number]);
        let awaited = self.awaited.iter().flat_map(|it| [it.broker.0, u64::from(it.is_absent)]);
        positions.chain([u64::from(self.awaited.is_some())]).chain(awaited)
    }

    /// The bytes that follow the numbers.
    pub(super) fn rest(&self) -> Vec<u8> {
        self.awaited.as_ref().map(|it| it.name.clone().into_bytes()).unwrap_or_default()
    }

    pub(super) fn read(mut numbers: Numbers) -> Option<Stored> {
        let offer = numbers.position()?;
        let position = numbers.optional_position()?;
        let awaited = match numbers.number()? {
            0 => None,
            _ => Some(Awaited {
                broker: BrokerId(numbers.number()?),
                is_absent: numbers.number()? != 0,
                name: printable(&String::from_utf8_lossy(&numbers.rest)),
            }),
        };
        Some(Stored { offer, position, awaited })
    }
}
