//! Finds fields in encoded packets, so that valid packets that the codec would reject can be corrected first.

const CONNECT: u8 = 1;
const PUBLISH: u8 = 3;
const PUBREL: u8 = 6;
const SUBSCRIBE: u8 = 8;
const UNSUBSCRIBE: u8 = 10;
const RESERVED_FLAG: u8 = 1;
pub(super) const WILL_FLAG: u8 = 4;
pub(super) const ABOUT_WILL_FLAGS: u8 = 0b11_1000;
const PASSWORD_FLAG: u8 = 0x40;
const USER_FLAG: u8 = 0x80;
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

/// Gives a packet of MQTT 3.1 the flags of 3.1.1. The former ignores most of them, and repeats packets with DUP.
pub(super) fn correct_3_1_flags(packet: &mut [u8]) {
    let Some(first) = packet.first_mut().filter(|first| **first >> 4 != PUBLISH) else { return };
    let kind = *first >> 4;
    *first = kind << 4 | if matches!(kind, PUBREL | SUBSCRIBE | UNSUBSCRIBE) { 2 } else { 0 };
    if kind == CONNECT
        && let Some((offset, flags)) = connect_flags(packet)
    {
        packet[offset] = flags;
    }
}

/// Returns the offset of the flags in a CONNECT packet of MQTT 3.1, and those whose fields it has.
fn connect_flags(connect: &[u8]) -> Option<(usize, u8)> {
    let offset = level_offset(connect)? + 1;
    let mut flags = connect.get(offset)? & !RESERVED_FLAG;
    // The keep-alive interval precedes the client id.
    let mut cursor = Cursor { packet: connect, offset: offset + 3 };
    cursor.skip_string()?;
    if flags & WILL_FLAG == 0 {
        flags &= !ABOUT_WILL_FLAGS;
    } else {
        cursor.skip_string().and_then(|()| cursor.skip_string())?;
    }
    for field in [USER_FLAG, PASSWORD_FLAG] {
        if flags & field != 0 && cursor.skip_string().is_none() {
            flags &= !field;
        }
    }
    Some((offset, flags))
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

    #[test]
    fn a_packet_of_3_1_gets_the_flags_of_3_1_1() {
        let cases: [(&[u8], &[u8]); 7] = [
            (b"\x6a\x02\0\x07", b"\x62\x02\0\x07"),
            (b"\x8a\x06\0\x01\0\x01a\0", b"\x82\x06\0\x01\0\x01a\0"),
            (b"\x42\x02\0\x07", b"\x40\x02\0\x07"),
            (b"\x3b\x05\0\x01a\0\x07", b"\x3b\x05\0\x01a\0\x07"),
            (b"\x12\x0f\0\x06MQIsdp\x03\xcb\0\0\0\x01c", b"\x10\x0f\0\x06MQIsdp\x03\x02\0\0\0\x01c"),
            (b"\x10\x12\0\x06MQIsdp\x03\xc2\0\0\0\x01c\0\x01u", b"\x10\x12\0\x06MQIsdp\x03\x82\0\0\0\x01c\0\x01u"),
            (b"\x12\x02\0\x06", b"\x10\x02\0\x06"),
        ];
        for (sent, expected) in cases {
            let mut packet = sent.to_vec();
            correct_3_1_flags(&mut packet);
            assert_eq!(packet, expected);
        }
    }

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
