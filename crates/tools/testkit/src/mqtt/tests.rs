use super::*;
use std::collections::VecDeque;

/// A socket that returns one chunk for each read, and times out when there is none.
#[derive(Default)]
struct Script {
    chunks: VecDeque<Vec<u8>>,
    written: Vec<u8>,
}

impl Read for Script {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        buffer.write(&self.chunks.pop_front().ok_or(ErrorKind::WouldBlock)?)
    }
}

impl Write for Script {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn receiving(bytes: &[u8], version: Version) -> Client<Script> {
    Client::new(Script { chunks: [bytes.to_vec()].into(), ..Script::default() }, version)
}

#[test]
fn a_message_survives_a_timeout_in_its_middle() {
    for (version, properties) in [(Version::V3, &[][..]), (Version::V5, &[0x01, 1])] {
        for (length, cut) in [(0, 1), (200, 2), (20_000, 3), (20_000, 9_000)] {
            let payload = vec![7; length];
            let message = Message { qos: 2, id: 258, dup: true, properties, ..Message::new("a/b", &payload) };
            let bytes = message.encode(version);
            let mut client = receiving(&bytes[..cut], version);
            assert!(client.poll().unwrap().is_none());
            client.socket.chunks.push_back(bytes[cut..].to_vec());
            assert_eq!(client.receive().unwrap().message().unwrap(), message);
        }
    }
}

#[test]
fn acknowledgements_are_sent_together_before_the_next_read() {
    let packets = b"\x30\x03\0\x01a\x32\x05\0\x01a\0\x01\x34\x05\0\x01a\0\x02\x62\x02\0\x02\x50\x02\0\x03";
    let mut client = receiving(packets, Version::V3);
    for remaining in (0..5).rev() {
        client.receive_and_acknowledge(&mut Packet::default()).unwrap();
        assert_eq!((client.has_packet(), client.socket.written.len()), (remaining > 0, 0));
    }
    assert!(client.poll().unwrap().is_none());
    assert_eq!(client.socket.written, b"\x40\x02\0\x01\x50\x02\0\x02\x70\x02\0\x02\x62\x02\0\x03");
}

#[test]
fn refusals_and_unexpected_packets_are_errors() {
    let connect = |answer| receiving(answer, Version::V3).connect(&Connect::new("a")).ok();
    let answers: [&[u8]; 4] = [b"\x20\x02\x01\0", b"\x20\x02\0\x05", b"\x21\x02\0\0", b"\x40\x02\0\0"];
    assert_eq!(answers.map(connect), [Some(true), None, None, None]);
    let subscribe = |code| receiving(&[0x90, 3, 0xff, 0xff, code], Version::V3).subscribe("a", 1).is_ok();
    assert_eq!([1, 0, 0x80].map(subscribe), [true, false, false]);
}
