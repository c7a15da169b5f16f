//! A bridge to Kafka, through librdkafka. The import is a member of a consumer group, and the export is a producer.

mod client;
mod export;
mod flush;
mod group;
mod import;
mod offsets;
mod properties;
mod record;
mod refusals;
mod round;
mod starts;

use crate::config;
use crate::export::{Export, Selection};
use crate::failure::Failure;
use crate::import::MAX_BATCH;
use enroute_client::Filter;
use properties::{Batching, Properties, Property};
use rdkafka::ClientConfig;
use serde::Deserialize;
use starts::{Start, Starts};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

const MAX_TOPIC_BYTES: usize = 249;

/// A `[[kafka]]` table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaSettings {
    pub(crate) name: String,
    brokers: Vec<String>,
    #[serde(default)]
    properties: BTreeMap<String, Property>,
    import: Option<ImportSettings>,
    export: Option<ExportSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportSettings {
    topics: BTreeSet<String>,
    group: Option<String>,
    #[serde(default)]
    start: Start,
    #[serde(default)]
    skip_schema_prefix: bool,
    advertise: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportSettings {
    filter: Option<String>,
    set: Option<String>,
    topic: String,
    key: Option<String>,
    max_in_flight: Option<u16>,
    envelope: Option<bool>,
}

pub(crate) struct Kafka {
    pub(crate) name: String,
    pub(crate) import: Option<Import>,
    pub(crate) export: Option<(Export, Target)>,
}

pub(crate) struct Import {
    config: ClientConfig,
    topics: Vec<String>,
    starts: Arc<Starts>,
    skips_schema_prefix: bool,
    pub(crate) advertise: Option<Filter>,
}

/// The place to which an export writes.
pub(crate) struct Target {
    config: ClientConfig,
    batching: Batching,
    max_in_flight: usize,
    topic: String,
    /// The attribute whose value is a record's key.
    key: Option<String>,
}

impl KafkaSettings {
    pub(crate) fn load(self, directory: &Path) -> Result<Kafka, Failure> {
        if self.import.is_none() && self.export.is_none() {
            return Err(config::no_direction());
        }
        let properties = Properties::load(&self.name, &self.brokers, self.properties, directory)?;
        Ok(Kafka {
            import: self.import.map(|import| import.load(&self.name, &properties)).transpose()?,
            export: self.export.map(|export| export.load(&properties)).transpose()?,
            name: self.name,
        })
    }
}

impl ImportSettings {
    fn load(self, bridge: &str, properties: &Properties) -> Result<Import, Failure> {
        if self.topics.is_empty() {
            return Err(Failure::permanent("`import.topics` is empty"));
        }
        self.topics.iter().try_for_each(|topic| check_topic(topic))?;
        let group = self.group.unwrap_or_else(|| format!("enroute-{bridge}"));
        if group.is_empty() || group.contains(char::is_control) {
            return Err(Failure::permanent("`import.group` must be printable and not empty"));
        }
        let config = properties.of_consumer(&group)?;
        Ok(Import {
            starts: Arc::new(Starts::new(self.start, &config)),
            config,
            topics: Vec::from_iter(self.topics),
            skips_schema_prefix: self.skip_schema_prefix,
            advertise: config::advertisement(self.advertise.as_deref())?,
        })
    }
}

impl ExportSettings {
    fn load(self, properties: &Properties) -> Result<(Export, Target), Failure> {
        check_topic(&self.topic)?;
        if [&self.key, &self.set].into_iter().flatten().any(String::is_empty) {
            return Err(Failure::permanent("`export.key` and `export.set` must not be empty"));
        }
        if self.key.as_ref().is_some_and(|key| key.contains("{{")) {
            return Err(Failure::permanent("`export.key` is the name of an attribute, not a template"));
        }
        let (selection, envelope) = match (self.filter, self.set, self.envelope) {
            (Some(filter), None, envelope) => (config::selection(&filter)?, envelope.unwrap_or(false)),
            (None, Some(set), None | Some(true)) => (Selection::Set(set), true),
            (None, Some(_), Some(false)) => {
                return Err(Failure::permanent("`export.set` needs the envelope, which has the matched names"));
            }
            _ => return Err(Failure::permanent("`export` needs either `filter` or `set`")),
        };
        let export = config::export(selection, self.max_in_flight.unwrap_or(MAX_BATCH), envelope)?;
        let export = Export { kafka_topic: Some(self.topic.clone()), ..export };
        let (config, batching) = properties.of_producer()?;
        let max_in_flight = export.max_in_flight.into();
        Ok((export, Target { config, batching, max_in_flight, topic: self.topic, key: self.key }))
    }
}

fn check_topic(topic: &str) -> Result<(), Failure> {
    let has_valid_bytes = topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if has_valid_bytes && topic.len() <= MAX_TOPIC_BYTES && !["", ".", ".."].contains(&topic) {
        return Ok(());
    }
    let failure = Failure::permanent(format_args!("{topic:?} is not a valid Kafka topic"));
    Err(failure.hint("use up to 249 ASCII letters, digits, dots, hyphens and underscores, and no pattern or template"))
}
