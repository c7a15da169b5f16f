//! Runs a gateway in its own process, in front of a remote broker.
//!
//!     cargo run -p enroute-gateway --example remote -- 127.0.0.1:7440 127.0.0.1:1883
//!
//! The broker sees all users as one client, so only the gateway's own settings can restrict them.
//! Without the admin right at the broker, the gateway warns and has these limits:
//!
//! - Messages that wait in its memory expire by `mqtt.at` and its own clock.
//! - Sessions and wills are in the gateway's memory, and a client id is unique only at that gateway.
//! - Queued messages are in durable subscriptions if the broker has a data directory. After a restart of the gateway, a
//!   client gets them when it subscribes again.
//! - Retained messages are read from the brokers' logs at startup, and a shared subscription delivers each message at most
//!   once.

use enroute_client::{Builder, parse_address};
use enroute_client_core::Options;
use enroute_gateway::{Gateway, GatewayConfig, parse_mqtt_address};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let broker = parse_address(&arguments.next().ok_or("give the address of a broker, such as 127.0.0.1:7440")?)?;
    let mut config = GatewayConfig::default();
    config.mqtt = Some(parse_mqtt_address(&arguments.next().ok_or("give the address at which to serve MQTT")?)?);
    let connect = move |_, options: Options| {
        let builder = Builder::new(broker.clone()).reconnect(options.reconnect);
        builder.delivery_window(options.delivery_window).software(options.software).connect()
    };
    let gateway = Gateway::start(config, connect).await?;
    println!("gateway mqtt://{}", gateway.address());
    std::future::pending().await
}
