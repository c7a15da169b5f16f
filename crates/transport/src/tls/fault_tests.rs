//! Tests the TLS stream over a socket with arbitrary short reads and writes, against plain rustls and a malformed peer.

use super::*;
use crate::coalescing::BUFFER_SIZE;
use crate::test_socket::{Socket, WakeCounter};
use enroute_testkit::size;
use proptest::collection::vec;
use proptest::prelude::*;
use rustls::crypto::cipher::{MessageEncrypter, OutboundPlainMessage};
use rustls::{ClientConnection, Connection, ConnectionTrafficSecrets, ContentType, ProtocolVersion, ServerConnection};
use std::io::{Read, Write};
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

/// Limit for a stream's buffers under any input and backpressure.
const MAX_BUFFERED: usize = 4 * BUFFER_SIZE;

/// Shared, because generating certificates is slow.
static CONFIGS: LazyLock<[Config; 2]> =
    LazyLock::new(|| [0, 1].map(|_| Config::new(&Keypair::generate_ed25519(), true).unwrap()));

/// A plain rustls peer that allows extracting its secrets.
fn peer(is_client: bool) -> Connection {
    let Config { client, server } = CONFIGS[1].clone();
    let mut peer: Connection = if is_client {
        let mut config = (*client).clone();
        config.enable_secret_extraction = true;
        ClientConnection::new(config.into(), SERVER_NAME.into()).unwrap().into()
    } else {
        let mut config = (*server).clone();
        config.enable_secret_extraction = true;
        ServerConnection::new(config.into()).unwrap().into()
    };
    peer.set_buffer_limit(None);
    peer
}

/// Test data that differs by position and by side.
fn test_data(side: u8, from: usize, length: usize) -> Vec<u8> {
    (from..from + length).map(|index| (index / 251 * 7 + index) as u8 ^ side).collect()
}

/// A stream, and a peer at the other end of its socket.
struct Pair {
    stream: Stream<Socket>,
    socket: Socket,
    peer: Connection,
    /// Bytes received and sent by the peer, then bytes sent and received by the stream.
    peer_received: usize,
    peer_sent: usize,
    sent: usize,
    received: usize,
    woken: Arc<WakeCounter>,
    key_updates: usize,
}

/// Lets the peer read up to `limit` bytes and write all that it has. Returns the decrypted data.
fn pump(socket: &Socket, peer: &mut Connection, limit: usize) -> Result<Vec<u8>, rustls::Error> {
    let mut inner = socket.inner();
    let count = limit.min(inner.outgoing.len());
    let bytes: Vec<u8> = inner.outgoing.drain(..count).collect();
    let (mut bytes, mut data, mut result) = (&bytes[..], Vec::new(), Ok(()));
    while !bytes.is_empty() && result.is_ok() {
        peer.read_tls(&mut bytes).unwrap();
        result = peer.process_new_packets().map(|_| ());
        let _ = peer.reader().read_to_end(&mut data);
    }
    while peer.wants_write() {
        let mut out = Vec::new();
        peer.write_tls(&mut out).unwrap();
        inner.incoming.extend(out);
    }
    result.map(|()| data)
}

impl Pair {
    fn new(is_client: bool, piece: usize, random: u64) -> Pair {
        let (socket, mut peer) = (Socket::new(piece, random), peer(!is_client));
        let stream = opened(&socket, is_client, |_| drop(pump(&socket, &mut peer, usize::MAX).unwrap()));
        let stream = stream.expect("a handshake");
        pump(&socket, &mut peer, usize::MAX).unwrap();
        let woken = Arc::default();
        Pair { stream, socket, peer, peer_received: 0, peer_sent: 0, sent: 0, received: 0, woken, key_updates: 0 }
    }

