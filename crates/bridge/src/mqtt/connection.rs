//! One MQTT 5 connection: the handshake, keepalive, and packets in both directions.

use super::Mqtt;
use crate::failure::{Context, Failure};
use crate::tls;
use futures::{SinkExt, StreamExt};
use rmqtt_codec::error::DecodeError;
use rmqtt_codec::v5::{Codec, Connect, ConnectAck, ConnectAckReason, DisconnectReasonCode, Packet};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::task::AbortOnDropHandle;

const KEEP_ALIVE_SECONDS: u16 = 30;
/// The time after which a server that is silent, or that does not read, counts as lost.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_UNREAD_PACKETS: usize = 256;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

type Reader = FramedRead<ReadHalf<Box<dyn Socket>>, Codec>;
type Writer = FramedWrite<WriteHalf<Box<dyn Socket>>, Codec>;

pub(super) struct Connection {
    pub(super) connack: Box<ConnectAck>,
    writer: Arc<Mutex<Writer>>,
    packets: mpsc::Receiver<Result<Packet, Failure>>,
    /// Keeps the connection alive while its owner waits for Enroute.
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Connection {
    /// Connects, adding the bridge's credentials to `connect`.
    pub(super) async fn open(bridge: &Mqtt, connect: Connect) -> Result<Connection, Failure> {
        let connect = Connect {
            keep_alive: KEEP_ALIVE_SECONDS,
            username: bridge.username.clone().map(Into::into),
            password: bridge.password.clone().map(Into::into),
            ..connect
        };
        let opened = timeout(CONNECT_TIMEOUT, Connection::handshake(bridge, connect)).await;
        let opened = opened.unwrap_or_else(|_| Err(Failure::temporary("timed out")));
        opened.map_err(|failure| failure.at(format_args!("cannot connect to {}", bridge.endpoint.server())))
    }

    async fn handshake(bridge: &Mqtt, connect: Connect) -> Result<Connection, Failure> {
        let (reader, writer) = tokio::io::split(dial(bridge).await?);
        // There is no size limit, because a server would silently discard the messages that exceed it.
        let mut reader = FramedRead::new(reader, Codec::new(0, 0));
        let mut writer = FramedWrite::new(writer, Codec::new(0, 0));
        writer.send(Packet::Connect(Box::new(connect))).await.context("cannot send CONNECT")?;
        let hint = "the server must speak MQTT 5; check the port, the URL's scheme and the client certificate";
        let Packet::ConnectAck(connack) = read(&mut reader).await.map_err(|failure| failure.hint(hint))? else {
            return Err(Failure::permanent("the server sent no CONNACK"));
        };
        let refused = Failure::temporary(format_args!("the server refused: {:?}", connack.reason_code));
        match connack.reason_code {
            ConnectAckReason::Success => {}
            ConnectAckReason::BadUserNameOrPassword | ConnectAckReason::NotAuthorized => {
                return Err(refused.permanent_if(true).hint("check `username` and `password`"));
            }
            ConnectAckReason::ClientIdentifierNotValid => {
                return Err(refused.permanent_if(true).hint("set `client_id`"));
            }
            _ => return Err(refused),
        }
        let seconds = connack.server_keepalive_sec.filter(|seconds| (1..KEEP_ALIVE_SECONDS).contains(seconds));
        let interval = Duration::from_secs(seconds.unwrap_or(KEEP_ALIVE_SECONDS).into()) / 2;
        let (writer, (sender, packets)) = (Arc::new(Mutex::new(writer)), mpsc::channel(MAX_UNREAD_PACKETS));
        let tasks = [tokio::spawn(read_all(reader, sender)), tokio::spawn(ping(Arc::clone(&writer), interval))];
        Ok(Connection { connack, writer, packets, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    pub(super) async fn send(&self, packets: impl IntoIterator<Item = Packet>) -> Result<(), Failure> {
        const FAILED: &str = "cannot write to the MQTT server";
        let mut writer = timeout(RESPONSE_TIMEOUT, self.writer.lock()).await.context(FAILED)?;
        for packet in packets {
            timeout(RESPONSE_TIMEOUT, writer.feed(packet)).await.context(FAILED)?.context(FAILED)?;
        }
        timeout(RESPONSE_TIMEOUT, writer.flush()).await.context(FAILED)?.context(FAILED)
    }

    pub(super) async fn next(&mut self) -> Result<Packet, Failure> {
        self.packets.recv().await.unwrap_or_else(|| Err(closed()))
    }

    pub(super) fn try_next(&mut self) -> Result<Option<Packet>, Failure> {
        self.packets.try_recv().ok().transpose()
    }
}

async fn dial(bridge: &Mqtt) -> Result<Box<dyn Socket>, Failure> {
    let (url, tls) = (&bridge.endpoint.url, bridge.endpoint.tls.clone());
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_u16().unwrap_or(if tls.is_some() { 8883 } else { 1883 });
    let socket = TcpStream::connect((host, port)).await.map_err(Failure::temporary)?;
    socket.set_nodelay(true).map_err(Failure::temporary)?;
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(host.to_owned()).map_err(Failure::permanent)?;
    match TlsConnector::from(Arc::new(tls)).connect(name, socket).await {
        Ok(socket) => Ok(Box::new(socket)),
        Err(error) if tls::is_tls_error(&error) => Err(Failure::permanent(error).hint(tls::HINT)),
        Err(error) => Err(Failure::temporary(error)),
    }
}

/// The failure is permanent if the server objects to a packet, so that sending it again would have the same effect.
async fn read(reader: &mut Reader) -> Result<Packet, Failure> {
    let next = timeout(RESPONSE_TIMEOUT, reader.next()).await;
    let next = next.map_err(|_| Failure::temporary("the MQTT server does not respond"))?;
    match next.ok_or_else(closed)? {
        Ok((Packet::Disconnect(packet), _)) => {
            use DisconnectReasonCode::*;
            let code = packet.reason_code;
            let is_objection = matches!(
                code,
                MalformedPacket | ProtocolError | TopicNameInvalid | PacketTooLarge | PayloadFormatInvalid
            );
            Err(Failure::temporary(format_args!("the MQTT server disconnected: {code:?}")).permanent_if(is_objection))
        }
        Ok((packet, _)) => Ok(packet),
        Err(DecodeError::Io(error)) => {
            Err(Failure::temporary(format_args!("cannot read from the MQTT server: {error}")))
        }
        // Mosquitto 2.0 enforces `message_size_limit` with a reason code that PUBACK does not have.
        Err(error) => Err(Failure::permanent("the MQTT server sent an invalid response").because(&error)),
    }
}

async fn read_all(mut reader: Reader, packets: mpsc::Sender<Result<Packet, Failure>>) {
    loop {
        let packet = read(&mut reader).await;
        let has_failed = packet.is_err();
        if !matches!(packet, Ok(Packet::PingResponse)) && (packets.send(packet).await.is_err() || has_failed) {
            return;
        }
    }
}

/// Ends silently when a write fails, because the reader reports the lost connection.
async fn ping(writer: Arc<Mutex<Writer>>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await; // sleep: the keepalive interval
        if writer.lock().await.send(Packet::PingRequest).await.is_err() {
            return;
        }
    }
}

fn closed() -> Failure {
    Failure::temporary("the MQTT server closed the connection")
}
