//! The handshake that turns a connection to another broker into a link.
//!
//! The dialler opens the control stream and sends its hello. The other broker acknowledges it, or refuses it with a
//! reason. The dialler then opens the data stream and sends the link's id, which the other broker echoes. The link
//! exists only when both streams are acknowledged, because an acceptor that is not polled in time drops streams
//! silently, and only the missing reply reveals that. With the link's id, each side announces its [`LinkFeatures`].
//!
//! Both streams use the connection that was dialled for the link.
//! A broker that is refused because it is revoked gets its revocation with the refusal, whichever side has dialled.
//!
//! A broker whose release is too old is refused in every role. The refusal precedes the data stream, so neither side has
//! a link at any time, and an old leaf keeps its events.

use crate::channels::swarm::DialFailure;
use crate::endpoints::activity::Activity;
use crate::endpoints::connection::{Connection, is_unsupported};
use crate::frames::{FramedReader, ReadError, send_and_close, write};
use crate::links::{LinkContext, renewal};
use crate::local::broker_label;
use crate::membership::roster;
use crate::releases::old_release_of;
use crate::status::old_brokers::OldBroker;
use bytes::{Bytes, BytesMut};
use enroute_broker::Neighbour;
use enroute_transport::ConnectionMeter;
use enroute_types::{BrokerId, Role};
use enroute_wire::{
    BROKER_PROTOCOL, BROKER_VERSIONS, ControlFrame, DataFrame, DataHello, EVENT_PROTOCOL, Frame, Goodbye, Hello,
    HelloAck, HelloRefused, Kind, LinkFeatures, RefusalCode, ShortText, Traffic, WireError,
};
use libp2p::swarm::ConnectionId;
use libp2p::{PeerId, Stream, StreamProtocol};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::AsyncWrite;
use tokio::sync::oneshot;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};

/// The timeout of each step of the handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(12);
/// The most attempts to open a stream that is dropped without a reply.
const MAX_ATTEMPTS: u32 = 9;
/// The longest delay before the second attempt. It doubles with each attempt. The actual delay is a random part of it,
/// which spreads out diallers whose streams have displaced each other.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(10);
/// The cost of a link until its round-trip time has been measured.
const INITIAL_COST: u32 = 1;

/// A stream that has not been split yet.
pub(crate) type FramedStream = FramedReader<Compat<Stream>>;

/// Both streams of a link, after the handshake.
pub(crate) struct Established {
    pub(crate) peer: PeerId,
    /// The neighbour's hello.
    pub(crate) hello: Hello,
    /// The incarnation that this broker sent in its own hello.
    own_incarnation: u64,
    /// The round trip during the handshake. The neighbour's first heartbeat can take that much longer than later ones.
    pub(crate) round_trip: Duration,
    /// The features that the neighbour announced on the data stream.
    pub(crate) features: LinkFeatures,
    pub(crate) control: FramedStream,
    pub(crate) data: FramedStream,
    pub(crate) connection: Connection,
}

impl Established {
    /// Ends the link before it has begun.
    pub(crate) async fn decline(mut self, reason: &str) {
        if let Ok(goodbye) = encode(&ControlFrame::Goodbye(Goodbye::Other(ShortText::clip(reason)))) {
            send_and_close(self.control.get_mut(), &goodbye).await;
        }
    }

    /// The counters of the link's connection.
    pub(crate) fn activity(&mut self) -> Activity {
        let meter = ConnectionMeter::of(self.control.get_mut().get_mut());
        Activity::new([self.control.reads(), self.data.reads()], meter)
    }

    /// Describes the neighbour for the core.
    pub(crate) fn neighbour(&self) -> Neighbour {
        let Hello { broker, role, incarnation, start_nonce, dialled_by, dial, .. } = self.hello;
        Neighbour {
            broker,
            role,
            peer_id: self.peer.to_string().into(),
            incarnation,
            start_nonce,
            dialled_by,
            dial,
            cost: INITIAL_COST,
            told_incarnation: self.own_incarnation,
        }
    }
}

