//! Publishes the messages of another system as durable events.

use crate::batch_limit::BatchLimit;
use crate::failure::{Failure, Occurrences, log};
use crate::message::{Addressing, Incoming};
use crate::route::{MAX_RETRY_DELAY, Route};
use crate::stall::{self, Progress, Slowness};
use crate::{advertisement, connection};
use enroute_client::{Builder, Client, ClientError, Event, Filter, Mode, Refusal, RejectionKind};
use futures::future::{LocalBoxFuture, join_all};
use futures::{FutureExt, TryFutureExt};
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of messages that share one round trip to the broker's disk.
pub(crate) const MAX_BATCH: u16 = 256;

/// A connection to a system that delivers messages, and redelivers those that are not acknowledged.
pub(crate) trait Source {
    /// Whether other bridges take over when this connection is dropped, and get everything that is unacknowledged.
    const IS_GROUP_MEMBER: bool = false;

    /// Limits the number of messages that a group member receives at a time.
    fn limit_batch(&mut self, _messages: usize) {}
    /// Waits for the next messages. This method is cancel safe.
    async fn receive(&mut self) -> Result<Vec<Incoming>, Failure>;
    /// Acknowledges everything that has been received.
    async fn acknowledge(&mut self) -> Result<(), Failure>;
}

/// A message that the broker has not stored yet.
struct Pending {
    message: Incoming,
    event: Event,
    /// The reason why the message cannot be imported, if `event` is its dead letter.
    refusal: Option<String>,
}

impl Pending {
    /// A message that cannot be imported would block all later ones, so a dead letter reports it instead.
    fn dead_letter(message: Incoming, reason: String, route: &Route<'_>) -> Pending {
        let event = message.to_dead_letter(route.name, &route.subscription(), &reason, true);
        Pending { message, event, refusal: Some(reason) }
    }

    /// Whether no smaller event can stand for the message.
    fn is_last_resort(&self) -> bool {
        self.refusal.is_some() && self.event.payload().is_empty()
    }

    /// Returns what to store instead of a refused event: a dead letter, and then one without the payload.
    fn replacement(self, error: &ClientError, route: &Route<'_>) -> Pending {
        let Some(reason) = &self.refusal else {
            let reason = match error {
                ClientError::Refused(Refusal::NotAdvertised) => "it does not match `import.advertise`".to_owned(),
                error => error.to_string(),
            };
            return Pending::dead_letter(self.message, reason, route);
        };
        Pending { event: self.message.to_dead_letter(route.name, &route.subscription(), reason, false), ..self }
    }
}

/// A message whose dead letter the broker has refused too.
struct Unstored {
    message: Incoming,
    failure: Failure,
}

/// Returns whether the broker will never store this event, although it may store others.
fn concerns_one_event(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(Refusal::NotPermitted(denial)) => !denial.may.conjunctions().is_empty(),
        ClientError::Refused(Refusal::Reserved | Refusal::NotAdvertised) => true,
        ClientError::Refused(refusal @ Refusal::Limit { what, .. }) => match refusal.rejection() {
            Some(rejection) => matches!(rejection.kind, RejectionKind::InvalidArgument | RejectionKind::KeyReused),
            None => what == "bytes of a durable event" || what.contains("retained message"),
        },
        ClientError::Unsendable(_) => true,
        _ => false,
    }
}

/// Counts the messages of a route that filters cannot see, or see only in part.
#[derive(Default)]
struct Unseen {
    hidden: Occurrences,
    opaque: Occurrences,
    returned: Occurrences,
}

impl Unseen {
    /// Returns a warning about an event's hidden values, at a limited rate.
    fn record(&mut self, event: &Event) -> Option<String> {
        self.hidden.add(event.hidden_warning()?)
    }
}

/// Runs until the program stops or the broker refuses all events.
pub(crate) async fn run<S: Source>(
    mut route: Route<'_>,
    enroute: &Builder,
    advertise: Option<&Filter>,
    connect: impl AsyncFn() -> Result<S, Failure>,
) -> Result<Infallible, Failure> {
    let label = route.label();
    route.await_exports().await?;
    let Some(events) = advertise else { return forward(&mut route, connect).await.map_err(|it| it.at(label)) };
    // An advertisement restricts all that a client publishes, so this import cannot share its client with others.
    let client = connection::open(enroute).await?;
    let mut route = route;
    route.client = &client;
    let importing = async {
        advertisement::advertise(&mut route, events).await?;
        forward(&mut route, connect).await
    };
    tokio::select! {
        Err(failure) = importing => Err(failure.at(&label)),
        failure = connection::watch(&client, &label) => Err(failure.at(&label)),
    }
}

