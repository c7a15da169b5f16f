//! The task that writes a link's events. It follows the link's [window](enroute_link::window), and
//! compresses when that pays.

use crate::config::links::Compression;
use crate::endpoints::link::{Link, add};
use crate::links::{TaskEnd, finish};
use crate::queues::event_queue::Fill;
use bytes::BytesMut;
use enroute_link::compression::{Compressor, MIN_FIRST_COMPRESSED_BYTES};
use enroute_link::window::Allowance;
use enroute_types::Role;
use enroute_wire::LinkFrame;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Limits the links to leaves that have their own context, because those would take most of a large hub's memory.
static LEAF_CONTEXTS: Semaphore = Semaphore::const_new(64);

pub(super) async fn write_events<W: AsyncWrite + Unpin>(link: Arc<Link>, writer: W) -> TaskEnd {
    let mut writer = EventWriter { link: &link, writer, compressor: None, leaf_context: None };
    match writer.run().await {
        Ok(()) => finish(writer.writer).await,
        Err(error) => TaskEnd::Broken(error.to_string()),
    }
}

struct EventWriter<'a, W> {
    link: &'a Link,
    writer: W,
    compressor: Option<Compressor>,
    leaf_context: Option<SemaphorePermit<'static>>,
}

impl<W: AsyncWrite + Unpin> EventWriter<'_, W> {
    /// Writes until the queue is finished and empty.
    async fn run(&mut self) -> io::Result<()> {
        let link = self.link;
        // The first probe measures the round trip of the empty link.
        self.write_with_probe(BytesMut::new()).await?;
        while let Some(allowance) = self.wait().await {
            if link.window.lock().needs_empty_probe() {
                self.write_with_probe(BytesMut::new()).await?;
                continue;
            }
            let is_active = link.compression.is_active(allowance.is_slow);
            let limit = match &self.compressor {
                Some(compressor) if is_active => compressor.input_for(allowance.bytes),
                _ => allowance.bytes,
            };
            let Some(frames) = link.events.take(limit, allowance.is_slow) else { continue };
            let deserves_context =
                frames.len() >= MIN_FIRST_COMPRESSED_BYTES || link.compression.mode == Compression::On;
            if is_active && (deserves_context || self.compressor.is_some()) {
                self.write_compressed(&frames).await?;
            } else {
                self.write_uncompressed(&frames).await?;
            }
        }
        Ok(())
    }

    /// Waits until there are events and the window admits them. Returns `None` when the queue is finished and empty.
    async fn wait(&mut self) -> Option<Allowance> {
        loop {
            let fill = self.link.events.fill();
            match fill {
                Fill::Drained => return None,
                Fill::Empty => {}
                Fill::Waiting | Fill::Draining => {
                    let mut window = self.link.window.lock();
                    // No acknowledgement follows a goodbye, so a closing link ignores the window.
                    if fill == Fill::Draining || window.try_send() {
                        return Some(window.allowance());
                    }
                }
            }
            self.link.events.woken().await;
        }
    }

    async fn write_compressed(&mut self, frames: &[u8]) -> io::Result<()> {
        let mut blocks = BytesMut::new();
        let new = || {
            let is_leaf = self.link.neighbour.role == Role::Leaf;
            self.leaf_context = is_leaf.then(|| LEAF_CONTEXTS.try_acquire().ok()).flatten();
            match is_leaf && self.leaf_context.is_none() {
                true => Compressor::with_shared_context(),
                false => Compressor::with_own_context(),
            }
        };
        self.compressor.get_or_insert_with(new).compress(frames, &mut blocks)?;
        self.link.compression.sent.add(frames.len(), blocks.len());
        self.count_sent(frames.len(), frames.len());
        self.write_with_probe(blocks).await?;
        // A backlog on a fast link would otherwise keep this thread busy for long.
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn write_uncompressed(&mut self, frames: &[u8]) -> io::Result<()> {
        let (has_backlog, needs_probe) = self.record_write(frames.len());
        let mut with_probe = BytesMut::new();
        if needs_probe {
            // A copy costs less than a second packet.
            with_probe.reserve(frames.len() + 8);
            with_probe.extend_from_slice(frames);
            LinkFrame::Probe.encode(&mut with_probe);
        }
        let bytes = if needs_probe { &with_probe[..] } else { frames };
        let mut written = 0;
        while written < bytes.len() {
            let count = self.writer.write(&bytes[written..]).await?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::WriteZero, "the stream no longer accepts data"));
            }
            self.count_sent(written + count, count.min(frames.len().saturating_sub(written)));
            written += count;
        }
        if needs_probe || !has_backlog {
            self.writer.flush().await?;
        }
        Ok(())
    }

    /// Writes and flushes the bytes, followed by a probe if one is due.
    async fn write_with_probe(&mut self, mut bytes: BytesMut) -> io::Result<()> {
        if let (_, true) = self.record_write(bytes.len()) {
            LinkFrame::Probe.encode(&mut bytes);
        }
        self.writer.write_all(&bytes).await?;
        self.writer.flush().await
    }

    /// Charges a write to the window. Returns whether more events are waiting, and whether a probe must follow.
    fn record_write(&self, bytes: usize) -> (bool, bool) {
        let has_backlog = self.link.events.waiting() > 0;
        (has_backlog, self.link.window.lock().on_write(bytes, has_backlog, Instant::now()))
    }

    /// Counts `bytes` more of the taken frames as sent, up to the offset `end`.
    fn count_sent(&self, end: usize, bytes: usize) {
        add(&self.link.counts.events_sent, self.link.events.written(end));
        add(&self.link.counts.event_bytes_sent, bytes as u64);
    }
}
