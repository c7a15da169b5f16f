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
    pub(crate) asker: Asker,
}

/// The purpose of a question, which decides who has to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// Retention under `evict`, which waits only for the reachable brokers.
    Evicting = 0,
    /// Retention under `refuse`, which also waits for absent ones.
    Refusing = 1,
    /// A client under `evict`. It gets the same answer, and a further one from those who [need the device](call_name).
    Call = 2,
}

/// The name under which a proxy sends the further answer to a [call](Asker::Call).
pub(crate) fn call_name(offer: Position) -> Position {
    Position { number: offer.number.wrapping_add(1), ..offer }
}

/// See the [module documentation](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) offer: Position,
    /// No reader needs the leaf's events up to here. `None` while a reader has not answered.
    pub(crate) position: Option<Position>,
    /// A reader names itself to say that it cannot store, and has no durable subscription that needs the device.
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
        let AskStored { offer, target, asker } = self;
        [offer.incarnation, offer.number, target.incarnation, target.number, asker as u64].into_iter()
    }

    pub(super) fn read(numbers: &mut Numbers) -> Option<AskStored> {
        let offer = numbers.position()?;
        let target = numbers.position()?;
        let asker = match numbers.number()? {
            0 => Asker::Evicting,
            2 => Asker::Call,
            _ => Asker::Refusing,
        };
        Some(AskStored { offer, target, asker })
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
