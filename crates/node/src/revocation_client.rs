//! Distribution of revocations in a closed network.
//!
//! A revocation is an event, which each broker receives through an internal client. A broker can miss that event, so
//! three mechanisms repair its list:
//!
//! 1. On every new link, each side compares digests with its neighbour, and sends its list if they differ.
//! 2. After joining, and then hourly, a broker asks one member of a group for its list, unless that has the same
//!    digest.
//! 3. A revoked broker gets no link, so the refusal of its handshake contains its own revocation.
//!
//! A broker that learns of a revocation in these ways publishes it, for the brokers that were cut off with it. The
//! leaves of a revoked hub then move to another one.

use crate::channels::event_loop::ControlInput;
use crate::clients::{self, ClientContext};
use crate::membership::revocations::to_text;
use crate::security::access::Principal;
use crate::storage::file_writer::FileWriter;
use data_encoding::HEXLOWER;
use enroute_client_core::{Client, ClientError, Delivery, Options};
use enroute_filter::{Comparison, Conjunction, Constraint, Event, EventBuilder, Filter, Limits, Test};
use enroute_types::attribute::{REVOCATION, REVOCATION_DIGEST, REVOCATION_LIST, REVOCATION_RECIPIENT};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use libp2p::PeerId;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, sleep_until};

/// The timeout of the hourly request, and the delay before the internal client is restarted.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(3_600);
/// The interval at a broker with a long keep-alive, whose links are probably metered.
const QUIET_POLL_INTERVAL: Duration = Duration::from_secs(86_400);
/// The timeouts, in milliseconds, of the attempts to reach a new neighbour, whose subscription takes time to arrive.
const EXCHANGE_TIMEOUTS: [u64; 8] = [250, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000];
/// Revocations in one event. A line has about 280 bytes, and a slow link should carry an event within the timeouts.
const LINES_PER_EVENT: usize = 100;
/// Revocations in the reply to the hourly request, which is a single event of at most 1 MiB.
const LINES_PER_REPLY: usize = 3_000;

/// Receives and exchanges revocations until the node stops.
pub(crate) async fn follow(context: Arc<ClientContext>, file_writer: Option<FileWriter>) {
    while let Err(error) = RevocationClient::run(&context, file_writer.as_ref()).await
        && !context.tasks.stopping.is_cancelled()
    {
        tracing::warn!(%error, "cannot receive revocations; retrying");
        sleep(REQUEST_TIMEOUT).await; // sleep: retry delay
    }
}

/// The internal client.
struct RevocationClient<'a> {
    context: &'a Arc<ClientContext>,
    file_writer: Option<&'a FileWriter>,
    client: Client,
    advertised: OnceCell<()>,
}