/// The reason why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The other broker refused this one.
    #[error("refused by the other side: {}", .0.text)]
    RefusedByPeer(HelloRefused),
    /// The other broker refused this one, and has sent a later invitation.
    #[error("the other side has renewed this broker's invitation")]
    Renewed,
    /// The other broker has enough links, and is reachable by another path.
    #[error("refused by the other side: {0}")]
    Full(String),
    /// This broker refused the other one.
    #[error("{}", .0.text)]
    RefusedLocally(HelloRefused),
    /// This broker refused the other one for its release.
    #[error("{}", .0.reason())]
    TooOld(OldBroker),
    #[error("the remote peer is not an Enroute broker: it does not support {0}")]
    NotABroker(String),
    #[error("failed to open stream: {0}")]
    Open(io::Error),
    #[error("protocol violation by the remote peer: {0}")]
    Protocol(String),
    #[error("{0}")]
    Read(#[from] ReadError),
    #[error("the connection closed during the handshake")]
    Ended,
    #[error("the handshake timed out")]
    Timeout,
}

impl HandshakeError {
    /// The consequence for the next dial.
    pub(crate) fn dial_failure(&self) -> DialFailure {
        match self {
            HandshakeError::Full(_) => DialFailure::Full,
            HandshakeError::Renewed => DialFailure::Renewed,
            HandshakeError::TooOld(_) => DialFailure::Refused,
            HandshakeError::RefusedByPeer(refused) | HandshakeError::RefusedLocally(refused)
                if matches!(refused.code, RefusalCode::NotAllowed | RefusalCode::Version) =>
            {
                DialFailure::Refused
            }
            _ => DialFailure::Transient,
        }
    }

    /// The refusal to send, if this broker has refused the other one.
    fn refusal(&self) -> Option<HelloRefused> {
        match self {
            HandshakeError::RefusedLocally(refusal) => Some(refusal.clone()),
            HandshakeError::TooOld(broker) => Some(HelloRefused::new(RefusalCode::Version, broker.reason())),
            _ => None,
        }
    }
}

/// The links whose control stream is acknowledged and whose data stream has not arrived yet.
#[derive(Default)]
pub(crate) struct PendingDataStreams {
    waiting: Mutex<BTreeMap<(ConnectionId, BrokerId, u64), PendingDataStream>>,
}

struct PendingDataStream {
    own_features: LinkFeatures,
    sender: oneshot::Sender<DataStream>,
}

/// An inbound data stream that has been acknowledged.
struct DataStream {
    frames: FramedStream,
    /// The neighbour's features.
    features: LinkFeatures,
    /// The arrival of its protocol's name. The first frame may come with that, or a round trip later.
    opened_at: Instant,
}

impl PendingDataStreams {
    fn expect(
        &self,
        connection: ConnectionId,
        hello: &Hello,
        own_features: LinkFeatures,
    ) -> oneshot::Receiver<DataStream> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, pending| !pending.sender.is_closed());
        waiting.insert((connection, hello.dialled_by, hello.dial), PendingDataStream { own_features, sender });
        receiver
    }

    fn take(&self, connection: ConnectionId, hello: DataHello) -> Option<PendingDataStream> {
        self.waiting.lock().remove(&(connection, hello.dialled_by, hello.dial))
    }
}

