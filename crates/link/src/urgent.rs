//! The share of a link that locks and lookups get, so that they wait behind no backlog of events.

/// A full queue accepts urgent frames until it has this many bytes of them. That is two windows of a session channel.
pub const URGENT_RESERVE_BYTES: usize = 512 << 10;

/// Alternates between urgent frames and the others. Sessions also send their messages as urgent frames, so a strict
/// priority could starve the events.
#[derive(Debug, Default)]
pub struct Turns {
    /// Whether the last write has overtaken other frames.
    has_overtaken: bool,
}

impl Turns {
    /// Decides whether the next write takes urgent frames, given the kinds that are waiting.
    pub fn is_urgent_next(&mut self, has_urgent: bool, has_others: bool) -> bool {
        let is_urgent = has_urgent && !(has_others && self.has_overtaken);
        self.has_overtaken = is_urgent && has_others;
        is_urgent
    }
}