impl RevocationClient<'_> {
    async fn run(context: &Arc<ClientContext>, file_writer: Option<&FileWriter>) -> Result<(), ClientError> {
        let options = Options { software: "follows revocations".into(), ..Options::default() };
        let client = clients::connect(context.clone(), Principal::Own, options).await?;
        let follower = RevocationClient { context, file_writer, client, advertised: OnceCell::new() };
        tokio::try_join!(
            follower.subscribe(),
            follower.receive(),
            follower.poll_hourly(),
            follower.serve_links(),
            follower.follow_refusals()
        )?;
        Ok(())
    }

    async fn subscribe(&self) -> Result<(), ClientError> {
        let for_me =
            Constraint::compare(REVOCATION_RECIPIENT, Comparison::Eq, self.context.local.peer.to_string().as_str());
        self.client.subscribe("revocations", any_of([present(REVOCATION), for_me])).await?;
        // A restarted client finds it set.
        let _ = self.context.revocations.followed.set(());
        Ok(())
    }

    /// Without a marked advertisement, other brokers would send this one all of their filters.
    async fn advertise(&self) -> Result<(), ClientError> {
        let filter = || {
            let events = any_of([REVOCATION, REVOCATION_LIST, REVOCATION_RECIPIENT].map(present));
            enroute_types::attribute::internal_only(events)
        };
        let advertise = || async { self.client.advertise("revocations", filter()).await.map(drop) };
        self.advertised.get_or_try_init(advertise).await.copied()
    }

    async fn receive(&self) -> Result<(), ClientError> {
        while let Some(delivery) = self.client.next().await {
            let is_exchange = delivery.event.get(REVOCATION_RECIPIENT).is_some();
            self.apply(&delivery.event, is_exchange).await;
            if is_exchange {
                self.reply(&delivery, Event::builder().attribute(REVOCATION_DIGEST, self.digest())).await;
            }
        }
        let error = self.client.connection().borrow().last_error().cloned();
        Err(error.unwrap_or_else(|| failed(&"the session has ended")))
    }

    async fn poll_hourly(&self) -> Result<(), ClientError> {
        // A broker that is alone has no peer to ask.
        self.context.core.query(|joined| ControlInput::Joined { others: 1, joined }).await;
        self.advertise().await?;
        loop {
            let request = Event::builder().attribute(REVOCATION_LIST, true).attribute(REVOCATION_DIGEST, self.digest());
            let request = request.build().map_err(|error| failed(&error))?;
            if let Ok(reply) = self.client.request(request, REQUEST_TIMEOUT).await {
                self.apply(&reply, true).await;
            }
            // The broker is in the group only between its own requests, so that it never answers itself.
            let requests = any_of([present(REVOCATION_LIST)]);
            let mut member = self.client.consumer(requests).group(REVOCATION_LIST).ignore_losses().await?;
            let is_quiet = self.context.local.config.has_long_keep_alive();
            let next_request = Instant::now() + if is_quiet { QUIET_POLL_INTERVAL } else { POLL_INTERVAL };
            while let Ok(request) = tokio::time::timeout_at(next_request, member.next()).await {
                let request = request.and_then(Result::ok).ok_or_else(|| failed(&"the group has ended"))?;
                let list = self.list_for(&request.event);
                self.reply(&request, Event::builder().payload(list.into_bytes())).await;
                request.ack_nowait()?;
            }
        }
    }

    /// The reply to an hourly request. It is empty if the sender has the same list.
    fn list_for(&self, request: &Event) -> String {
        let digest = request.get(REVOCATION_DIGEST).and_then(|digest| digest.as_str());
        if digest.is_some_and(|digest| digest == self.digest()) {
            return String::new();
        }
        let lines = self.context.admission.revocations();
        to_text(&lines[..lines.len().min(LINES_PER_REPLY)])
    }

    async fn serve_links(&self) -> Result<(), ClientError> {
        let mut exchanges = FuturesUnordered::new();
        loop {
            tokio::select! {
                neighbours = self.context.admission.new_neighbours() => {
                    exchanges.extend(neighbours.into_iter().map(|neighbour| self.exchange(neighbour)));
                }
                Some(result) = exchanges.next() => result?,
            }
        }
    }

    async fn follow_refusals(&self) -> Result<(), ClientError> {
        let mut revocation = self.context.admission.watch_own_revocation();
        // A refusal may have preceded this client.
        revocation.mark_changed();
        while revocation.changed().await.is_ok() {
            let Some(line) = revocation.borrow_and_update().clone() else { continue };
            let event = Event::builder().payload(line.into_bytes()).build().map_err(|error| failed(&error))?;
            self.advertise().await?;
            self.apply(&event, true).await;
            // The event misses a neighbour whose subscription is still on its way, as after a restart.
            self.context.admission.queue_all_revocation_exchanges();
        }
        Ok(())
    }

    /// Sends the list to a new neighbour, unless that has the same one. The neighbour does the same.
    async fn exchange(&self, neighbour: PeerId) -> Result<(), ClientError> {
        let lines = self.context.admission.revocations();
        if lines.is_empty() {
            return Ok(());
        }
        self.advertise().await?;
        if self.send(neighbour, &[]).await?.is_none_or(|digest| digest == self.digest()) {
            return Ok(());
        }
        for chunk in lines.chunks(LINES_PER_EVENT) {
            if self.send(neighbour, chunk).await?.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Sends revocations to a neighbour, and returns the digest of its list. `None` if it never replies, because the
    /// link is down again or its release has no exchange.
    async fn send(&self, neighbour: PeerId, lines: &[String]) -> Result<Option<String>, ClientError> {
        let request = Event::builder()
            .attribute(REVOCATION_RECIPIENT, neighbour.to_string())
            .payload(to_text(lines).into_bytes());
        let request = request.build().map_err(|error| failed(&error))?;
        for timeout in EXCHANGE_TIMEOUTS.map(Duration::from_millis) {
            let next_attempt = Instant::now() + timeout;
            if let Ok(reply) = self.client.request(request.clone(), timeout).await
                && let Some(digest) = reply.get(REVOCATION_DIGEST).and_then(|digest| digest.as_str())
            {
                return Ok(Some(digest.to_owned()));
            }
            sleep_until(next_attempt).await; // sleep: retry delay
        }
        tracing::debug!(%neighbour, "a neighbour did not compare revocations");
        Ok(None)
    }

    async fn reply(&self, request: &Delivery, reply: EventBuilder) {
        if let Ok(reply) = reply.attribute(REVOCATION_LIST, true).build() {
            // A requester that has stopped waiting asks again.
            let _ = self.client.reply(request, reply).await;
        }
    }

    fn digest(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(to_text(&self.context.admission.revocations())))
    }

    /// Stores and enforces the new revocations in an event. `pass_on` also publishes them to the whole network.
    async fn apply(&self, event: &Event, pass_on: bool) {
        let lines = self.context.revocations.apply(event, self.file_writer).await;
        for chunk in lines.chunks(LINES_PER_EVENT).filter(|_| pass_on) {
            if let Ok(event) = Event::builder().attribute(REVOCATION, "").payload(to_text(chunk).into_bytes()).build() {
                // If this fails, the next exchange or hourly request repairs it.
                let _ = self.client.publish(event).await;
            }
        }
    }
}

fn present(attribute: &str) -> Constraint {
    Constraint::new(attribute, Test::Present)
}

fn any_of(constraints: impl IntoIterator<Item = Constraint>) -> Filter {
    let conjunctions = constraints.into_iter().filter_map(|constraint| Conjunction::new([constraint]));
    Filter::any_of(conjunctions, &Limits::default()).expect("a few short constraints are within all limits")
}

fn failed(reason: &impl ToString) -> ClientError {
    ClientError::Disconnected { reason: reason.to_string() }
}
