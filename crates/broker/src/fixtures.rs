//! Values that the tests of the owners share.

use crate::overlay::interest::Network;
use crate::{BrokerId, Config, Position};
use enroute_filter::Event;

pub(crate) const PEER: BrokerId = BrokerId(7);

/// The network of a broker without links.
pub(crate) fn network() -> Network {
    Network::for_test("broker", Config::default())
}

/// A position in the first incarnation.
pub(crate) fn at(number: u64) -> Position {
    Position { incarnation: 1, number }
}

/// An event with the attribute `n`.
pub(crate) fn event(n: i64) -> Event {
    Event::builder().attribute("n", n).build().expect("an event")
}
