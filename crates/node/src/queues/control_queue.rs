//! The queue of control messages for a neighbour. They are stored encoded and in order, and are never dropped.

use bytes::BytesMut;
use enroute_types::Message;
use enroute_wire::{LinkFrame, WireError};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Filled by the event loop, emptied by the link's control writer.
pub(crate) struct ControlQueue {
    state: Mutex<State>,
    filled: Notify,
    max_bytes: usize,
}

#[derive(Default)]
struct State {
    bytes: BytesMut,
    /// The probes that are not acknowledged yet. As a count, they cannot make the queue overflow.
    probes: u32,
    is_behind: bool,
    finished: bool,
}

/// The reason why a message cannot be queued. The link must then be closed, because no message may be skipped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    #[error("the neighbour does not keep up: {waiting} bytes of control wait for it, at most {bound} may")]
    Overflow { waiting: usize, bound: usize },
    #[error("control that cannot be encoded: {0}")]
    Encode(#[from] WireError),
}

impl ControlQueue {
    pub(crate) fn new(max_bytes: usize) -> ControlQueue {
        ControlQueue { state: Mutex::default(), filled: Notify::new(), max_bytes }
    }

    /// Queues a message.
    pub(crate) fn push(&self, message: &Message) -> Result<(), ControlError> {
        let mut state = self.state.lock();
        if state.finished {
            return Ok(());
        }
        enroute_wire::encode_message(message, &mut state.bytes)?;
        let waiting = state.bytes.len();
        if waiting > self.max_bytes {
            return Err(ControlError::Overflow { waiting, bound: self.max_bytes });
        }
        drop(state);
        self.filled.notify_one();
        Ok(())
    }

    /// Queues the acknowledgement of a probe, which says whether this broker reads more slowly than the link delivers.
    pub(crate) fn acknowledge_probe(&self, is_behind: bool) {
        let mut state = self.state.lock();
        state.probes = state.probes.saturating_add(1);
        state.is_behind = is_behind;
        drop(state);
        self.filled.notify_one();
    }

    /// Queues a frame that is so rare and short that it need not count towards the limit.
    pub(crate) fn push_link_frame(&self, frame: &LinkFrame) {
        let mut state = self.state.lock();
        if !state.finished {
            frame.encode(&mut state.bytes);
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Appends the goodbye, and ignores all later messages.
    pub(crate) fn finish(&self, goodbye_frame: &[u8]) {
        let mut state = self.state.lock();
        if !state.finished {
            state.bytes.extend_from_slice(goodbye_frame);
            state.finished = true;
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Waits for queued bytes and takes all of them. Returns `None` when the queue is finished and empty.
    pub(crate) async fn take(&self) -> Option<BytesMut> {
        loop {
            {
                let mut state = self.state.lock();
                if state.probes > 0 && !state.finished {
                    let ack = LinkFrame::Ack { probes: std::mem::take(&mut state.probes), is_behind: state.is_behind };
                    ack.encode(&mut state.bytes);
                }
                if !state.bytes.is_empty() {
                    return Some(state.bytes.split());
                }
                if state.finished {
                    return None;
                }
            }
            self.filled.notified().await;
        }
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.state.lock().bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_finished_queue_drains_and_ends() {
        let queue = ControlQueue::new(100);
        assert!(queue.take().now_or_never().is_none(), "nothing to take yet");
        queue.push(&Message::Synced).unwrap();
        let bytes = queue.waiting_bytes();
        queue.finish(b"bye");
        queue.push(&Message::Synced).unwrap();
        let taken = queue.take().now_or_never().unwrap().unwrap();
        assert_eq!(taken.len(), bytes + 3);
        assert!(queue.take().now_or_never().unwrap().is_none());
    }

    #[test]
    fn overflow_is_an_error() {
        let queue = ControlQueue::new(1_000);
        let error = (0..=1_000).find_map(|_| queue.push(&Message::SyncedAck).err()).unwrap();
        assert!(error.to_string().contains("at most 1000 may"), "{error}");
    }
}
