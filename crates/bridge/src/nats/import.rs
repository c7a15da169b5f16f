//! Consumes a JetStream stream, or subscribes at core NATS.

use super::connection::{Connection, HEARTBEAT_INTERVAL};
use super::{Import, Nats};
use crate::failure::{Context, Failure};
use crate::import::{MAX_BATCH, Source};
use crate::message::{Addressing, Incoming};
use async_nats::jetstream::consumer::{AckPolicy, pull};
use async_nats::jetstream::stream::ConsumerErrorKind;
use async_nats::{Client, HeaderMap, Subject, jetstream};
use futures::StreamExt;
use futures::stream::{LocalBoxStream, ReadyChunks};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(30);
/// The most bytes that pings account for while a heartbeat is missing.
const MAX_IDLE_BYTES: u64 = 256;

impl Nats {
    pub(crate) async fn importer(&self, import: &Import) -> Result<Importer<'_>, Failure> {
        let connection = Connection::open(self, "import").await?;
        let subject = import.subject.clone().unwrap_or_default();
        let messages = match &import.stream {
            Some(stream) => self.pull(&connection.client, stream, subject, import.ack_wait).await?,
            None => {
                let subscriber = connection.client.subscribe(subject).await.context("cannot subscribe")?;
                connection.unless_lost(connection.client.flush()).await?.context("cannot subscribe")?;
                subscriber.map(|message| Ok((message, None))).boxed_local()
            }
        };
        let messages = messages.ready_chunks(MAX_BATCH.into());
        Ok(Importer { bridge: self, connection, messages, unacknowledged: Vec::new() })
    }

    /// Creates or updates the bridge's durable consumer, which starts at the stream's oldest message.
    async fn pull(
        &self,
        client: &Client,
        stream: &str,
        filter_subject: String,
        ack_wait: Option<Duration>,
    ) -> Result<Messages, Failure> {
        let config = pull::Config {
            durable_name: Some(format!("enroute-{}", self.name)),
            filter_subject,
            ack_policy: AckPolicy::Explicit,
            ack_wait: ack_wait.unwrap_or(DEFAULT_ACK_WAIT),
            ..pull::Config::default()
        };
        let consumer =
            jetstream::new(client.clone()).create_consumer_on_stream(config, stream).await.map_err(|error| {
                let is_refused = matches!(error.kind(), ConsumerErrorKind::JetStream(error) if error.code() != 503);
                let failure = Failure::temporary(format_args!("cannot consume the stream {stream}")).because(&error);
                failure.permanent_if(is_refused).hint("JetStream must be enabled, and the stream must exist")
            })?;
        let builder = consumer.stream().max_messages_per_batch(MAX_BATCH.into()).heartbeat(HEARTBEAT_INTERVAL);
        let (statistics, mut received) = (client.statistics(), 0);
        // A heartbeat cannot overtake a message that is still arriving.
        let messages = builder.messages().await.context("cannot fetch messages")?.filter(move |item| {
            let before = std::mem::replace(&mut received, statistics.in_bytes.load(Relaxed));
            let is_late = item.as_ref().is_err_and(|error| error.kind() == pull::MessagesErrorKind::MissingHeartbeat);
            std::future::ready(!is_late || received - before <= MAX_IDLE_BYTES)
        });
        let messages = messages.map(|message| {
            let message = message.context("cannot fetch messages")?;
            // The time tells apart the messages of a stream that was deleted and created again.
            let position = message
                .info()
                .ok()
                .map(|info| format!("{}/{}", info.stream_sequence, info.published.unix_timestamp_nanos()));
            Ok((message.message, position))
        });
        Ok(messages.boxed_local())
    }
}

/// Messages, each with its position if it is from a stream.
type Messages = LocalBoxStream<'static, Result<(async_nats::Message, Option<String>), Failure>>;

pub(crate) struct Importer<'a> {
    bridge: &'a Nats,
    connection: Connection,
    messages: ReadyChunks<Messages>,
    /// The subjects to which JetStream expects the acknowledgements.
    unacknowledged: Vec<Subject>,
}

impl Source for Importer<'_> {
    async fn receive(&mut self) -> Result<Vec<Incoming>, Failure> {
        let chunk = self.connection.unless_lost(self.messages.next()).await?;
        let mut batch = Vec::new();
        for item in chunk.ok_or_else(|| Failure::temporary("the NATS subscription has ended"))? {
            let (message, position) = item?;
            self.unacknowledged.extend(message.reply.filter(|_| self.bridge.has_jetstream));
            let headers = message.headers.iter().flat_map(HeaderMap::iter);
            let headers = headers.filter_map(|(name, values)| Some((name.to_string(), values.first()?.to_string())));
            batch.push(Incoming {
                addressing: Addressing::Subject,
                address: message.subject.to_string(),
                headers: headers.collect(),
                metadata: Vec::new(),
                payload: message.payload,
                options: Default::default(),
                prefix_bytes: 0,
                defect: None,
                key: position.map(|position| format!("bridge-{}/{position}", self.bridge.name)),
            });
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        const FAILED: &str = "cannot acknowledge messages";
        let (client, subjects) = (&self.connection.client, std::mem::take(&mut self.unacknowledged));
        let acknowledging = async {
            for subject in subjects {
                client.publish(subject, "+ACK".into()).await.context(FAILED)?;
            }
            client.flush().await.context(FAILED)
        };
        self.connection.unless_lost(acknowledging).await?
    }
}
