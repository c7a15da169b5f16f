//! A TLS stream on rustls's unbuffered API, with large reads and writes, few copies and no buffers while idle.

use crate::coalescing::{BUFFER_SIZE, SMALL_IO_THRESHOLD, defer_flush};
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
const MAX_RECORD_SIZE: usize = 16 << 10;
const RECORD_OVERHEAD: usize = 5 + 1 + 16;
/// This many bytes of a large write are encrypted together with the buffered data, which shifts the alignment of the
/// rest. Large allocations are page-aligned, and rustls copies a record to offset 5 of one. AMD's Zen 3 copies twenty
/// times slower when the target's page offset exceeds the source's by 1 to 31 bytes, which would cost a tenth of all
/// forwarding work.
const ALIGNMENT_SHIFT: usize = 128;
/// The write buffers are kept after this many large flushes in a row. One large event for thousands of clients
/// therefore leaves no buffers behind.
const KEEP_BUFFERS_THRESHOLD: u8 = 4;
/// Size of a read under heavy traffic, including a partially received record.
pub(super) const READ_BUFFER_SIZE: usize = 5 * (MAX_RECORD_SIZE + RECORD_OVERHEAD);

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
    fn reserve(&mut self, least: usize) -> &mut [u8] {
        if self.bytes.len() - self.end < least {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
            let length = self.end + least;
            if self.bytes.len() < length {
                // Grow to the full size in one step, to avoid repeated copies.
                let length = if length > MAX_RECORD_SIZE { length.max(READ_BUFFER_SIZE) } else { length };
                self.bytes.reserve_exact(length - self.bytes.len());
                self.bytes.resize(length, 0);
            }
        }
        &mut self.bytes[self.end..]
    }

    /// Adds `count` bytes that were written into the free space.
    fn commit(&mut self, count: usize) {
        self.end += count;
    }

    fn put(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.commit(bytes.len());
    }

    /// Discards the first `count` bytes.
    fn consume(&mut self, count: usize) {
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
enum Operation<'a> {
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
    Progress,
    /// This many bytes were decrypted into the caller's buffer. Any excess is in `decrypted`.
    Read(usize),
    /// The operation's output is in `outgoing`.
    Done,
    /// Nothing can be done until more data arrives.
    NeedsInput,
    /// The peer has sent `close_notify`.
    PeerClosed,
}

/// The TLS state and buffers of a connection, without its socket.
struct Records {
    session: Session,
    /// Received ciphertext that is not yet decrypted.
    incoming: Buffer,
    /// Decrypted data that the caller has not read yet.
    decrypted: Buffer,
    /// Plaintext that is not yet encrypted, always less than a record.
    plain: Vec<u8>,
    /// Ciphertext that is not yet written.
    outgoing: Buffer,
    /// Whether the peer has sent `close_notify`.
    is_peer_closed: bool,
    failed: Option<rustls::Error>,
}

impl Records {
    /// Does pending protocol work, such as decrypting a received record, or else performs `operation`. Errors are
    /// permanent.
    fn step(&mut self, operation: Operation<'_>) -> Result<Step, rustls::Error> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let step = self.process(operation);
        if let Err(error) = &step {
            self.failed = Some(error.clone());
            // Collect the alert for the peer. rustls is never called after this, because it would report a different
            // error for the same bytes.
            while self.state().wants_write() && self.process(Operation::Read(&mut [])).is_ok() {}
        }
        step
    }

    fn process(&mut self, operation: Operation<'_>) -> Result<Step, rustls::Error> {
        let Records { session, incoming, decrypted, outgoing, .. } = self;
        let (mut discard, step);
        match session {
            Session::Client(session) => {
                let status = session.process_tls_records(incoming.filled());
                discard = status.discard;
                step = handle_state(status.state, &mut discard, operation, decrypted, outgoing);
            }
            Session::Server(session) => {
                let status = session.process_tls_records(incoming.filled());
                discard = status.discard;
                step = handle_state(status.state, &mut discard, operation, decrypted, outgoing);
            }
        }
        incoming.consume(discard);
        self.is_peer_closed |= matches!(step, Ok(Step::PeerClosed));
        step
    }

