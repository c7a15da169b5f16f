//! A bridge to NATS. With JetStream, delivery is at-least-once; core NATS confirms nothing.

use crate::config::{self, Endpoint, Secret};
use crate::export::{Destination, Export, Outcome};
use crate::failure::{Context, Failure, log};
use crate::import::{MAX_BATCH, Source};
use crate::message::{Addressing, Incoming, Outgoing};
use crate::template::{Template, is_subject};
use crate::tls::{self, TlsSettings};
use async_nats::jetstream::consumer::{AckPolicy, pull};
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::stream::ConsumerErrorKind;
use async_nats::{Client, ConnectErrorKind, ConnectOptions, HeaderMap, Subject, jetstream};
use futures::future::{LocalBoxFuture, join_all};
use futures::stream::{LocalBoxStream, ReadyChunks};
use futures::{FutureExt, StreamExt};
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(30);
const MAX_ACK_WAIT: Duration = Duration::from_secs(3600);
/// The interval of pings, and of the heartbeats that reveal a deleted consumer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// A `[[nats]]` table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NatsSettings {
    pub(crate) name: String,
    url: String,
    username: Option<String>,
    password: Option<Secret>,
    token: Option<Secret>,
    credentials: Option<Secret>,
    jetstream: Option<bool>,
    tls: Option<TlsSettings>,
    import: Option<Import>,
    export: Option<ExportSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Import {
    stream: Option<String>,
    subject: Option<String>,
    #[serde(default, deserialize_with = "enroute_session::units::optional_duration")]
    ack_wait: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportSettings {
    filter: String,
    subject: String,
    max_in_flight: Option<u16>,
    #[serde(default)]
    envelope: bool,
}

pub(crate) struct Nats {
    pub(crate) name: String,
    pub(crate) import: Option<Import>,
    pub(crate) export: Option<(Export, Template)>,
    endpoint: Endpoint,
    login: Login,
    has_jetstream: bool,
}

enum Login {
    Anonymous,
    Password(String, String),
    Token(String),
    /// The text of a `.creds` file: a user's JWT and key.
    Credentials(String),
}

impl Login {
    fn options(&self) -> Result<ConnectOptions, Failure> {
        Ok(match self {
            Login::Anonymous => ConnectOptions::new(),
            Login::Password(user, password) => ConnectOptions::with_user_and_password(user.clone(), password.clone()),
            Login::Token(token) => ConnectOptions::with_token(token.clone()),
            Login::Credentials(text) => {
                ConnectOptions::with_credentials(&format!("{text}\n")).context("invalid `credentials`")?
            }
        })
    }
}

impl NatsSettings {
    pub(crate) fn load(self, directory: &Path) -> Result<Nats, Failure> {
        if self.import.is_none() && self.export.is_none() {
            return Err(config::no_direction());
        }
        let login = match (self.username, self.password, self.token, self.credentials) {
            (None, None, None, None) => Login::Anonymous,
            (Some(user), Some(password), None, None) => Login::Password(user, password.read(directory)?),
            (None, None, Some(token), None) => Login::Token(token.read(directory)?),
            (None, None, None, Some(credentials)) => Login::Credentials(credentials.read(directory)?),
            _ => return Err(Failure::permanent("give either `username` and `password`, or `token`, or `credentials`")),
        };
        login.options()?;
        let has_jetstream = self.jetstream.unwrap_or(true);
        if let Some(import) = &self.import {
            import.check(has_jetstream).map_err(Failure::permanent)?;
        }
        Ok(Nats {
            name: self.name,
            endpoint: Endpoint::load(&self.url, ["nats", "tls"], self.tls, directory)?.without_path()?,
            import: self.import,
            export: self.export.map(ExportSettings::load).transpose()?,
            login,
            has_jetstream,
        })
    }
}

impl Import {
    fn check(&self, has_jetstream: bool) -> Result<(), &'static str> {
        let is_stream = |name: &str| is_subject(name) && !name.contains(['.', '*', '>', '/', '\\']);
        if !self.subject.as_deref().is_none_or(is_subject) {
            Err("`import.subject` is not a valid subject")
        } else if has_jetstream && !self.stream.as_deref().is_some_and(is_stream) {
            Err("`import.stream` must name a JetStream stream; set `jetstream = false` for core NATS")
        } else if !has_jetstream && (self.subject.is_none() || self.stream.is_some() || self.ack_wait.is_some()) {
            Err("without JetStream, `import` needs `subject` and takes no other setting")
        } else if self.ack_wait.is_some_and(|wait| !(Duration::from_secs(1)..=MAX_ACK_WAIT).contains(&wait)) {
            Err("`import.ack_wait` must be from 1s to 1h")
        } else {
            Ok(())
        }
    }
}

impl ExportSettings {
    fn load(self) -> Result<(Export, Template), Failure> {
        let export = config::export(&self.filter, self.max_in_flight.unwrap_or(MAX_BATCH), self.envelope)?;
        Ok((export, Template::parse(&self.subject, Addressing::Subject).map_err(Failure::permanent)?))
    }
}

/// A client that is used only until its first disconnect. The route then retries, as it does for other systems.
struct Connection {
    client: Client,
    lost: CancellationToken,
}

