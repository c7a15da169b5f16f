//! Frames off a byte stream, and bytes onto it.

use enroute_wire::{Frame, FrameReader, Traffic, WireError};
use futures::FutureExt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

/// Bytes read at a time: there may be very many streams, and only few bring much. A read that is filled is followed by a larger
/// one, until one brings little.
const READ_SIZES: [usize; 3] = [1 << 10, 8 << 10, 64 << 10];
/// A read that fills no more than this part of the room is followed by a smaller one.
const SHRINK_DIVISOR: usize = 8;

/// More than any hello has.
const MAX_HELLO_BYTES: usize = 4 << 10;

/// One direction of a stream, cut into frames.
pub(crate) struct FramedReader<R> {
    reader: R,
    frames: FrameReader,
    read_size: usize,
    reads: Arc<AtomicU64>,
}

/// Why there are no more frames.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the stream broke off within a frame")]
    Truncated,
}

impl<R: AsyncRead + Unpin> FramedReader<R> {
    pub(crate) fn new(reader: R, traffic: Traffic) -> FramedReader<R> {
        FramedReader { reader, frames: FrameReader::new(traffic), read_size: READ_SIZES[0], reads: Arc::default() }
    }

    /// Grows with every read that has brought something, be it only a part of a frame.
    pub(crate) fn reads(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.reads)
    }

    /// Waits for the first frame, which is a hello and so a short one: whoever has not said who it is has no more room.
    pub(crate) async fn hello(&mut self) -> Result<Option<Frame>, ReadError> {
        self.next_within(MAX_HELLO_BYTES).await
    }

    /// Waits for a frame; `None` if the stream has ended after a whole frame. Cancelling the wait loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, ReadError> {
        self.next_within(usize::MAX).await
    }

    /// As long as no more than so many bytes are there without being a whole frame.
    async fn next_within(&mut self, limit: usize) -> Result<Option<Frame>, ReadError> {
        loop {
            if let Some(frame) = self.frames.next_frame()? {
                return Ok(Some(frame));
            }
            if self.frames.pending() > limit {
                let reason = format!("it begins with more than {limit} bytes, where a hello was expected");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason).into());
            }
            let room = self.frames.room(self.read_size);
            let size = room.len();
            let count = self.reader.read(room).await?;
            if count == 0 {
                return if self.frames.pending() == 0 { Ok(None) } else { Err(ReadError::Truncated) };
            }
            self.record_read(count, size);
        }
    }

    /// So many bytes have been read, of a room of so many.
    fn record_read(&mut self, count: usize, size: usize) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.frames.filled(count);
        let place = READ_SIZES.partition_point(|chunk| *chunk < self.read_size);
        if count == size {
            self.read_size = READ_SIZES[(place + 1).min(READ_SIZES.len() - 1)];
        } else if count <= self.read_size / SHRINK_DIVISOR {
            self.read_size = READ_SIZES[place.saturating_sub(1)];
        }
    }

    /// A further frame if it is here already, or can be read without waiting. The end of the stream is told by
    /// [`FramedReader::next`], which must be called next when there is none here.
    pub(crate) fn next_ready(&mut self) -> Result<Option<Frame>, ReadError> {
        loop {
            if let Some(frame) = self.frames.next_frame()? {
                return Ok(Some(frame));
            }
            let room = self.frames.room(self.read_size);
            let size = room.len();
            match self.reader.read(room).now_or_never() {
                None | Some(Ok(0)) => return Ok(None),
                Some(Ok(count)) => self.record_read(count, size),
                Some(Err(error)) => return Err(error.into()),
            }
        }
    }

    /// What has been read already.
    pub(crate) fn buffered(&mut self) -> &mut FrameReader {
        &mut self.frames
    }

    pub(crate) fn get_mut(&mut self) -> &mut R {
        &mut self.reader
    }
}

impl<S: AsyncRead + AsyncWrite> FramedReader<S> {
    /// After the hellos: the same frames over the reading half of the stream, and the half to write to.
    pub(crate) fn split(self) -> (FramedReader<ReadHalf<S>>, WriteHalf<S>) {
        let (reader, writer) = tokio::io::split(self.reader);
        (FramedReader { reader, frames: self.frames, read_size: self.read_size, reads: self.reads }, writer)
    }
}

/// Writes and flushes.
pub(crate) async fn write<W: AsyncWrite + Unpin>(writer: &mut W, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}
