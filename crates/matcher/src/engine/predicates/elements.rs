//! Membership in an array, such as `'rush' IN tags`, which is indexed like an equality.
//!
//! The array has one slot, whose dictionary gives a code to each value that a filter looks for. An event looks up its
//! elements there, and then the entries that are posted under their codes. A code proves the membership, so the test
//! itself is never evaluated. A list of values is a [search](crate::engine::text). Other tests on arrays are
//! [quantifiers](crate::engine::quantifiers) or [formulas](super::formulas).

use enroute_collections::Order;
use enroute_filter::{Number, ValueRef};

/// The first byte of an element's text if it is not a string. UTF-8 never uses these bytes.
const BOOL: u8 = 0xFC;
const INTEGER: u8 = 0xFD;
const FLOAT: u8 = 0xFE;

/// Room for the text of an element that is not a string.
pub(crate) type TextBuffer = [u8; 9];

/// Returns the dictionary text of a value. Two values have the same text if and only if they are equal. Returns `None`
/// for NaN and times, which JSON does not have.
pub(crate) fn text_of<'a>(value: ValueRef<'a>, buffer: &'a mut TextBuffer) -> Option<&'a [u8]> {
    let (class, bits) = match value {
        ValueRef::String(string) => return Some(string.as_bytes()),
        ValueRef::Bool(bool) => (BOOL, u64::from(bool)),
        ValueRef::Int(int) => (INTEGER, int as u64),
        ValueRef::Float(float) => match Number::from_f64(float)?.to_value() {
            ValueRef::Int(int) => (INTEGER, int as u64),
            _ => (FLOAT, float.to_bits()),
        },
        ValueRef::Time(_) => return None,
    };
    buffer[0] = class;
    buffer[1..].copy_from_slice(&bits.to_le_bytes());
    // Without its trailing zeros, the text of most integers is short enough to be stored in the hash table itself.
    Some(&buffer[..buffer.len() - bits.leading_zeros() as usize / 8])
}

/// The elements of an event's arrays that some filter looks for, each as its slot and its code.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elements(Vec<u64>);

impl Elements {
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds an element. Call [`Elements::finish`] after the last one.
    pub(crate) fn push(&mut self, slot: u32, code: u32) {
        self.0.push(pack(slot, code));
    }

    /// Sorts the elements and removes repeated ones, which would report a subscription twice.
    pub(crate) fn finish(&mut self) {
        self.0.order();
        self.0.dedup();
    }

    #[inline(never)]
    pub(crate) fn contains(&self, slot: u32, code: u32) -> bool {
        self.0.binary_search(&pack(slot, code)).is_ok()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the slot and the code of an element.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> (u32, u32) {
        ((self.0[index] >> 32) as u32, self.0[index] as u32)
    }
}

fn pack(slot: u32, code: u32) -> u64 {
    u64::from(slot) << 32 | u64::from(code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ValueRef::{Bool, Float, Int, String};

    #[test]
    fn texts_are_equal_exactly_if_values_are() {
        let groups: [&[ValueRef<'_>]; 12] = [
            &[Int(0), Float(0.0), Float(-0.0)],
            &[Int(1), Float(1.0)],
            &[Int(256)],
            &[Int(-1), Float(-1.0)],
            &[Float(5e-324)],
            &[Int(1 << 53), Float(9_007_199_254_740_992.0)],
            &[Int((1 << 53) + 1)],
            &[Int(i64::MAX)],
            &[Float(9_223_372_036_854_775_808.0)],
            &[Bool(false)],
            &[Bool(true)],
            &[String("")],
        ];
        let text = |value: ValueRef<'_>| text_of(value, &mut TextBuffer::default()).unwrap().to_vec();
        let values = || groups.iter().enumerate().flat_map(|(group, values)| values.iter().map(move |it| (group, *it)));
        for (group, value) in values() {
            for (other_group, other) in values() {
                assert_eq!(text(value) == text(other), group == other_group, "{value:?} and {other:?}");
            }
        }
    }
}
