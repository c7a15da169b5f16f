//! Reads sizes and durations in settings, in HTTP requests and on the command line.

pub use enroute_types::units::duration_argument;

use enroute_types::units::{parse_duration, parse_size};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serializer};
use std::fmt;
use std::time::Duration;

const SIZE_HINT: &str = "a size such as \"1 MiB\", or a number of bytes";
const DURATION_HINT: &str = "a duration with a unit (ms, s, m, h or d), such as \"500ms\" or \"7d\"";

/// A plain number, or a text that `parse` reads.
struct Quantity {
    hint: &'static str,
    parse: fn(&str) -> Option<u64>,
    accepts_numbers: bool,
}

impl Visitor<'_> for Quantity {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.hint)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        let number =
            u64::try_from(number).map_err(|_| E::custom(format!("{number} is negative: write {}", self.hint)))?;
        self.visit_u64(number)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        match self.accepts_numbers {
            true => Ok(number),
            false => Err(E::custom(format!("{number} has no unit: write {}", self.hint))),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        (self.parse)(text).ok_or_else(|| E::custom(format!("{text:?} is not valid: write {}", self.hint)))
    }
}

impl Quantity {
    /// Binary formats cannot tell a number from a text, and hold the number that serialization wrote.
    fn read<'de, D: Deserializer<'de>>(self, from: D) -> Result<u64, D::Error> {
        if from.is_human_readable() { from.deserialize_any(self) } else { u64::deserialize(from) }
    }
}

/// Reads a number of bytes, or a text such as `1 MiB`.
pub fn size<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    let bytes = Quantity { hint: SIZE_HINT, parse: parse_size, accepts_numbers: true }.read(from)?;
    T::try_from(bytes).map_err(|_| D::Error::custom(format!("{bytes} bytes is too large for this machine")))
}

/// Reads a size, or the word `auto`, for which it returns `u64::MAX`.
pub fn size_or_auto<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let parse = |text: &str| if text == "auto" { Some(u64::MAX) } else { parse_size(text) };
    Quantity { hint: "a size such as \"512 MiB\", or \"auto\"", parse, accepts_numbers: true }.read(from)
}

/// Reads a size that has no default.
pub fn optional_size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<usize>, D::Error> {
    size(from).map(Some)
}

/// Reads a number of milliseconds, or a text such as `2s`.
pub fn milliseconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Quantity { hint: DURATION_HINT, parse: parse_duration, accepts_numbers: true }.read(from)
}

/// A duration that must have a unit. A plain `7` could mean days to its author and seconds to the broker.
struct WithUnit(Duration);

impl<'de> Deserialize<'de> for WithUnit {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<WithUnit, D::Error> {
        let quantity = Quantity { hint: DURATION_HINT, parse: parse_duration, accepts_numbers: false };
        from.deserialize_str(quantity).map(|milliseconds| WithUnit(Duration::from_millis(milliseconds)))
    }
}

/// Reads a duration with a unit.
pub fn optional_duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    Ok(Option::<WithUnit>::deserialize(from)?.map(|duration| duration.0))
}

/// Writes a duration as [`optional_duration`] reads it.
pub fn write_optional_duration<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    match duration {
        Some(duration) => to.serialize_some(&format!("{}ms", duration.as_millis())),
        None => to.serialize_none(),
    }
}
