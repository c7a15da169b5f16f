//! Finds fields in encoded packets, so that valid packets that the codec would reject can be corrected first.

const CONNECT: u8 = 1;
const PUBLISH: u8 = 3;
const WILL_FLAG: u8 = 4;
const QOS_FLAGS: u8 = 6;
const MESSAGE_EXPIRY: u8 = 0x02;

/// A position in a packet. Each step returns `None` if the packet ends too early.
struct Cursor<'p> {
    packet: &'p [u8],
    offset: usize,
}

impl Cursor<'_> {
    /// Returns the position after the fixed header.
    fn body(packet: &[u8]) -> Option<Cursor<'_>> {
        let mut cursor = Cursor { packet, offset: 1 };
        cursor.variable_integer()?;
        Some(cursor)
    }

    fn byte(&mut self) -> Option<u8> {
        self.offset += 1;
        self.packet.get(self.offset - 1).copied()
    }

    fn variable_integer(&mut self) -> Option<usize> {
        let mut value = 0;
        for place in 0..4 {
            let byte = self.byte()?;
            value |= usize::from(byte & 0x7f) << (7 * place);
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn skip_string(&mut self) -> Option<()> {
        let length = u16::from_be_bytes([self.byte()?, self.byte()?]);
        self.offset += usize::from(length);
        Some(())
    }

    /// Searches the properties of a message or a will, and returns the offset of the expiry interval.
    fn find_expiry(&mut self) -> Option<usize> {
        let end = self.variable_integer()? + self.offset;
        while self.offset < end {
            // The identifiers are those of MQTT 5, section 2.2.2.2.
            match self.byte()? {
                MESSAGE_EXPIRY => return Some(self.offset),
                0x01 => self.offset += 1,
                0x23 => self.offset += 2,
                0x18 => self.offset += 4,
                0x03 | 0x08 | 0x09 => self.skip_string()?,
                0x26 => self.skip_string().and_then(|()| self.skip_string())?,
                _ => return None,
            }
        }
        None
    }
}

/// Returns the offset of the protocol level in a CONNECT packet.
pub(super) fn level_offset(connect: &[u8]) -> Option<usize> {
    let mut cursor = Cursor::body(connect)?;
    cursor.skip_string()?;
    Some(cursor.offset)
}

/// Changes a Message Expiry Interval of 0 in an MQTT 5 PUBLISH or will to 1 second, the least that the codec accepts.
pub(super) fn raise_zero_expiry(packet: &mut [u8]) {
    if let Some([0, 0, 0, last @ 0]) = expiry_offset(packet).and_then(|offset| packet.get_mut(offset..offset + 4)) {
        *last = 1;
    }
}

fn expiry_offset(packet: &[u8]) -> Option<usize> {
    let (first, mut cursor) = (*packet.first()?, Cursor::body(packet)?);
    match first >> 4 {
        PUBLISH => {
            cursor.skip_string()?;
            cursor.offset += if first & QOS_FLAGS == 0 { 0 } else { 2 };
        }
        CONNECT => {
            cursor.skip_string()?;
            let _level = cursor.byte()?;
            let flags = cursor.byte()?;
            let _keep_alive = [cursor.byte()?, cursor.byte()?];
            if flags & WILL_FLAG == 0 {
                return None;
            }
            let properties = cursor.variable_integer()?;
            cursor.offset += properties;
            cursor.skip_string()?;
        }
        _ => return None,
    }
    cursor.find_expiry()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case marks the byte that may change with `?`.
    #[test]
    fn only_an_expiry_of_zero_changes() {
        let cases: [(&[u8], u8); 5] = [
            (b"\x30\x09\0\x01a\x05\x02\0\0\0?", 1),
            (b"\x32\x14\0\x01a\0\x07\x0e\x01\x01\x26\0\x01\x02\0\x01b\x02\0\0\0?", 1),
            (b"\x10\x1a\0\x04MQTT\x05\x04\0\0\0\0\x01c\x05\x02\0\0\0?\0\x01w\0\0", 1),
            (b"\x30\x09\0\x01a\x05\x02\0\0\x01?", 0),
            (b"\x30\x09\0\x01a\0\x02\0\0\0?", 0),
        ];
        for (case, expected) in cases {
            let with = |value| case.iter().map(|byte| if *byte == b'?' { value } else { *byte }).collect::<Vec<_>>();
            let mut packet = with(0);
            raise_zero_expiry(&mut packet);
            assert_eq!(packet, with(expected));
            for length in 0..case.len() {
                raise_zero_expiry(&mut packet[..length]);
            }
        }
    }
}
