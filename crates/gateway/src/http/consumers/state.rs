//! The events that a consumer has numbered, and how they are fetched and settled.

use super::source::Settings;
use crate::access::Caller;
use crate::http::output::{self, Content};
use crate::problem::Problem;
use axum::http::StatusCode;
use enroute_client_core::consumer::{self, AckHandle, Message, PublishTime};
use enroute_client_core::{Client, ClientError, Delivery};
use enroute_filter::Event;
use enroute_types::{EventId, Gap, Retry};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

/// The size of the events at which a response takes no further ones.
const MAX_FETCH_BYTES: usize = 4 << 20;
/// The most received requests that a plain consumer can still reply to. Many subscribers never reply.
const MAX_OPEN_REQUESTS: usize = 4_096;
/// The most gaps that wait for the client. Further ones wait in the session.
const MAX_GAPS: usize = 1_000;

/// Resolves when the broker has confirmed an acknowledgement or a reply.
type Confirmation = BoxFuture<'static, Result<(), ClientError>>;

/// Resolves when the broker has confirmed a settlement and all earlier ones.
pub(super) type Settled = Shared<Confirmation>;

/// An event, with the means to settle it if it needs an acknowledgement.
struct Received {
    delivery: Delivery,
    handle: Option<AckHandle>,
    published: Option<PublishTime>,
}

impl From<Message> for Received {
    fn from(message: Message) -> Received {
        let published = message.publish_time();
        let (delivery, handle) = message.split();
        Received { delivery, handle, published }
    }
}

/// The outcomes that a client reports, by event number.
pub(super) struct Settlement {
    pub(super) acks: Vec<u64>,
    pub(super) nacks: Vec<Nack>,
    pub(super) replies: Vec<(u64, Event)>,
    /// The last number that the client has received.
    pub(super) after: u64,
}

pub(super) struct Nack {
    pub(super) number: u64,
    pub(super) reason: Option<String>,
    /// The names that have failed, if the other names of a set's message have succeeded.
    pub(super) names: Option<Vec<String>>,
    pub(super) retry: Retry,
}

#[derive(Clone, Copy)]
pub(super) struct Fetch {
    pub(super) after: u64,
    pub(super) max: usize,
    pub(super) wait: Duration,
}

/// The response to a call.
#[derive(Serialize)]
pub(super) struct Fetched {
    pub(super) events: Vec<Box<RawValue>>,
    gaps: Vec<Value>,
    /// The total number of events that the broker has dropped because the client was too slow.
    lost: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize)]
struct Numbered<'a> {
    number: u64,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    age_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    redeliveries: Option<u8>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    request: bool,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    matched: &'a [Arc<str>],
    #[serde(flatten)]
    content: Content<'a>,
}

pub(super) struct Consumer {
    pub(super) client: Client,
    pub(super) source: consumer::Consumer,
    pub(super) caller: Caller,
    pub(super) settings: Settings,
    /// The events that have a number and are not settled.
    unsettled: BTreeMap<u64, Received>,
    last_number: u64,
    /// The requests that the client of a plain consumer has received and may still reply to.
    open_requests: BTreeMap<u64, EventId>,
    /// Each gap with the last number before it. A client that has received a later number has seen the gap.
    gaps: Vec<(u64, Gap)>,
    /// The latest settlement that needed a confirmation.
    settled: Option<Settled>,
}

impl Consumer {
    pub(super) fn new(client: Client, source: consumer::Consumer, caller: Caller, settings: Settings) -> Consumer {
        let (unsettled, open_requests) = (BTreeMap::new(), BTreeMap::new());
        Consumer {
            client,
            source,
            caller,
            settings,
            unsettled,
            last_number: 0,
            open_requests,
            gaps: Vec::new(),
            settled: None,
        }
    }

    /// Whether the client may receive another event before it settles one.
    pub(super) fn has_room(&self) -> bool {
        self.unsettled.len() < self.settings.max_in_flight.into()
    }

    pub(super) fn has_room_for_gaps(&self) -> bool {
        self.gaps.len() < MAX_GAPS
    }

    pub(super) fn add_gap(&mut self, gap: Gap) {
        self.gaps.push((self.last_number, gap));
    }

