//! Publishes to JetStream or core NATS.

use super::Nats;
use super::connection::{Connection, RESPONSE_TIMEOUT, lost};
use crate::export::{Destination, Lost, Outcome, Ticket, Unconfirmed};
use crate::failure::{Context, Failure};
use crate::message::Outgoing;
use crate::silence::upload_time;
use crate::template::Template;
use async_nats::client::PublishErrorKind;
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::response::Response;
use async_nats::{HeaderMap, Message, StatusCode, Subscriber};
use futures::future::{LocalBoxFuture, OptionFuture};
use futures::{FutureExt, StreamExt};
use std::collections::{HashSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// This exceeds the connection's timeout, so that a silent server is not mistaken for a fault of its messages.
const ACK_TIMEOUT: Duration = RESPONSE_TIMEOUT.saturating_add(Duration::from_secs(5));
const MAX_PERMITTED_SUBJECTS: usize = 16_384;
/// The library queues 128 errors of the server, and discards further ones.
const MAX_IN_FLIGHT_WITH_NEW_SUBJECTS: usize = 120;

impl Nats {
    pub(crate) async fn stream_exporter<'a>(&'a self, subject: &'a Template) -> Result<StreamExporter<'a>, Failure> {
        let publisher = Publisher::open(self, subject).await?;
        let client = &publisher.connection.client;
        let inbox = client.new_inbox();
        let acks = client.subscribe(format!("{inbox}.*")).await.context("cannot subscribe")?;
        Ok(StreamExporter { publisher, inbox, acks })
    }

    pub(crate) async fn core_exporter<'a>(&'a self, subject: &'a Template) -> Result<CoreExporter<'a>, Failure> {
        let publisher = Publisher::open(self, subject).await?;
        // The answers to the first pings must not be mistaken for a later one.
        publisher.connection.unless_lost(publisher.connection.round_trip()).await?;
        Ok(CoreExporter {
            publisher,
            permitted: HashSet::new(),
            has_new_subject: false,
            step: None,
            written: Vec::new(),
            upload_end: None,
        })
    }
}

/// The part that both kinds of export share.
struct Publisher<'a> {
    bridge: &'a Nats,
    connection: Connection,
    subject: &'a Template,
    /// The messages in flight, with their subjects.
    unconfirmed: Unconfirmed<String>,
    /// The outcomes that `next` has yet to return.
    outcomes: VecDeque<(Ticket, Outcome)>,
}

impl<'a> Publisher<'a> {
    async fn open(bridge: &'a Nats, subject: &'a Template) -> Result<Publisher<'a>, Failure> {
        let connection = Connection::open(bridge, "export").await?;
        Ok(Publisher { bridge, connection, subject, unconfirmed: Unconfirmed::new(), outcomes: VecDeque::new() })
    }

    async fn publish(&mut self, ticket: Ticket, message: &Outgoing, reply: Option<String>) -> Result<(), String> {
        let subject = self.subject.render(&message.event)?;
        let mut headers = HeaderMap::new();
        for (name, value) in &message.headers {
            headers.insert(*name, value.as_str());
        }
        // Two bridges may send one event to the same stream, which must not discard the second copy.
        headers.insert("Nats-Msg-Id", format!("{}/{}", self.bridge.name, message.id));
        let (client, body) = (&self.connection.client, message.body.clone());
        let queueing = async {
            match reply {
                Some(reply) => client.publish_with_reply_and_headers(subject.clone(), reply, headers, body).await,
                None => client.publish_with_headers(subject.clone(), headers, body).await,
            }
        };
        match self.connection.unless_lost(queueing).await {
            Ok(Ok(())) => self.unconfirmed.insert(ticket, subject, message.body.len()),
            Ok(Err(error)) if error.kind() != PublishErrorKind::Send => return Err(error.to_string()),
            _ => self.connection.lost.cancel(),
        }
        Ok(())
    }

    /// Settles the messages to a subject that the server has forbidden.
    fn forbid(&mut self, subject: &str) {
        let failure = Failure::temporary(format_args!("the NATS server does not permit publishing to {subject}"));
        let forbidden = self.unconfirmed.iter().filter(|(_, it)| *it == subject).map(|(ticket, _)| ticket);
        for ticket in forbidden.collect::<Vec<_>>() {
            self.unconfirmed.answer(ticket);
            self.outcomes.push_back((ticket, Outcome::forbidden(failure.clone(), self.subject)));
        }
    }
}

/// Publishes to JetStream. The reply subject of a message ends with its ticket.
pub(crate) struct StreamExporter<'a> {
    publisher: Publisher<'a>,
    inbox: String,
    acks: Subscriber,
}

impl Destination for StreamExporter<'_> {
    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        self.publisher.publish(ticket, message, Some(format!("{}.{ticket}", self.inbox))).await
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        let publisher = &mut self.publisher;
        loop {
            if let Some(outcome) = publisher.outcomes.pop_front() {
                return Ok(outcome);
            }
            publisher.connection.activity.set_upload_end(publisher.unconfirmed.arrival());
            tokio::select! {
                biased;
                Some(subject) = publisher.connection.forbidden.recv() => publisher.forbid(&subject),
                Some(ack) = self.acks.next() => {
                    let ticket = ack.subject.rsplit('.').next().and_then(|token| token.parse().ok());
                    if let Some(ticket) = ticket && publisher.unconfirmed.answer(ticket).is_some() {
                        return Ok((ticket, outcome_of(&ack)));
                    }
                }
                () = publisher.connection.lost.cancelled() => {
                    // A sole message may have made the server disconnect.
                    let suspect = publisher.unconfirmed.sole().map(|ticket| (ticket, Outcome::Failed(lost())));
                    return Err(Lost { failure: lost(), outcomes: Vec::from_iter(suspect) });
                }
                ticket = publisher.unconfirmed.expired(ACK_TIMEOUT) => {
                    return Ok((ticket, Outcome::Failed(Failure::temporary("JetStream sent no acknowledgement"))));
                }
            }
        }
    }
}

