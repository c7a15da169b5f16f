//! A bridge to an MQTT 5 broker. Each direction has its own connection, and both use QoS 1.

mod connection;
mod copies;
mod decoder;
mod export;
mod import;

use crate::config::{self, Endpoint, Secret};
use crate::export::Export;
use crate::failure::Failure;
use crate::import::MAX_BATCH;
use crate::message::Addressing;
use crate::template::{Template, is_mqtt_text};
use crate::tls::TlsSettings;
use enroute_client::Filter;
use serde::Deserialize;
use std::path::Path;

/// An `[[mqtt]]` table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MqttSettings {
    pub(crate) name: String,
    url: String,
    client_id: Option<String>,
    username: Option<String>,
    password: Option<Secret>,
    tls: Option<TlsSettings>,
    import: Option<ImportSettings>,
    export: Option<ExportSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportSettings {
    topics: Vec<String>,
    advertise: Option<String>,
    #[serde(default)]
    retain: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportSettings {
    filter: String,
    topic: String,
    max_in_flight: Option<u16>,
    #[serde(default)]
    envelope: bool,
    #[serde(default)]
    retain: bool,
}

pub(crate) struct Mqtt {
    pub(crate) name: String,
    /// The topic filters to subscribe to.
    pub(crate) import: Option<Vec<String>>,
    pub(crate) advertise: Option<Filter>,
    pub(crate) export: Option<(Export, Template)>,
    /// Whether each direction keeps the retain flag.
    imports_retain: bool,
    exports_retain: bool,
    endpoint: Endpoint,
    /// The start of the client ids of both connections.
    client_id: String,
    username: Option<String>,
    password: Option<String>,
}

impl MqttSettings {
    pub(crate) fn load(self, directory: &Path) -> Result<Mqtt, Failure> {
        if self.import.is_none() && self.export.is_none() {
            return Err(config::no_direction());
        }
        if ![&self.client_id, &self.username].into_iter().flatten().all(|text| is_mqtt_text(text)) {
            return Err(Failure::permanent("`client_id` and `username` must be printable and not empty"));
        }
        Ok(Mqtt {
            endpoint: Endpoint::load(&self.url, ["mqtt", "mqtts"], self.tls, directory)?.without_path()?,
            client_id: self.client_id.unwrap_or_else(|| format!("enroute-{}", self.name)),
            username: self.username,
            password: self.password.map(|secret| secret.read(directory)).transpose()?,
            imports_retain: self.import.as_ref().is_some_and(|import| import.retain),
            exports_retain: self.export.as_ref().is_some_and(|export| export.retain),
            advertise: config::advertisement(self.import.as_ref().and_then(|it| it.advertise.as_deref()))?,
            import: self.import.map(ImportSettings::load).transpose()?,
            export: self.export.map(ExportSettings::load).transpose()?,
            name: self.name,
        })
    }
}

impl ImportSettings {
    fn load(self) -> Result<Vec<String>, Failure> {
        match self.topics.iter().find(|filter| !import::is_topic_filter(filter)) {
            Some(filter) => Err(Failure::permanent(format_args!("{filter:?} is not a valid topic filter"))
                .hint("+ must be a whole level, and # the last level")),
            None if self.topics.is_empty() => Err(Failure::permanent("`import.topics` is empty")),
            None => Ok(self.topics),
        }
    }
}

impl ExportSettings {
    fn load(self) -> Result<(Export, Template), Failure> {
        let export =
            config::export(config::selection(&self.filter)?, self.max_in_flight.unwrap_or(MAX_BATCH), self.envelope)?;
        Ok((export, Template::parse(&self.topic, Addressing::Topic).map_err(Failure::permanent)?))
    }
}
