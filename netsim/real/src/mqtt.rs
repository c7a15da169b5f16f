//! The packets of MQTT 3.1.1.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The first bytes of packets. PUBLISH has QoS 1.
const CONNECT: u8 = 0x10;
pub(crate) const CONNACK: u8 = 0x20;
pub(crate) const PUBLISH: u8 = 0x32;
pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const SUBSCRIBE: u8 = 0x82;
pub(crate) const SUBACK: u8 = 0x90;
pub(crate) const RETAIN: u8 = 0x01;
pub(crate) const DUP: u8 = 0x08;
pub(crate) const PUBREC: u8 = 0x50;
pub(crate) const PUBREL: u8 = 0x62;
pub(crate) const PUBCOMP: u8 = 0x70;
pub(crate) const PUBLISH_QOS_2: u8 = 0x34;

/// Reads the first byte and the body of a packet.
pub(crate) async fn read_packet(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let (first, mut length) = (reader.read_u8().await?, 0);
    for shift in [0, 7, 14, 21] {
        let byte = reader.read_u8().await?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await?;
    Ok((first, body))
}

/// A CONNECT without a keep-alive.
pub(crate) fn connect(client_id: &str, is_clean: bool) -> Vec<u8> {
    packet(CONNECT, &[&string("MQTT"), &[4, u8::from(is_clean) << 1, 0, 0], &string(client_id)])
}

/// As [`connect`] for a persistent session, with a gateway user's token as the password.
pub(crate) fn connect_with_token(client_id: &str, token: &str) -> Vec<u8> {
    const USER_AND_PASSWORD: u8 = 0xc0;
    let header = [4, USER_AND_PASSWORD, 0, 0];
    packet(CONNECT, &[&string("MQTT"), &header, &string(client_id), &string(client_id), &string(token)])
}

pub(crate) fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

pub(crate) fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let (mut packet, mut length) = (vec![first], body.len());
    while length >= 0x80 {
        packet.push(length as u8 | 0x80);
        length >>= 7;
    }
    packet.push(length as u8);
    packet.extend(body);
    packet
}