    /// Polls the stream, and checks its buffer limit and that a `Pending` result has a wake-up.
    fn poll<T>(
        &mut self,
        poll: impl FnOnce(Pin<&mut Stream<Socket>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Option<T> {
        self.socket.inner().awaited = false;
        let before = self.woken.count();
        let waker = Waker::from(Arc::clone(&self.woken));
        let polled = poll(Pin::new(&mut self.stream), &mut Context::from_waker(&waker));
        let is_woken = self.woken.count() > before;
        assert!(self.stream.buffer_capacity() <= MAX_BUFFERED, "{} bytes", self.stream.buffer_capacity());
        match polled {
            Poll::Ready(result) => Some(result.unwrap()),
            Poll::Pending => {
                assert!(is_woken || self.socket.inner().awaited, "nothing will wake it");
                None
            }
        }
    }

    fn write(&mut self, length: usize) {
        let bytes = test_data(0, self.sent, length);
        let count = self.poll(|stream, context| stream.poll_write(context, &bytes)).unwrap_or(0);
        assert!(count <= length);
        self.sent += count;
    }

    /// Flushes until done or blocked on the socket, and checks that the flush is deferred at most once.
    fn flush(&mut self) -> bool {
        for _ in 0..2 {
            if self.poll(AsyncWrite::poll_flush).is_some() {
                return true;
            }
            if self.socket.inner().awaited {
                return false;
            }
        }
        panic!("it asks to be woken again and again");
    }

    fn read(&mut self, length: usize) -> Option<usize> {
        let mut bytes = vec![0; length];
        let count = self.poll(|stream, context| stream.poll_read(context, &mut bytes))?;
        assert!(bytes[..count] == test_data(0x55, self.received, count));
        self.received += count;
        Some(count)
    }

    fn peer_writes(&mut self, length: usize) {
        self.peer.writer().write_all(&test_data(0x55, self.peer_sent, length)).unwrap();
        self.peer_sent += length;
        self.peer_reads(0);
    }

    fn peer_reads(&mut self, limit: usize) {
        let came = pump(&self.socket, &mut self.peer, limit).unwrap();
        assert!(came == test_data(0, self.peer_received, came.len()));
        self.peer_received += came.len();
    }

    fn act(&mut self, action: u8, size: usize) {
        match action {
            0 | 1 => self.write(size),
            2 => self.write(size % 100),
            // After a flush, the peer must have everything.
            3 if self.flush() => {
                self.peer_reads(usize::MAX);
                assert_eq!(self.peer_received, self.sent);
            }
            3 => {}
            4 => drop(self.read(size)),
            5 => drop(self.read(size % 20)),
            6 => self.peer_writes(size),
            7 => self.peer_reads(size),
            8 => {
                let mut inner = self.socket.inner();
                inner.room = if inner.room > 1 << 40 { 0 } else { inner.room + size };
            }
            9 => self.socket.inner().room = usize::MAX,
            // rustls accepts only 32 key updates in a row.
            _ if self.key_updates < 25 => {
                self.key_updates += 1;
                self.peer.refresh_traffic_keys().unwrap();
                self.peer_reads(0);
            }
            _ => {}
        }
    }

    /// Closes the stream, and checks that all data arrives and both sides see a clean end.
    fn end(mut self, closes_first: bool) {
        self.socket.inner().room = usize::MAX;
        let mut is_closed = false;
        for round in 0.. {
            assert!(round < 1_000_000, "it comes to no end");
            if closes_first && !is_closed {
                is_closed = self.poll(AsyncWrite::poll_close).is_some();
                continue;
            }
            if !closes_first && self.received == self.peer_sent && !is_closed {
                is_closed = true;
                self.peer.send_close_notify();
                self.peer_reads(0);
            }
            if self.received == self.peer_sent && is_closed {
                break;
            }
            self.read(10_000);
        }
        if closes_first {
            self.peer.send_close_notify();
            self.peer_reads(usize::MAX);
        } else {
            while self.poll(AsyncWrite::poll_close).is_none() {}
            self.peer_reads(usize::MAX);
        }
        assert_eq!((self.peer_received, self.received), (self.sent, self.peer_sent));
        assert!(self.peer.process_new_packets().unwrap().peer_has_closed());
        let end = (0..1_000).find_map(|_| self.read(10));
        assert_eq!(end, Some(0));
        assert!(self.socket.inner().is_closed);
    }
}

/// Runs the handshake, calling `between` whenever it is pending.
fn opened(socket: &Socket, is_client: bool, mut between: impl FnMut(usize)) -> io::Result<Stream<Socket>> {
    let mut opening = Box::pin(Stream::open(socket.clone(), CONFIGS[0].clone(), is_client));
    let mut context = Context::from_waker(Waker::noop());
    for round in 0..1_000_000 {
        match opening.as_mut().poll(&mut context) {
            Poll::Ready(result) => return result,
            Poll::Pending => between(round),
        }
    }
    panic!("a handshake that does not end");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(75, 300)))]

    #[test]
    fn short_reads_and_writes_lose_no_data_or_wake_up(
        is_client in any::<bool>(),
        closes_first in any::<bool>(),
        piece in prop_oneof![Just(1_usize), 2..40_usize, 40..3_000_usize, 3_000..100_000_usize, Just(usize::MAX)],
        random in any::<u64>(),
        actions in vec((0..11_u8, prop_oneof![0..60_usize, 0..5_000_usize, 16_300..16_450_usize, 0..150_000_usize]), 0..60),
    ) {
        // Limit the sizes, because small pieces need many calls.
        let most = piece.saturating_mul(2_000);
        let mut pair = Pair::new(is_client, piece, random);
        for (action, size) in actions {
            pair.act(action, size.min(most));
        }
        pair.end(closes_first);
    }
}

