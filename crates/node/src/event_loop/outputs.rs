//! Dispatches the core's outputs to the queues of clients and links, and to the log.

use super::{Endpoint, EventLoop};
use crate::queues::backlog::{PushOutcome, Queued, WakeUp};
use crate::queues::outbox::{Outbox, Receipts};
use crate::queues::shared_queue::{share, shared_delivery};
use crate::storage::replication::{Fetch, LogRequest};
use enroute_broker::output::Output;
use enroute_client_core::consumer::PublishTime;
use enroute_client_core::in_process::{Durable, SharedEvent};
use enroute_client_core::memory::Untaken;
use enroute_types::{ClientId, EventFrame, LinkId, MatchedSubscriptions, Message, Reply, Time};
use enroute_wire::{Goodbye, ServerFrame};
use std::sync::Arc;

impl EventLoop {
    pub(super) fn dispatch_all(&mut self) {
        let mut outputs = std::mem::take(&mut self.outputs);
        // Consecutive receipts are merged before they are queued.
        let mut held: Option<(ClientId, Receipts)> = None;
        let mut now = None;
        let mut untaken = None;
        for output in &mut outputs {
            // The common outputs are read in place, because moving one takes as long as queueing it.
            match output {
                Output::Forward { link, frame } => self.forward(*link, frame),
                Output::Deliver { client, delivery } => {
                    // A delivery may disconnect its client, which then gets only the receipts that are already queued.
                    self.push_receipts(held.take_if(|(to, _)| to == client));
                    self.deliver(*client, |outbox| outbox.deliver(delivery));
                }
                Output::DeliverByHandles { client, id, event, handles } => {
                    self.push_receipts(held.take_if(|(to, _)| to == client));
                    self.deliver(*client, |outbox| outbox.deliver_handles(*id, event, std::mem::take(handles)));
                }
                Output::FanOut { id, event, recipients } => {
                    self.push_receipts(held.take_if(|(to, _)| recipients.iter().any(|(client, _)| client == to)));
                    self.deliver_to_all(share(*id, event), std::mem::take(recipients));
                }
                Output::FanOutWithAge { recipients, .. } if recipients.is_empty() => {}
                Output::FanOutWithAge { id, event, recipients, age, dated } => {
                    self.push_receipts(held.take_if(|(to, _)| recipients.iter().any(|(client, _)| client == to)));
                    let published = now.get_or_insert_with(PublishTime::now).earlier_by(*age);
                    let published = self.broker.knows_age(*id).then_some(published);
                    // The core has already copied a local durable event out of its read buffer.
                    let event = if id.origin == self.context.local.broker { event.clone() } else { event.unshared() };
                    let durable = Durable { published, dated: *dated };
                    self.deliver_to_all(Arc::new((*id, event, Some(durable))), std::mem::take(recipients));
                }
                Output::Reply { client, request, reply: Reply::Published(receipt) } => match &mut held {
                    Some((to, receipts)) if to == client && receipts.is_followed_by(*request, receipt) => {
                        receipts.count += 1
                    }
                    _ => self.push_receipts(held.replace((*client, Receipts::one(*request, *receipt)))),
                },
                output => {
                    self.push_receipts(held.take());
                    // The placeholder is cleared without being read.
                    match std::mem::replace(output, Output::IdentityInUse) {
                        Output::Token(token) => untaken = Some(self.taken.guard(token)),
                        output => self.dispatch(output, untaken.take()),
                    }
                }
            }
        }
        self.push_receipts(held);
        outputs.clear();
        self.outputs = outputs;
    }

    #[inline(always)]
    fn forward(&mut self, link: LinkId, frame: &EventFrame) {
        let Some(queued) = self.links.get(&link).map(|link| link.forward(frame)) else { return };
        if queued.outcome == PushOutcome::Disconnect {
            self.close_overflowed(link);
        }
        self.on_queued(queued, Endpoint::Link(link));
    }

    /// Closes a link whose queue has no room even for the messages that must not be dropped.
    #[cold]
    fn close_overflowed(&mut self, id: LinkId) {
        let Some(link) = self.links.get(&id) else { return };
        let neighbour = link.neighbour_name();
        tracing::warn!(link = id.0, neighbour, "closing the link, because the neighbour does not read its messages");
        link.close(Goodbye::TooSlow);
        self.overflowed.push(id);
    }

