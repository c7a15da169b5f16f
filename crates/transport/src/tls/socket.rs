//! The byte stream below futures-rustls.

use crate::CoalescingStream;
use futures::io::{AsyncRead, AsyncWrite};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Coalesces the system calls of rustls, which reads 4 KiB and writes one record at a time.
pub(super) struct RecordSocket<S> {
    pub(super) stream: CoalescingStream<S>,
    pub(super) is_handshaking: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for RecordSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        // futures-rustls does not resume a pending flush before it waits for the peer's part of the handshake.
        if self.is_handshaking {
            let _ = self.stream.poll_flush_now(context)?;
        }
        Pin::new(&mut self.stream).poll_read(context, bytes)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RecordSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        records: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match records {
            [record] => self.poll_write(context, record),
            // A failed handshake writes only once more, and its alert is the last record.
            _ => self.poll_write(context, &records.iter().map(|record| &**record).collect::<Vec<_>>().concat()),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_flush_now(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}
