//! Forgetting what those wanted who have gone: clients, leaf brokers below, other core brokers.
//!
//! They get nothing more from the moment that they go. What they wanted is cleared away in pieces, one after the other, so that nobody
//! who is still there waits long, however much it was. In between the forests complete the changes that take long.

/// Bytes of filters that are forgotten at a time; each conjunction counts as [`EACH`] more.
const AT_A_TIME: usize = 64 << 10;
/// See [`AT_A_TIME`].
const EACH: usize = 256;

/// How much more may be forgotten in this piece.
#[derive(Debug)]
pub struct Room(usize);

impl Default for Room {
    fn default() -> Room {
        Room(AT_A_TIME)
    }
}

impl Room {
    pub(crate) fn is_full(&self) -> bool {
        self.0 == 0
    }

    /// Some conjunctions are forgotten, which have so many bytes.
    pub(crate) fn take(&mut self, conjunctions: usize, bytes: usize) {
        self.0 = self.0.saturating_sub(EACH * conjunctions + bytes);
    }
}
