//! Password files, ACL files, listeners, `$SYS` and the list of devices.

mod certificates;
mod devices;
mod listeners;
mod users;

use crate::mqtt::client::{Client, Transport, message};
use crate::site::Site;
use enroute_testkit::TempDir;
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Connect, Packet, Subscribe, SubscriptionOptions};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use tokio::net::TcpStream;

/// The users `sha512`, `pbkdf2`, `long salt` and `argon2id`, each with the password `secret`.
const PASSWORDS: &str = include_str!("../../../testdata/passwords.txt");

const NOT_AUTHORIZED: u8 = 0x87;
const SERVER_BUSY: u8 = 0x89;

/// A client that has logged in.
struct Device {
    client: Client,
}

/// A directory with the files that a configuration names.
struct Files(PathBuf);

impl Files {
    fn new(test: &str) -> Files {
        Files(TempDir::for_test(&format!("operator-{test}")))
    }

    /// Writes a file, and returns the setting of the same name.
    fn setting(&self, name: &str, content: &str) -> String {
        std::fs::write(self.0.join(name), content).unwrap();
        format!("{name} = {:?}\n", self.0.join(name))
    }
}

fn login(id: &str, user: Option<&str>, password: Option<&str>) -> Connect {
    let (username, password) = (user.map(Into::into), password.map(|password| password.to_owned().into()));
    Connect { clean_start: true, username, password, ..Connect::default() }.client_id(id.to_owned())
}

fn reload(site: &Site, settings: &str) {
    site.gateway.reload(&toml::from_str(settings).unwrap()).unwrap();
}

impl Device {
    /// Connects, or returns the reason code. It is `None` if the connection ends without a CONNACK.
    async fn over(stream: impl Transport + 'static, connect: Connect) -> Result<Device, Option<u8>> {
        let mut device = Device { client: Client::over(stream) };
        match device.client.ask(connect.into()).await {
            Some(Packet::ConnectAck(ack)) if ack.reason_code as u8 == 0 => Ok(device),
            Some(Packet::ConnectAck(ack)) => Err(Some(ack.reason_code as u8)),
            _ => Err(None),
        }
    }

    async fn at(address: SocketAddr, connect: Connect) -> Result<Device, Option<u8>> {
        Device::over(TcpStream::connect(address).await.unwrap(), connect).await
    }

    /// Connects to the main listener, as a user with the password `secret` or anonymously.
    async fn new(site: &Site, id: &str, user: Option<&str>) -> Device {
        Device::at(site.gateway.mqtt_address().unwrap(), login(id, user, user.and(Some("secret")))).await.unwrap()
    }

    async fn is_connected(&mut self) -> bool {
        matches!(self.client.ask(Packet::PingRequest).await, Some(Packet::PingResponse))
    }

    /// Returns whether a message is accepted.
    async fn publish(&mut self, topic: &str) -> bool {
        match self.client.ask(message(topic, "x", QoS::AtLeastOnce).into()).await {
            Some(Packet::PublishAck(ack)) => (ack.reason_code as u8) < 0x80,
            other => panic!("{other:?}"),
        }
    }

    async fn subscribe(&mut self, patterns: &[&str], qos: QoS) {
        let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
        let topic_filters = patterns.iter().map(|pattern| ((*pattern).into(), options)).collect();
        let subscribe = Subscribe { packet_id: NonZeroU16::MIN, id: None, user_properties: Vec::new(), topic_filters };
        match self.client.ask(Packet::Subscribe(subscribe)).await {
            Some(Packet::SubscribeAck(ack)) => {
                assert!(ack.status.iter().all(|status| (*status as u8) < 0x80), "{ack:?}")
            }
            other => panic!("{other:?}"),
        }
    }
}
