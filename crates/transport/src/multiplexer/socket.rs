//! The byte stream below yamux.
//!
//! yamux sends a ping with the first traffic after a pause of ten seconds, and has no option against that. On a quiet
//! connection, this stream discards the ping. yamux has no timeout for the response, and sends no further ping.

use crate::ConnectionMeter;
use futures::io::{AsyncRead, AsyncWrite};
use futures::ready;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The frame types and the flag of the yamux specification that matter here.
const DATA: u8 = 0;
const PING: u8 = 2;
const SYN: u8 = 1;

/// Connects the socket to the connection's meter, and discards the pings of a quiet connection.
#[derive(Debug)]
pub(super) struct YamuxSocket<S> {
    socket: S,
    meter: ConnectionMeter,
    /// The bytes of the current frame that have not been written yet.
    unwritten: usize,
}

impl<S> YamuxSocket<S> {
    pub(super) fn new(socket: S, meter: ConnectionMeter) -> YamuxSocket<S> {
        YamuxSocket { socket, meter, unwritten: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for YamuxSocket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        let YamuxSocket { socket, meter, .. } = self.get_mut();
        meter.offer_during(|| Pin::new(socket).poll_read(context, into))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for YamuxSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // yamux writes each header by itself.
        if this.unwritten == 0
            && let [_, kind, _, flags, _, _, _, _, a, b, c, d] = *bytes
        {
            if (kind, flags) == (PING, SYN) && this.meter.is_quiet() {
                return Poll::Ready(Ok(bytes.len()));
            }
            this.unwritten = bytes.len() + if kind == DATA { u32::from_be_bytes([a, b, c, d]) as usize } else { 0 };
        }
        let count = ready!(Pin::new(&mut this.socket).poll_write(context, bytes))?;
        this.unwritten = this.unwritten.saturating_sub(count);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_close(context)
    }
}