/// Performs the dialler's side of the handshake. `spare` says whether another path to the peer exists.
pub(crate) async fn dial(
    context: &LinkContext,
    connection: Connection,
    spare: bool,
) -> Result<Established, HandshakeError> {
    let peer = connection.peer;
    let (role, expected) = if context.local.is_leaf() { (Role::Leaf, Role::Parent) } else { (Role::Core, Role::Core) };
    let hello = context.local.hello(context.local.broker, context.local.next_dial(), role, spare);
    let Hello { dialled_by, dial, incarnation: own_incarnation, .. } = hello;
    let first = encode(&ControlFrame::Hello(hello))?;
    let (mut control, frame, round_trip) = open(&connection, BROKER_PROTOCOL, Traffic::Control, &first).await?;
    let answer = match or_protocol_error(ControlFrame::decode(&frame))? {
        ControlFrame::HelloAck(HelloAck { hello, .. }) => hello,
        ControlFrame::HelloRefused(HelloRefused { code: RefusalCode::Busy, text }) => {
            return Err(HandshakeError::Full(text.to_string()));
        }
        ControlFrame::HelloRefused(refused) => {
            take_revocation(context, &frame);
            return Err(match HelloRefused::renewal_in(&frame) {
                Some(renewal) if renewal::take_from_refusal(context, &renewal).await => HandshakeError::Renewed,
                Some(_) | None => HandshakeError::RefusedByPeer(refused),
            });
        }
        ControlFrame::Goodbye(goodbye) => {
            let refused = HelloRefused::new(RefusalCode::ShuttingDown, goodbye.to_string());
            return Err(HandshakeError::RefusedByPeer(refused));
        }
        ControlFrame::Hello(_) | ControlFrame::Message(_) | ControlFrame::KeepAlive => {
            return Err(HandshakeError::Protocol(format!("a {} frame before the hello", frame.kind)));
        }
    };
    if (answer.dialled_by, answer.dial) != (dialled_by, dial) {
        return Err(HandshakeError::Protocol("its reply belongs to another handshake".into()));
    }
    check_id(peer, &answer)?;
    if let Err(refusal) = context.admission.admit_now(&peer, answer.invitation.as_ref(), answer.role) {
        if let Some(revocation) = context.admission.revocation_of(&peer, answer.invitation.as_ref()) {
            send_revocation(&mut control, &refusal, &revocation).await;
        }
        return Err(HandshakeError::RefusedLocally(refusal));
    }
    if let Err(error) = check_release(&answer) {
        return Err(send_refusal(&mut control, error, None).await);
    }
    if answer.role != expected {
        return Err(HandshakeError::Protocol(format!(
            "expected a reply to the role {role:?}, but it has the role {:?}",
            answer.role
        )));
    }
    let hello = DataHello { dialled_by, dial };
    let features = context.local.settings.compression().features();
    let accepted = LinkFeatures::RENEWALS.with(LinkFeatures::STORAGE).with(LinkFeatures::SITE_CONTROL);
    let first = encode_data_hello(hello, features.with(accepted))?;
    let (data, frame, second) = open(&connection, EVENT_PROTOCOL, Traffic::Data, &first).await?;
    let features = LinkFeatures::of_data_hello(&frame);
    if or_protocol_error(DataFrame::decode(frame))? != DataFrame::Hello(hello) {
        return Err(HandshakeError::Protocol("its data stream does not begin with this link's id".into()));
    }
    let round_trip = round_trip.min(second);
    Ok(Established { peer, hello: answer, own_incarnation, round_trip, features, control, data, connection })
}

/// Opens a stream, sends its first frame and waits for the reply. Also returns the round-trip time. A stream that is
/// dropped without a reply is opened again.
async fn open(
    connection: &Connection,
    protocol: &'static str,
    traffic: Traffic,
    first: &[u8],
) -> Result<(FramedStream, Frame, Duration), HandshakeError> {
    let mut last = HandshakeError::Timeout;
    for attempt in 0..MAX_ATTEMPTS {
        if attempt > 0 {
            let wait = INITIAL_RETRY_DELAY * (1 << (attempt - 1));
            tokio::time::sleep(wait.mul_f64(rand::random::<f64>())).await; // sleep: retry delay
        }
        let tried = tokio::time::timeout(STEP_TIMEOUT, async {
            let stream = connection.open(StreamProtocol::new(protocol)).await.map_err(HandshakeError::Open)?;
            let mut frames = FramedReader::new(stream.compat(), traffic);
            let sent = Instant::now();
            send(frames.get_mut(), first).await?;
            let frame = frames.next().await?.ok_or(HandshakeError::Ended)?;
            Ok((frames, frame, sent.elapsed()))
        });
        match tried.await {
            Err(_) => return Err(HandshakeError::Timeout),
            Ok(Err(HandshakeError::Read(ReadError::Io(error)))) if is_unsupported(&error) => {
                return Err(HandshakeError::NotABroker(protocol.to_owned()));
            }
            Ok(Err(error @ (HandshakeError::Ended | HandshakeError::Read(ReadError::Io(_))))) => last = error,
            Ok(result) => return result,
        }
    }
    Err(last)
}