#[test]
fn writes_and_reads_are_coalesced() {
    const RECORD_OVERHEAD: usize = 22;
    let mut pair = Pair::new(true, usize::MAX, 0);
    pair.socket.inner().calls = 0;
    for _ in 0..10 {
        pair.write(50);
        assert!(pair.poll(AsyncWrite::poll_flush).is_none());
    }
    assert!(pair.flush());
    assert_eq!(pair.socket.inner().outgoing.len(), 500 + RECORD_OVERHEAD);
    // The header and the payload of the multiplexer's largest frame.
    pair.write(12);
    pair.write(64_499);
    assert!(pair.flush());
    assert_eq!((pair.sent, pair.socket.inner().calls), (65_011, 2));
    pair.peer_writes(64_511);
    while pair.received < pair.peer_sent {
        pair.read(BUFFER_SIZE);
    }
    assert_eq!(pair.socket.inner().calls, 4);
}

/// Runs a handshake in which the peer's byte `at` is XORed with `flip`, or without `flip`, its data is cut off there.
fn corrupted_handshake(is_client: bool, at: usize, flip: Option<u8>) -> Result<(), io::Error> {
    let (socket, mut peer) = (Socket::new(usize::MAX, 0), peer(!is_client));
    let (mut come, mut last) = (0, 0);
    let opened = opened(&socket, is_client, |round| {
        let _ = pump(&socket, &mut peer, usize::MAX);
        let mut inner = socket.inner();
        let from = come;
        come += inner.incoming.len();
        if (from..come).contains(&at) {
            match flip {
                Some(bits) => inner.incoming[at - from] ^= bits,
                None => {
                    inner.incoming.truncate(at - from);
                    inner.is_ended = true;
                }
            }
        }
        // Close the socket once both sides have stopped sending.
        if from != come {
            last = round;
        }
        inner.is_ended |= round > last + 3;
        assert!(round < 20, "bounded work");
    });
    opened.map(drop)
}

/// Number of bytes that the peer sends in a handshake.
fn handshake_length(is_client: bool) -> usize {
    let (socket, mut peer) = (Socket::new(usize::MAX, 0), peer(!is_client));
    let mut length = 0;
    let stream = opened(&socket, is_client, |_| {
        drop(pump(&socket, &mut peer, usize::MAX));
        length += socket.inner().incoming.len();
    });
    assert!(stream.is_ok());
    length
}

#[test]
fn a_handshake_that_is_cut_off_anywhere_fails() {
    for is_client in [true, false] {
        // Signature lengths vary by a few bytes between handshakes.
        for at in (0..handshake_length(is_client) - 16).step_by(5) {
            let error = corrupted_handshake(is_client, at, None).expect_err("it is cut off");
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{at}: {error}");
        }
    }
}

#[test]
fn corrupting_a_handshake_almost_always_fails_it() {
    for is_client in [true, false] {
        let length = handshake_length(is_client);
        let corrupted = (0..length).step_by(3).map(|at| corrupted_handshake(is_client, at, Some(1 << (at % 8))));
        let failed = corrupted.filter(Result::is_err).count();
        assert!(failed * 3 > length * 9 / 10, "{failed} of {}", length / 3);
    }
}

