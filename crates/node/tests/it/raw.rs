//! A peer that writes raw frames, and helpers that build them.

use crate::support::within;
use bytes::BytesMut;
use enroute_types::{BrokerId, Message, Role};
use enroute_wire::{
    BROKER_PROTOCOL, ClientFrame, ClientHello, ControlFrame, DataFrame, DataHello, EVENT_PROTOCOL, Frame, FrameReader,
    Goodbye, Hello, HelloRefused, Kind, ShortText, Traffic, VersionRange,
};
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use libp2p::identity::Keypair;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol, SwarmBuilder, noise, tcp, yamux};
use libp2p_stream::Control;
use tokio::task::JoinHandle;

/// A libp2p connection to a node, without any Enroute protocol logic.
pub(crate) struct RawPeer {
    pub(crate) id: PeerId,
    node: PeerId,
    streams: Control,
    swarm: JoinHandle<()>,
}

impl RawPeer {
    pub(crate) async fn connect(address: Multiaddr) -> RawPeer {
        RawPeer::connect_as(Keypair::generate_ed25519(), address).await
    }

    /// Connects with a given identity.
    pub(crate) async fn connect_as(keypair: Keypair, address: Multiaddr) -> RawPeer {
        let id = keypair.public().to_peer_id();
        let mut swarm = SwarmBuilder::with_existing_identity(keypair)
            .with_tokio()
            .with_tcp(tcp::Config::new(), noise::Config::new, yamux::Config::default)
            .expect("a transport")
            .with_behaviour(|_| libp2p_stream::Behaviour::new())
            .expect("a behaviour")
            .build();
        let streams = swarm.behaviour().new_control();
        swarm.dial(address).expect("an address that can be dialled");
        let node = within("a connection", async {
            loop {
                if let SwarmEvent::ConnectionEstablished { peer_id, .. } = swarm.select_next_some().await {
                    return peer_id;
                }
            }
        });
        let node = node.await;
        let swarm = tokio::spawn(async move {
            loop {
                swarm.select_next_some().await;
            }
        });
        RawPeer { id, node, streams, swarm }
    }

    /// Opens a stream and writes to it.
    pub(crate) async fn open(&mut self, protocol: &'static str, bytes: &[u8]) -> Stream {
        let stream = self.streams.open_stream(self.node, StreamProtocol::new(protocol));
        let mut stream = within("a stream", stream).await.expect("the protocol is spoken");
        // The node may reset the stream before all invalid bytes are written.
        let _ = stream.write_all(bytes).await;
        let _ = stream.flush().await;
        stream
    }
}

impl Drop for RawPeer {
    fn drop(&mut self) {
        self.swarm.abort();
    }
}

/// All frames up to the end of a stream.
pub(crate) async fn frames_to_the_end(stream: &mut Stream, traffic: Traffic) -> Vec<Frame> {
    let mut bytes = Vec::new();
    // A stream that is reset ends too.
    let _ = within("the end of the stream", stream.read_to_end(&mut bytes)).await;
    let mut reader = FrameReader::new(traffic);
    reader.push(&bytes);
    std::iter::from_fn(|| reader.next_frame().expect("the node sends whole frames")).collect()
}

/// The next frame.
pub(crate) async fn next_frame(stream: &mut Stream, reader: &mut FrameReader) -> Frame {
    let mut chunk = [0; 4096];
    loop {
        if let Some(frame) = reader.next_frame().expect("the node sends frames") {
            return frame;
        }
        let count = within("a frame", stream.read(&mut chunk)).await.expect("the stream lives");
        assert!(count > 0, "the stream has ended");
        reader.push(&chunk[..count]);
    }
}

pub(crate) fn encode_control(frame: &ControlFrame) -> BytesMut {
    let mut bytes = BytesMut::new();
    frame.encode(&mut bytes).unwrap();
    bytes
}

pub(crate) fn encode_client(frames: &[ClientFrame]) -> BytesMut {
    let mut bytes = BytesMut::new();
    for frame in frames {
        frame.encode(&mut bytes).unwrap();
    }
    bytes
}

pub(crate) fn hello_of(peer: &RawPeer, versions: VersionRange) -> Hello {
    let broker = BrokerId::of_peer(&peer.id.to_string());
    Hello {
        versions,
        broker,
        incarnation: 1,
        start_nonce: 1,
        dialled_by: broker,
        dial: 1,
        software: ShortText::clip("a test"),
        role: Role::Core,
        spare: false,
        keep_alive_ms: 0,
        invitation: None,
    }
}

pub(crate) fn client_hello(versions: VersionRange) -> ClientFrame {
    let software = ShortText::clip("a test");
    ClientFrame::Hello(ClientHello { versions, slow_subscriber: None, software, invitation: None })
}

/// Performs the handshake of a broker that speaks these versions. Returns the control stream and the data stream.
pub(crate) async fn link_in(peer: &mut RawPeer, versions: VersionRange) -> (Stream, Stream) {
    let (control, name) = open_control(peer, versions).await;
    (control, open_data(peer, name).await)
}

/// The first half of that handshake. Also returns the link's id.
pub(crate) async fn open_control(peer: &mut RawPeer, versions: VersionRange) -> (Stream, DataHello) {
    let hello = hello_of(peer, versions);
    let name = DataHello { dialled_by: hello.dialled_by, dial: hello.dial };
    let mut control = peer.open(BROKER_PROTOCOL, &encode_control(&ControlFrame::Hello(hello))).await;
    let frame = next_frame(&mut control, &mut FrameReader::new(Traffic::Control)).await;
    assert_eq!(frame.kind, Kind::HelloAck, "{frame:?}");
    (control, name)
}

pub(crate) async fn open_data(peer: &mut RawPeer, name: DataHello) -> Stream {
    let mut bytes = BytesMut::new();
    DataFrame::Hello(name).encode(&mut bytes).unwrap();
    let mut data = peer.open(EVENT_PROTOCOL, &bytes).await;
    let frame = next_frame(&mut data, &mut FrameReader::new(Traffic::Data)).await;
    assert_eq!(DataFrame::decode(frame).unwrap(), DataFrame::Hello(name));
    data
}

/// Writes messages to a control stream.
pub(crate) async fn send_messages(control: &mut Stream, messages: impl IntoIterator<Item = Message>) {
    for message in messages {
        control.write_all(&encode_control(&ControlFrame::Message(message))).await.expect("the node reads");
    }
    control.flush().await.expect("the node reads");
}

/// Reads a control stream to its end, and returns its goodbyes.
pub(crate) async fn goodbyes(control: &mut Stream) -> Vec<Goodbye> {
    let goodbye = |frame: &Frame| match ControlFrame::decode(frame) {
        Ok(ControlFrame::Goodbye(goodbye)) => Some(goodbye),
        _ => None,
    };
    frames_to_the_end(control, Traffic::Control).await.iter().filter_map(goodbye).collect()
}

/// Sends a broker's hello that the node must refuse, and returns the refusal.
pub(crate) async fn refused_hello(peer: &mut RawPeer, hello: Hello) -> HelloRefused {
    let mut stream = peer.open(BROKER_PROTOCOL, &encode_control(&ControlFrame::Hello(hello))).await;
    let frames = frames_to_the_end(&mut stream, Traffic::Control).await;
    let Ok(ControlFrame::HelloRefused(refused)) = ControlFrame::decode(&frames[0]) else { panic!("{frames:?}") };
    refused
}