    /// Returns a client's outbox, with all earlier deliveries in it.
    #[inline]
    pub(super) fn outbox(&mut self, client: ClientId) -> Option<&Outbox> {
        let (entry, needs_wake_up) = self.fan_out.settle(client)?;
        if needs_wake_up {
            self.to_wake.push(Endpoint::Client(client));
        }
        Some(&entry.outbox)
    }

    #[inline(always)]
    fn deliver(&mut self, client: ClientId, push: impl FnOnce(&Outbox) -> Queued) {
        if let Some(queued) = self.outbox(client).map(push) {
            self.on_delivered(queued, client);
        }
    }

    #[inline(never)]
    fn deliver_to_all(&mut self, event: SharedEvent, recipients: Vec<(ClientId, MatchedSubscriptions)>) {
        // The references are taken first, because each atomic operation would wait for the store to the previous list.
        let events = vec![event; recipients.len()];
        for ((client, subscriptions), event) in recipients.into_iter().zip(events) {
            if let Some(queued) = self.fan_out.deliver(client, shared_delivery(event, subscriptions)) {
                self.on_delivered(queued, client);
            }
        }
    }

    #[inline(always)]
    fn on_delivered(&mut self, queued: Queued, client: ClientId) {
        if queued.outcome == PushOutcome::Disconnect {
            tracing::warn!(client = client.0, "disconnected a slow client whose queue is full");
        }
        self.on_queued(queued, Endpoint::Client(client));
    }

    #[inline]
    fn push_receipts(&mut self, held: Option<(ClientId, Receipts)>) {
        if let Some((client, receipts)) = held
            && self.outbox(client).is_some_and(|outbox| outbox.push_receipts(receipts))
        {
            match receipts.count == 1 && !(self.to_wake.is_empty() && self.fan_out.is_empty()) {
                true => self.deferred_receipts.push(client),
                false => self.to_wake.push(Endpoint::Client(client)),
            }
        }
    }

