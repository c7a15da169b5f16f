//! Assigns a [shared response](crate::envelope::SharedResponse) to a fetch.
//!
//! A resync voids the responses to all earlier fetches, but a shared message names no fetch. The source therefore sends
//! each reader a private message first. A shared one belongs to the same fetch if its control id is later in that run.

use super::Readers;
use crate::context::Context;
use crate::envelope::reserved::LAST_CONTROL_SEQUENCE;
use crate::envelope::{Origin, is_same_run};
use crate::{EventId, Position};

/// The first message of a response that has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseStart {
    fetch_id: Position,
    frame: EventId,
}

impl ResponseStart {
    fn precedes(self, frame: EventId) -> bool {
        // Control ids count down.
        let [first, other] = [self.frame, frame].map(|id| Position {
            incarnation: id.incarnation,
            number: LAST_CONTROL_SEQUENCE.saturating_sub(id.sequence),
        });
        frame.origin == self.frame.origin && is_same_run(first, other) && first < other
    }
}

impl Readers {
    /// Notes the frame of a private message that answers a fetch.
    pub(crate) fn note_response_frame(&mut self, origin: Origin, fetch_id: Position, frame: EventId, cx: &Context) {
        if let Some(cursor) = self.cursors.get_mut(&origin)
            && fetch_id == cx.own_position(cursor.last_fetch)
            && cursor.response_start.is_none_or(|start| start.fetch_id != fetch_id)
        {
            cursor.response_start = Some(ResponseStart { fetch_id, frame });
        }
    }

    /// The cursor's last fetch, if a shared frame belongs to it.
    pub(crate) fn fetch_of_shared(&self, origin: Origin, frame: EventId, cx: &Context) -> Option<Position> {
        let cursor = self.cursors.get(&origin)?;
        let start = cursor.response_start.filter(|start| start.fetch_id == cx.own_position(cursor.last_fetch))?;
        start.precedes(frame).then_some(start.fetch_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{Stream, random_base};
    use crate::fixtures::{PEER, network};
    use crate::streams::readers::cursor::Cursor;

    #[test]
    fn a_shared_frame_counts_only_after_a_private_one_of_the_last_fetch() {
        let cx = &network().cx;
        let origin = (PEER, Stream::Durable);
        let frame = |count| EventId { origin: PEER, incarnation: 1, sequence: LAST_CONTROL_SEQUENCE - count };
        let mut readers = Readers::default();
        readers.cursors.insert(origin, Cursor { last_fetch: 2, ..Cursor::default() });
        readers.note_response_frame(origin, cx.own_position(1), frame(3), cx);
        assert_eq!(readers.fetch_of_shared(origin, frame(4), cx), None);

        readers.note_response_frame(origin, cx.own_position(2), frame(5), cx);
        assert_eq!(readers.fetch_of_shared(origin, frame(6), cx), Some(cx.own_position(2)));
        for foreign in [frame(4), frame(random_base(7)), EventId { incarnation: 2, ..frame(6) }] {
            assert_eq!(readers.fetch_of_shared(origin, foreign, cx), None);
        }

        readers.cursors.get_mut(&origin).unwrap().last_fetch = 3;
        assert_eq!(readers.fetch_of_shared(origin, frame(7), cx), None);
    }
}
