//! Zenoh clients and routers over TCP, or over TLS if the routers have a certificate. Congestion blocks the publisher
//! instead of dropping messages. All other settings are the defaults.

use crate::Failure;
use crate::role::{
    Command, Meter, STAMP, Sender, commands, moment_of, read_trust, serve_subscriber, tell_ready, with_trust,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zenoh::qos::CongestionControl;
use zenoh::{Config, Session, Wait};

const KEY: &str = "bench/x";

/// A router's port, and the directory of its certificate if it has one.
struct Place<'a>(u16, Option<&'a Path>);

impl Place<'_> {
    fn endpoint(&self) -> String {
        format!("{}/127.0.0.1:{}", if self.1.is_some() { "tls" } else { "tcp" }, self.0)
    }
}

fn open(mode: &str, listen: Option<Place<'_>>, connect: Option<&str>) -> Result<Session, Failure> {
    let mut config = Config::default();
    config.insert_json5("mode", &format!("\"{mode}\""))?;
    config.insert_json5("scouting/multicast/enabled", "false")?;
    let own = listen.as_ref().and_then(|place| place.1);
    let listen = listen.as_ref().map(|place| format!("\"{}\"", place.endpoint())).unwrap_or_default();
    config.insert_json5("listen/endpoints", &format!("[{listen}]"))?;
    let (connect, trusted) = connect.map_or((None, None), |address| {
        let (address, trusted) = read_trust(address);
        (Some(format!("\"{address}\"")), trusted)
    });
    let connect = connect.unwrap_or_default();
    let mut tls = serde_json::Map::new();
    let mut set = |field: &str, file: Option<PathBuf>| {
        if let Some(file) = file {
            tls.insert(field.into(), file.to_string_lossy().into());
        }
    };
    set("root_ca_certificate", trusted);
    set("listen_certificate", own.map(|directory| directory.join("certificate.pem")));
    set("listen_private_key", own.map(|directory| directory.join("key.pem")));
    if !tls.is_empty() {
        config.insert_json5("transport/link/tls", &serde_json::Value::Object(tls).to_string())?;
    }
    config.insert_json5("connect/endpoints", &format!("[{connect}]"))?;
    zenoh::open(config).wait()
}

/// Runs a router, which uses the certificate in `directory` if that is given.
pub(crate) fn serve_router(port: u16, upstream: Option<&str>, directory: Option<&Path>) -> Result<(), Failure> {
    let endpoint = Place(port, directory).endpoint();
    let _session = open("router", Some(Place(port, directory)), upstream)?;
    tell_ready(&directory.map_or(endpoint.clone(), |directory| with_trust(&endpoint, directory)));
    commands::<Command>().count();
    Ok(())
}

pub(crate) struct Publisher {
    publisher: zenoh::pubsub::Publisher<'static>,
    message: Vec<u8>,
    _session: Session,
}

impl Publisher {
    pub(crate) fn connect(address: &str, body: usize) -> Result<Publisher, Failure> {
        let session = open("client", None, Some(address))?;
        let publisher = session.declare_publisher(KEY).congestion_control(CongestionControl::Block).wait()?;
        tell_ready("");
        Ok(Publisher { publisher, message: vec![0; body.max(STAMP)], _session: session })
    }
}

impl Sender for Publisher {
    fn send(&mut self, moments: &[u64]) {
        for moment in moments {
            self.message[..STAMP].copy_from_slice(&moment.to_le_bytes());
            self.publisher.put(self.message.clone()).wait().expect("the session lives");
        }
    }
}

pub(crate) fn subscribe(address: &str, connections: usize) -> Result<(), Failure> {
    let meter = Arc::new(Meter::default());
    let mut kept = Vec::new();
    for _ in 0..connections {
        let session = open("client", None, Some(address))?;
        let counting = Arc::clone(&meter);
        let subscriber = session
            .declare_subscriber(KEY)
            .callback(move |sample| counting.take(&[moment_of(&sample.payload().to_bytes())]))
            .wait()?;
        kept.push((session, subscriber));
    }
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}