/// Performs the acceptor's side of the handshake. `stream` is the control stream, and the data stream arrives through
/// `awaited`.
pub(crate) async fn accept(
    context: &LinkContext,
    awaited: &PendingDataStreams,
    connection: Connection,
    stream: Stream,
) -> Result<Established, HandshakeError> {
    let peer = connection.peer;
    let mut control = FramedReader::new(stream.compat(), Traffic::Control);
    let hello = match read_hello(&mut control, peer).await {
        Ok(hello) => hello,
        Err(error) => return Err(send_refusal(&mut control, error, None).await),
    };
    if let Err(error) = check_hello(context, peer, &hello).await {
        if let Some(refusal) = &error.refusal() {
            roster::refused(&context.core, &context.admission, peer, &hello, refusal).await;
            if let Some(revocation) = context.admission.revocation_of(&peer, hello.invitation.as_ref()) {
                send_revocation(&mut control, refusal, &revocation).await;
                return Err(error);
            }
        }
        let renewal = renewal::for_refused(context, peer, &hello).await;
        return Err(send_refusal(&mut control, error, renewal).await);
    }
    let role = if hello.role == Role::Leaf { Role::Parent } else { Role::Core };
    let keep_alive_ms =
        context.local.config.keep_alive_with(hello.role, hello.keep_alive_ms).expected.as_millis() as u32;
    let own = Hello { keep_alive_ms, ..context.local.hello(hello.dialled_by, hello.dial, role, false) };
    let own_incarnation = own.incarnation;
    let version = or_protocol_error(BROKER_VERSIONS.highest_common(hello.versions))?;
    let can_archive = *context.local.can_archive.borrow() == Some(true);
    let offers = [(can_archive, LinkFeatures::STORAGE), (context.local.controls_sites(), LinkFeatures::SITE_CONTROL)];
    let offered = offers.into_iter().filter_map(|(is_offered, feature)| is_offered.then_some(feature));
    let own_features = offered.fold(context.local.settings.compression().features(), LinkFeatures::with);
    let data = awaited.expect(connection.id, &hello, own_features);
    send(control.get_mut(), &encode(&ControlFrame::HelloAck(HelloAck { version, hello: own }))?).await?;
    let acknowledged_at = Instant::now();
    let data = tokio::select! {
        data = tokio::time::timeout(STEP_TIMEOUT * 2, data) => data.map_err(|_| HandshakeError::Timeout)?,
        Some(refusal) = refusal_by_dialler(context, &mut control) => return Err(HandshakeError::RefusedByPeer(refusal)),
    };
    let DataStream { frames: data, features, opened_at } = data.map_err(|_| HandshakeError::Ended)?;
    let round_trip = opened_at.saturating_duration_since(acknowledged_at);
    Ok(Established { peer, hello, own_incarnation, round_trip, features, control, data, connection })
}

