//! The exchange of best-effort events between a named table and its readers, as either side sees it.

use super::unique_name;
use crate::connection::request_queue::session_ended;
use crate::consumer::Consumer;
use crate::{Client, ClientError};
use enroute_filter::{Event, EventError, Filter};
use enroute_types::attribute::internal_only;
use enroute_types::{Command, Refusal};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The most messages that wait for the broker's receipt. Further ones are dropped, and the reader asks again.
const MAX_UNCONFIRMED: usize = 4_096;

pub(super) struct Channel {
    incoming: Consumer,
    sender: Arc<Sender>,
    /// The session's number of lost connections when [`Channel::next`] last reported one.
    interruptions: u64,
    unconfirmed: FuturesUnordered<BoxFuture<'static, Result<(), ClientError>>>,
}

struct Sender {
    client: Client,
    /// The advertisement for the outgoing events, and its name.
    outgoing: Filter,
    name: String,
    is_advertised: AtomicBool,
}

impl Channel {
    pub(super) async fn open(client: &Client, incoming: Filter, outgoing: Filter) -> Result<Channel, ClientError> {
        let name = unique_name();
        let incoming = client.consumer(incoming).name(&name).ignore_losses().await?;
        let sender = Arc::new(Sender { client: client.clone(), outgoing, name, is_advertised: AtomicBool::new(false) });
        let interruptions = client.connection().borrow().interruptions();
        Ok(Channel { incoming, sender, interruptions, unconfirmed: FuturesUnordered::new() })
    }

    /// The filter for the incoming events, if access rules have narrowed it.
    pub(super) fn narrowed(&self) -> Option<Filter> {
        self.sender.client.narrowed(&self.sender.name)
    }

    /// Sends a message, and waits until the broker has accepted or refused it.
    pub(super) async fn send_confirmed(&mut self, message: Result<Event, EventError>) -> Result<(), ClientError> {
        self.sender.clone().send(message).await
    }

    /// Queues a message. [`Channel::next`] sends it, and reports a refusal.
    pub(super) fn send(&mut self, message: Result<Event, EventError>) {
        if self.unconfirmed.len() < MAX_UNCONFIRMED {
            self.unconfirmed.push(Box::pin(self.sender.clone().send(message)));
        }
    }

    /// Waits for the next incoming event. Returns `None` after a reconnect, which may have lost some. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        let (mut connection, known) = (self.sender.client.connection(), self.interruptions);
        loop {
            let reconnected = async {
                let status = connection.wait_for(|status| status.is_connected() && status.interruptions() > known);
                status.await.map(|status| status.interruptions())
            };
            tokio::select! {
                biased;
                Some(result) = self.unconfirmed.next() => result?,
                Ok(interruptions) = reconnected => {
                    self.interruptions = interruptions;
                    return Ok(None);
                }
                next = self.incoming.next() => {
                    let ended = || self.incoming.ended().unwrap_or_else(session_ended);
                    return next.and_then(Result::ok).map(|message| Some(message.split().0.event)).ok_or_else(ended);
                }
            }
        }
    }
}

impl Sender {
    async fn send(self: Arc<Self>, message: Result<Event, EventError>) -> Result<(), ClientError> {
        let event = message.map_err(ClientError::invalid)?;
        let mut result = self.client.publish(event.clone()).await;
        // A client's first advertisement would forbid its other events, so this adds one only if it has some.
        if result == Err(ClientError::Refused(Refusal::NotAdvertised)) {
            self.is_advertised.store(true, Ordering::Relaxed);
            result = match self.client.advertise(&self.name, internal_only(self.outgoing.clone())).await {
                Ok(_) => self.client.publish(event).await,
                Err(ClientError::Disconnected { .. }) => return Ok(()),
                Err(error) => return Err(error),
            };
        }
        match result {
            Err(error @ ClientError::Refused(Refusal::NotPermitted(_))) => Err(error),
            // Other failures pass, and the reader repeats its ask. The end of the session also ends the subscription.
            _ => Ok(()),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if *self.is_advertised.get_mut() {
            self.client.command_nowait(Command::Unadvertise { name: self.name.as_str().into() });
        }
    }
}
