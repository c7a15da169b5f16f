//! Adapts the stream of futures-rustls: small writes share a record, and a failure is permanent.

use super::socket::RecordSocket;
use super::{Config, SERVER_NAME};
use crate::coalescing::{CoalescingStream, SMALL_IO_THRESHOLD, defer_flush};
use futures::FutureExt;
use futures::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use futures_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use rustls::CommonState;
use std::io::{self, ErrorKind, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Maximum plaintext per TLS record. rustls queues no more than this, because the socket has a buffer of its own.
const MAX_RECORD_SIZE: usize = 16 << 10;
/// This many bytes of a large write are encrypted together with the buffered data, which shifts the alignment of the
/// rest. Large allocations are page-aligned, and rustls copies a record to offset 5 of one. AMD's Zen 3 copies twenty
/// times slower when the target's page offset exceeds the source's by 1 to 31 bytes, which would cost a tenth of all
/// forwarding work.
const ALIGNMENT_SHIFT: usize = 128;

/// A TLS stream. Like a [`CoalescingStream`], it defers a flush after a write until the task has done its other work.
pub struct Stream<S> {
    tls: TlsStream<RecordSocket<S>>,
    /// Small writes that are not yet encrypted, always less than a record.
    plain: Vec<u8>,
    /// Whether there has been a write since the last flush.
    has_new_data: bool,
    /// The error that has ended reading. futures-rustls may report a clean end after it.
    failure: Option<io::Error>,
    /// False after a close or a protocol error, when futures-rustls would still accept data.
    is_writable: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    /// Performs the handshake.
    pub(super) async fn open(socket: S, config: Config, is_client: bool) -> io::Result<Stream<S>> {
        let socket = RecordSocket { stream: CoalescingStream::new(socket), is_handshaking: true };
        let limit = Some(MAX_RECORD_SIZE);
        let opened = if is_client {
            let connector = TlsConnector::from(config.client);
            let handshake = connector.connect_with(SERVER_NAME.into(), socket, |tls| tls.set_buffer_limit(limit));
            handshake.into_fallible().await.map(TlsStream::Client)
        } else {
            let handshake = TlsAcceptor::from(config.server).accept_with(socket, |tls| tls.set_buffer_limit(limit));
            handshake.into_fallible().await.map(TlsStream::Server)
        };
        let mut tls = opened.map_err(|(error, mut socket)| {
            // The peer gets the alert if the socket accepts it immediately.
            socket.flush().now_or_never();
            error
        })?;
        tls.get_mut().0.is_handshaking = false;
        Ok(Stream { tls, plain: Vec::new(), has_new_data: false, failure: None, is_writable: true })
    }

    /// The negotiated state of the connection.
    pub(super) fn state(&self) -> &CommonState {
        self.tls.get_ref().1
    }

    #[cfg(test)]
    pub(super) fn socket(&mut self) -> &mut RecordSocket<S> {
        self.tls.get_mut().0
    }

    /// Total capacity of the buffers outside rustls.
    #[cfg(test)]
    pub(super) fn buffer_capacity(&self) -> usize {
        self.plain.capacity() + self.tls.get_ref().0.stream.capacity()
    }

    fn poll_encrypt(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.plain.is_empty() {
            let count = ready!(Pin::new(&mut self.tls).poll_write(context, &self.plain))?;
            self.plain = self.plain[count..].to_vec();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let failure = match &this.failure {
            // futures-rustls would take an empty read for the end of the stream.
            _ if bytes.is_empty() => return Poll::Ready(Ok(0)),
            Some(failure) => failure,
            None => match ready!(Pin::new(&mut this.tls).poll_read(context, bytes)) {
                Ok(count) => return Poll::Ready(Ok(count)),
                // The text of rustls refers to its manual, and would reach the log whenever a peer vanishes.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => this.failure.insert(error.kind().into()),
                Err(error) => this.failure.insert(error),
            },
        };
        if failure.kind() == ErrorKind::InvalidData && std::mem::take(&mut this.is_writable) {
            // Nothing follows the alert, which is sent if the socket accepts it immediately.
            this.plain.clear();
            let _ = Pin::new(&mut this.tls).poll_flush(context);
        }
        // The records before an invalid one can still be read.
        let mut decrypted = match &mut this.tls {
            TlsStream::Client(tls) => tls.get_mut().1.reader(),
            TlsStream::Server(tls) => tls.get_mut().1.reader(),
        };
        Poll::Ready(match decrypted.read(bytes) {
            Ok(count @ 1..) => Ok(count),
            _ => Err(io::Error::new(failure.kind(), failure.to_string())),
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if !self.is_writable {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let (head, rest) = bytes.split_at(if bytes.len() < SMALL_IO_THRESHOLD { bytes.len() } else { ALIGNMENT_SHIFT });
        if self.plain.len() + head.len() >= MAX_RECORD_SIZE || self.state().wants_write() && !rest.is_empty() {
            ready!(self.poll_encrypt(context))?;
        }
        self.plain.extend_from_slice(head);
        self.has_new_data = true;
        if !rest.is_empty()
            && self.poll_encrypt(context)?.is_ready()
            && let Poll::Ready(count) = Pin::new(&mut self.tls).poll_write(context, rest)?
        {
            return Poll::Ready(Ok(head.len() + count));
        }
        Poll::Ready(Ok(head.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let buffered = self.plain.len() + self.tls.get_ref().0.stream.buffered();
        ready!(defer_flush(&mut self.has_new_data, buffered, context));
        ready!(self.poll_encrypt(context))?;
        Pin::new(&mut self.tls).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_writable = false;
        ready!(self.poll_encrypt(context))?;
        Pin::new(&mut self.tls).poll_close(context)
    }
}
