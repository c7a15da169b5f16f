//! Buffered packet I/O on a client's connection.

use super::packet::{Codec, EncodeError, Malformed, Packet, Publish, announced_length, lengthen};
use crate::quotas::Permit;
use crate::tls::Bytestream;
use bytes::{Buf, Bytes, BytesMut};
use enroute_client_core::memory::{Account, Inlet, Lease, WINDOW_BYTES};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The packet type of PUBLISH, in the upper half of the first byte.
const PUBLISH_TYPE: u8 = 3;
/// Size of one read.
const READ_BUFFER_BYTES: usize = 32 << 10;
/// No more messages are queued once this many bytes are waiting to be written.
const SEND_PAUSE_BYTES: usize = WINDOW_BYTES;
/// A payload of this size is written from the memory that all its recipients share.
pub(super) const SHARED_PAYLOAD_BYTES: usize = 64 << 10;
/// Reading stops at this backlog of responses, which means that the client sends requests without reading. Messages
/// do not count, because a client on a slow link must still be heard while a large one is written.
const READ_PAUSE_BYTES: usize = 256 << 10;

/// A packet stream that holds no buffers while it is idle.
pub(super) struct Wire {
    stream: Box<dyn Bytestream>,
    pub(super) codec: Codec,
    /// The configured limit on the size of packets from the client.
    pub(super) max_packet_size: Option<usize>,
    /// Whether each write is a message of its own, so that a packet should not be split.
    pub(super) is_websocket: bool,
    /// `None` once the connection is closing, and reads only what has arrived.
    inlet: Option<Inlet>,
    /// The room in the memory for the PUBLISH that was taken last.
    pub(super) lease: Option<Lease>,
    input: BytesMut,
    /// The shared payloads and the bytes before them, which all precede `output`.
    pieces: VecDeque<Bytes>,
    output: BytesMut,
    /// The bytes that have been read and written.
    traffic: u64,
    /// An upper bound on the bytes in `output` that are not messages.
    response_bytes: usize,
    /// Whether written bytes still need a flush.
    is_unflushed: bool,
    /// Whether the stream has not accepted the last write. Further messages then wait in the broker's queue.
    is_blocked: bool,
    _permit: Permit,
}

impl Wire {
    pub(super) fn new(stream: Box<dyn Bytestream>, permit: Permit, account: Arc<Account>) -> Wire {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Wire {
            stream,
            codec: Codec::New,
            max_packet_size: None,
            is_websocket: false,
            inlet: Some(Inlet::new(account)),
            lease: None,
            input,
            pieces: VecDeque::new(),
            output,
            traffic: 0,
            response_bytes: 0,
            is_unflushed: false,
            is_blocked: false,
            _permit: permit,
        }
    }

    /// Returns whether the next packet, which may be incomplete or invalid, is a PUBLISH.
    pub(super) fn is_at_publish(&self) -> bool {
        self.input.first().is_some_and(|header| header >> 4 == PUBLISH_TYPE)
    }

    /// Returns the next packet, if it has been received completely and need not wait for memory.
    pub(super) fn take(&mut self) -> Result<Option<Packet>, Malformed> {
        let length = self.publish_length();
        if let Some((length, inlet)) = length.zip(self.inlet.as_mut()) {
            if !inlet.admits(self.input.len(), length) {
                return Ok(None);
            }
            // Growing step by step would copy the packet, and take up to twice its size.
            if inlet.has_lease() && self.input.capacity() < length {
                let mut whole = BytesMut::with_capacity(length + READ_BUFFER_BYTES);
                whole.extend_from_slice(&self.input);
                self.input = whole;
            }
        }
        let packet = self.codec.decode(&mut self.input, self.max_packet_size)?;
        if let Some((length, inlet)) = length.zip(self.inlet.as_mut()).filter(|_| packet.is_some()) {
            self.lease = inlet.finish(length);
            // The following bytes must not keep the memory of a large packet.
            if length > 2 * READ_BUFFER_BYTES {
                self.input = BytesMut::from(&self.input[..]);
            }
        }
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        Ok(packet)
    }

    /// The length of the next packet, if it is a PUBLISH that an established connection may send.
    fn publish_length(&self) -> Option<usize> {
        let is_allowed = |length: &usize| self.max_packet_size.is_none_or(|limit| *length <= limit);
        let is_established = !matches!(self.codec, Codec::New);
        (self.is_at_publish() && is_established).then(|| announced_length(&self.input))?.filter(is_allowed)
    }

    /// Returns whether the next packet waits for room in the broker's memory.
    pub(super) fn awaits_turn(&self) -> bool {
        self.inlet.as_ref().is_some_and(Inlet::is_waiting)
    }

    /// Lets the last packets of a closing connection pass.
    pub(super) fn stop_waiting(&mut self) {
        self.inlet = None;
    }

    /// Returns the size of the buffers. The window of a blocked connection's session counts as full.
    pub(super) fn buffered(&self) -> usize {
        self.unwritten() + self.input.len() + if self.is_blocked { WINDOW_BYTES } else { 0 }
    }

    pub(super) fn traffic(&self) -> u64 {
        self.traffic
    }

