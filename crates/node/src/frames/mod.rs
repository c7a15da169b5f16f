//! Reads frames from a byte stream, and writes bytes to it.

mod link_frames;

use crate::endpoints::link::Link;
use crate::frames::link_frames::LinkFrames;
use enroute_client_core::memory::{Account, Inlet, STEP_BYTES};
use enroute_wire::{Frame, FrameReader, Kind, Traffic, WireError};
use futures::FutureExt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};

/// The sizes of reads. There may be very many streams and few are busy, so a stream starts small, moves up after a full
/// read, and moves down after a short one.
const READ_SIZES: [usize; 3] = [1 << 10, 8 << 10, 64 << 10];
/// A read that fills at most this fraction of its buffer is followed by a smaller one.
const SHRINK_DIVISOR: usize = 8;

/// After a frame of this size, a client's reader gives up its buffer.
const LARGE_FRAME_BYTES: usize = 256 << 10;
/// While a frame waits for memory, the stream counts as read at this interval, because its peer is not silent.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);

const MAX_HELLO_BYTES: usize = 4 << 10;
/// The timeout for writing a final frame, and for closing the stream after it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(12);

/// Splits the inbound direction of a stream into frames.
pub(crate) struct FramedReader<R> {
    reader: R,
    frames: FrameReader,
    /// Present on the streams of a link, after the handshake.
    link_frames: Option<Box<LinkFrames>>,
    /// Present on the stream of a remote client, whose large publications wait for memory.
    inlet: Option<Box<Inlet>>,
    read_size: usize,
    /// Whether the buffer stays while the stream is idle, as it does for links and publishers. Their events are slices
    /// of it, and would otherwise hold one buffer each.
    keeps_buffer: bool,
    reads: Arc<AtomicU64>,
}

