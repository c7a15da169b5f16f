//! The pieces of a checkpoint that are not proposed yet.

use bytes::Bytes;
use enroute_broker::output::Checkpoint;
use futures::channel::mpsc::channel;
use futures::{FutureExt, SinkExt, StreamExt};

/// Takes the pieces from their source one at a time, because a checkpoint encodes some of them only on demand.
pub(super) struct Pieces {
    first: Option<Bytes>,
    later: Box<dyn Iterator<Item = Bytes> + Send>,
    bytes: usize,
}

impl Default for Pieces {
    fn default() -> Pieces {
        Pieces::of(Vec::new())
    }
}

impl Pieces {
    pub(super) fn of(pieces: Vec<Bytes>) -> Pieces {
        Pieces::new(size_of_all(&pieces), pieces.into_iter())
    }

    /// All pieces of a checkpoint, which have this size.
    pub(super) fn whole(checkpoint: Checkpoint, bytes: usize) -> Pieces {
        // The stream borrows its checkpoint. A future can own both, and pauses after each piece.
        let (mut sender, mut encoded) = channel(0);
        let encode = async move {
            for piece in checkpoint.stream() {
                let _ = sender.send(piece).await;
            }
        };
        let mut encode = Box::pin(encode.fuse());
        let next = move || {
            encode.as_mut().now_or_never();
            encoded.next().now_or_never().expect("each poll sends a piece or ends the channel")
        };
        Pieces::new(bytes, std::iter::from_fn(next))
    }

    fn new(bytes: usize, mut pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Pieces {
        Pieces { first: pieces.next(), later: Box::new(pieces), bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes the first piece, or its beginning if it is longer than `max_bytes`.
    pub(super) fn pop(&mut self, max_bytes: usize) -> Option<Bytes> {
        let first = self.first.as_mut()?;
        let piece = first.split_to(first.len().min(max_bytes));
        if first.is_empty() {
            self.first = self.later.next();
        }
        self.bytes -= piece.len();
        Some(piece)
    }

    /// Adds pieces at the end.
    pub(super) fn extend(&mut self, more: Vec<Bytes>) {
        let Pieces { first, later, bytes } = std::mem::take(self);
        *self = Pieces::new(bytes + size_of_all(&more), first.into_iter().chain(later).chain(more));
    }
}

pub(super) fn size_of_all(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}