#[test]
fn data_and_close_sent_with_the_handshake_are_read() {
    let (socket, mut client) = (Socket::new(usize::MAX, 0), peer(true));
    // rustls sends this data directly after its last handshake message.
    client.writer().write_all(&test_data(0, 0, 100)).unwrap();
    let opened = opened(&socket, false, |_| {
        drop(pump(&socket, &mut client, usize::MAX).unwrap());
        if !client.is_handshaking() {
            client.send_close_notify();
            drop(pump(&socket, &mut client, usize::MAX).unwrap());
        }
    });
    let mut stream = opened.expect("a handshake");
    assert!(socket.inner().incoming.is_empty(), "all has come at once");
    let (mut context, mut bytes) = (Context::from_waker(Waker::noop()), [0; 200]);
    for sent in [&test_data(0, 0, 100)[..], &[]] {
        let read = Pin::new(&mut stream).poll_read(&mut context, &mut bytes);
        assert!(matches!(read, Poll::Ready(Ok(count)) if bytes[..count] == *sent), "{read:?}");
    }
}

/// A stream, and a peer that can encrypt arbitrary records.
struct RawPeer {
    stream: Stream<Socket>,
    socket: Socket,
    encrypter: Box<dyn MessageEncrypter>,
    sequence: u64,
}

impl RawPeer {
    fn new(is_client: bool) -> RawPeer {
        let Pair { stream, socket, peer, .. } = Pair::new(is_client, usize::MAX, 0);
        let (sequence, secrets) = peer.dangerous_extract_secrets().unwrap().tx;
        let ConnectionTrafficSecrets::Aes128Gcm { key, iv } = secrets else { panic!("another suite") };
        let encrypter = TLS13_AES_128_GCM_SHA256.tls13().unwrap().aead_alg.encrypter(key, iv);
        RawPeer { stream, socket, encrypter, sequence }
    }

    fn send(&mut self, typ: ContentType, data: &[u8]) {
        let message = OutboundPlainMessage { typ, version: ProtocolVersion::TLSv1_2, payload: data.into() };
        let record = self.encrypter.encrypt(message, self.sequence).unwrap().encode();
        self.sequence += 1;
        self.send_raw(&record);
    }

    fn send_repeatedly(&mut self, count: usize, typ: ContentType, data: &[u8]) {
        for _ in 0..count {
            self.send(typ, data);
        }
    }

    fn send_raw(&mut self, bytes: &[u8]) {
        self.socket.inner().incoming.extend(bytes);
    }

    /// Reads all available data in a bounded number of polls. Returns its length and how the stream ended, if it did.
    fn read(&mut self) -> (usize, Option<io::Result<()>>) {
        let (mut count, mut bytes) = (0, vec![0; 10_000]);
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..10_000 {
            let read = Pin::new(&mut self.stream).poll_read(&mut context, &mut bytes);
            assert!(self.stream.buffer_capacity() <= MAX_BUFFERED, "{} bytes", self.stream.buffer_capacity());
            match read {
                Poll::Pending => return (count, None),
                Poll::Ready(Ok(0)) => return (count, Some(Ok(()))),
                Poll::Ready(Ok(more)) => count += more,
                Poll::Ready(Err(error)) => return (count, Some(Err(error))),
            }
        }
        panic!("more comes than was sent");
    }

    /// Asserts that the stream returns `before` bytes and then fails permanently.
    fn is_refused(&mut self, what: &str, before: usize) {
        let (count, end) = self.read();
        let error = end.expect(what).expect_err(what);
        assert_eq!((error.kind(), count), (io::ErrorKind::InvalidData, before), "{what}: {error}");
        let again = self.read();
        assert!(matches!(again, (0, Some(Err(_)))), "{what}: {error}, then {again:?}");
        let mut context = Context::from_waker(Waker::noop());
        let written = Pin::new(&mut self.stream).poll_write(&mut context, &[0; 20_000]);
        assert!(matches!(written, Poll::Ready(Err(_))), "{what}");
        while Pin::new(&mut self.stream).poll_close(&mut context).is_pending() {}
    }
}

const HANDSHAKE: ContentType = ContentType::Handshake;
const DATA: ContentType = ContentType::ApplicationData;
const ALERT: ContentType = ContentType::Alert;

