//! The shared state of a link.

use crate::endpoints::compression::CompressionState;
use crate::endpoints::liveness::Liveness;
use crate::local::broker_label;
use crate::queues::backlog::Queued;
use crate::queues::batches::BatchSizer;
use crate::queues::control_queue::ControlQueue;
use crate::queues::event_queue::EventQueue;
use crate::security::access::LeafGate;
use bytes::{Bytes, BytesMut};
use enroute_broker::Neighbour;
use enroute_client_core::{LinkCompression, LinkQueueStatus, LinkReason};
use enroute_link::window::Window;
use enroute_types::{BrokerId, EventFrame, LinkId, Message, Role};
use enroute_wire::{ControlFrame, Goodbye, LinkFrame};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The state of a link that its tasks share with the event loop.
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) neighbour: Neighbour,
    pub(crate) software: String,
    pub(crate) dialled: bool,
    pub(crate) liveness: Liveness,
    pub(crate) control: ControlQueue,
    pub(crate) events: EventQueue,
    pub(crate) window: parking_lot::Mutex<Window<Instant>>,
    pub(crate) compression: CompressionState,
    pub(crate) batch_sizer: BatchSizer,
    /// Present on a link to a leaf broker.
    pub(crate) gate: Option<LeafGate>,
    /// Takes the renewed invitations that the neighbour sends.
    pub(crate) renewals: mpsc::Sender<Bytes>,
    /// Takes the frames with which a hub sees and steers its site.
    pub(crate) site_frames: mpsc::Sender<LinkFrame>,
    /// At a leaf, what its hub has last said about its archive.
    pub(crate) can_hub_store: watch::Sender<bool>,
    pub(crate) counts: Counts,
    /// The first goodbye of either side.
    pub(crate) goodbye: OnceLock<Goodbye>,
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) control_sent: AtomicU64,
    pub(crate) control_bytes_sent: AtomicU64,
    pub(crate) control_received: AtomicU64,
    pub(crate) control_bytes_received: AtomicU64,
    pub(crate) events_sent: AtomicU64,
    pub(crate) event_bytes_sent: AtomicU64,
    pub(crate) events_received: AtomicU64,
    pub(crate) event_bytes_received: AtomicU64,
}

impl Link {
    /// Whether this is a leaf's link that a clean stop has closed. The subscriptions that its backlog was for have ended.
    pub(crate) fn is_to_stopped_leaf(&self) -> bool {
        self.neighbour.role == Role::Leaf && matches!(self.goodbye.get(), Some(Goodbye::ShuttingDown))
    }

    /// The neighbour's label for logs and the status.
    pub(crate) fn neighbour_name(&self) -> String {
        broker_label(self.neighbour.broker, &self.software)
    }

    /// Queues a control message. If that fails, it closes the link and returns false.
    pub(crate) fn send(&self, message: &Message) -> bool {
        match self.control.push(message) {
            Ok(()) => {
                add(&self.counts.control_sent, 1);
                true
            }
            Err(error) => {
                tracing::warn!(link = self.id.0, neighbour = self.neighbour_name(), %error, "closing the link");
                self.close(Goodbye::TooSlow);
                false
            }
        }
    }

    /// Queues an event, unless the neighbour is a leaf broker that may not receive it.
    pub(crate) fn forward(&self, frame: &EventFrame) -> Queued {
        let role = self.neighbour.role;
        let Some(gate) = &self.gate else { return self.events.push_to(role, frame) };
        gate.filter_outbound(frame).map_or(Queued::NOTHING, |frame| self.events.push_to(role, &frame))
    }

    /// Closes the link after its queues have been written.
    pub(crate) fn close(&self, goodbye: Goodbye) {
        self.goodbye.get_or_init(|| goodbye.clone());
        match goodbye {
            // The goodbye follows the backlog, because the neighbour stops reading soon after it.
            Goodbye::ShuttingDown => self.events.finish(),
            goodbye => self.send_goodbye(goodbye),
        }
    }

    pub(crate) fn send_goodbye(&self, goodbye: Goodbye) {
        let mut goodbye_frame = BytesMut::new();
        if let Err(error) = ControlFrame::Goodbye(goodbye).encode(&mut goodbye_frame) {
            tracing::warn!(%error, "cannot encode the goodbye frame");
        }
        self.control.finish(&goodbye_frame);
        self.events.finish();
    }

    pub(crate) fn compression_status(&self) -> LinkCompression {
        self.compression.status(self.window.lock().allowance().is_slow)
    }

    pub(crate) fn status(&self) -> LinkQueueStatus {
        let get = |count: &AtomicU64| count.load(Ordering::Relaxed);
        LinkQueueStatus {
            link: self.id.0,
            neighbour: self.neighbour.broker.to_string(),
            peer_id: self.neighbour.peer_id.to_string(),
            software: self.software.clone(),
            dialled: self.dialled,
            reason: LinkReason::default(),
            control_sent: get(&self.counts.control_sent),
            control_bytes_sent: get(&self.counts.control_bytes_sent),
            control_received: get(&self.counts.control_received),
            control_bytes_received: get(&self.counts.control_bytes_received),
            control_bytes_waiting: self.control.waiting_bytes() as u64,
            events_sent: get(&self.counts.events_sent),
            event_bytes_sent: get(&self.counts.event_bytes_sent),
            events_received: get(&self.counts.events_received),
            event_bytes_received: get(&self.counts.event_bytes_received),
            events_waiting: self.events.waiting() as u64,
            events_dropped: self.events.dropped(),
        }
    }
}

/// The software and names of current and past neighbours.
#[derive(Default)]
pub(crate) struct PastNeighbours(BTreeMap<BrokerId, String>);

impl PastNeighbours {
    const MAX_ENTRIES: usize = 256;

    pub(crate) fn record(&mut self, link: &Link) {
        if self.0.len() >= Self::MAX_ENTRIES {
            self.0.pop_first();
        }
        self.0.insert(link.neighbour.broker, link.software.clone());
    }

    pub(crate) fn status(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(broker, software)| (broker.to_string(), software.clone())).collect()
    }
}

pub(crate) fn add(count: &AtomicU64, more: u64) {
    count.fetch_add(more, Ordering::Relaxed);
}
