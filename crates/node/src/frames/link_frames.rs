//! The receiver's side of the [link frames](LinkFrame): it acknowledges probes, passes on acknowledgements and
//! renewals, and expands compressed blocks. The reader of a stream sees only ordinary frames.

use crate::config::links::Compression;
use crate::endpoints::link::Link;
use bytes::Bytes;
use enroute_link::compression::Decompressor;
use enroute_wire::{Frame, FrameReader, Kind, LinkFrame, Traffic, WireError};
use std::sync::Arc;
use tokio::time::Instant;

/// A reader that finds more than this many probes in a row without waiting for the link is the bottleneck itself. It is
/// more than one window has.
const MAX_PROBES_WITHOUT_WAITING: u32 = 16;

/// The state of one inbound stream.
pub(super) struct LinkFrames {
    link: Arc<Link>,
    decompressor: Option<Decompressor>,
    /// The content of compressed blocks.
    pub(super) expanded: FrameReader,
    probes_without_waiting: u32,
}

impl LinkFrames {
    pub(super) fn new(link: &Arc<Link>) -> LinkFrames {
        let expanded = FrameReader::new(Traffic::Data);
        LinkFrames { link: Arc::clone(link), decompressor: None, expanded, probes_without_waiting: 0 }
    }

    /// Records that the reader has consumed all that the link has delivered.
    pub(super) fn on_wait(&mut self) {
        self.probes_without_waiting = 0;
    }

    /// Returns the next ordinary frame. A block is expanded only when all frames before it are consumed, so memory holds
    /// at most one frame and one block.
    pub(super) fn next_frame(&mut self, received: &mut FrameReader) -> Result<Option<Frame>, WireError> {
        loop {
            if let Some(frame) = self.expanded.next_frame()? {
                return Ok(Some(frame));
            }
            match received.next_frame() {
                Err(WireError::UnknownKind { .. }) => match received.next_link_frame()? {
                    Some(frame) => self.handle(frame)?,
                    None => return Ok(None),
                },
                Ok(Some(_)) if self.expanded.pending() > 0 => {
                    return Err(violation("it interrupts a compressed event"));
                }
                result => return result,
            }
        }
    }

    fn handle(&mut self, frame: LinkFrame) -> Result<(), WireError> {
        let link = &self.link;
        match frame {
            LinkFrame::Probe => {
                self.probes_without_waiting = self.probes_without_waiting.saturating_add(1);
                link.control.acknowledge_probe(self.probes_without_waiting > MAX_PROBES_WITHOUT_WAITING);
            }
            LinkFrame::Ack { probes, is_behind } => {
                let now = Instant::now();
                if !(0..probes).all(|_| link.window.lock().on_ack(is_behind, now)) {
                    let what = "it acknowledges a probe that was not sent".into();
                    return Err(WireError::Malformed { kind: Kind::Message, what });
                }
                link.events.wake();
            }
            LinkFrame::Compressed(block) if link.compression.mode != Compression::Off => {
                let decompressor = self.decompressor.get_or_insert_default();
                link.compression.received.add(decompressor.decompress(&block, &mut self.expanded)?, block.len());
            }
            LinkFrame::Renewal(invitation) => _ = link.renewals.try_send(Bytes::copy_from_slice(&invitation)),
            LinkFrame::Storage { can_store } => _ = link.can_hub_store.send_replace(can_store),
            LinkFrame::Report(_) | LinkFrame::Hubs { .. } | LinkFrame::AskStatus | LinkFrame::Status { .. } => {
                // Only a neighbour that floods the link can fill the channel.
                let _ = link.site_frames.try_send(frame);
            }
            _ => return Err(violation("it uses a feature that was not negotiated")),
        }
        Ok(())
    }
}

fn violation(what: &str) -> WireError {
    WireError::Malformed { kind: Kind::Event, what: what.into() }
}