    /// Gives an event the next number.
    pub(super) fn accept(&mut self, message: Message) -> Result<(), Problem> {
        if self.caller.may_read(message.event()) {
            self.last_number += 1;
            self.unsettled.insert(self.last_number, message.into());
        } else if self.source.is_durable() {
            // Another client has widened the subscription. Skipping the event would take it from those who may read it.
            message.release();
            let detail = "the durable subscription now has events that this user may not read";
            return Err(Problem::new(StatusCode::FORBIDDEN, "not_owner", detail).hint("use another name"));
        } else {
            message.ack_nowait()?;
        }
        Ok(())
    }

    /// Returns the unsettled events after a number, and then new ones that have arrived.
    pub(super) fn fetch(&mut self, Fetch { after, max, .. }: Fetch) -> Result<Fetched, Problem> {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last = after;
        while events.len() < max && bytes < MAX_FETCH_BYTES {
            if let Some((&number, received)) = self.unsettled.range((Excluded(last), Unbounded)).next() {
                let event = self.encode(number, received);
                (bytes, last) = (bytes + event.get().len(), number);
                events.push(event);
            } else if let Some(Ok(message)) = self.has_room().then(|| self.source.try_next()).flatten() {
                self.accept(message)?;
            } else {
                break;
            }
        }
        let gaps = self.gaps.iter().map(|(_, gap)| output::gap(*gap)).collect();
        Ok(Fetched { events, gaps, lost: *self.client.lost().borrow(), warnings: Vec::new() })
    }

    fn encode(&self, number: u64, Received { delivery, handle, published }: &Received) -> Box<RawValue> {
        output::encode(&Numbered {
            number,
            id: delivery.id.to_string(),
            age_ms: published.map(PublishTime::age_ms),
            redeliveries: handle.as_ref().and_then(AckHandle::redeliveries),
            request: delivery.is_request(),
            // The names of a set's filters follow that of the set.
            matched: delivery.subscriptions.get(1..).filter(|_| self.source.is_durable()).unwrap_or_default(),
            content: Content::new(&delivery.event, self.settings.view),
        })
    }

    /// Applies all of a settlement, or none of it. Numbers that are already settled are skipped, so a client can repeat
    /// a call whose response it has missed.
    pub(super) fn settle(&mut self, settlement: Settlement) -> Result<Option<Settled>, Problem> {
        let highest = self.check(&settlement)?;
        let Settlement { acks, nacks, replies, after } = settlement;
        self.gaps.retain(|(before, _)| highest <= *before);
        let mut confirmations: Vec<_> =
            replies.into_iter().filter_map(|(number, event)| self.reply(number, event)).collect();
        for Nack { number, reason, names, retry } in nacks {
            if let Some(Received { delivery, handle: Some(handle), .. }) = self.unsettled.remove(&number) {
                let reason = reason.as_deref().unwrap_or("the consumer rejected the event");
                match names {
                    Some(names) => confirmations.push(handle.nack_names_with(&delivery, &names, reason, retry)),
                    None => handle.nack_with(reason, retry),
                }
            }
        }
        for handle in self.take_acknowledged(&acks) {
            confirmations.extend(handle.ack()?.map(FutureExt::boxed));
        }
        self.forget_received(after);
        Ok(self.confirm(confirmations))
    }

    /// Forgets the events that these numbers acknowledge, and returns the handles that report that to the broker.
    fn take_acknowledged(&mut self, numbers: &[u64]) -> Vec<AckHandle> {
        if self.oldest_handle().is_some_and(AckHandle::is_cumulative) {
            let covered = self.unsettled.extract_if(..=numbers.iter().max().unwrap_or(&0), |_, _| true);
            return covered.last().and_then(|(_, received)| received.handle).into_iter().collect();
        }
        let take = |number| {
            self.open_requests.remove(number);
            self.unsettled.remove(number)?.handle
        };
        numbers.iter().filter_map(take).collect()
    }

    /// The handle of the oldest unsettled event. All events of a consumer are settled in the same way.
    fn oldest_handle(&self) -> Option<&AckHandle> {
        self.unsettled.values().next()?.handle.as_ref()
    }

    /// Drives confirmations in a task of their own, so that replies are sent even if the client disconnects. The result
    /// includes an unfinished earlier settlement, because this call may be its repetition.
    fn confirm(&mut self, mut confirmations: Vec<Confirmation>) -> Option<Settled> {
        self.settled.take_if(|settled| settled.peek().is_some());
        if !confirmations.is_empty() {
            confirmations.extend(self.settled.take().map(FutureExt::boxed));
            let settled = join_all(confirmations).map(Result::<(), ClientError>::from_iter).boxed().shared();
            tokio::spawn(settled.clone());
            self.settled = Some(settled);
        }
        self.settled.clone()
    }