    fn encrypt(&mut self, plain: &[u8]) -> Result<(), rustls::Error> {
        loop {
            match self.step(Operation::Encrypt(plain))? {
                Step::Done => return Ok(()),
                Step::Progress | Step::Read(_) | Step::PeerClosed => {}
                Step::NeedsInput => return Err(rustls::Error::HandshakeNotComplete),
            }
        }
    }

    /// Encrypts the buffered data and queues `close_notify`, if the session still can.
    fn close(&mut self) -> Result<(), rustls::Error> {
        self.encrypt_buffered()?;
        while let Step::Progress | Step::Read(_) | Step::PeerClosed = self.step(Operation::Close)? {}
        Ok(())
    }

    /// Buffers a small write. A large one is encrypted directly from `bytes` into separate records, so that the peer
    /// can decrypt a multiplexer frame directly into its destination.
    fn write(&mut self, bytes: &[u8]) -> Result<(), rustls::Error> {
        let (head, rest) = bytes.split_at(if bytes.len() < SMALL_IO_THRESHOLD { bytes.len() } else { ALIGNMENT_SHIFT });
        if self.plain.len() + head.len() >= MAX_RECORD_SIZE {
            self.encrypt_buffered()?;
        }
        self.plain.extend_from_slice(head);
        if rest.is_empty() {
            return Ok(());
        }
        self.encrypt_buffered()?;
        self.encrypt(rest)
    }