async fn forward<S: Source>(
    route: &mut Route<'_>,
    connect: impl AsyncFn() -> Result<S, Failure>,
) -> Result<Infallible, Failure> {
    let mut source = route.connect(&connect).await?;
    route.log("ready");
    let (mut unseen, mut slowness) = (Unseen::default(), Slowness::default());
    loop {
        match consume(source, route, &mut unseen, &mut slowness).await? {
            End::Failed(failure) => route.back_off(&failure).await?,
            End::Left(absence) => {
                route.unless_stopped(tokio::time::sleep(absence)).await?; // sleep: the delay between rebalances
                _ = route.unless_stopped(route.client.connected()).await??;
            }
        }
        source = route.reconnect(&connect).await?;
        route.log("reconnected");
    }
}

/// The reason why a connection to the source was dropped.
enum End {
    Failed(Failure),
    /// The Enroute broker has stalled, so the import has left its group for at least this long.
    Left(Duration),
}

/// Imports the messages of one connection.
async fn consume<S: Source>(
    mut source: S,
    route: &mut Route<'_>,
    unseen: &mut Unseen,
    slowness: &mut Slowness,
) -> Result<End, Failure> {
    let label = route.label();
    let leave = |source: S, reason: Failure, absence: Duration| {
        log(&label, format_args!("warning: {reason}"));
        drop(source);
        End::Left(absence)
    };
    let mut unreachable = pin!(stall::unreachable(route.client));
    let mut held: Vec<Unstored> = Vec::new();
    let mut limit = BatchLimit::default();
    loop {
        source.limit_batch(limit.get());
        let received = tokio::select! {
            received = route.unless_stopped(receive(&mut source, !held.is_empty())) => received?,
            reason = &mut unreachable, if S::IS_GROUP_MEMBER => return Ok(leave(source, reason, Duration::ZERO)),
        };
        let received_count = received.as_ref().map_or(0, Vec::len);
        let messages = match received {
            Ok(messages) => std::mem::take(&mut held).into_iter().map(|it| it.message).chain(messages),
            Err(failure) => return Ok(End::Failed(failure)),
        };
        let batch: Vec<_> = messages.filter_map(|it| convert(it, route, unseen)).collect();
        let (count, began) = (batch.len(), Instant::now());
        let progress = Progress::new(began, batch.iter().map(|it| it.event.as_bytes().len()).max().unwrap_or(0));
        // Leaving gives up the batch, because another member may import newer records before the broker recovers.
        let mut unstored = tokio::select! {
            biased;
            unstored = store(batch, route, &progress) => unstored?,
            reason = &mut unreachable, if S::IS_GROUP_MEMBER => return Ok(leave(source, reason, Duration::ZERO)),
            reason = slowness.overdue(&progress), if S::IS_GROUP_MEMBER => {
                return Ok(leave(source, reason, slowness.left(began, Instant::now())));
            }
        };
        slowness.stored(&progress);
        limit.stored(received_count, began.elapsed());
        // Only another message's success tells a forbidden message from a mistake in the bridge's right.
        if count == 0 || unstored.len() < count {
            // The right may have been corrected between a message's refusal and that success.
            let again = unstored.into_iter().filter_map(|it| convert(it.message, route, unseen)).collect();
            for it in store(again, route, &progress).await? {
                route.log(format_args!("error: {}; skipped it", it.failure));
            }
            match source.acknowledge().await {
                Ok(()) => route.recovered(),
                Err(failure) => return Ok(End::Failed(failure)),
            }
        } else if count <= MAX_BATCH.into() {
            route.warn(&unstored[0].failure);
            held = unstored;
        } else {
            // The source redelivers the messages, so they need not stay in memory.
            return Ok(End::Failed(unstored.swap_remove(0).failure));
        }
    }
}