    /// Dispatches an output that [`EventLoop::dispatch_all`] does not read in place. `untaken` belongs to a delivery.
    #[inline(never)]
    fn dispatch(&mut self, output: Output, untaken: Option<Untaken>) {
        match output {
            Output::Send { link, message } => {
                let mut message = self.signer.sign_if_own(message);
                if let Message::Routed(batch) = &mut message {
                    self.mac_keys.authenticate(batch, &self.broker);
                }
                if let Some(link) = self.links.get(&link)
                    && !link.send(&message)
                {
                    self.overflowed.push(link.id);
                }
            }
            Output::DeliverDurably { client, at, delivery, durable, mut age, tries } => {
                // A stored session names no subscription, and needs the age only for the expiry.
                if !self.broker.knows_age(delivery.id) && !delivery.subscriptions.is_empty() {
                    age = enroute_wire::mark_unknown_age(age);
                }
                let is_replay = |name| self.broker.has_replay(client, name);
                let is_droppable = !durable && delivery.subscriptions.first().is_some_and(is_replay);
                let frame = ServerFrame::DurableDelivery { at, delivery, durable, age, tries };
                match is_droppable {
                    true => self.deliver(client, |outbox| outbox.deliver_replayed(frame)),
                    false => self.enqueue(client, |outbox| outbox.send_with(frame, untaken)),
                }
            }
            Output::Rewound { client, id, event, subscriptions, age } => {
                let published = self.broker.knows_age(id).then(|| PublishTime::ago(age));
                let event = Arc::new((id, event, Some(Durable { published, dated: Time::default() })));
                let delivery = shared_delivery(event, MatchedSubscriptions::Names(subscriptions));
                self.enqueue(client, |outbox| outbox.push_rewound(delivery));
            }
            Output::RewindFailed { client, subscription } => {
                if let Some(outbox) = self.outbox(client) {
                    outbox.end_after_queue(subscription);
                }
            }
            Output::Answer { client, to, event } => self.enqueue(client, |outbox| outbox.push_response(to, event)),
            Output::TakenOver { client, name } => self.answer(client, ServerFrame::TakenOver(name)),
            Output::CaughtUp { client, name } => self.answer(client, ServerFrame::CaughtUp(name)),
            Output::Append { at, entry } => self.send_to_log(LogRequest::Append { at, entry }),
            Output::Checkpoint(checkpoint) => self.send_to_log(LogRequest::Checkpoint(checkpoint)),
            Output::Fetch { read, after, bytes, filter } => {
                self.send_to_log(LogRequest::Fetch(Fetch { read, after, bytes, filter }));
            }
            Output::Gap { client, gap } => self.enqueue(client, |outbox| outbox.push_notice(ServerFrame::Gap(gap))),
            Output::Reply { client, request, reply: ref reply @ Reply::Bookmark { ref name, .. } } => {
                let frame = ServerFrame::Reply { request, reply: reply.clone() };
                self.enqueue(client, |outbox| outbox.push_bookmark(name, frame));
            }
            Output::Reply { client, request, reply: reply @ Reply::SourceComplete(_) } => {
                self.enqueue(client, |outbox| outbox.push_notice(ServerFrame::Reply { request, reply }));
            }
            // These need the checks of `Outbox::send`, such as the filter for the dead letters of a peek.
            Output::Reply { client, request, reply: reply @ (Reply::Events(_) | Reply::SessionNotice(_)) } => {
                self.answer(client, ServerFrame::Reply { request, reply });
            }
            Output::Reply { client, request, reply } => {
                if let (Reply::Withdrawn, Some(entry)) = (&reply, self.clients.get(&client)) {
                    entry.outbox.retain_replays(|name| self.broker.has_replay(client, name));
                }
                self.enqueue(client, |outbox| outbox.reply(request, reply));
            }
            Output::CloseLink { link, reason } => self.close_link(link, reason),
            Output::StoreIncarnation(incarnation) => self.store_incarnation(incarnation),
            Output::IdentityInUse => self.context.health.on_identity_in_use(),
            Output::Notice(notice) => tracing::warn!("{notice}"),
            Output::Release { upto } => self.send_to_log(LogRequest::Release { upto }),
            Output::Dropped { client, events } => self.enqueue(client, |outbox| {
                outbox.backlog().dropped += events;
                true
            }),
            Output::LostAtShutdown { events } => {
                self.context.lost_at_shutdown.fetch_add(events, std::sync::atomic::Ordering::Relaxed);
                tracing::warn!(
                    events,
                    "the broker is stopping, so the events that it has been unable to send may be lost"
                );
            }
            Output::Warning(warning) => tracing::warn!("{}", self.broker.name_brokers(&warning)),
            _ => tracing::error!("the node does not know an output of its core, which is a bug"),
        }
    }

    /// Queues a frame that must not be dropped.
    fn answer(&mut self, client: ClientId, frame: ServerFrame) {
        self.enqueue(client, |outbox| outbox.send(frame));
    }

    /// Applies `push` to a client's outbox, and schedules a wake-up of its writer if that returns true.
    pub(super) fn enqueue(&mut self, client: ClientId, push: impl FnOnce(&Outbox) -> bool) {
        if self.outbox(client).is_some_and(push) {
            self.to_wake.push(Endpoint::Client(client));
        }
    }

    fn send_to_log(&self, work: LogRequest) {
        if let Some(log) = &self.log {
            // After the log's thread has ended, nothing more is stored.
            let _ = log.send(work);
        }
    }

    fn on_queued(&mut self, queued: Queued, endpoint: Endpoint) {
        let Queued { outcome, wake_up } = queued;
        match outcome {
            PushOutcome::NearlyFull => {
                self.backpressure = Some(endpoint);
                self.nearly_full = Some(endpoint);
            }
            PushOutcome::PushBack => self.backpressure = Some(endpoint),
            PushOutcome::Done | PushOutcome::Disconnect => {}
        }
        match wake_up {
            WakeUp::NotNeeded => {}
            WakeUp::AfterBatch => self.to_wake.push(endpoint),
            WakeUp::Immediately => {
                self.to_wake.push(endpoint);
                self.wake_writers();
            }
        }
    }
}