impl Connection {
    async fn unless_lost<T>(&self, future: impl Future<Output = T>) -> Result<T, Failure> {
        let result = self.lost.run_until_cancelled(future).await;
        result.ok_or_else(|| Failure::temporary("lost the connection to the NATS server"))
    }
}

impl Nats {
    async fn connect(&self, direction: &str) -> Result<Connection, Failure> {
        let (lost, label) = (CancellationToken::new(), format!("{} {direction}", self.name));
        let on_lost = lost.clone();
        let mut options = self.login.options()?.name(format!("enroute-{}-{direction}", self.name));
        options = options.max_reconnects(1).ping_interval(HEARTBEAT_INTERVAL).event_callback(move |event| {
            match event {
                async_nats::Event::Disconnected | async_nats::Event::Closed => on_lost.cancel(),
                async_nats::Event::ServerError(error) => log(&label, format_args!("warning: {error}")),
                async_nats::Event::SlowConsumer(_) => log(&label, "error: dropped a message that arrived too fast"),
                _ => {}
            }
            std::future::ready(())
        });
        if let Some(config) = &self.endpoint.tls {
            options = options.require_tls(true).tls_client_config(config.clone());
        }
        let client = options.connect(self.endpoint.url.to_string()).await.map_err(|error| {
            let failure =
                Failure::temporary(format_args!("cannot connect to {}", self.endpoint.server())).because(&error);
            let io_error = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
            match error.kind() {
                ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
                    failure.permanent_if(true).hint("check `username` and `password`, `token` or `credentials`")
                }
                kind if kind == ConnectErrorKind::Tls || io_error.is_some_and(tls::is_tls_error) => {
                    failure.permanent_if(true).hint(tls::HINT)
                }
                _ => failure,
            }
        })?;
        Ok(Connection { client, lost })
    }

    pub(crate) async fn exporter<'a>(&'a self, subject: &'a Template) -> Result<Exporter<'a>, Failure> {
        let connection = self.connect("export").await?;
        let mut jetstream = jetstream::new(connection.client.clone());
        jetstream.set_timeout(PUBLISH_TIMEOUT);
        Ok(Exporter { bridge: self, connection, jetstream, subject })
    }

    pub(crate) async fn importer(&self, import: &Import) -> Result<Importer<'_>, Failure> {
        let connection = self.connect("import").await?;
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
        let messages = builder.messages().await.context("cannot fetch messages")?.map(|message| {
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

pub(crate) struct Exporter<'a> {
    bridge: &'a Nats,
    connection: Connection,
    jetstream: jetstream::Context,
    subject: &'a Template,
}

impl Destination for Exporter<'_> {
    async fn send(&mut self, batch: &[&Outgoing]) -> Vec<Outcome> {
        let sending = async {
            let mut confirmations = Vec::new();
            for message in batch {
                confirmations
                    .push(self.publish(message).await.unwrap_or_else(|outcome| async { outcome }.boxed_local()));
            }
            self.connection.client.flush().await.context("cannot write to the NATS server")?;
            Ok(join_all(confirmations).await)
        };
        let outcomes = self.connection.unless_lost(sending).await.flatten();
        outcomes.unwrap_or_else(|failure| vec![Outcome::unavailable(failure); batch.len()])
    }
}

impl Exporter<'_> {
    /// Queues a message, and returns a future for its outcome.
    async fn publish(&self, message: &Outgoing) -> Result<LocalBoxFuture<'static, Outcome>, Outcome> {
        let subject = self.subject.render(&message.event).map_err(Outcome::Rejected)?;
        let mut headers = HeaderMap::new();
        for (name, value) in &message.headers {
            headers.insert(*name, value.as_str());
        }
        // Two bridges may send one event to the same stream, which must not discard the second copy.
        headers.insert("Nats-Msg-Id", format!("{}/{}", self.bridge.name, message.id));
        let body = message.body.clone();
        if self.bridge.has_jetstream {
            let ack = self.jetstream.publish_with_headers(subject, headers, body).await.map_err(refused)?;
            return Ok(async { ack.await.map_or_else(refused, |_| Outcome::Delivered) }.boxed_local());
        }
        match self.connection.client.publish_with_headers(subject, headers, body).await {
            Ok(()) => Ok(async { Outcome::Delivered }.boxed_local()),
            Err(error) if error.kind() == async_nats::client::PublishErrorKind::Send => {
                Err(Outcome::unavailable(Failure::temporary(error)))
            }
            Err(error) => Err(Outcome::Rejected(error.to_string())),
        }
    }
}

fn refused(error: jetstream::context::PublishError) -> Outcome {
    let failure = Failure::temporary("JetStream did not store the message").because(&error);
    match error.kind() {
        PublishErrorKind::MaxPayloadExceeded => Outcome::Rejected(failure.to_string()),
        PublishErrorKind::BrokenPipe => Outcome::unavailable(failure),
        PublishErrorKind::StreamNotFound => {
            Outcome::Failed(failure.hint("create a stream for the subject, or set `jetstream = false`"))
        }
        _ => Outcome::Failed(failure),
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
                payload: message.payload,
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
