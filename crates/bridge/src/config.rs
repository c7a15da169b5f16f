//! The configuration file. Each kind of bridge defines its own table.

use crate::export::{Export, MAX_IN_FLIGHT, Selection};
use crate::failure::{Context, Failure};
use crate::kafka::{Kafka, KafkaSettings};
use crate::message::is_name;
use crate::mqtt::{Mqtt, MqttSettings};
use crate::nats::{Nats, NatsSettings};
use crate::tls::TlsSettings;
use crate::webhook::{Webhook, WebhookSettings};
use enroute_client::{Builder, Filter, Keypair, parse_address};
use hyper::Uri;
use rustls::ClientConfig;
use serde::Deserialize;
use std::collections::HashSet;
use std::io::Read;
use std::path::{Path, PathBuf};

const DEFAULT_BROKER: &str = "127.0.0.1:7440";
const MAX_FILE_BYTES: u64 = 16 << 20;

/// A validated configuration, with its secrets and certificates read.
pub(crate) struct Config {
    pub(crate) enroute: Builder,
    pub(crate) webhooks: Vec<Webhook>,
    pub(crate) mqtt: Vec<Mqtt>,
    pub(crate) nats: Vec<Nats>,
    #[cfg_attr(not(feature = "kafka"), expect(dead_code))]
    pub(crate) kafka: Vec<Kafka>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    enroute: EnrouteSettings,
    webhook: Vec<WebhookSettings>,
    mqtt: Vec<MqttSettings>,
    nats: Vec<NatsSettings>,
    kafka: Vec<KafkaSettings>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct EnrouteSettings {
    brokers: Option<Vec<String>>,
    identity: Option<PathBuf>,
    invitation: Option<Secret>,
    ca_file: Option<PathBuf>,
}

impl Config {
    pub(crate) fn load(file: &Path) -> Result<Config, Failure> {
        let text = read_text(file)?;
        let settings: Settings = toml::from_str(&text).map_err(|error| describe(&error, &text).at(file.display()))?;
        settings.load(file.parent().unwrap_or(Path::new(""))).map_err(|failure| failure.at(file.display()))
    }
}

/// Describes a TOML error without its source line or its value, because either may be a secret.
fn describe(error: &toml::de::Error, text: &str) -> Failure {
    let message = error.message();
    let failure = match message.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid type") || found.starts_with("invalid value") => {
            Failure::permanent(format_args!("invalid value, expected {expected}"))
        }
        _ => Failure::permanent(message),
    };
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else { return failure };
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
    failure.at(format_args!("line {line}, column {column}"))
}

impl Settings {
    fn load(self, directory: &Path) -> Result<Config, Failure> {
        let mut names = Names::default();
        let config = Config {
            enroute: self.enroute.load(directory).map_err(|failure| failure.at("enroute"))?,
            webhooks: names.load(self.webhook, |it| &it.name, |it| it.load(directory))?,
            mqtt: names.load(self.mqtt, |it| &it.name, |it| it.load(directory))?,
            nats: names.load(self.nats, |it| &it.name, |it| it.load(directory))?,
            kafka: names.load(self.kafka, |it| &it.name, |it| it.load(directory))?,
        };
        if names.0.is_empty() {
            return Err(Failure::permanent("there is no bridge")
                .hint("add a [[webhook]], [[mqtt]], [[nats]] or [[kafka]] table"));
        }
        Ok(config)
    }
}

/// The names of the bridges that have been loaded.
#[derive(Default)]
struct Names(HashSet<String>);

impl Names {
    fn load<S, B>(
        &mut self,
        tables: Vec<S>,
        name_of: fn(&S) -> &String,
        load: impl Fn(S) -> Result<B, Failure>,
    ) -> Result<Vec<B>, Failure> {
        let mut bridges = Vec::new();
        for table in tables {
            let name = name_of(&table).clone();
            if !is_name(&name) {
                let failure = Failure::permanent(format_args!("{name:?} is not a valid name"));
                return Err(failure.hint("use up to 64 ASCII letters, digits, hyphens and underscores"));
            }
            if !self.0.insert(name.clone()) {
                return Err(Failure::permanent(format_args!("two bridges have the name '{name}'")));
            }
            bridges.push(load(table).map_err(|failure| failure.at(name))?);
        }
        Ok(bridges)
    }
}

impl EnrouteSettings {
    fn load(self, directory: &Path) -> Result<Builder, Failure> {
        let brokers = self.brokers.unwrap_or_else(|| vec![DEFAULT_BROKER.into()]);
        let mut addresses = brokers.iter().map(|text| parse_address(text).context("invalid broker address"));
        let mut builder = Builder::new(addresses.next().ok_or_else(|| Failure::permanent("`brokers` is empty"))??);
        for address in addresses {
            builder = builder.add_broker(address?);
        }
        if let Some(identity) = self.identity {
            builder = builder.keypair(read_keypair(&directory.join(identity))?);
        }
        if let Some(invitation) = self.invitation {
            builder = builder.invitation(invitation.read(directory)?);
        }
        if let Some(file) = self.ca_file.map(|file| directory.join(file)) {
            read_text(&file)?;
            builder = builder.ca_file(file);
        }
        Ok(builder.software(concat!("enroute-bridge ", env!("CARGO_PKG_VERSION"))).retry_initial_connect(true))
    }
}

