//! Makes room in a client's full queue by giving its durable deliveries back to the core, which reads them from the log
//! again when the client has room.
//!
//! The event loop learns of that in a [`Report`]. Until it has taken the report, further durable deliveries are added to
//! it, so that none overtakes a postponed one.

use super::definitions::PendingDefinitions;
use super::{Outbox, State};
use crate::queues::frame_queue::CHUNK_BYTES;
use crate::queues::shared_queue::{SharedQueue, is_encodable, shared_delivery};
use enroute_client_core::in_process::{SharedDelivery, SharedEvent};
use enroute_types::attribute::MQTT_QOS;
use enroute_types::{ClientId, EventId, MatchedSubscriptions, QUEUED_MESSAGES, Refusal, Time};
use enroute_wire::ServerFrame;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// A search for durable deliveries visits at most this many deliveries for each one that leaves the queue.
const VISITS_PER_REMOVAL: usize = 8;

/// The clients that have a report.
#[derive(Default)]
pub(crate) struct Reporters {
    clients: Mutex<Vec<ClientId>>,
    added: Notify,
}

/// The news of one queue for the event loop.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The durable deliveries that have left the queue, in their order.
    pub(crate) postponed: Vec<(EventId, Time)>,
    /// Whether the client has room for the next postponed events.
    pub(crate) is_reading: bool,
    /// The messages with QoS 1 or 2 that were dropped for an MQTT client.
    pub(crate) dropped: Vec<SharedEvent>,
}

/// The guarantee that a client's subscriptions have asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guarantee {
    #[default]
    Native,
    /// It is an MQTT client with QoS 0, which prefers new messages to old ones.
    AtMostOnce,
    /// It is an MQTT client that has asked for QoS 1 or 2.
    AtLeastOnce,
}

#[derive(Default)]
pub(super) struct Postponing {
    reporter: Option<(ClientId, Arc<Reporters>)>,
    /// Whether the client's policy permits postponing.
    is_permitted: bool,
    guarantee: Guarantee,
    report: Option<Box<Report>>,
    /// The postponed events that the core has read again. They precede all others, and are never dropped.
    pub(super) rewound: SharedQueue,
    /// Whether the core may wait for the news that the client has room.
    owes_reading: bool,
    /// The number of drops that have to precede the next search for durable deliveries.
    drops_before_search: usize,
    /// Whether a subscription has lost a message that it must not lose. No further event is queued then.
    is_ending: bool,
    /// That subscription, until the queue is empty and the client is told of its end.
    ending: Option<Arc<str>>,
}

impl Reporters {
    /// Waits until there may be a report. Cancel safe.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<ClientId> {
        std::mem::take(&mut self.clients.lock())
    }
}

impl Postponing {
    fn report(&mut self) -> &mut Report {
        self.report.get_or_insert_with(|| {
            if let Some((client, reporters)) = &self.reporter {
                reporters.clients.lock().push(*client);
                reporters.added.notify_one();
            }
            Box::default()
        })
    }

    /// Whether a dropped delivery has to be examined, and so must not be encoded.
    pub(super) fn examines_drops(&self) -> bool {
        self.guarantee == Guarantee::AtLeastOnce
    }

    /// Whether a new delivery may have to stay out of the queue.
    pub(super) fn examines_arrivals(&self) -> bool {
        self.report.is_some() || self.is_ending
    }

    /// Whether the writer has to run even if nothing is queued.
    pub(super) fn needs_writer(&self) -> bool {
        self.owes_reading || self.ending.is_some()
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Adds a durable event to the report if earlier ones are in it. Returns whether it has.
    pub(super) fn holds_back(&mut self, event: &SharedEvent) -> bool {
        let report = self.report.as_mut().filter(|report| !report.postponed.is_empty());
        report.zip(event.2).map(|(report, durable)| report.postponed.push((event.0, durable.dated))).is_some()
    }

    pub(super) fn note_drop(&mut self, event: &SharedEvent) {
        self.drops_before_search = self.drops_before_search.saturating_sub(1);
        if self.examines_drops() && event.1.get(MQTT_QOS).is_some() {
            self.report().dropped.push(Arc::clone(event));
        }
    }
}

impl Outbox {
    /// Lets the queue report to the event loop. It postpones durable events only if that `is_permitted`.
    pub(crate) fn with_reporters(mut self, client: ClientId, reporters: &Arc<Reporters>, is_permitted: bool) -> Outbox {
        let postponing = &mut self.state.get_mut().postponing;
        postponing.reporter = Some((client, Arc::clone(reporters)));
        postponing.is_permitted = is_permitted;
        self
    }

