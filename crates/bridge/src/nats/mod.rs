//! A bridge to NATS. With JetStream, delivery is at-least-once; core NATS confirms nothing.

mod connection;
mod export;
mod import;

use crate::config::{self, Endpoint, Secret};
use crate::export::Export;
use crate::failure::{Context, Failure};
use crate::import::MAX_BATCH;
use crate::message::Addressing;
use crate::template::{Template, is_subject};
use crate::tls::TlsSettings;
use async_nats::ConnectOptions;
use enroute_client::Filter;
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;

const MAX_ACK_WAIT: Duration = Duration::from_secs(3600);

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
    advertise: Option<String>,
    subject: Option<String>,
    #[serde(default, deserialize_with = "enroute_client_core::units::optional_duration")]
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
    pub(crate) advertise: Option<Filter>,
    pub(crate) export: Option<(Export, Template)>,
    endpoint: Endpoint,
    login: Login,
    pub(crate) has_jetstream: bool,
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
            advertise: config::advertisement(self.import.as_ref().and_then(|it| it.advertise.as_deref()))?,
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
            Err("without JetStream, `import` needs `subject` and takes neither `stream` nor `ack_wait`")
        } else if self.ack_wait.is_some_and(|wait| !(Duration::from_secs(1)..=MAX_ACK_WAIT).contains(&wait)) {
            Err("`import.ack_wait` must be from 1s to 1h")
        } else {
            Ok(())
        }
    }
}

impl ExportSettings {
    fn load(self) -> Result<(Export, Template), Failure> {
        let export =
            config::export(config::selection(&self.filter)?, self.max_in_flight.unwrap_or(MAX_BATCH), self.envelope)?;
        Ok((export, Template::parse(&self.subject, Addressing::Subject).map_err(Failure::permanent)?))
    }
}
