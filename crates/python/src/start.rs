//! Connects to a broker, or starts one in this process.

use crate::client::{Client, duration};
use crate::failure::Failure;
use crate::operation::{Operation, spawn};
use crate::runtime::check_broker_can_start;
use enroute_client::{Builder, SlowSubscriber, parse_address};
use enroute_node::{AccessRules, Node, Options, Settings, read_keypair};
use enroute_types::software::Software;
use pyo3::prelude::*;
use std::path::PathBuf;

/// The fields of `ConnectOptions` in `_options.py`, which validates them.
#[derive(FromPyObject)]
pub(crate) struct ConnectOptions {
    brokers: Vec<String>,
    identity: Option<PathBuf>,
    invitation: Option<String>,
    ca_file: Option<PathBuf>,
    name: String,
    reconnect: bool,
    retry_initial_connect: bool,
    offline_buffer: usize,
    keep_alive: Option<f64>,
    slow_subscriber: Option<String>,
}

#[pyfunction]
pub(crate) fn connect(options: ConnectOptions) -> Result<Operation, Failure> {
    let builder = builder(options)?;
    Ok(Operation::new(async move { Ok(Client::new(builder.connect().await?, None)) }))
}

fn builder(options: ConnectOptions) -> Result<Builder, Failure> {
    let parse = |text: &String| parse_address(text).map_err(|error| Failure::new("invalid_address", error));
    let mut addresses = options.brokers.iter().map(parse);
    let first = addresses.next().ok_or_else(|| Failure::new("invalid_address", "the list of brokers is empty"))?;
    let mut builder = Builder::new(first?)
        .software(software(&options.name))
        .reconnect(options.reconnect)
        .retry_initial_connect(options.retry_initial_connect)
        .waiting_publications(options.offline_buffer);
    for address in addresses {
        builder = builder.add_broker(address?);
    }
    if let Some(line) = options.invitation {
        builder = builder.invitation(line);
    }
    if let Some(directory) = options.identity {
        let keypair = read_keypair(&directory).map_err(|error| Failure::new("invalid_identity", error))?;
        let missing = || Failure::new("invalid_identity", format_args!("there is no key in {}", directory.display()));
        builder = builder.keypair(keypair.ok_or_else(missing)?);
        builder = builder.default_invitation(&directory).map_err(|error| Failure::new("invalid_identity", error))?;
    }
    if let Some(path) = options.ca_file {
        builder = builder.ca_file(path);
    }
    if let Some(seconds) = options.keep_alive {
        builder = builder.keep_alive(duration(seconds)?);
    }
    if let Some(policy) = options.slow_subscriber {
        builder = builder.slow_subscriber(match policy.as_str() {
            "drop_oldest" => SlowSubscriber::DropOldest,
            "drop_newest" => SlowSubscriber::DropNewest,
            "disconnect" => SlowSubscriber::Disconnect,
            "block" => SlowSubscriber::PushBack,
            _ => return Err(Failure::invalid("slow_subscriber must be drop_oldest, drop_newest, disconnect or block")),
        });
    }
    Ok(builder)
}

/// `enroute status` shows the part after "as" as the client's name.
fn software(name: &str) -> String {
    Software::client(concat!("enroute-python ", env!("CARGO_PKG_VERSION")), name).to_string()
}

/// Starts a broker from a configuration file, or else from the text of one, and connects a client to it.
#[pyfunction]
pub(crate) fn start_node(
    config_file: Option<PathBuf>,
    settings: &str,
    access_file: Option<PathBuf>,
    name: &str,
) -> Result<Operation, Failure> {
    check_broker_can_start()?;
    let mut builder = match config_file {
        Some(path) => Node::builder().config_file(path)?,
        None => {
            let (config, settings) = Settings::from_toml(settings)?;
            Node::builder().config(config).settings(settings)
        }
    };
    if let Some(path) = access_file {
        builder = builder.access(move || {
            let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            AccessRules::from_toml(&text).map_err(|error| format!("{}: {error}", path.display()))
        });
    }
    let options = Options { software: software(name), ..Options::default() };
    // Opening a log blocks, so it must not happen in a poll, which holds the GIL.
    let starting = spawn(Box::pin(async move {
        let node = builder.start().await?;
        Ok::<_, Failure>(Client::new(node.client_with(options).await?, Some(node)))
    }))?;
    Ok(Operation::new(async move { starting.await? }))
}