fn read_keypair(identity: &Path) -> Result<Keypair, Failure> {
    let file = identity.join("identity.key");
    let bytes = std::fs::read(&file).context(format_args!("cannot read {}", file.display()));
    let bytes = bytes.map_err(|failure| failure.hint("`enroute key --data-dir DIR` creates an identity"))?;
    Keypair::from_protobuf_encoding(&bytes).context(format_args!("{} is not a key", file.display()))
}

/// Reads a text file without its byte-order mark.
pub(crate) fn read_text(file: &Path) -> Result<String, Failure> {
    let mut text = String::new();
    let read = std::fs::File::open(file).and_then(|opened| opened.take(MAX_FILE_BYTES + 1).read_to_string(&mut text));
    if read.context(format_args!("cannot read {}", file.display()))? as u64 > MAX_FILE_BYTES {
        return Err(Failure::permanent(format_args!("{} exceeds {MAX_FILE_BYTES} bytes", file.display())));
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// A text that need not appear in the configuration file.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = r#"expected a string, { file = "PATH" } or { env = "NAME" }"#)]
pub(crate) enum Secret {
    Text(String),
    File { file: PathBuf },
    Environment { env: String },
}

impl Secret {
    pub(crate) fn read(self, directory: &Path) -> Result<String, Failure> {
        match self {
            Secret::Text(text) => Ok(text),
            Secret::File { file } => Ok(read_text(&directory.join(file))?.trim_end_matches(['\r', '\n']).to_owned()),
            Secret::Environment { env } => std::env::var(&env).context(format_args!("cannot read ${env}")),
        }
    }
}

/// The address of another system, and the means to trust it.
pub(crate) struct Endpoint {
    pub(crate) url: Uri,
    pub(crate) tls: Option<ClientConfig>,
}

impl Endpoint {
    /// `schemes` are those without and with TLS.
    pub(crate) fn load(
        url: &str,
        schemes: [&str; 2],
        tls: Option<TlsSettings>,
        directory: &Path,
    ) -> Result<Self, Failure> {
        let [plain, secure] = schemes;
        let invalid =
            || Failure::permanent(format_args!("`url` must be {plain}://HOST[:PORT] or {secure}://HOST[:PORT]"));
        let url: Uri = url.parse().map_err(|_| invalid())?;
        let authority = url.authority().filter(|authority| !authority.host().is_empty()).ok_or_else(invalid)?;
        if authority.as_str().contains('@') {
            return Err(Failure::permanent("`url` must not contain credentials").hint("they have their own settings"));
        }
        if authority.port().is_none() && authority.as_str() != authority.host() {
            return Err(invalid());
        }
        let tls = match (url.scheme_str(), tls) {
            (Some(scheme), tls) if scheme == secure => Some(tls.unwrap_or_default().load(directory)?),
            (Some(scheme), None) if scheme == plain => None,
            (Some(scheme), Some(_)) if scheme == plain => {
                return Err(Failure::permanent(format_args!("`tls` needs a URL that starts with {secure}://")));
            }
            _ => return Err(invalid()),
        };
        Ok(Endpoint { url, tls })
    }

    /// Refuses a URL with a path, for protocols that have none.
    pub(crate) fn without_path(self) -> Result<Endpoint, Failure> {
        match self.url.path_and_query().map(|path| path.as_str()) {
            None | Some("" | "/") => Ok(self),
            Some(_) => Err(Failure::permanent("`url` must not have a path")),
        }
    }

    /// The host and port, for messages. The rest of a URL may be secret.
    pub(crate) fn server(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }
}

pub(crate) fn advertisement(filter: Option<&str>) -> Result<Option<Filter>, Failure> {
    match filter.map(str::parse::<Filter>).transpose().context("invalid filter in `import.advertise`")? {
        Some(filter) if filter == Filter::never() => Err(Failure::permanent("`import.advertise` matches no event")),
        filter => Ok(filter),
    }
}

pub(crate) fn selection(filter: &str) -> Result<Selection, Failure> {
    filter.parse().map(Selection::Filter).context("invalid filter")
}

pub(crate) fn export(selection: Selection, max_in_flight: u16, envelope: bool) -> Result<Export, Failure> {
    if !(1..=MAX_IN_FLIGHT).contains(&max_in_flight) {
        return Err(Failure::permanent(format_args!("`max_in_flight` must be from 1 to {MAX_IN_FLIGHT}")));
    }
    Ok(Export { selection, max_in_flight, envelope, keeps_empty: true, kafka_topic: None })
}

pub(crate) fn no_direction() -> Failure {
    Failure::permanent("the bridge has neither `import` nor `export`")
}
