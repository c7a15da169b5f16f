//! A connection to a broker [in this process](crate::in_process).

use super::reader::Reader;
use super::request::{Outgoing, Request};
use super::writer::Outlet;
use super::{Terms, Transport, closed_by_broker};
use crate::consume::inbox::Inbox;
use crate::in_process::{Accepted, BrokerQueue, DirectInbox, Inlet, TypedRequest};
use crate::{ClientError, Options};
use enroute_types::RequestId;
use enroute_wire::{ReplicaHello, ServerHello, WireError, command_size};
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;

/// The most requests of one flush.
const MAX_REQUESTS: usize = 1_024;

impl<I: Inlet, Q: BrokerQueue> Transport for Accepted<I, Q> {
    type Outlet = Collector<I>;

    fn greet(
        &mut self,
        _: &Options,
        _: Option<&str>,
    ) -> impl Future<Output = Result<(ServerHello, Option<ReplicaHello>), ClientError>> + Send {
        std::future::ready(Ok((self.hello.clone(), None)))
    }

    fn split(self, reader: Reader<'_>, _: Terms) -> (Collector<I>, impl Future<Output = ClientError> + Send) {
        let Accepted { inlet, queue, .. } = self;
        queue.attach(DirectInbox {
            inbox: Arc::clone(&reader.session.inbox),
            requests: Arc::clone(&reader.session.requests),
            pending: Arc::clone(reader.pending),
            broker: reader.broker,
        });
        (Collector { inlet, requests: Vec::new() }, read(queue, reader))
    }
}

/// Dispatches the broker's output until the connection ends. Credit does not wait for the writer here.
async fn read(queue: impl BrokerQueue, mut reader: Reader<'_>) -> ClientError {
    tokio::select! {
        biased;
        never = grant_credit(&queue, &reader.session.inbox) => match never {},
        error = dispatch(&queue, &mut reader) => error,
        never = queue.watch_broker() => match never {},
    }
}

async fn grant_credit(queue: &impl BrokerQueue, inbox: &Inbox) -> Infallible {
    loop {
        queue.add_credit(inbox.grant().await);
        tokio::task::coop::consume_budget().await;
    }
}

async fn dispatch(queue: &impl BrokerQueue, reader: &mut Reader<'_>) -> ClientError {
    loop {
        tokio::task::coop::consume_budget().await;
        let Some(taken) = poll_fn(|context| queue.poll_take(context)).await else { return closed_by_broker() };
        if let Err(error) = reader.dispatch_taken(taken) {
            return error;
        }
    }
}

/// The sending half of such a connection.
pub(crate) struct Collector<I> {
    inlet: I,
    requests: Vec<(RequestId, TypedRequest)>,
}

impl<I: Inlet> Outlet for Collector<I> {
    const IS_UNBUFFERED: bool = true;

    fn is_full(&self) -> bool {
        self.requests.len() >= MAX_REQUESTS
    }

    #[inline]
    fn put(&mut self, number: RequestId, request: &Request) -> Result<(), WireError> {
        let request = match request {
            Request::Publish(Outgoing { purpose, event, .. }) => TypedRequest::Publish(*purpose, event.clone()),
            Request::Command { command, .. } | Request::Restore { command } | Request::Reattach { command } => {
                TypedRequest::Command(command.clone(), command_size(command)?)
            }
            Request::Status { event, .. } => TypedRequest::Status(event.clone()),
            Request::Close { .. } | Request::Claim { .. } | Request::Batch(_) => return Ok(()),
        };
        self.requests.push((number, request));
        Ok(())
    }

    fn put_short(&mut self, _: RequestId, _: &[u8]) {
        unreachable!("the queue of such a session makes no batches");
    }

    async fn flush(&mut self) -> Result<(), ClientError> {
        let is_publishing = matches!(self.requests.last(), Some((_, TypedRequest::Publish(..))));
        self.inlet.submit(&mut self.requests).await;
        // Most sessions of a gateway only subscribe.
        if !is_publishing {
            self.requests = Vec::new();
        }
        Ok(())
    }

    async fn upkeep(&mut self, _: &Inbox) -> Result<(), ClientError> {
        self.inlet.changed().await;
        Ok(())
    }

    async fn linger(&mut self) -> Infallible {
        loop {
            self.inlet.changed().await;
            self.inlet.submit(&mut Vec::new()).await;
        }
    }

    fn close(&mut self) -> impl Future<Output = bool> + Send {
        self.inlet.say_goodbye();
        std::future::ready(false)
    }
}
