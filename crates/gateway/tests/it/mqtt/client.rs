//! A low-level MQTT client that gives tests full control over each packet.

use crate::site::{Site, soon};
use bytes::BytesMut;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{
    Codec, Connect, ConnectAck, LastWill, Packet, PublishAck, PublishAck2, PublishAck2Reason, PublishAckReason,
    PublishProperties, Subscribe, SubscriptionOptions,
};
use std::num::NonZeroU16;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder, Encoder};

pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Transport for S {}

pub(crate) struct Client {
    stream: Box<dyn Transport>,
    codec: Codec,
    read: BytesMut,
}

pub(super) fn id(id: u16) -> NonZeroU16 {
    NonZeroU16::new(id).unwrap()
}

/// Creates a message with default properties.
pub(crate) fn message(topic: &str, payload: &str, qos: QoS) -> Publish {
    let packet_id = (qos > QoS::AtMostOnce).then_some(id(1));
    let (topic, payload) = (topic.into(), payload.to_owned().into());
    let properties = Some(PublishProperties::default());
    Publish { dup: false, retain: false, qos, topic, packet_id, payload, properties }
}

pub(crate) fn with_qos(qos: QoS) -> SubscriptionOptions {
    SubscriptionOptions { qos, ..SubscriptionOptions::default() }
}

impl Client {
    pub(super) async fn open(site: &Site) -> Client {
        Client::over(TcpStream::connect(site.gateway.mqtt_address().unwrap()).await.unwrap())
    }

    pub(crate) fn over(stream: impl Transport + 'static) -> Client {
        Client { stream: Box::new(stream), codec: Codec::default(), read: BytesMut::new() }
    }

    /// Connects, and also returns the CONNACK.
    pub(crate) async fn connect(site: &Site, connect: Connect) -> (Client, ConnectAck) {
        let mut client = Client::open(site).await;
        client.send(connect).await;
        match client.next().await {
            Packet::ConnectAck(ack) => (client, *ack),
            other => panic!("{other:?}"),
        }
    }

    /// Connects with a clean session.
    pub(crate) async fn new(site: &Site, name: &str) -> Client {
        Client::connect(site, Connect { clean_start: true, ..Connect::default() }.client_id(name.to_owned())).await.0
    }

    pub(crate) async fn send(&mut self, packet: impl Into<Packet>) {
        self.try_send(packet.into()).await.unwrap();
    }

    /// Sends a packet, and returns the next one unless the connection ends.
    pub(crate) async fn ask(&mut self, packet: Packet) -> Option<Packet> {
        self.try_send(packet).await.ok()?;
        self.next_or_end().await
    }

    async fn try_send(&mut self, packet: Packet) -> std::io::Result<()> {
        let mut bytes = BytesMut::new();
        self.codec.encode(packet, &mut bytes).unwrap();
        self.stream.write_all(&bytes).await
    }

    /// Publishes a QoS 1 message and checks that the next packet is a successful PUBACK.
    pub(crate) async fn publish(&mut self, publish: Publish) {
        self.send(publish).await;
        assert!(matches!(self.next().await, Packet::PublishAck(ack) if ack.reason_code as u8 == 0));
    }

    /// Sends DISCONNECT and waits for the connection to close.
    pub(super) async fn disconnect(mut self) {
        self.send(Packet::Disconnect(Default::default())).await;
        assert!(self.next_or_end().await.is_none());
    }

    pub(super) async fn send_bytes(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Returns the next packet. Panics if the connection ends.
    pub(crate) async fn next(&mut self) -> Packet {
        self.next_or_end().await.expect("the connection has ended")
    }

    pub(crate) async fn next_or_end(&mut self) -> Option<Packet> {
        loop {
            if let Some((packet, _)) = self.codec.decode(&mut self.read).unwrap() {
                return Some(packet);
            }
            if soon(self.stream.read_buf(&mut self.read)).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// Returns the next packet, which must be a PUBLISH.
    pub(crate) async fn message(&mut self) -> Publish {
        match self.next().await {
            Packet::Publish(publish) => *publish,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the next message, and acknowledges it if it has QoS 1.
    pub(super) async fn take(&mut self) -> Publish {
        let publish = self.message().await;
        if let (QoS::AtLeastOnce, Some(id)) = (publish.qos, publish.packet_id) {
            self.send(Packet::PublishAck(ack(id))).await;
        }
        publish
    }

    /// Checks that the next packet is the answer to a ping, and so that the gateway has read all earlier packets.
    pub(super) async fn ping(&mut self) {
        self.send(Packet::PingRequest).await;
        assert_eq!(self.next().await, Packet::PingResponse);
    }

    /// Checks that the server ends the connection, and returns its reason code.
    pub(super) async fn disconnection(&mut self) -> u8 {
        let Packet::Disconnect(disconnect) = self.next().await else { panic!("no DISCONNECT") };
        assert_eq!(self.next_or_end().await, None);
        disconnect.reason_code as u8
    }

    /// Subscribes and returns the reason codes.
    pub(crate) async fn subscribe(&mut self, pattern: &str, options: SubscriptionOptions) -> Vec<u8> {
        self.subscribe_where(pattern, options, &[]).await.0
    }

    /// Subscribes with `$where` filters. Returns the reason codes and the reason string.
    pub(super) async fn subscribe_where(
        &mut self,
        pattern: &str,
        options: SubscriptionOptions,
        filters: &[&str],
    ) -> (Vec<u8>, String) {
        self.send(subscription(pattern, options, filters)).await;
        match self.next().await {
            Packet::SubscribeAck(ack) => (
                ack.status.into_iter().map(|status| status as u8).collect(),
                ack.reason_string.map(|reason| reason.to_string()).unwrap_or_default(),
            ),
            other => panic!("{other:?}"),
        }
    }
}

/// A SUBSCRIBE with `$where` filters.
pub(super) fn subscription(pattern: &str, options: SubscriptionOptions, filters: &[&str]) -> Packet {
    let user_properties = filters.iter().map(|filter| ("$where".into(), (*filter).into())).collect();
    let topic_filters = vec![(pattern.into(), options)];
    Packet::Subscribe(Subscribe { packet_id: id(9), id: None, user_properties, topic_filters })
}

/// A CONNECT that resumes a persistent session, or starts one.
pub(super) fn persistent(client: &str) -> Connect {
    Connect { session_expiry_interval_secs: 3_600, ..Connect::default() }.client_id(client.to_owned())
}

/// A retained QoS 1 will with the payload `offline`.
pub(crate) fn will(topic: &str, delay: u32) -> LastWill {
    LastWill {
        qos: QoS::AtLeastOnce,
        retain: true,
        topic: topic.into(),
        message: "offline".into(),
        will_delay_interval_sec: Some(delay),
        correlation_data: None,
        message_expiry_interval: None,
        content_type: None,
        user_properties: Vec::new(),
        is_utf8_payload: None,
        response_topic: None,
    }
}

/// PUBACK or PUBREC.
pub(super) fn ack(packet_id: NonZeroU16) -> PublishAck {
    PublishAck { packet_id, reason_code: PublishAckReason::Success, properties: Vec::new(), reason_string: None }
}

/// PUBREL or PUBCOMP.
pub(super) fn release(packet_id: NonZeroU16) -> PublishAck2 {
    let reason_code = PublishAck2Reason::Success;
    PublishAck2 { packet_id, reason_code, properties: Vec::new(), reason_string: None }
}