    /// Records what a subscription has asked for. The strongest guarantee of an MQTT client stays.
    pub(crate) fn note_guarantee(&self, guarantee: Guarantee) {
        let postponing = &mut self.state.lock().postponing;
        postponing.guarantee = postponing.guarantee.max(guarantee);
    }

    /// The caller must pass the report to the core before any other input.
    pub(crate) fn take_report(&self) -> Report {
        self.state.lock().postponing.report.take().map(|report| *report).unwrap_or_default()
    }

    /// Queues a postponed event. Returns whether to wake the writer.
    pub(crate) fn push_rewound(&self, delivery: SharedDelivery) -> bool {
        let mut state = self.state.lock();
        if state.deliveries.finished || state.postponing.is_ending {
            return false;
        }
        state.postponing.owes_reading = true;
        if is_encodable(&delivery) {
            state.postponing.rewound.push(delivery);
        } else {
            state.deliveries.dropped += 1;
        }
        state.postponing.rewound.len() <= 1
    }

    /// Ends a subscription that has lost a message, after the deliveries that are queued.
    pub(crate) fn end_after_queue(&self, name: Arc<str>) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.postponing.is_ending, true) {
            state.postponing.ending = Some(name);
        }
        self.unlock_and_wake(state);
    }
}

impl State {
    /// Postpones all durable deliveries of a full queue. Returns whether there were any.
    pub(super) fn postpone(&mut self) -> bool {
        let (postponing, queue) = (&mut self.postponing, &mut self.deliveries.shared);
        if !postponing.is_permitted || postponing.guarantee == Guarantee::AtMostOnce || !queue.may_have_durable() {
            return false;
        }
        if postponing.drops_before_search > 0 && queue.iter().next().is_some_and(|oldest| oldest.event.2.is_none()) {
            return false;
        }
        let (mut all, mut definitions) = (std::mem::take(queue), PendingDefinitions::default());
        let before = all.len();
        while let Some(SharedDelivery { event, mut subscriptions, .. }) = all.pop() {
            // The definitions of a postponed delivery move to the next one that stays.
            let Some(durable) = event.2 else {
                if let MatchedSubscriptions::Handles(handles) = &mut subscriptions {
                    definitions.add_to(handles);
                }
                queue.push(shared_delivery(event, subscriptions));
                continue;
            };
            postponing.report().postponed.push((event.0, durable.dated));
            postponing.owes_reading = true;
            if let MatchedSubscriptions::Handles(handles) = subscriptions {
                definitions.keep(*handles);
            }
        }
        self.definitions.keep_earlier(definitions);
        let removed = before - queue.len();
        postponing.drops_before_search = (before / VISITS_PER_REMOVAL).saturating_sub(removed);
        removed > 0
    }

    /// Precedes a take. The next batch is requested only when the last one has left, so other events get their turn.
    pub(super) fn report_progress(&mut self) {
        let can_deliver = self.can_deliver();
        let postponing = &mut self.postponing;
        if !postponing.rewound.is_empty() {
            return;
        }
        if can_deliver && std::mem::take(&mut postponing.owes_reading) {
            postponing.report().is_reading = true;
        }
        if let Some(name) = postponing.ending.take_if(|_| self.deliveries.queued().events == 0) {
            let refusal = Refusal::Limit { what: QUEUED_MESSAGES.into(), limit: self.deliveries.max_events() as u64 };
            self.push_reply(ServerFrame::Judged { name, left: Err(refusal), again: true });
        }
    }

    /// Takes the rewound deliveries that have credit.
    pub(super) fn take_rewound(&mut self) -> Vec<SharedDelivery> {
        let limit = if self.room > 0 { usize::try_from(self.credit).unwrap_or(usize::MAX) } else { 0 };
        let taken = self.postponing.rewound.take(limit, self.room.min(CHUNK_BYTES));
        self.credit -= taken.len() as u64;
        self.delivered += taken.len() as u64;
        taken
    }
}