/// The reason why no frame can be read.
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
        FramedReader {
            reader,
            frames: FrameReader::new(traffic),
            link_frames: None,
            inlet: None,
            read_size: READ_SIZES[0],
            keeps_buffer: traffic != Traffic::FromClient,
            reads: Arc::default(),
        }
    }

    /// A counter of the reads that returned data, even part of a frame.
    pub(crate) fn reads(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.reads)
    }

    /// Handles the link frames of this stream from now on.
    pub(crate) fn for_link(mut self, link: &Arc<Link>) -> FramedReader<R> {
        self.link_frames = Some(Box::new(LinkFrames::new(link)));
        self
    }

    /// Makes the large publications of this stream wait for room in an account.
    pub(crate) fn take_turns(&mut self, account: &Arc<Account>) {
        self.inlet = Some(Box::new(Inlet::new(Arc::clone(account))));
    }

    /// Returns the next frame if it is buffered.
    fn next_buffered(&mut self) -> Result<Option<Frame>, WireError> {
        if let Some(link_frames) = &mut self.link_frames {
            return link_frames.next_frame(&mut self.frames);
        }
        let mut frame = self.frames.next_frame()?;
        self.keeps_buffer |= matches!(frame, Some(Frame { kind: Kind::Publish | Kind::PublishAs, .. }));
        if let Some(frame) = frame.as_mut().filter(|frame| is_large_publication(frame.kind, frame.size())) {
            if frame.size() >= LARGE_FRAME_BYTES {
                self.frames.shrink();
            }
            if let Some(lease) = self.inlet.as_mut().and_then(|inlet| inlet.finish(frame.size())) {
                frame.content = lease.attach(std::mem::take(&mut frame.content));
            }
        }
        Ok(frame)
    }

    /// Returns the inlet if the incomplete frame in the buffer has to wait for its turn.
    fn waiting_inlet(&mut self) -> Option<&mut Inlet> {
        let inlet = self.inlet.as_mut()?;
        let (_, size) = self.frames.announced().filter(|(kind, size)| is_large_publication(*kind, *size))?;
        (!inlet.admits(self.frames.pending(), size)).then_some(inlet)
    }

    /// Waits for the first frame. It must be a short hello, so that an unidentified peer cannot make the node buffer
    /// much.
    pub(crate) async fn hello(&mut self) -> Result<Option<Frame>, ReadError> {
        self.next_within(MAX_HELLO_BYTES).await
    }

    /// Waits for a frame. Returns `None` if the stream ends between frames. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, ReadError> {
        self.next_within(usize::MAX).await
    }

    /// Waits for the kind of the next frame, and leaves that frame unread. Returns `None` if the stream ends or fails
    /// first. This method is cancel safe.
    pub(crate) async fn peek_kind(&mut self) -> Option<Kind> {
        while self.frames.announced().is_none() && self.frames.pending() < MAX_HELLO_BYTES {
            let (count, size) =
                poll_fn(|context| self.poll_read(context)).await.ok().filter(|(count, _)| *count > 0)?;
            self.record_read(count, size);
        }
        self.frames.announced().map(|(kind, _)| kind)
    }

    /// As [`FramedReader::next`], but fails if more than `limit` bytes are buffered without forming a frame.
    async fn next_within(&mut self, limit: usize) -> Result<Option<Frame>, ReadError> {
        loop {
            if let Some(frame) = self.next_buffered()? {
                return Ok(Some(frame));
            }
            if self.frames.pending() > limit {
                let reason = format!("it begins with more than {limit} bytes, where a hello was expected");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason).into());
            }
            if let Some(inlet) = self.waiting_inlet() {
                let turn = tokio::time::timeout(WAITING_INTERVAL, poll_fn(|context| inlet.poll_turn(context)));
                // Boxed, so that the rare wait does not enlarge every client's task.
                let _ = Box::pin(turn).await;
                self.reads.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            let (count, size) = poll_fn(|context| self.poll_read(context)).await?;
            if count == 0 {
                return if self.buffered().pending() == 0 { Ok(None) } else { Err(ReadError::Truncated) };
            }
            self.record_read(count, size);
        }
    }

    /// Reads from the stream. Returns the number of bytes, and the size of the buffer that was offered.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(usize, usize)>> {
        let mut room = ReadBuf::new(self.frames.room(self.read_size));
        if Pin::new(&mut self.reader).poll_read(context, &mut room)?.is_ready() {
            return Poll::Ready(Ok((room.filled().len(), room.capacity())));
        }
        if let Some(link_frames) = &mut self.link_frames {
            link_frames.on_wait();
        }
        if let Some(inlet) = &self.inlet {
            inlet.await_sender();
        }
        if !self.keeps_buffer && self.read_size == READ_SIZES[0] && self.frames.pending() == 0 {
            self.frames.shrink();
        }
        Poll::Pending
    }

    /// Records a read of `count` bytes into a buffer of `size`, and adapts the size of the next read.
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

    /// Returns the next frame if it is buffered or can be read without waiting. After `None`, the caller must use
    /// [`FramedReader::next`], which also reports the end of the stream.
    pub(crate) fn next_ready(&mut self) -> Result<Option<Frame>, ReadError> {
        loop {
            if let Some(frame) = self.next_buffered()? {
                return Ok(Some(frame));
            }
            if self.waiting_inlet().is_some() {
                return Ok(None);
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

    /// The frames that are already buffered.
    pub(crate) fn buffered(&mut self) -> &mut FrameReader {
        match &mut self.link_frames {
            Some(link_frames) if link_frames.expanded.pending() > 0 => &mut link_frames.expanded,
            _ => &mut self.frames,
        }
    }

    pub(crate) fn get_mut(&mut self) -> &mut R {
        &mut self.reader
    }
}

impl<S: AsyncRead + AsyncWrite> FramedReader<S> {
    /// Splits the stream after the handshake into a reader, which keeps the buffered frames, and a write half.
    pub(crate) fn split(self) -> (FramedReader<ReadHalf<S>>, WriteHalf<S>) {
        let (reader, writer) = tokio::io::split(self.reader);
        (
            FramedReader {
                reader,
                frames: self.frames,
                link_frames: self.link_frames,
                inlet: self.inlet,
                read_size: self.read_size,
                keeps_buffer: self.keeps_buffer,
                reads: self.reads,
            },
            writer,
        )
    }
}

/// The limits on a client's batches bound its smaller publications.
fn is_large_publication(kind: Kind, size: usize) -> bool {
    size > 2 * STEP_BYTES && matches!(kind, Kind::Publish | Kind::PublishAs)
}

/// Writes and flushes.
pub(crate) async fn write<W: AsyncWrite + Unpin>(writer: &mut W, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Sends a final frame and closes the stream. Failures are ignored.
pub(crate) async fn send_and_close(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) {
    if let Ok(Ok(())) = tokio::time::timeout(CLOSE_TIMEOUT, write(stream, bytes)).await {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, stream.shutdown()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_idle_client_keeps_its_buffer_only_if_it_publishes() {
        for (kind, is_kept) in [(Kind::Request, false), (Kind::Publish, true)] {
            let (mut near, far) = tokio::io::duplex(64);
            let mut frames = FramedReader::new(far, Traffic::FromClient);
            near.write_all(&[2, 0, 0]).await.unwrap();
            assert!(frames.next().now_or_never().is_none());
            near.write_all(&[0, kind as u8, 7]).await.unwrap();
            let frame = frames.next().await.unwrap().unwrap();
            assert!(frames.next().now_or_never().is_none());
            assert_eq!(frame.content[..], [7]);
            assert_eq!(frame.content.is_unique(), !is_kept, "{kind}");
        }
    }
}
