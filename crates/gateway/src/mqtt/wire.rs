//! Buffered packet I/O on a client's connection.

use super::packet::{Codec, EncodeError, Malformed, Packet};
use crate::quotas::Permit;
use crate::tls::Bytestream;
use bytes::{Buf, BytesMut};
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The packet type of PUBLISH, in the upper half of the first byte.
const PUBLISH_TYPE: u8 = 3;
/// Size of one read.
const READ_BUFFER_BYTES: usize = 32 << 10;
/// No more messages are queued once this many bytes are waiting to be written.
const SEND_PAUSE_BYTES: usize = 64 << 10;
/// Reading stops at this backlog of responses, which means that the client sends requests without reading. Messages
/// do not count, because a client on a slow link must still be heard while a large one is written.
const READ_PAUSE_BYTES: usize = 256 << 10;

/// A packet stream that holds no buffers while it is idle.
pub(super) struct Wire {
    stream: Box<dyn Bytestream>,
    pub(super) codec: Codec,
    /// The configured limit on the size of packets from the client.
    pub(super) max_packet_size: Option<usize>,
    input: BytesMut,
    output: BytesMut,
    /// An upper bound on the bytes in `output` that are not messages.
    response_bytes: usize,
    /// Whether written bytes still need a flush.
    is_unflushed: bool,
    _permit: Permit,
}

impl Wire {
    pub(super) fn new(stream: Box<dyn Bytestream>, permit: Permit) -> Wire {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Wire {
            stream,
            codec: Codec::New,
            max_packet_size: None,
            input,
            output,
            response_bytes: 0,
            is_unflushed: false,
            _permit: permit,
        }
    }

    /// Returns whether the next packet, which may be incomplete or invalid, is a PUBLISH.
    pub(super) fn is_at_publish(&self) -> bool {
        self.input.first().is_some_and(|header| header >> 4 == PUBLISH_TYPE)
    }

    /// Returns the next packet, if it has been received completely.
    pub(super) fn take(&mut self) -> Result<Option<Packet>, Malformed> {
        let packet = self.codec.decode(&mut self.input, self.max_packet_size);
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        packet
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
        self.output.len() >= SEND_PAUSE_BYTES
    }

    /// Returns whether reading should pause.
    pub(super) fn is_backlogged(&self) -> bool {
        self.response_bytes >= READ_PAUSE_BYTES
    }

    /// Writes the queued output, and reads if `reads` is set. Returns `true` when bytes were read, or `false` when the
    /// output is flushed. Cancel safe.
    pub(super) async fn transfer(&mut self, reads: bool) -> io::Result<bool> {
        poll_fn(|context| {
            let is_written = match self.poll_write(context) {
                // A client may close its socket right after its last packets, such as DISCONNECT. Those still count.
                Poll::Ready(Err(error)) if !reads || self.poll_read(context)?.is_pending() => {
                    return Poll::Ready(Err(error));
                }
                Poll::Ready(Err(_)) => {
                    (self.output, self.response_bytes, self.is_unflushed) = (BytesMut::new(), 0, false);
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
        while !self.output.is_empty() || self.is_unflushed {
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
        while !self.output.is_empty() {
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.output.advance(count);
            self.response_bytes = self.response_bytes.min(self.output.len());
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
        // Reading into the stack means that idle clients need no buffer.
        let mut chunk = [MaybeUninit::uninit(); READ_BUFFER_BYTES];
        let mut chunk = ReadBuf::uninit(&mut chunk);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut chunk))?;
        if chunk.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.input.extend_from_slice(chunk.filled());
        Poll::Ready(Ok(()))
    }
}
