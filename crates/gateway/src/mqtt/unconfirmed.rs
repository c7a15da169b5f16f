//! QoS 0 messages that the broker has not answered yet. The client learns of no refusal, so only the log can report it.

use super::packet::Publish;
use crate::quotas::InFlight;
use enroute_client_core::memory::Lease;
use enroute_client_core::{ClientError, Publication};
use futures::FutureExt;
use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

/// Maximum messages that are watched. More accumulate only behind one that waits for the disk.
const MAX_MESSAGES: usize = 16_384;
/// The capacity that an idle connection keeps.
const IDLE_CAPACITY: usize = 4;

/// The memory of a message until the broker has answered it.
pub(super) enum Room {
    Leased(Lease),
    /// A message without a lease adds this many bytes to the connection's [`InFlight`].
    InFlight(usize),
}

impl Room {
    pub(super) fn take(lease: Option<Lease>, bytes: usize, in_flight: &mut InFlight) -> Room {
        let Some(lease) = lease else {
            in_flight.add(bytes);
            return Room::InFlight(bytes);
        };
        Room::Leased(lease)
    }

    pub(super) fn release(self, in_flight: &mut InFlight) {
        match self {
            Room::Leased(lease) => drop(lease),
            Room::InFlight(bytes) => in_flight.remove(bytes),
        }
    }
}

/// Retained messages may wait for the disk, which must not keep the others from returning their leases.
#[derive(Default)]
pub(super) struct Unconfirmed {
    plain: Queue,
    retained: Queue,
}

impl Unconfirmed {
    pub(super) fn push(&mut self, publication: Publication, publish: &Publish, room: Room, in_flight: &mut InFlight) {
        let Queue(queue) = if publish.retain { &mut self.retained } else { &mut self.plain };
        if queue.len() >= MAX_MESSAGES
            && let Some((_, _, oldest)) = queue.pop_front()
        {
            oldest.release(in_flight);
        }
        queue.push_back((publication, publish.topic.to_string(), room));
    }

    /// Spares the connection a wake-up if a single message succeeds and has no lease to return. The next poll undoes that.
    pub(super) fn ignore_success(&self) {
        for Queue(queue) in [&self.plain, &self.retained] {
            if queue.len() == 1 && matches!(queue[0].2, Room::InFlight(_)) {
                queue[0].0.wake_only_on_failure();
            }
        }
    }

    /// Removes the messages that have their answers, and reports each refusal. It is ready when none is left.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        in_flight: &mut InFlight,
        refused: impl Fn(&str, ClientError),
    ) -> Poll<()> {
        let plain = self.plain.poll(context, in_flight, &refused);
        ready!(self.retained.poll(context, in_flight, &refused));
        plain
    }
}

/// Publications in order, each with its topic and its room in the memory.
#[derive(Default)]
struct Queue(VecDeque<(Publication, String, Room)>);

impl Queue {
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        in_flight: &mut InFlight,
        refused: impl Fn(&str, ClientError),
    ) -> Poll<()> {
        while let Some((publication, topic, _)) = self.0.front_mut() {
            if let Err(error) = ready!(publication.poll_unpin(context)) {
                refused(topic, error);
            }
            if let Some((_, _, room)) = self.0.pop_front() {
                room.release(in_flight);
            }
        }
        self.0.shrink_to(IDLE_CAPACITY);
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::packet::QoS;
    use enroute_client_core::memory::{Inlet, STEP_BYTES};
    use enroute_node::replication::ReplicatedStorage;
    use enroute_node::{Event, Mode, Node};

    #[tokio::test]
    async fn a_retained_message_that_waits_for_the_disk_keeps_only_its_own_lease() {
        let directory = enroute_testkit::TempDir::new("unconfirmed");
        let (mut storage, _stalled_disk) = ReplicatedStorage::new(1, Default::default(), Default::default());
        storage.dir = directory.to_path_buf();
        let node = Node::builder().start_replicated(storage).await.unwrap();
        let (client, event) = (node.client().await.unwrap(), Event::builder().build().unwrap());
        let (mut unconfirmed, mut inlet) = (Unconfirmed::default(), Inlet::new(node.memory()));
        let mut in_flight = InFlight::new(node.memory());
        for (retain, mode) in [(true, Mode::Durable), (false, Mode::BestEffort)] {
            let (topic, payload) = Default::default();
            let publish =
                Publish { dup: false, retain, qos: QoS::AtMostOnce, topic, packet_id: None, payload, properties: None };
            assert!(inlet.admits(STEP_BYTES, STEP_BYTES));
            let publication = client.publish_as_nowait(mode, event.clone()).await.unwrap();
            let room = Room::take(inlet.finish(STEP_BYTES), STEP_BYTES, &mut in_flight);
            unconfirmed.push(publication, &publish, room, &mut in_flight);
        }
        client.publish(event).await.unwrap();
        assert!(
            unconfirmed
                .poll(&mut Context::from_waker(std::task::Waker::noop()), &mut in_flight, |_, _| {})
                .is_pending()
        );
        assert_eq!(node.memory().input_bytes(), STEP_BYTES);
    }
}
