//! The configuration of librdkafka: the user's properties, and those on which the bridge's guarantees depend.

use super::round::Size;
use crate::config::Secret;
use crate::failure::Failure;
use hyper::http::uri::Authority;
use rdkafka::ClientConfig;
use rdkafka::config::{FromClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::producer::BaseProducer;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const CONSUMER: [(&str, &str); 3] = [
    // librdkafka commits only the offsets that the import stores.
    ("enable.auto.offset.store", "false"),
    // After a crash, this much is read again, and the broker must still know its idempotency keys.
    ("auto.commit.interval.ms", "1000"),
    ("auto.offset.reset", "error"),
];
const PRODUCER_DEFAULTS: [(&str, &str); 3] = [
    // With these two, librdkafka's retries neither repeat nor reorder records, however long an outage lasts.
    ("enable.idempotence", "true"),
    ("message.timeout.ms", "0"),
    // A key goes to the same partition as with Kafka's Java client.
    ("partitioner", "murmur2_random"),
];
const LINGER: &str = "queue.buffering.max.ms";
const STICKY_LINGER: &str = "sticky.partitioning.linger.ms";
const MAX_LINGER_MS: f64 = 900_000.0;
/// An upper limit for the headers of a request and its batch, without the client's id.
const REQUEST_OVERHEAD_BYTES: usize = 512;

/// The user's settings for batches, which the export applies itself.
pub(super) struct Batching {
    pub(super) linger: Duration,
    /// Records up to this size are certain to fit into one batch.
    pub(super) size: Size,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = r#"expected a string, an integer, a boolean, { file = "PATH" } or { env = "NAME" }"#)]
pub(super) enum Property {
    Flag(bool),
    Number(i64),
    Text(Secret),
    /// TOML reads a dotted name without quotes as nested tables.
    Nested(BTreeMap<String, Property>),
}

pub(super) struct Properties {
    brokers: String,
    values: BTreeMap<String, String>,
}

impl Properties {
    pub(super) fn load(
        bridge: &str,
        brokers: &[String],
        table: BTreeMap<String, Property>,
        directory: &Path,
    ) -> Result<Properties, Failure> {
        if brokers.is_empty() || !brokers.iter().all(|broker| is_address(broker)) {
            return Err(Failure::permanent("`brokers` must be a list of HOST:PORT"));
        }
        let values = BTreeMap::from([("client.id".to_owned(), format!("enroute-{bridge}"))]);
        let mut properties = Properties { brokers: brokers.join(","), values };
        table.into_iter().try_for_each(|(name, property)| properties.add(&name, property, directory))?;
        properties.check_security()?;
        Ok(properties)
    }

    fn add(&mut self, name: &str, property: Property, directory: &Path) -> Result<(), Failure> {
        let mut value = match property {
            Property::Flag(flag) => flag.to_string(),
            Property::Number(number) => number.to_string(),
            Property::Text(secret) => secret.read(directory)?,
            Property::Nested(table) => {
                return table.into_iter().try_for_each(|(rest, it)| self.add(&format!("{name}.{rest}"), it, directory));
            }
        };
        if let Some(hint) = refusal(name, &value) {
            return Err(Failure::permanent(format_args!("the bridge sets the property {name:?} itself")).hint(hint));
        }
        if name.ends_with(".location") && value != "probe" {
            value = directory.join(value).display().to_string();
        }
        // The alias must replace the default, because properties are applied in no particular order.
        let name = if name == "delivery.timeout.ms" { "message.timeout.ms" } else { name };
        self.values.insert(name.to_owned(), value);
        Ok(())
    }

    /// librdkafka would ignore the properties of another protocol, and connect without encryption or without a login.
    fn check_security(&self) -> Result<(), Failure> {
        let protocol = self.values.get("security.protocol").map(|it| it.to_ascii_lowercase()).unwrap_or_default();
        // The default mechanism is Kerberos, which this build lacks.
        if protocol.contains("sasl") && !self.values.keys().any(|name| name.starts_with("sasl.mechanism")) {
            let failure = Failure::permanent("SASL needs the property \"sasl.mechanism\"");
            return Err(failure.hint("set it to PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"));
        }
        let is_unused =
            |name: &&String| ["ssl", "sasl"].iter().any(|it| name.starts_with(it) && !protocol.contains(it));
        let Some(name) = self.values.keys().find(is_unused) else { return Ok(()) };
        let failure = Failure::permanent(format_args!("the property {name:?} has no effect with this protocol"));
        Err(failure.hint("set \"security.protocol\" to SSL, SASL_SSL or SASL_PLAINTEXT"))
    }

    pub(super) fn of_consumer(&self, group: &str) -> Result<ClientConfig, Failure> {
        let mut config = self.validated::<BaseConsumer>(&CONSUMER)?;
        config.set("group.id", group);
        // Zero would stop the timer, and leave all offsets uncommitted until the next rebalance.
        if number(&config, "auto.commit.interval.ms")? == 0.0 {
            config.set("auto.commit.interval.ms", "1");
        }
        Ok(config)
    }

    /// Configures a producer that holds its records until it is flushed.
    pub(super) fn of_producer(&self) -> Result<(ClientConfig, Batching), Failure> {
        let mut config = self.validated::<BaseProducer>(&PRODUCER_DEFAULTS)?;
        let bytes = number(&config, "batch.size")?.min(number(&config, "message.max.bytes")?) as usize;
        let bytes = bytes.saturating_sub(REQUEST_OVERHEAD_BYTES + self.values["client.id"].len());
        let size = Size { records: number(&config, "batch.num.messages")? as usize, bytes };
        let (linger, timeout) = (number(&config, LINGER)?, number(&config, "message.timeout.ms")?);
        // librdkafka would derive this default from the longer time below.
        if config.get(STICKY_LINGER).is_none() {
            config.set(STICKY_LINGER, (2.0 * linger).min(MAX_LINGER_MS).floor().to_string());
        }
        let longest = if timeout > 0.0 { MAX_LINGER_MS.min(timeout - 1.0) } else { MAX_LINGER_MS };
        config.remove("linger.ms").set(LINGER, longest.to_string());
        Ok((config, Batching { linger: Duration::from_micros((linger * 1000.0) as u64), size }))
    }

    fn validated<C: FromClientConfig>(&self, defaults: &[(&str, &str)]) -> Result<ClientConfig, Failure> {
        let defaults = defaults.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let mut config: ClientConfig = defaults.chain(self.values.clone()).collect();
        // A client without brokers reads the certificates and checks the combination of properties, but cannot connect.
        config.create::<C>().map_err(invalid)?;
        let is_debugging = self.values.contains_key("debug");
        let level = if is_debugging { RDKafkaLogLevel::Debug } else { RDKafkaLogLevel::Critical };
        // The property applies while the client is being created.
        config.set_log_level(level).set("log_level", (level as i32).to_string());
        config.set("bootstrap.servers", &self.brokers);
        Ok(config)
    }
}

/// Returns a property as librdkafka has understood it, or its default.
fn number(config: &ClientConfig, name: &str) -> Result<f64, Failure> {
    let text = config.create_native_config().and_then(|it| it.get(name)).map_err(invalid)?;
    text.parse().map_err(|_| Failure::permanent(format_args!("the property {name:?} is not a number")))
}

fn is_address(text: &str) -> bool {
    let is_complete = |it: Authority| !it.host().is_empty() && it.port().is_some();
    !text.contains(['@', ',']) && text.parse().is_ok_and(is_complete)
}

/// Returns a hint if a property could break the bridge's guarantees, or has a setting of its own.
fn refusal(name: &str, value: &str) -> Option<&'static str> {
    match name.strip_prefix("topic.").unwrap_or(name) {
        "bootstrap.servers" | "metadata.broker.list" => Some("use `brokers`"),
        "group.id" => Some("use `import.group`"),
        "auto.offset.reset" => Some("use `import.start`"),
        "enable.auto.commit" | "auto.commit.enable" | "enable.auto.offset.store" | "enable.partition.eof" => {
            Some("an import commits an offset when Enroute has stored the record")
        }
        "acks" | "request.required.acks" if ["all", "-1"].contains(&value) => None,
        "acks" | "request.required.acks" | "delivery.report.only.error" | "transactional.id" => {
            Some("an export acknowledges an event when all in-sync replicas have its record")
        }
        _ => None,
    }
}

/// Describes why a client cannot be created.
pub(super) fn invalid(error: KafkaError) -> Failure {
    let reason = match error {
        // The whole error includes the value, which may be a secret.
        KafkaError::ClientConfig(_, reason, ..) | KafkaError::ClientCreation(reason) => reason,
        error => error.to_string(),
    };
    Failure::permanent(reason).at("invalid `properties`")
}
