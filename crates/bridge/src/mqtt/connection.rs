//! One MQTT 5 connection: the handshake, keepalive, and packets in both directions.

use super::Mqtt;
use super::decoder::{PacketDecoder, Received};
use crate::failure::{Context, Failure};
use crate::silence::{Activity, Watched};
use crate::tls;
use futures::{SinkExt, StreamExt};
use rmqtt_codec::error::DecodeError;
use rmqtt_codec::v5::{Codec, Connect, ConnectAck, ConnectAckReason, DisconnectReasonCode, Packet};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::task::AbortOnDropHandle;

const KEEP_ALIVE_SECONDS: u16 = 30;
/// The time after which a silent server counts as lost.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_UNREAD_PACKETS: usize = 256;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

type Reader = FramedRead<ReadHalf<Box<dyn Socket>>, PacketDecoder>;
type Writer = FramedWrite<WriteHalf<Box<dyn Socket>>, Codec>;

/// The end of a connection.
pub(super) struct Closed {
    pub(super) failure: Failure,
    pub(super) cause: Cause,
}

pub(super) enum Cause {
    /// The server objects to a packet, so sending it again would have the same effect.
    InvalidPacket,
    NotAuthorized,
    /// The server or the network has a problem that no packet has caused.
    Outage,
    Unknown,
}

impl From<Closed> for Failure {
    fn from(closed: Closed) -> Failure {
        closed.failure.permanent_if(matches!(closed.cause, Cause::InvalidPacket))
    }
}

enum Write {
    Packet(Packet),
    Flush(oneshot::Sender<()>),
}

