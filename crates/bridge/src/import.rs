//! Publishes the messages of another system as durable events.

use crate::failure::Failure;
use crate::message::Incoming;
use crate::route::Route;
use enroute_client::{Client, ClientError, Event, Mode, WireError};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use std::convert::Infallible;
use std::sync::Once;
use std::time::Duration;

/// The maximum number of messages that share one round trip to the broker's disk.
pub(crate) const MAX_BATCH: u16 = 256;

/// A connection to a system that delivers messages, and redelivers those that are not acknowledged.
pub(crate) trait Source {
    /// Waits for the next messages.
    async fn receive(&mut self) -> Result<Vec<Incoming>, Failure>;
    /// Acknowledges everything that has been received.
    async fn acknowledge(&mut self) -> Result<(), Failure>;
}

/// An event that the broker has not stored yet.
struct Pending {
    event: Event,
    key: Option<String>,
}

/// Counts the messages of a route that have values which filters cannot see.
#[derive(Default)]
struct HiddenValues {
    messages: u64,
}

impl HiddenValues {
    /// Returns a warning for the 1st, the 10th, the 100th such message and so on.
    fn record(&mut self, event: &Event) -> Option<String> {
        let warning = event.hidden_warning()?;
        self.messages += 1;
        (self.messages == 10_u64.pow(self.messages.ilog10())).then(|| format!("{warning} ({} so far)", self.messages))
    }
}

/// Runs until the program stops or the broker refuses the events.
pub(crate) async fn run<S: Source>(
    mut route: Route<'_>,
    connect: impl AsyncFn() -> Result<S, Failure>,
) -> Result<Infallible, Failure> {
    forward(&mut route, connect).await.map_err(|failure| failure.at(route.label()))
}

async fn forward<S: Source>(
    route: &mut Route<'_>,
    connect: impl AsyncFn() -> Result<S, Failure>,
) -> Result<Infallible, Failure> {
    let mut source = route.connect(&connect).await?;
    route.log("ready");
    let mut hidden = HiddenValues::default();
    loop {
        let result = match route.unless_stopped(source.receive()).await? {
            Ok(messages) => {
                let batch = messages.into_iter().filter_map(|message| convert(message, route, &mut hidden)).collect();
                store(batch, route).await?;
                source.acknowledge().await
            }
            Err(failure) => Err(failure),
        };
        match result {
            Ok(()) => route.recovered(),
            Err(failure) => {
                drop(source);
                route.back_off(&failure, Duration::ZERO).await?;
                source = route.reconnect(&connect).await?;
                route.log("reconnected");
            }
        }
    }
}

/// A message that cannot become an event would block all later ones, so a dead letter reports it instead.
fn convert(message: Incoming, route: &Route<'_>, hidden: &mut HiddenValues) -> Option<Pending> {
    if message.has_crossed(route.name) {
        return None;
    }
    let event = message.to_event(route.name).unwrap_or_else(|reason| {
        route.log(format_args!("error: dropped a message on {}: {reason}", message.address));
        message.to_dead_letter(route.name, &route.subscription(), &reason)
    });
    if let Some(warning) = hidden.record(&event) {
        route.log(format_args!("warning: a message on {}: {warning}", message.address));
    }
    Some(Pending { event, key: message.key })
}

/// Returns once the broker has stored every event.
async fn store(mut batch: Vec<Pending>, route: &mut Route<'_>) -> Result<(), Failure> {
    while !batch.is_empty() {
        route.unless_stopped(route.client.connected()).await??;
        let mut receipts = Vec::new();
        for pending in &batch {
            receipts.push(publish(route.client, pending).await);
        }
        let mut retry = None;
        for (mut pending, result) in std::mem::take(&mut batch).into_iter().zip(join_all(receipts).await) {
            match result {
                Ok(()) => continue,
                // An older broker has no idempotency keys. Delivery is still at-least-once.
                Err(ClientError::Unsendable(WireError::Older { .. })) if pending.key.is_some() => {
                    static WARNING: Once = Once::new();
                    WARNING.call_once(|| route.log("warning: the broker is too old to drop duplicates; upgrade it"));
                    pending.key = None;
                }
                Err(error) => match Failure::from(error) {
                    failure if failure.is_permanent => return Err(failure),
                    failure => retry = Some(failure),
                },
            }
            batch.push(pending);
        }
        if let Some(failure) = retry {
            route.back_off(&failure, Duration::ZERO).await?;
        }
    }
    Ok(())
}

/// Queues an event, and returns a future for the broker's confirmation.
async fn publish(client: &Client, pending: &Pending) -> LocalBoxFuture<'static, Result<(), ClientError>> {
    let event = pending.event.clone();
    match &pending.key {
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
        let mut hidden = HiddenValues::default();
        assert_eq!(hidden.record(&plain), None);
        let logged: Vec<u32> = (1..=200).filter(|_| hidden.record(&marked).is_some()).collect();
        assert_eq!(logged, [1, 10, 100]);
    }
}