#[test]
fn invalid_records_are_rejected_after_earlier_data_is_read() {
    for is_client in [true, false] {
        let rejects = |what: &str, send: &dyn Fn(&mut RawPeer)| {
            let mut raw = RawPeer::new(is_client);
            raw.send(DATA, &[7; 123]);
            send(&mut raw);
            raw.is_refused(what, 123);
        };
        rejects("too much in a record", &|raw| raw.send(DATA, &[0; (1 << 14) + 1]));
        rejects("far too much in a record", &|raw| raw.send(DATA, &[0; 40_000]));
        rejects("a record that is said to be too long", &|raw| raw.send_raw(&[23, 3, 3, 0x48, 1]));
        rejects("a record that is said to be as long as can be", &|raw| raw.send_raw(&[23, 3, 3, 0xff, 0xff]));
        rejects("a record with nothing in it", &|raw| raw.send_raw(&[23, 3, 3, 0, 0]));
        rejects("an unencrypted record", &|raw| raw.send_raw(&[[23, 3, 3, 0, 100], [0; 5]].concat().repeat(11)));
        rejects("data that is not encrypted", &|raw| raw.send_raw(&[21, 3, 3, 0, 2, 2, 0]));
        rejects("an unknown kind", &|raw| raw.send(ContentType::Unknown(99), &[0; 9]));
        rejects("nothing, again and again", &|raw| raw.send_repeatedly(1_000, DATA, &[]));
        rejects("a hello request", &|raw| raw.send(HANDSHAKE, &[0, 0, 0, 0]));
        rejects("a client hello", &|raw| raw.send(HANDSHAKE, &[1, 0, 0, 1, 0]));
        rejects("a finished", &|raw| raw.send(HANDSHAKE, &[[20, 0, 0, 32].as_slice(), &[0; 32]].concat()));
        rejects("a key update that is none", &|raw| raw.send(HANDSHAKE, &[24, 0, 0, 1, 7]));
        rejects("an alert", &|raw| raw.send(ALERT, &[2, 80]));
        rejects("half an alert", &|raw| raw.send(ALERT, &[2]));
        rejects("warnings", &|raw| raw.send_repeatedly(50, ALERT, &[1, 90]));
        rejects("a message without an end", &|raw| {
            raw.send(HANDSHAKE, &[4, 0xff, 0xff, 0xff]);
            raw.send_repeatedly(100, HANDSHAKE, &[0; 1 << 14]);
        });
        rejects("a message without an end, in small pieces", &|raw| {
            raw.send(HANDSHAKE, &[4, 0, 0xff, 0xff]);
            raw.send_repeatedly(50_000, HANDSHAKE, &[0]);
        });
        if !is_client {
            rejects("a ticket", &|raw| raw.send(HANDSHAKE, &[4, 0, 0, 1, 0]));
        }
    }
}

#[test]
fn repeated_valid_records_use_bounded_memory() {
    for is_client in [true, false] {
        let mut raw = RawPeer::new(is_client);
        for _ in 0..10_000 {
            raw.send(DATA, &[]);
            raw.send(DATA, &[7]);
        }
        let (count, end) = raw.read();
        assert!(count == 10_000 && end.is_none(), "{count}, {end:?}");
        // A record that never completes.
        raw.send_raw(&[23, 3, 3, 0x40, 0]);
        for _ in 0..1_000 {
            raw.send_raw(&[0]);
            assert!(matches!(raw.read(), (0, None)));
        }
        assert!(raw.stream.buffer_capacity() <= 2 * BUFFER_SIZE, "{}", raw.stream.buffer_capacity());
        // Data after `close_notify` is ignored.
        let mut raw = RawPeer::new(is_client);
        raw.send(ALERT, &[1, 0]);
        raw.send_repeatedly(100, DATA, &[0; 1_000]);
        assert!(matches!(raw.read(), (0, Some(Ok(())))) && matches!(raw.read(), (0, Some(Ok(())))));
    }
}

#[test]
fn endless_key_updates_use_bounded_memory() {
    for is_client in [true, false] {
        let mut pair = Pair::new(is_client, usize::MAX, 0);
        for _ in 0..1_000 {
            pair.peer.refresh_traffic_keys().unwrap();
            pair.peer_writes(1);
            assert_eq!(pair.read(100), Some(1));
        }
        assert!(pair.stream.buffer_capacity() <= BUFFER_SIZE, "{}", pair.stream.buffer_capacity());
        pair.write(100);
        pair.end(true);
        let mut pair = Pair::new(is_client, usize::MAX, 0);
        for _ in 0..1_000 {
            pair.peer.refresh_traffic_keys().unwrap();
        }
        pair.peer_reads(0);
        let mut context = Context::from_waker(Waker::noop());
        let read = Pin::new(&mut pair.stream).poll_read(&mut context, &mut [0; 9]);
        assert!(matches!(read, Poll::Ready(Err(_))));
    }
}