pub(super) struct Connection {
    pub(super) connack: Box<ConnectAck>,
    pub(super) activity: Activity,
    pub(super) ping_interval: Duration,
    /// The number of messages in flight limits this queue.
    writes: mpsc::UnboundedSender<Write>,
    packets: mpsc::Receiver<Result<Received, Closed>>,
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
        let activity = Activity::default();
        let (reader, writer) = tokio::io::split(dial(bridge, activity.clone()).await?);
        let mut reader = FramedRead::new(reader, PacketDecoder);
        let mut writer = FramedWrite::new(writer, Codec::new(0, 0));
        writer.send(Packet::Connect(Box::new(connect))).await.context("cannot send CONNECT")?;
        let hint = "the server must speak MQTT 5; check the port, the URL's scheme and the client certificate";
        let first = read(&mut reader, &activity).await.map_err(|closed| Failure::from(closed).hint(hint))?;
        let Received::Packet(Packet::ConnectAck(connack)) = first else {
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
        let ping_interval = Duration::from_secs(seconds.unwrap_or(KEEP_ALIVE_SECONDS).into()) / 2;
        let (writes, queue) = mpsc::unbounded_channel();
        let (sender, packets) = mpsc::channel(MAX_UNREAD_PACKETS);
        let reading = tokio::spawn(read_all(reader, activity.clone(), sender));
        let tasks = [reading, tokio::spawn(write_all(writer, queue, ping_interval))];
        Ok(Connection { connack, activity, ping_interval, writes, packets, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// Queues a packet. If writing fails, the reader has the cause, and the packets that preceded it.
    pub(super) fn send(&self, packet: Packet) {
        let _ = self.writes.send(Write::Packet(packet));
    }

    /// Waits until the queued packets are written.
    pub(super) async fn flush(&self) -> Result<(), Failure> {
        let (done, flushed) = oneshot::channel();
        let _ = self.writes.send(Write::Flush(done));
        let flushed = self.activity.unless_silent(RESPONSE_TIMEOUT, flushed).await;
        flushed.and_then(Result::ok).ok_or_else(|| Failure::temporary("cannot write to the MQTT server"))
    }

    /// This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Received, Closed> {
        self.packets.recv().await.unwrap_or_else(|| Err(closed()))
    }

    pub(super) fn try_next(&mut self) -> Result<Option<Received>, Closed> {
        self.packets.try_recv().ok().transpose()
    }
}

async fn dial(bridge: &Mqtt, activity: Activity) -> Result<Box<dyn Socket>, Failure> {
    let (url, tls) = (&bridge.endpoint.url, bridge.endpoint.tls.clone());
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_u16().unwrap_or(if tls.is_some() { 8883 } else { 1883 });
    let socket = TcpStream::connect((host, port)).await.map_err(Failure::temporary)?;
    socket.set_nodelay(true).map_err(Failure::temporary)?;
    let socket = Watched::new(socket, activity);
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(host.to_owned()).map_err(Failure::permanent)?;
    match TlsConnector::from(Arc::new(tls)).connect(name, socket).await {
        Ok(socket) => Ok(Box::new(socket)),
        Err(error) if tls::is_tls_error(&error) => Err(Failure::permanent(error).hint(tls::HINT)),
        Err(error) => Err(Failure::temporary(error)),
    }
}

async fn read(reader: &mut Reader, activity: &Activity) -> Result<Received, Closed> {
    let (cause, text) = match activity.unless_silent(RESPONSE_TIMEOUT, reader.next()).await {
        None => (Cause::Outage, "the MQTT server does not respond".into()),
        Some(next) => match next.ok_or_else(closed)? {
            Ok(Received::Packet(Packet::Disconnect(packet))) => {
                (cause_of(packet.reason_code), format!("the MQTT server disconnected: {:?}", packet.reason_code))
            }
            Ok(received) => return Ok(received),
            Err(DecodeError::Io(error)) => (Cause::Unknown, format!("cannot read from the MQTT server: {error}")),
            // Mosquitto 2.0 enforces `message_size_limit` with a reason code that PUBACK does not have.
            Err(error) => (Cause::InvalidPacket, format!("the MQTT server sent an invalid response: {error}")),
        },
    };
    Err(Closed { failure: Failure::temporary(text), cause })
}

fn cause_of(code: DisconnectReasonCode) -> Cause {
    use DisconnectReasonCode::*;
    match code {
        MalformedPacket | ProtocolError | TopicNameInvalid | PacketTooLarge | PayloadFormatInvalid => {
            Cause::InvalidPacket
        }
        NotAuthorized => Cause::NotAuthorized,
        ServerBusy
        | ServerShuttingDown
        | SessionTakenOver
        | MessageRateTooHigh
        | QuotaExceeded
        | UseAnotherServer
        | ServerMoved
        | ConnectionRateExceeded
        | MaximumConnectTime => Cause::Outage,
        _ => Cause::Unknown,
    }
}

async fn read_all(mut reader: Reader, activity: Activity, packets: mpsc::Sender<Result<Received, Closed>>) {
    loop {
        let packet = read(&mut reader, &activity).await;
        let (has_failed, is_pong) = (packet.is_err(), matches!(packet, Ok(Received::Packet(Packet::PingResponse))));
        if !is_pong && (packets.send(packet).await.is_err() || has_failed) {
            return;
        }
    }
}

/// Writes the queued packets and the pings. Ends silently when a write fails, because the reader reports that.
async fn write_all(mut writer: Writer, mut queue: mpsc::UnboundedReceiver<Write>, ping_interval: Duration) {
    let mut next_ping = Instant::now() + ping_interval;
    loop {
        let write = tokio::select! {
            Some(write) = queue.recv() => write,
            () = sleep_until(next_ping) => {
                next_ping = Instant::now() + ping_interval;
                Write::Packet(Packet::PingRequest)
            }
        };
        let result = match write {
            Write::Packet(packet) if queue.is_empty() => writer.send(packet).await,
            Write::Packet(packet) => writer.feed(packet).await,
            Write::Flush(done) => writer.flush().await.map(|()| _ = done.send(())),
        };
        if result.is_err() {
            return;
        }
    }
}

fn closed() -> Closed {
    Closed { failure: Failure::temporary("the MQTT server closed the connection"), cause: Cause::Unknown }
}