fn outcome_of(ack: &Message) -> Outcome {
    const FAILED: &str = "JetStream did not store the message";
    if ack.status == Some(StatusCode::NO_RESPONDERS) {
        let failure = Failure::temporary("no stream found for the subject").at(FAILED);
        return Outcome::Failed(failure.hint("create a stream for the subject, or set `jetstream = false`"));
    }
    match serde_json::from_slice::<Response<PublishAck>>(&ack.payload).context(FAILED) {
        Ok(Response::Ok(_)) => Outcome::Delivered,
        Ok(Response::Err { error }) => {
            let failure = Failure::temporary(FAILED).because(&error);
            match error.error_code() {
                ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM | ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM => {
                    Outcome::Rejected(failure.to_string())
                }
                _ if error.code() == 429 => Outcome::Unavailable(failure),
                _ => Outcome::Failed(failure),
            }
        }
        Err(failure) => Outcome::Failed(failure),
    }
}

/// Publishes to core NATS, which reports only forbidden subjects. A message counts as delivered when it is written,
/// except that one with a new subject first waits a round trip for such a report.
pub(crate) struct CoreExporter<'a> {
    publisher: Publisher<'a>,
    permitted: HashSet<String>,
    /// Whether a message in flight may have a subject that is not in `permitted`.
    has_new_subject: bool,
    /// The flush or the round trip in progress.
    step: Option<LocalBoxFuture<'static, Step>>,
    /// The flushed messages that wait for the round trip.
    written: Vec<Ticket>,
    upload_end: Option<Instant>,
}

enum Step {
    Flushed(Vec<Ticket>),
    Answered,
    Failed,
}

impl CoreExporter<'_> {
    fn flush(&mut self) {
        let tickets = self.publisher.unconfirmed.iter().map(|(ticket, _)| ticket).collect();
        let client = self.publisher.connection.client.clone();
        let flush = async move { client.flush().await.map_or(Step::Failed, |()| Step::Flushed(tickets)) };
        self.step = Some(flush.boxed_local());
    }

    fn flushed(&mut self, tickets: Vec<Ticket>) {
        self.written = tickets;
        if self.has_new_subject {
            self.step = Some(self.publisher.connection.round_trip().map(|()| Step::Answered).boxed_local());
        } else {
            self.confirm_written();
        }
    }

    fn confirm_written(&mut self) {
        self.step = None;
        if self.permitted.len() > MAX_PERMITTED_SUBJECTS {
            self.permitted.clear();
        }
        for ticket in self.written.drain(..) {
            if let Some(subject) = self.publisher.unconfirmed.answer(ticket) {
                self.permitted.insert(subject);
                self.publisher.outcomes.push_back((ticket, Outcome::Delivered));
            }
        }
        self.has_new_subject = self.publisher.unconfirmed.iter().any(|(_, subject)| !self.permitted.contains(subject));
    }

    /// Delivery is at-most-once, so a written message is not sent again.
    fn lost(&mut self) -> Lost {
        self.confirm_written();
        Lost { failure: lost(), outcomes: self.publisher.outcomes.drain(..).collect() }
    }
}

impl Destination for CoreExporter<'_> {
    fn capacity(&self) -> usize {
        if self.has_new_subject { MAX_IN_FLIGHT_WITH_NEW_SUBJECTS } else { usize::MAX }
    }

    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        self.publisher.publish(ticket, message, None).await?;
        let newest = self.publisher.unconfirmed.iter().next_back();
        self.has_new_subject |= newest.is_some_and(|(_, subject)| !self.permitted.contains(subject));
        // A small message must not extend the timeout, or steady traffic would hide a silent server.
        let time = upload_time(message.body.len());
        if time > RESPONSE_TIMEOUT / 2 {
            self.upload_end = self.upload_end.max(Some(Instant::now() + time));
            self.publisher.connection.activity.set_upload_end(self.upload_end);
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        loop {
            if let Some(outcome) = self.publisher.outcomes.pop_front() {
                return Ok(outcome);
            }
            if self.step.is_none() && !self.publisher.unconfirmed.is_empty() {
                self.flush();
            }
            tokio::select! {
                biased;
                Some(subject) = self.publisher.connection.forbidden.recv() => {
                    self.permitted.remove(&subject);
                    self.publisher.forbid(&subject);
                }
                () = self.publisher.connection.lost.cancelled() => return Err(self.lost()),
                Some(step) = OptionFuture::from(self.step.as_mut()) => match step {
                    Step::Flushed(tickets) => self.flushed(tickets),
                    Step::Answered => self.confirm_written(),
                    Step::Failed => return Err(self.lost()),
                },
            }
        }
    }
}