/// Waits for the next messages, or returns none when it is time to retry the held ones.
async fn receive(source: &mut impl Source, has_held: bool) -> Result<Vec<Incoming>, Failure> {
    if !has_held {
        return source.receive().await;
    }
    tokio::time::timeout(MAX_RETRY_DELAY, source.receive()).await.unwrap_or(Ok(Vec::new()))
}

/// Returns `None` if the message has crossed this bridge before.
fn convert(message: Incoming, route: &Route<'_>, unseen: &mut Unseen) -> Option<Pending> {
    let warn = |warning: Option<String>| {
        if let Some(warning) = warning {
            route.log(format_args!("warning: a message on {}: {warning}", message.location()));
        }
    };
    // Echoes and plain payloads are normal elsewhere. Kafka's stream processors copy headers to new records, and its
    // serialisers put a prefix before JSON.
    let is_record = message.addressing == Addressing::Kafka;
    if message.has_crossed(route.name) {
        if is_record {
            warn(unseen.returned.add("skipped it, because its header Enroute-Via names this bridge"));
        }
        return None;
    }
    let event = match message.to_event(route.name) {
        Ok(event) => event,
        Err(reason) => return Some(Pending::dead_letter(message, reason, route)),
    };
    warn(unseen.record(&event));
    if is_record && message.is_opaque() {
        warn(unseen.opaque.add("its value is not JSON, so filters cannot see its fields"));
    }
    Some(Pending { message, event, refusal: None })
}

/// Stores each event or its dead letter, and returns the messages for which the broker refuses both.
async fn store(mut batch: Vec<Pending>, route: &mut Route<'_>, progress: &Progress) -> Result<Vec<Unstored>, Failure> {
    let mut unstored = Vec::new();
    while !batch.is_empty() {
        route.unless_stopped(route.client.connected()).await??;
        let mut receipts = Vec::new();
        for pending in &batch {
            let receipt = publish(route.client, pending).await;
            receipts.push(receipt.inspect_ok(|()| progress.note_receipt(Instant::now())));
        }
        let mut retry = None;
        for (pending, result) in std::mem::take(&mut batch).into_iter().zip(join_all(receipts).await) {
            match result {
                Ok(()) => {
                    if let Some(reason) = &pending.refusal {
                        route.log(format_args!("error: dropped a message on {}: {reason}", pending.message.location()));
                    }
                    route.progressed();
                    continue;
                }
                Err(error) if concerns_one_event(&error) && pending.is_last_resort() => {
                    let (address, reason) = (pending.message.location(), pending.refusal.unwrap_or_default());
                    let text = format!("cannot store the dead letter of a message on {address} ({reason}): {error}");
                    unstored.push(Unstored { message: pending.message, failure: Failure::temporary(text) });
                    continue;
                }
                Err(error) if concerns_one_event(&error) => {
                    batch.push(pending.replacement(&error, route));
                    continue;
                }
                Err(error) => match Failure::from(error) {
                    failure if failure.is_permanent => return Err(failure),
                    failure => retry = Some(failure),
                },
            }
            batch.push(pending);
        }
        if let Some(failure) = retry {
            route.back_off(&failure).await?;
        }
    }
    Ok(unstored)
}

/// Queues an event, and returns a future for the broker's confirmation.
async fn publish(client: &Client, pending: &Pending) -> LocalBoxFuture<'static, Result<(), ClientError>> {
    let event = pending.event.clone();
    match &pending.message.key {
        // The key alone identifies the message, so all have the same fingerprint.
        Some(key) => client.publish_once_with(key, 0, event).map(|result| result.map(drop)).boxed_local(),
        None => {
            let queued = client.publish_as_nowait(Mode::Durable, event).await;
            async move { queued?.await.map(drop) }.boxed_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_about_hidden_values_are_rate_limited() {
        let [plain, marked] = [r#"{"mass":1}"#, r#"{"mass":1e999}"#].map(|text| Event::from_document(text).unwrap());
        let mut hidden = Unseen::default();
        assert_eq!(hidden.record(&plain), None);
        let logged: Vec<u32> = (1..=200).filter(|_| hidden.record(&marked).is_some()).collect();
        assert_eq!(logged, [1, 10, 100]);
    }
}
