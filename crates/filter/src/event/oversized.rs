//! Events beyond the limits on attributes, which exist only in memory while filters are evaluated.
//!
//! They extend the layout in two ways, and [`Event::from_bytes`] refuses both:
//!
//! - The header's second byte has bits 16 to 23 of the number of attributes.
//! - An entry whose offset exceeds two bytes has the flag [`FAR`] in its type. The offset then counts in units of
//!   [`FAR_UNIT`] bytes, and bits 3 to 6 of the type extend it. Zeros pad the text before such a name.

use super::{ENTRY_BYTES, Event, HEADER_BYTES, Header, entry};
use crate::{Limit, ValueRef};
use enroute_collections::Order;

pub(super) const FAR: u8 = 0x80;
/// The bits of an entry's fourth byte that hold the type.
pub(super) const CLASS_MASK: u8 = 0b111;
const FAR_UNIT: usize = 8;
const MAX_TEXT_BYTES: usize = FAR_UNIT << 20;

/// Decodes the offset of an entry with the flag [`FAR`].
#[inline]
pub(super) fn far_start(low: usize, class: u8) -> usize {
    (usize::from((class & !FAR) >> 3) << 16 | low) * FAR_UNIT
}

/// Returns the offset of a name that follows `end` bytes of text.
fn start_after(end: usize) -> usize {
    if end > u16::MAX.into() { end.next_multiple_of(FAR_UNIT) } else { end }
}

impl Event {
    /// Encodes any number of attributes, which it sorts in place. Returns `None` if a name is invalid or repeated, or
    /// if the names and strings exceed 8 MiB.
    pub(crate) fn oversized(attributes: &mut [(&str, ValueRef<'_>)]) -> Option<Event> {
        attributes.order_by_key(|&(name, _)| name);
        let (mut text, mut previous) = (0, "");
        for &(name, value) in attributes.iter() {
            text = start_after(text) + name.len() + value.as_str().map_or(0, str::len);
            if name == previous || name.len() > Limit::AttributeName.default_maximum() || text > MAX_TEXT_BYTES {
                return None;
            }
            previous = name;
        }
        let text_start = HEADER_BYTES + attributes.len() * ENTRY_BYTES;
        let mut bytes = Vec::with_capacity(text_start + text);
        bytes.extend_from_slice(&Header { count: attributes.len(), text, payload: 0 }.to_bytes());
        for (index, (name, value)) in attributes.iter().enumerate() {
            let start = start_after(bytes.len().saturating_sub(text_start));
            let mut encoded = entry(start, name, value);
            if start > u16::MAX.into() {
                let [low, middle, high, ..] = (start / FAR_UNIT).to_le_bytes();
                (encoded[0], encoded[1]) = (low, middle);
                encoded[3] |= FAR | high << 3;
            }
            bytes.resize(text_start + start, 0);
            bytes[HEADER_BYTES + index * ENTRY_BYTES..][..ENTRY_BYTES].copy_from_slice(&encoded);
            bytes.extend_from_slice(name.as_bytes());
            bytes.extend_from_slice(value.as_str().unwrap_or_default().as_bytes());
        }
        Some(Event { bytes: bytes.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;

    #[test]
    fn any_attribute_is_found_and_only_the_ordinary_layout_is_accepted() {
        for (count, length) in [(0, 0), (3, 5), (3, 32_763), (70_000, 1), (8, 1_000_000)] {
            let (names, text) = (Vec::from_iter((0..count).map(|n| format!("é{n:03}"))), "x".repeat(length));
            let mut attributes: Vec<_> = names.iter().map(|name| (&**name, ValueRef::String(&text))).collect();
            attributes.push(("ü", ValueRef::Int(7)));
            let event = Event::oversized(&mut attributes).unwrap();
            assert!(event.attributes().eq(attributes.iter().copied()) && event.payload().is_empty());
            assert!(event.raw_attributes().map(|(name, _)| name.to_str()).eq(attributes.iter().map(|it| it.0)));
            assert_eq!(event.get("ü"), Some(ValueRef::Int(7)));
            let ordinary = Event::encode(&mut attributes, &[], &Limits::default());
            assert_eq!(Event::from_bytes(event.bytes, &Limits::default()).ok(), ordinary.ok());
        }
        assert_eq!(Event::oversized(&mut [("a", ValueRef::String(&"x".repeat(MAX_TEXT_BYTES)))]), None);
    }

    #[test]
    fn a_peer_cannot_send_the_bits_of_a_far_entry() {
        for bit in 3..8 {
            let mut bytes = Event::builder().attribute("a", 1).build().unwrap().bytes.to_vec();
            bytes[HEADER_BYTES + 3] |= 1 << bit;
            assert!(Event::from_bytes(bytes.into(), &Limits::default()).is_err());
        }
    }
}