/// Passes an inbound data stream to the handshake that waits for it.
pub(crate) async fn accept_data(
    awaited: &PendingDataStreams,
    connection: Connection,
    stream: Stream,
) -> Result<(), HandshakeError> {
    let opened_at = Instant::now();
    let mut data = FramedReader::new(stream.compat(), Traffic::Data);
    let frame = tokio::time::timeout(STEP_TIMEOUT, data.hello()).await.map_err(|_| HandshakeError::Timeout)??;
    let frame = frame.ok_or(HandshakeError::Ended)?;
    let features = LinkFeatures::of_data_hello(&frame);
    let hello = match or_protocol_error(DataFrame::decode(frame))? {
        DataFrame::Hello(hello) => hello,
        DataFrame::Event(_) => return Err(HandshakeError::Protocol("an event before the hello".into())),
    };
    let link = awaited.take(connection.id, hello);
    let link = link.ok_or_else(|| HandshakeError::Protocol("a data stream without a control stream".into()))?;
    send(data.get_mut(), &encode_data_hello(hello, link.own_features)?).await?;
    link.sender.send(DataStream { frames: data, features, opened_at }).map_err(|_| HandshakeError::Ended)
}

/// Tells the other broker the reason if the error is a refusal by this broker. Returns the error.
async fn send_refusal(control: &mut FramedStream, error: HandshakeError, renewal: Option<Bytes>) -> HandshakeError {
    let mut bytes = BytesMut::new();
    if let Some(refused) = error.refusal()
        && refused.encode_with_renewal(renewal.as_ref(), &mut bytes).is_ok()
    {
        send_and_close(control.get_mut(), &bytes).await;
    }
    error
}

async fn send_revocation(control: &mut FramedStream, refusal: &HelloRefused, revocation: &Bytes) {
    let mut bytes = BytesMut::new();
    if refusal.encode_with_revocation(revocation, &mut bytes).is_ok() {
        send_and_close(control.get_mut(), &bytes).await;
    }
}

fn take_revocation(context: &LinkContext, refusal: &Frame) {
    if let Some(revocation) = HelloRefused::revocation_in(refusal) {
        context.admission.note_own_revocation(context.local.peer, &revocation);
    }
}

/// Reads the dialler's next frame if it is a refusal. Any other frame belongs to the link, and stays unread.
async fn refusal_by_dialler(context: &LinkContext, control: &mut FramedStream) -> Option<HelloRefused> {
    control.peek_kind().await.filter(|kind| *kind == Kind::HelloRefused)?;
    let frame = control.hello().await.ok()??;
    let ControlFrame::HelloRefused(refusal) = ControlFrame::decode(&frame).ok()? else { return None };
    take_revocation(context, &frame);
    Some(refusal)
}

fn refuse<T>(code: RefusalCode, text: String) -> Result<T, HandshakeError> {
    Err(HandshakeError::RefusedLocally(HelloRefused::new(code, text)))
}

/// Reads the dialler's hello.
async fn read_hello(control: &mut FramedStream, peer: PeerId) -> Result<Hello, HandshakeError> {
    let frame = tokio::time::timeout(STEP_TIMEOUT, control.hello()).await.map_err(|_| HandshakeError::Timeout)?;
    let frame = match frame {
        Ok(frame) => frame.ok_or(HandshakeError::Ended)?,
        Err(ReadError::Wire(error)) => return Err(HandshakeError::RefusedLocally((&error).into())),
        Err(error) => return Err(error.into()),
    };
    match ControlFrame::decode(&frame) {
        Ok(ControlFrame::Hello(hello)) => Ok(hello),
        Ok(_) => refuse(RefusalCode::Unreadable, format!("a {} frame before the hello", frame.kind)),
        // Only one release offers no version of ours. The rest of its hello stays unread, so it has no name.
        Err(WireError::NoCommonVersion { theirs, .. }) if theirs.max < BROKER_VERSIONS.min => {
            let id = BrokerId::of_peer(&peer.to_string());
            refuse(RefusalCode::Version, OldBroker { id, label: id.to_string(), release: "0.1.0".into() }.reason())
        }
        Err(error) => Err(HandshakeError::RefusedLocally((&error).into())),
    }
}