    fn unwritten(&self) -> usize {
        self.output.len() + self.pieces.iter().map(Bytes::len).sum::<usize>()
    }

    /// Queues a message. Returns false if it exceeds the client's maximum packet size.
    pub(super) fn put_publish(&mut self, publish: Publish) -> bool {
        if publish.payload.len() >= SHARED_PAYLOAD_BYTES && !self.is_websocket {
            let (empty, mut header) = (Publish { payload: Bytes::new(), ..publish.clone() }, BytesMut::new());
            let header =
                self.codec.encode(empty.into(), &mut header).map(|()| lengthen(&header, publish.payload.len()));
            if let Ok(header) = header
                && self.codec.surely_allows(header.len() + publish.payload.len())
            {
                self.output.extend_from_slice(&header);
                self.pieces.extend([std::mem::take(&mut self.output).freeze(), publish.payload]);
                return true;
            }
        }
        self.put(publish.into()).is_ok()
    }

    /// Queues a packet for writing, and returns its encoding.
    ///
    /// # Errors
    /// Fails if the packet exceeds the client's maximum packet size.
    pub(super) fn put(&mut self, packet: Packet) -> Result<&[u8], EncodeError> {
        let (is_response, before) = (!matches!(packet, Packet::Publish(_)), self.output.len());
        self.codec.encode(packet, &mut self.output)?;
        if is_response {
            self.response_bytes += self.output.len() - before;
        }
        Ok(&self.output[before..])
    }

    /// Queues an encoded PUBLISH. Returns false if it may exceed the client's maximum packet size.
    pub(super) fn put_encoded(&mut self, packet: &[u8]) -> bool {
        let fits = self.codec.surely_allows(packet.len());
        if fits {
            self.output.extend_from_slice(packet);
        }
        fits
    }

    /// Returns whether sending messages should pause.
    pub(super) fn is_full(&self) -> bool {
        self.is_blocked || self.unwritten() >= SEND_PAUSE_BYTES
    }

    /// Returns whether reading should pause.
    pub(super) fn is_backlogged(&self) -> bool {
        self.response_bytes >= READ_PAUSE_BYTES
    }

    /// Writes the queued output, and reads if `reads` is set. Returns `true` when bytes were read or may now be taken,
    /// or `false` when the output is flushed. Cancel safe.
    pub(super) async fn transfer(&mut self, reads: bool) -> io::Result<bool> {
        poll_fn(|context| {
            let written = self.poll_write(context);
            self.is_blocked = written.is_pending() && !self.output.is_empty();
            let is_written = match written {
                // A client may close its socket right after its last packets, such as DISCONNECT. Those still count.
                Poll::Ready(Err(error)) if !reads || !self.awaits_turn() && self.poll_read(context)?.is_pending() => {
                    return Poll::Ready(Err(error));
                }
                Poll::Ready(Err(_)) => {
                    self.output = BytesMut::new();
                    self.response_bytes = 0;
                    self.is_unflushed = false;
                    self.pieces.clear();
                    return Poll::Ready(Ok(true));
                }
                written => written.is_ready(),
            };
            let is_read = reads && self.poll_read(context)?.is_ready();
            if is_written || is_read { Poll::Ready(Ok(is_read)) } else { Poll::Pending }
        })
        .await
    }

    /// Flushes and shuts down the stream, then drains the input. A client that is still sending might otherwise miss
    /// the last packets.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.stop_waiting();
        while self.unwritten() > 0 || self.is_unflushed {
            self.transfer(false).await?;
        }
        poll_fn(|context| Pin::new(&mut self.stream).poll_shutdown(context)).await?;
        while self.transfer(true).await? {
            self.input.clear();
        }
        Ok(())
    }

    /// Is ready when pending output has been flushed, and stays pending if there was none.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !(self.pieces.is_empty() && self.output.is_empty()) {
            let next = self.pieces.front().map_or(&self.output[..], |piece| piece);
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, next))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            match self.pieces.front_mut() {
                Some(piece) if piece.len() == count => drop(self.pieces.pop_front()),
                Some(piece) => piece.advance(count),
                None => self.output.advance(count),
            }
            self.traffic += count as u64;
            self.response_bytes = self.response_bytes.min(self.unwritten());
            self.is_unflushed = true;
        }
        if !self.is_unflushed {
            return Poll::Pending;
        }
        self.output = BytesMut::new();
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.is_unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(inlet) = self.inlet.as_mut().filter(|inlet| inlet.is_waiting()) {
            return inlet.poll_turn(context).map(Ok);
        }
        // Reading into the stack means that idle clients need no buffer.
        let mut chunk = [MaybeUninit::uninit(); READ_BUFFER_BYTES];
        let mut chunk = ReadBuf::uninit(&mut chunk);
        if Pin::new(&mut self.stream).poll_read(context, &mut chunk)?.is_pending() {
            if let Some(inlet) = &self.inlet {
                inlet.await_sender();
            }
            return Poll::Pending;
        }
        if chunk.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.input.extend_from_slice(chunk.filled());
        self.traffic += chunk.filled().len() as u64;
        Poll::Ready(Ok(()))
    }
}
