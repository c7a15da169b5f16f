//! A TLS stream on rustls's unbuffered API, with large reads and writes, few copies and no buffers while idle.

use crate::coalescing::{LITTLE, MUCH, put_off};
use futures::future::poll_fn;
use futures::io::{AsyncRead, AsyncWrite};
use rustls::CommonState;
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Maximum plaintext per TLS record, and the bytes that a record adds.
const RECORD: usize = 16 << 10;
const OVERHEAD: usize = 5 + 1 + 16;
/// This many bytes of a large write are encrypted together with the buffered data, which shifts the alignment of the
/// rest. Large allocations are page-aligned, and rustls copies a record to offset 5 of one. AMD's Zen 3 copies twenty
/// times slower when the target's page offset exceeds the source's by 1 to 31 bytes, which would cost a tenth of all
/// forwarding work.
const HEAD: usize = 128;
/// The write buffers are kept after this many large flushes in a row. One large event for thousands of clients
/// therefore leaves no buffers behind.
const FLOOD: u8 = 4;
/// Size of a read under heavy traffic, including a partially received record.
pub(super) const ROOM: usize = 5 * (RECORD + OVERHEAD);

/// A byte queue whose contents are `bytes[start..end]`.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Buffer {
    fn len(&self) -> usize {
        self.end - self.start
    }

    fn filled(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.end]
    }

    /// Returns free space of at least `least` bytes after the contents.
    fn room(&mut self, least: usize) -> &mut [u8] {
        if self.bytes.len() - self.end < least {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
            let length = self.end + least;
            if self.bytes.len() < length {
                // Grow to the full size in one step, to avoid repeated copies.
                let length = if length > RECORD { length.max(ROOM) } else { length };
                self.bytes.reserve_exact(length - self.bytes.len());
                self.bytes.resize(length, 0);
            }
        }
        &mut self.bytes[self.end..]
    }

    /// Adds `count` bytes that were written into the free space.
    fn came(&mut self, count: usize) {
        self.end += count;
    }

    fn put(&mut self, bytes: &[u8]) {
        self.room(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.came(bytes.len());
    }

    /// Discards the first `count` bytes.
    fn take(&mut self, count: usize) {
        self.start += count;
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Frees the memory if the buffer is empty.
    fn release(&mut self) {
        if self.len() == 0 {
            *self = Buffer::default();
        }
    }
}

/// The rustls state of a connection.
pub(super) enum Session {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// The operation to perform once the session has no protocol work left.
enum Wish<'a> {
    /// Decrypt into this buffer.
    Read(&'a mut [u8]),
    /// Encrypt this plaintext.
    Encrypt(&'a [u8]),
    /// Send `close_notify`.
    Close,
}

/// The result of one step of a session.
enum Step {
    /// The step did protocol work, so the operation must be retried.
    Some,
    /// This many bytes were decrypted into the caller's buffer. Any excess is in `decrypted`.
    Read(usize),
    /// The operation's output is in `outgoing`.
    Done,
    /// Nothing can be done until more data arrives.
    Waits,
    /// The peer has sent `close_notify`.
    Over,
}

/// The TLS state and buffers of a connection, without its socket.
struct Records {
    session: Session,
    /// Received ciphertext that is not yet decrypted.
    incoming: Buffer,
    /// Decrypted data that the caller has not read yet.
    arrived: Buffer,
    /// Plaintext that is not yet encrypted, always less than a record.
    plain: Vec<u8>,
    /// Ciphertext that is not yet written.
    outgoing: Buffer,
    /// Whether the peer has sent `close_notify`.
    is_over: bool,
    failed: Option<rustls::Error>,
}

impl Records {
    /// Does pending protocol work, such as decrypting a received record, or else performs `operation`. Errors are
    /// permanent.
    fn step(&mut self, wish: Wish<'_>) -> Result<Step, rustls::Error> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let step = self.ask(wish);
        if let Err(error) = &step {
            self.failed = Some(error.clone());
            // Collect the alert for the peer. rustls is never called after this, because it would report a different
            // error for the same bytes.
            while self.state().wants_write() && self.ask(Wish::Read(&mut [])).is_ok() {}
        }
        step
    }

    fn ask(&mut self, wish: Wish<'_>) -> Result<Step, rustls::Error> {
        let Records { session, incoming, arrived, outgoing, .. } = self;
        let (mut discard, step);
        match session {
            Session::Client(session) => {
                let status = session.process_tls_records(incoming.filled());
                discard = status.discard;
                step = take(status.state, &mut discard, wish, arrived, outgoing);
            }
            Session::Server(session) => {
                let status = session.process_tls_records(incoming.filled());
                discard = status.discard;
                step = take(status.state, &mut discard, wish, arrived, outgoing);
            }
        }
        incoming.take(discard);
        self.is_over |= matches!(step, Ok(Step::Over));
        step
    }

    fn encrypt(&mut self, plain: &[u8]) -> Result<(), rustls::Error> {
        loop {
            match self.step(Wish::Encrypt(plain))? {
                Step::Done => return Ok(()),
                Step::Some | Step::Read(_) | Step::Over => {}
                Step::Waits => return Err(rustls::Error::HandshakeNotComplete),
            }
        }
    }

    /// Encrypts the buffered data and queues `close_notify`, if the session still can.
    fn close(&mut self) -> Result<(), rustls::Error> {
        self.encrypt_rest()?;
        while let Step::Some | Step::Read(_) | Step::Over = self.step(Wish::Close)? {}
        Ok(())
    }

    /// Buffers a small write. A large one is encrypted directly from `bytes` into separate records, so that the peer
    /// can decrypt a multiplexer frame directly into its destination.
    fn write(&mut self, bytes: &[u8]) -> Result<(), rustls::Error> {
        let (head, rest) = bytes.split_at(if bytes.len() < LITTLE { bytes.len() } else { HEAD });
        if self.plain.len() + head.len() >= RECORD {
            self.encrypt_rest()?;
        }
        self.plain.extend_from_slice(head);
        if rest.is_empty() {
            return Ok(());
        }
        self.encrypt_rest()?;
        self.encrypt(rest)
    }

    fn encrypt_rest(&mut self) -> Result<(), rustls::Error> {
        if self.plain.is_empty() {
            return Ok(());
        }
        let mut plain = std::mem::take(&mut self.plain);
        self.encrypt(&plain)?;
        plain.clear();
        self.plain = plain;
        Ok(())
    }

    /// Decrypts received data into `into`. Returns 0 if none is available.
    fn read(&mut self, into: &mut [u8]) -> Result<usize, rustls::Error> {
        let mut count = self.arrived.len().min(into.len());
        into[..count].copy_from_slice(&self.arrived.filled()[..count]);
        self.arrived.take(count);
        while count < into.len() {
            match self.step(Wish::Read(&mut into[count..])) {
                Ok(Step::Read(more)) => count += more,
                Ok(Step::Some | Step::Done) => {}
                Ok(Step::Waits | Step::Over) => break,
                // The next call returns the error.
                Err(_) if count > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }

    fn waiting(&self) -> usize {
        self.plain.len() + self.outgoing.len()
    }

    fn is_handshaking(&self) -> bool {
        self.state().is_handshaking()
    }

    fn state(&self) -> &CommonState {
        match &self.session {
            Session::Client(session) => session,
            Session::Server(session) => session,
        }
    }
}

/// Handles a state that rustls returned. `discard` accumulates the number of input bytes consumed.
fn take<Side>(
    state: Result<ConnectionState<'_, '_, Side>, rustls::Error>,
    discard: &mut usize,
    wish: Wish<'_>,
    arrived: &mut Buffer,
    outgoing: &mut Buffer,
) -> Result<Step, rustls::Error> {
    match (state?, wish) {
        (ConnectionState::ReadTraffic(mut traffic), wish) => {
            let (into, mut count) = (if let Wish::Read(into) = wish { into } else { &mut [] }, 0);
            while let Some(record) = traffic.next_record() {
                let record = record?;
                let (wanted, more) = record.payload.split_at(record.payload.len().min(into.len() - count));
                into[count..count + wanted.len()].copy_from_slice(wanted);
                count += wanted.len();
                arrived.put(more);
                *discard += record.discard;
            }
            Ok(Step::Read(count))
        }
        (ConnectionState::EncodeTlsData(mut data), _) => {
            let mut encoded = data.encode(&mut []);
            if let Err(EncodeError::InsufficientSize(size)) = encoded {
                encoded = data.encode(outgoing.room(size.required_size));
            }
            outgoing.came(encoded.map_err(own)?);
            Ok(Step::Some)
        }
        (ConnectionState::TransmitTlsData(data), _) => {
            // The data is already in `outgoing`, ahead of anything that follows.
            data.done();
            Ok(Step::Some)
        }
        (ConnectionState::WriteTraffic(mut traffic), Wish::Encrypt(plain)) => {
            let length = plain.len() + plain.len().div_ceil(RECORD) * OVERHEAD;
            let mut encrypted = traffic.encrypt(plain, outgoing.room(length));
            if let Err(EncryptError::InsufficientSize(size)) = encrypted {
                encrypted = traffic.encrypt(plain, outgoing.room(size.required_size));
            }
            outgoing.came(encrypted.map_err(own)?);
            Ok(Step::Done)
        }
        (ConnectionState::WriteTraffic(mut traffic), Wish::Close) => {
            let mut queued = traffic.queue_close_notify(&mut []);
            if let Err(EncryptError::InsufficientSize(size)) = queued {
                queued = traffic.queue_close_notify(outgoing.room(size.required_size));
            }
            outgoing.came(queued.map_err(own)?);
            Ok(Step::Done)
        }
        (ConnectionState::WriteTraffic(_), Wish::Read(_))
        | (ConnectionState::BlockedHandshake | ConnectionState::Closed, _) => Ok(Step::Waits),
        (ConnectionState::PeerClosed, _) => Ok(Step::Over),
        (state, _) => Err(rustls::Error::General(format!("unexpected: {state:?}"))),
    }
}

/// Wraps an error that should be impossible.
fn own(error: impl std::error::Error) -> rustls::Error {
    rustls::Error::General(error.to_string())
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// A TLS stream.
///
/// It coalesces like [`CoalescingStream`](crate::CoalescingStream): a flush after a write is deferred until the task
/// has done its other work or the buffer is nearly full. Empty buffers are kept only under heavy traffic, and the next
/// small message, such as a heartbeat, frees them.
pub struct Stream<S> {
    stream: S,
    records: Records,
    /// Whether there has been a write since the last flush.
    is_fresh: bool,
    comes_much: bool,
    /// Number of consecutive large flushes.
    long_flushes: u8,
    is_closing: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    /// Performs the handshake.
    pub(super) async fn open(stream: S, session: Session) -> io::Result<Stream<S>> {
        let records = Records {
            session,
            incoming: Buffer::default(),
            arrived: Buffer::default(),
            plain: Vec::new(),
            outgoing: Buffer::default(),
            is_over: false,
            failed: None,
        };
        let mut stream =
            Stream { stream, records, is_fresh: false, comes_much: false, long_flushes: 0, is_closing: false };
        poll_fn(|context| stream.poll_handshake(context)).await?;
        Ok(stream)
    }

    /// The negotiated state of the connection.
    pub(super) fn state(&self) -> &CommonState {
        self.records.state()
    }

    #[cfg(test)]
    pub(super) fn into_socket(self) -> S {
        self.stream
    }

    /// Total capacity of all buffers.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        let Records { incoming, arrived, plain, outgoing, .. } = &self.records;
        incoming.bytes.capacity() + arrived.bytes.capacity() + plain.capacity() + outgoing.bytes.capacity()
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.records.step(Wish::Read(&mut [])) {
                // A peer may send data and `close_notify` together with its handshake. That data must stay readable.
                Ok(Step::Some | Step::Read(_) | Step::Done | Step::Over) => {}
                Ok(Step::Waits) => {
                    ready!(self.poll_drain(context))?;
                    ready!(Pin::new(&mut self.stream).poll_flush(context))?;
                    if !self.records.is_handshaking() {
                        return Poll::Ready(Ok(()));
                    }
                    if ready!(self.poll_fill(context))? == 0 {
                        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                    }
                }
                Err(error) => {
                    self.tell(context);
                    return Poll::Ready(Err(invalid(error)));
                }
            }
        }
    }

    /// Sends the pending alert if the socket accepts it immediately.
    fn tell(&mut self, context: &mut Context<'_>) {
        if let Poll::Ready(Ok(())) = self.poll_drain(context) {
            let _ = Pin::new(&mut self.stream).poll_flush(context);
        }
    }

    /// Reads from the socket into `incoming`.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let incoming = &mut self.records.incoming;
        if incoming.len() >= ROOM {
            let error = rustls::Error::General("a message in too many pieces".into());
            self.records.failed = Some(error.clone());
            return Poll::Ready(Err(invalid(error)));
        }
        let least = if self.comes_much { ROOM - incoming.len() } else { LITTLE };
        let room = incoming.room(least);
        let length = room.len();
        let Poll::Ready(count) = Pin::new(&mut self.stream).poll_read(context, room) else {
            if !self.comes_much {
                incoming.release();
            }
            return Poll::Pending;
        };
        let count = count?;
        incoming.came(count);
        self.comes_much = count == length || count >= LITTLE;
        Poll::Ready(Ok(count))
    }

    /// Writes all pending ciphertext.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outgoing = &mut self.records.outgoing;
        while outgoing.len() > 0 {
            match ready!(Pin::new(&mut self.stream).poll_write(context, outgoing.filled()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => outgoing.take(count),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        loop {
            match this.records.read(bytes) {
                Ok(0) if bytes.is_empty() || this.records.is_over => return Poll::Ready(Ok(0)),
                Ok(0) => {
                    if ready!(this.poll_fill(context))? == 0 {
                        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                    }
                }
                Ok(count) => {
                    if !this.comes_much {
                        this.records.arrived.release();
                        this.records.incoming.release();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) => {
                    this.tell(context);
                    return Poll::Ready(Err(invalid(error)));
                }
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_closing {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let bytes = &bytes[..bytes.len().min(MUCH)];
        if this.records.outgoing.len() > 0 && this.records.waiting() + bytes.len() > MUCH {
            ready!(this.poll_drain(context))?;
        }
        this.records.write(bytes).map_err(invalid)?;
        this.is_fresh = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let waiting = this.records.waiting();
        if this.is_fresh {
            this.long_flushes = if waiting >= LITTLE { this.long_flushes.saturating_add(1) } else { 0 };
        }
        ready!(put_off(&mut this.is_fresh, waiting, context));
        this.records.encrypt_rest().map_err(invalid)?;
        ready!(this.poll_drain(context))?;
        if this.long_flushes < FLOOD {
            this.records.plain = Vec::new();
            this.records.outgoing.release();
        }
        Pin::new(&mut this.stream).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !std::mem::replace(&mut this.is_closing, true) {
            // If `close_notify` cannot be sent, the peer still sees the socket close.
            let _ = this.records.close();
        }
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.stream).poll_close(context)
    }
}