    fn encrypt_buffered(&mut self) -> Result<(), rustls::Error> {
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
        let mut count = self.decrypted.len().min(into.len());
        into[..count].copy_from_slice(&self.decrypted.filled()[..count]);
        self.decrypted.consume(count);
        while count < into.len() {
            match self.step(Operation::Read(&mut into[count..])) {
                Ok(Step::Read(more)) => count += more,
                Ok(Step::Progress | Step::Done) => {}
                Ok(Step::NeedsInput | Step::PeerClosed) => break,
                // The next call returns the error.
                Err(_) if count > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }

    fn buffered(&self) -> usize {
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
fn handle_state<Side>(
    state: Result<ConnectionState<'_, '_, Side>, rustls::Error>,
    discard: &mut usize,
    operation: Operation<'_>,
    decrypted: &mut Buffer,
    outgoing: &mut Buffer,
) -> Result<Step, rustls::Error> {
    match (state?, operation) {
        (ConnectionState::ReadTraffic(mut traffic), operation) => {
            let (into, mut count) = (if let Operation::Read(into) = operation { into } else { &mut [] }, 0);
            while let Some(record) = traffic.next_record() {
                let record = record?;
                let (wanted, more) = record.payload.split_at(record.payload.len().min(into.len() - count));
                into[count..count + wanted.len()].copy_from_slice(wanted);
                count += wanted.len();
                decrypted.put(more);
                *discard += record.discard;
            }
            Ok(Step::Read(count))
        }
        (ConnectionState::EncodeTlsData(mut data), _) => {
            let mut encoded = data.encode(&mut []);
            if let Err(EncodeError::InsufficientSize(size)) = encoded {
                encoded = data.encode(outgoing.reserve(size.required_size));
            }
            outgoing.commit(encoded.map_err(internal_error)?);
            Ok(Step::Progress)
        }
        (ConnectionState::TransmitTlsData(data), _) => {
            // The data is already in `outgoing`, ahead of anything that follows.
            data.done();
            Ok(Step::Progress)
        }
        (ConnectionState::WriteTraffic(mut traffic), Operation::Encrypt(plain)) => {
            let length = plain.len() + plain.len().div_ceil(MAX_RECORD_SIZE) * RECORD_OVERHEAD;
            let mut encrypted = traffic.encrypt(plain, outgoing.reserve(length));
            if let Err(EncryptError::InsufficientSize(size)) = encrypted {
                encrypted = traffic.encrypt(plain, outgoing.reserve(size.required_size));
            }
            outgoing.commit(encrypted.map_err(internal_error)?);
            Ok(Step::Done)
        }
        (ConnectionState::WriteTraffic(mut traffic), Operation::Close) => {
            let mut queued = traffic.queue_close_notify(&mut []);
            if let Err(EncryptError::InsufficientSize(size)) = queued {
                queued = traffic.queue_close_notify(outgoing.reserve(size.required_size));
            }
            outgoing.commit(queued.map_err(internal_error)?);
            Ok(Step::Done)
        }
        (ConnectionState::WriteTraffic(_), Operation::Read(_))
        | (ConnectionState::BlockedHandshake | ConnectionState::Closed, _) => Ok(Step::NeedsInput),
        (ConnectionState::PeerClosed, _) => Ok(Step::PeerClosed),
        (state, _) => Err(rustls::Error::General(format!("unexpected: {state:?}"))),
    }
}

/// Wraps an error that should be impossible.
fn internal_error(error: impl std::error::Error) -> rustls::Error {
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
    has_new_data: bool,
    is_read_heavy: bool,
    /// Number of consecutive large flushes.
    large_flushes: u8,
    is_closing: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    /// Performs the handshake.
    pub(super) async fn open(stream: S, session: Session) -> io::Result<Stream<S>> {
        let records = Records {
            session,
            incoming: Buffer::default(),
            decrypted: Buffer::default(),
            plain: Vec::new(),
            outgoing: Buffer::default(),
            is_peer_closed: false,
            failed: None,
        };
        let mut stream =
            Stream { stream, records, has_new_data: false, is_read_heavy: false, large_flushes: 0, is_closing: false };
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
    pub(super) fn buffer_capacity(&self) -> usize {
        let Records { incoming, decrypted, plain, outgoing, .. } = &self.records;
        incoming.bytes.capacity() + decrypted.bytes.capacity() + plain.capacity() + outgoing.bytes.capacity()
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.records.step(Operation::Read(&mut [])) {
                // A peer may send data and `close_notify` together with its handshake. That data must stay readable.
                Ok(Step::Progress | Step::Read(_) | Step::Done | Step::PeerClosed) => {}
                Ok(Step::NeedsInput) => {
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
                    self.send_alert(context);
                    return Poll::Ready(Err(invalid(error)));
                }
            }
        }
    }

    /// Sends the pending alert if the socket accepts it immediately.
    fn send_alert(&mut self, context: &mut Context<'_>) {
        if let Poll::Ready(Ok(())) = self.poll_drain(context) {
            let _ = Pin::new(&mut self.stream).poll_flush(context);
        }
    }

    /// Reads from the socket into `incoming`.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let incoming = &mut self.records.incoming;
        if incoming.len() >= READ_BUFFER_SIZE {
            let error = rustls::Error::General("a message in too many pieces".into());
            self.records.failed = Some(error.clone());
            return Poll::Ready(Err(invalid(error)));
        }
        let least = if self.is_read_heavy { READ_BUFFER_SIZE - incoming.len() } else { SMALL_IO_THRESHOLD };
        let room = incoming.reserve(least);
        let length = room.len();
        let Poll::Ready(count) = Pin::new(&mut self.stream).poll_read(context, room) else {
            if !self.is_read_heavy {
                incoming.release();
            }
            return Poll::Pending;
        };
        let count = count?;
        incoming.commit(count);
        self.is_read_heavy = count == length || count >= SMALL_IO_THRESHOLD;
        Poll::Ready(Ok(count))
    }

    /// Writes all pending ciphertext.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outgoing = &mut self.records.outgoing;
        while outgoing.len() > 0 {
            match ready!(Pin::new(&mut self.stream).poll_write(context, outgoing.filled()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => outgoing.consume(count),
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
                Ok(0) if bytes.is_empty() || this.records.is_peer_closed => return Poll::Ready(Ok(0)),
                Ok(0) => {
                    if ready!(this.poll_fill(context))? == 0 {
                        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                    }
                }
                Ok(count) => {
                    if !this.is_read_heavy {
                        this.records.decrypted.release();
                        this.records.incoming.release();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) => {
                    this.send_alert(context);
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
        let bytes = &bytes[..bytes.len().min(BUFFER_SIZE)];
        if this.records.outgoing.len() > 0 && this.records.buffered() + bytes.len() > BUFFER_SIZE {
            ready!(this.poll_drain(context))?;
        }
        this.records.write(bytes).map_err(invalid)?;
        this.has_new_data = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let buffered = this.records.buffered();
        if this.has_new_data {
            this.large_flushes = if buffered >= SMALL_IO_THRESHOLD { this.large_flushes.saturating_add(1) } else { 0 };
        }
        ready!(defer_flush(&mut this.has_new_data, buffered, context));
        this.records.encrypt_buffered().map_err(invalid)?;
        ready!(this.poll_drain(context))?;
        if this.large_flushes < KEEP_BUFFERS_THRESHOLD {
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
