//! `enroute-bridge` connects Enroute to webhooks, MQTT brokers, NATS and Kafka.
//!
//! A bridge has up to two directions. `export` consumes a durable subscription and sends to a `Destination`, and
//! `import` publishes what a `Source` receives. Both acknowledge a message only after the other side has confirmed it,
//! so the program keeps no state, and it recovers from any failure by connecting again.

#![cfg_attr(not(feature = "kafka"), forbid(unsafe_code))]

mod advertisement;
mod batch_limit;
mod config;
mod connection;
mod export;
mod failure;
mod import;
#[cfg_attr(not(feature = "kafka"), path = "kafka/disabled.rs")]
mod kafka;
mod message;
mod mqtt;
mod nats;
mod route;
mod silence;
mod stall;
mod template;
mod tls;
mod webhook;

use config::Config;
use failure::{Context, Failure};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use route::Route;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const USAGE: &str = "\
Connects Enroute to webhooks, MQTT brokers, NATS and Kafka, as the TOML file describes

Usage: enroute-bridge [--check] FILE

Options:
      --check    Validate the file, and exit without connecting
  -h, --help     Print help
  -V, --version  Print version";

/// The time for messages in flight after a signal, and then again for their acknowledgements.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for Kafka consumers to commit and leave their groups. A name lookup may block its thread for much longer.
const THREADS_TIMEOUT: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let words: Vec<_> = arguments.iter().map(|argument| argument.to_str().unwrap_or("FILE")).collect();
    let print = |text: &str| writeln!(std::io::stdout(), "{text}").context("cannot write to standard output");
    let check = |file| Config::load(Path::new(file)).and_then(|_| print("the configuration is valid"));
    let result = match words[..] {
        ["-h" | "--help"] => print(USAGE),
        ["-V" | "--version"] => print(concat!("enroute-bridge ", env!("CARGO_PKG_VERSION"))),
        ["--check", _] => check(&arguments[1]),
        [_, "--check"] => check(&arguments[0]),
        [file] if !file.starts_with('-') => Config::load(Path::new(&arguments[0])).and_then(start),
        _ => {
            let _ = writeln!(std::io::stderr(), "{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report();
            ExitCode::FAILURE
        }
    }
}

fn start(config: Config) -> Result<(), Failure> {
    tls::install_provider();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let result = runtime.block_on(run(config));
    runtime.shutdown_timeout(THREADS_TIMEOUT);
    result
}

/// Runs all bridges until a signal arrives or one of them fails for good.
async fn run(config: Config) -> Result<(), Failure> {
    let signal = stop_signal()?;
    let client = connection::open(&config.enroute).await?;
    let stop = CancellationToken::new();
    let start = tokio::sync::watch::Sender::new(());
    let route = |name, direction| Route::new(name, direction, &client, &stop, &start);
    let mut routes = FuturesUnordered::new();
    for hook in &config.webhooks {
        let connect = async move || Ok(hook.exporter());
        routes.push(export::run(route(&hook.name, "export"), &hook.export, connect).boxed_local());
    }
    for bridge in &config.mqtt {
        if let Some((options, topic)) = &bridge.export {
            let connect = async move || bridge.exporter(topic).await;
            routes.push(export::run(route(&bridge.name, "export"), options, connect).boxed_local());
        }
        if let Some(topics) = &bridge.import {
            let connect = async move || bridge.importer(topics).await;
            let route = route(&bridge.name, "import");
            routes.push(import::run(route, &config.enroute, bridge.advertise.as_ref(), connect).boxed_local());
        }
    }
    for bridge in &config.nats {
        if let Some((options, subject)) = &bridge.export {
            let route = route(&bridge.name, "export");
            routes.push(if bridge.has_jetstream {
                export::run(route, options, async move || bridge.stream_exporter(subject).await).boxed_local()
            } else {
                export::run(route, options, async move || bridge.core_exporter(subject).await).boxed_local()
            });
        }
        if let Some(options) = &bridge.import {
            let connect = async move || bridge.importer(options).await;
            let route = route(&bridge.name, "import");
            routes.push(import::run(route, &config.enroute, bridge.advertise.as_ref(), connect).boxed_local());
        }
    }
    #[cfg(feature = "kafka")]
    for bridge in &config.kafka {
        if let Some((options, target)) = &bridge.export {
            let connect = async move || bridge.exporter(target).await;
            routes.push(export::run(route(&bridge.name, "export"), options, connect).boxed_local());
        }
        if let Some(options) = &bridge.import {
            let connect = async move || bridge.importer(options).await;
            let route = route(&bridge.name, "import");
            routes.push(import::run(route, &config.enroute, options.advertise.as_ref(), connect).boxed_local());
        }
    }
    let result = tokio::select! {
        Some(Err(failure)) = routes.next() => Err(failure),
        failure = connection::watch(&client, "enroute") => Err(failure),
        () = signal => Ok(()),
    };
    stop.cancel();
    let _ = timeout(SHUTDOWN_TIMEOUT, routes.count()).await;
    if client.connection().borrow().is_connected() {
        let _ = timeout(SHUTDOWN_TIMEOUT, client.close()).await;
    }
    result
}

#[cfg(unix)]
fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
    Ok(async move {
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
    })
}

#[cfg(not(unix))]
fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    Ok(tokio::signal::ctrl_c().map(drop))
}
