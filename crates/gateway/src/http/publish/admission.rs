//! Makes the body of a publication wait for room in the broker's memory.

use crate::app::App;
use axum::body::{Body, Bytes, HttpBody};
use enroute_client_core::memory::{Inlet, Lease, STEP_BYTES};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// A longer body is admitted in parts of this size, which is that of the largest event.
const MAX_PART_BYTES: usize = 1 << 20;

/// The room for the latest part of a body. Keep it until the broker has answered.
pub(super) type Room = Arc<Mutex<Option<Lease>>>;

struct AdmittedBody {
    body: Body,
    inlet: Inlet,
    room: Room,
    /// The length of the current part, and the bytes of it that have arrived.
    length: usize,
    received: usize,
}

pub(super) fn admit(body: Body, app: &App) -> (Body, Option<Room>) {
    if body.size_hint().upper().is_some_and(|length| length <= STEP_BYTES as u64) {
        return (body, None);
    }
    let length = part_length(&body);
    let room = Room::default();
    let body = AdmittedBody { body, inlet: Inlet::new(app.memory()), room: Arc::clone(&room), length, received: 0 };
    (Body::new(body), Some(room))
}

/// A body of unknown length may be an endless trickle, so it reserves little ahead.
fn part_length(body: &Body) -> usize {
    body.size_hint().exact().map_or(STEP_BYTES, |rest| rest.min(MAX_PART_BYTES as u64) as usize)
}

impl HttpBody for AdmittedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let AdmittedBody { body, inlet, room, length, received } = self.get_mut();
        if !inlet.admits(*received, *length) {
            // Bodies that keep one part's room while they wait for the next could block each other.
            room.lock().take();
            ready!(inlet.poll_turn(context));
        }
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(context) else {
            inlet.await_sender();
            return Poll::Pending;
        };
        *received += frame.iter().flatten().filter_map(Frame::data_ref).map(Bytes::len).sum::<usize>();
        if *received >= *length && *received > 0 {
            *room.lock() = inlet.finish(*length);
            (*length, *received) = (part_length(body), 0);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
