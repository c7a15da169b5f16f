//! The frames and deliveries that a client's writer takes at once.

use crate::queues::shared_queue::encode_shared;
use bytes::BytesMut;
use enroute_client_core::consumer::PublishTime;
use enroute_client_core::in_process::SharedDelivery;
use enroute_wire::{ServerFrame, WireError, encode_age, encode_unknown_age};

/// The next write to a client.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// The replies or the goodbye for a client in this process.
    pub(crate) frames: Vec<ServerFrame>,
    /// Those for any other client, followed by the definitions of handles.
    pub(crate) replies: BytesMut,
    /// The number of requests that these replies answer.
    pub(crate) answered: usize,
    pub(crate) deliveries: BytesMut,
    /// The deliveries that follow the encoded ones.
    pub(crate) shared: Vec<SharedDelivery>,
}

impl WriteBatch {
    pub(super) fn add(&mut self, frame: ServerFrame, is_in_process: bool) -> Result<(), WireError> {
        if !is_in_process {
            return frame.encode(&mut self.replies);
        }
        self.frames.push(frame);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty() && self.replies.is_empty() && self.deliveries.is_empty() && self.shared.is_empty()
    }

    pub(super) fn encode_shared(mut self) -> Result<WriteBatch, WireError> {
        let shared = std::mem::take(&mut self.shared);
        self.deliveries.reserve(shared.iter().map(|delivery| delivery.size).sum());
        let mut now = None;
        // The references are released afterwards, because each atomic operation would wait for the copy before it.
        for delivery in &shared {
            match delivery.event.2.map(|durable| durable.published) {
                Some(Some(published)) => {
                    let age = published.age_at(*now.get_or_insert_with(PublishTime::now));
                    encode_age(delivery.event.0, age, &mut self.deliveries);
                }
                Some(None) => encode_unknown_age(&mut self.deliveries),
                None => {}
            }
            encode_shared(delivery, &mut self.deliveries)?;
        }
        Ok(self)
    }
}
