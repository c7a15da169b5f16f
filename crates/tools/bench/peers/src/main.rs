//! Runs other messaging systems in the roles of `enroute-bench forward`. Zenoh uses its own library. NATS uses either
//! its own library or a minimal client, and Mosquitto a minimal client, which is cheaper than any library.
//!
//! With the argument `rabbitmq`, it is RabbitMQ's client in `enroute-bench filtering`. With `quamina`, it runs that
//! matcher for `enroute-bench match --shapes`.

/// Included by path, like `role`.
#[path = "../../src/support/clock.rs"]
#[allow(dead_code)]
mod clock;
mod jetstream;
mod mosquitto;
/// Included by path, like `role`.
#[path = "../../../testkit/src/mqtt/mod.rs"]
#[allow(dead_code, unused_imports)]
mod mqtt;
mod nats;
#[cfg(feature = "nats-library")]
mod nats_library;
/// Included by path, like `role`.
#[path = "../../src/support/platform.rs"]
#[allow(dead_code)]
mod platform;
mod quamina_engine;
mod rabbitmq;
/// Included by path, so that this program builds without Enroute.
#[path = "../../src/forward/role.rs"]
#[allow(dead_code)]
mod role;
#[cfg(feature = "zenoh")]
mod zenoh_peer;

use role::{Role, serve_publisher};
use std::error::Error;
use std::process::ExitCode;

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [name, ports] if name == "rabbitmq" => rabbitmq::serve(ports),
        [name] if name == "quamina" => quamina_engine::serve(),
        [role] if let Ok(role) = serde_json::from_str(role) => play(role),
        _ => {
            eprintln!("enroute-bench-peers: only enroute-bench starts this program");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("enroute-bench-peers: {error}");
            ExitCode::FAILURE
        }
    }
}

fn play(role: Role) -> Result<(), Failure> {
    match role {
        #[cfg(feature = "zenoh")]
        Role::Broker { port, upstream, data_dir, .. } => {
            zenoh_peer::serve_router(port, upstream.as_deref(), data_dir.as_deref())
        }
        Role::Publisher { system, address, body } => {
            match system.as_str() {
                #[cfg(feature = "zenoh")]
                "zenoh" | "zenoh-tls" => serve_publisher(&mut zenoh_peer::Publisher::connect(&address, body)?),
                "nats" => serve_publisher(&mut nats::Publisher::connect(&address, body)?),
                "jetstream" => serve_publisher(&mut jetstream::Publisher::connect(&address, body)?),
                #[cfg(feature = "nats-library")]
                "nats-library" | "nats-tls" => serve_publisher(&mut nats_library::Publisher::connect(&address, body)?),
                name if name.starts_with("mosquitto") => {
                    serve_publisher(&mut mosquitto::Publisher::connect(name, &address, body)?)
                }
                _ => return Err(left_out(&system)),
            }
            Ok(())
        }
        Role::Subscriber { system, address, connections } => match system.as_str() {
            #[cfg(feature = "zenoh")]
            "zenoh" | "zenoh-tls" => zenoh_peer::subscribe(&address, connections),
            "nats" => nats::subscribe(&address, connections),
            "jetstream" => jetstream::subscribe(&address, connections),
            #[cfg(feature = "nats-library")]
            "nats-library" | "nats-tls" => nats_library::subscribe(&address, connections),
            name if name.starts_with("mosquitto") => mosquitto::subscribe(name, &address, connections),
            _ => Err(left_out(&system)),
        },
        #[cfg(not(feature = "zenoh"))]
        Role::Broker { system, .. } => Err(left_out(&system)),
        Role::Foreign { .. } => Err("a topic is exact: others' subscriptions mean nothing".into()),
    }
}

fn left_out(system: &str) -> Failure {
    format!("built without {system}").into()
}