/// Validates the dialler's hello.
async fn check_hello(context: &LinkContext, peer: PeerId, hello: &Hello) -> Result<(), HandshakeError> {
    if hello.broker == context.local.broker && peer == context.local.peer {
        return refuse(RefusalCode::Oneself, "the broker has dialled itself".into());
    }
    admit(context, peer, hello).await.map_err(HandshakeError::RefusedLocally)?;
    if hello.dialled_by != hello.broker {
        return refuse(RefusalCode::Unreadable, "the handshake names another broker as the dialler".into());
    }
    if let Err(error) = check_id(peer, hello) {
        return refuse(RefusalCode::Unreadable, error.to_string());
    }
    check_release(hello)?;
    match hello.role {
        Role::Core if context.local.is_leaf() => {
            let text = "a leaf broker accepts only other leaf brokers: use --leaf instead of --peer, or `leaf` \
                        instead of `peers`";
            return refuse(RefusalCode::NotAllowed, text.into());
        }
        Role::Parent => {
            return refuse(RefusalCode::Unreadable, "a parent broker must not dial its leaf brokers".into());
        }
        Role::Core | Role::Leaf => {}
    }
    if hello.role == Role::Core && hello.spare && context.is_full() {
        let limit = context.local.config.max_links;
        let text = format!("the broker has reached its limit of {limit} links, and other paths exist");
        return refuse(RefusalCode::Busy, text);
    }
    if context.tasks.stopping.is_cancelled() {
        return refuse(RefusalCode::ShuttingDown, "the broker is shutting down".into());
    }
    Ok(())
}

/// Decides whether the network and the access rules admit a broker that has dialled this one.
async fn admit(context: &LinkContext, peer: PeerId, hello: &Hello) -> Result<(), HelloRefused> {
    context.admission.admit_now(&peer, hello.invitation.as_ref(), hello.role)?;
    if hello.role != Role::Leaf {
        return Ok(());
    }
    let invitation = context.admission.verified(&peer, hello.invitation.as_ref());
    let admitted = context.gate_for(peer, invitation.as_ref()).await.admit();
    admitted.map_err(|reason| HelloRefused::new(RefusalCode::NotAllowed, reason))
}

/// Checks that the broker id is derived from the key that the connection has authenticated.
fn check_id(peer: PeerId, hello: &Hello) -> Result<(), HandshakeError> {
    let expected = BrokerId::of_peer(&peer.to_string());
    if hello.broker == expected {
        return Ok(());
    }
    Err(HandshakeError::Protocol(format!(
        "peer {peer} claims the broker id {}, but its key gives {expected}",
        hello.broker
    )))
}

/// Refuses a broker whose release is too old. It follows admission, so that an unauthorised peer cannot degrade
/// this broker's health.
fn check_release(hello: &Hello) -> Result<(), HandshakeError> {
    let Some(release) = old_release_of(hello) else { return Ok(()) };
    let label = broker_label(hello.broker, hello.software.as_str());
    Err(HandshakeError::TooOld(OldBroker { id: hello.broker, label, release: release.to_owned() }))
}

fn encode(frame: &ControlFrame) -> Result<BytesMut, HandshakeError> {
    let mut bytes = BytesMut::new();
    or_protocol_error(frame.encode(&mut bytes)).map(|()| bytes)
}

fn encode_data_hello(hello: DataHello, features: LinkFeatures) -> Result<BytesMut, HandshakeError> {
    let mut bytes = BytesMut::new();
    or_protocol_error(features.encode_data_hello(hello, &mut bytes)).map(|()| bytes)
}

fn or_protocol_error<T>(result: Result<T, WireError>) -> Result<T, HandshakeError> {
    result.map_err(|error| HandshakeError::Protocol(error.to_string()))
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Result<(), HandshakeError> {
    match tokio::time::timeout(STEP_TIMEOUT, write(stream, bytes)).await {
        Ok(result) => result.map_err(|error| HandshakeError::Read(error.into())),
        Err(_) => Err(HandshakeError::Timeout),
    }
}