    /// Refuses a settlement that this consumer cannot apply. Returns its highest number.
    fn check(&self, Settlement { acks, nacks, replies, after }: &Settlement) -> Result<u64, Problem> {
        let conflict = |kind: &str, detail: String| Problem::new(StatusCode::CONFLICT, kind, detail);
        let numbers = acks.iter().chain(nacks.iter().map(|it| &it.number)).chain(replies.iter().map(|it| &it.0));
        let highest = *numbers.fold(after, Ord::max);
        if highest > self.last_number {
            return Err(conflict("unknown_number", format!("this consumer has not returned the number {highest}"))
                .hint("each consumer counts from 1, so start a new one with after = 0"));
        }
        if !nacks.is_empty() && !self.source.can_nack() {
            return Err(conflict("not_shared", "only a shared durable consumer can reject events".to_owned())
                .hint("create the consumer with durable and shared"));
        }
        for Nack { number, names, retry, .. } in nacks {
            let Some(Received { delivery, handle: Some(handle), .. }) = self.unsettled.get(number) else { continue };
            retry.check().map_err(ClientError::from)?;
            if let Some(names) = names {
                handle.check_names(delivery, names).map_err(|error| conflict("not_matched", error.to_string()))?;
            }
        }
        let is_event = |number: &u64| self.unsettled.get(number).is_some_and(|it| !it.delivery.is_request());
        match replies.iter().find(|(number, _)| is_event(number)) {
            Some((number, _)) => Err(conflict("not_a_request", format!("the event {number} is not a request"))
                .hint("reply only to events that have \"request\": true")),
            None => Ok(highest),
        }
    }

    fn reply(&mut self, number: u64, event: Event) -> Option<Confirmation> {
        let received = self.unsettled.remove(&number);
        let id = received.as_ref().map(|request| request.delivery.id).or_else(|| self.open_requests.remove(&number))?;
        let client = self.client.clone();
        let reply = async move {
            // A reply needs only the id of its request.
            let request = Delivery { id, event: event.clone(), subscriptions: Arc::new([]) };
            let sent = client.reply(&request, event).await;
            // The request stays in flight in its group until the reply is on its way.
            if let Some(Received { handle: Some(handle), .. }) = received {
                handle.ack_nowait();
            }
            sent.map(drop)
        };
        Some(reply.boxed())
    }

    /// Forgets the received events that need no acknowledgement, but keeps the ids of requests.
    fn forget_received(&mut self, after: u64) {
        if self.oldest_handle().is_some() {
            return;
        }
        for (number, Received { delivery, .. }) in self.unsettled.extract_if(..=after, |_, _| true) {
            if delivery.is_request() {
                self.open_requests.insert(number, delivery.id);
            }
        }
        while self.open_requests.len() > MAX_OPEN_REQUESTS {
            self.open_requests.pop_first();
        }
    }

    /// The number that the last event of a durable subscription that has arrived here has or will get.
    pub(super) fn last_prefetched(&self) -> u64 {
        self.last_number + self.source.buffered_len() as u64
    }

    /// Drops the events of a durable subscription up to a number, because the broker has purged them.
    pub(super) fn discard(&mut self, upto: u64) {
        while self.last_number < upto
            && let Some(Ok(message)) = self.source.try_next()
        {
            self.last_number += 1;
            self.unsettled.insert(self.last_number, message.into());
        }
        for handle in self.unsettled.extract_if(..=upto, |_, _| true).filter_map(|(_, received)| received.handle) {
            handle.release();
        }
    }

    /// Ends the subscription and the session. A client that has `timed_out` is treated like one that has crashed.
    pub(super) async fn leave(self, timed_out: bool) {
        let holds_unstored = self.oldest_handle().is_some_and(|handle| !handle.is_durable());
        let Consumer { client, source, unsettled, .. } = self;
        if timed_out && holds_unstored {
            // Leaving first would acknowledge these events. This way the broker counts them as lost.
            client.close().await;
        }
        // The consumer goes first, so that a group leaves the unsettled events to this member.
        drop(source);
        for (index, handle) in unsettled.into_values().filter_map(|received| received.handle).enumerate() {
            // Without a rejection, an event that crashes every consumer would never become a dead letter.
            if timed_out && index == 0 { handle.nack("the consumer timed out") } else { handle.release() }
        }
        client.close().await;
    }
}
