//! Abusive peers that use the wire protocols directly.

use super::Failure;
use bytes::BytesMut;
use enroute_types::{BrokerId, LinkEnd, LinkState, Message, RequestId, Role, Scope, ScopeRecord, Version};
use enroute_wire::{
    BROKER_PROTOCOL, BROKER_VERSIONS, CLIENT_PROTOCOL, ClientFrame, ControlFrame, DataFrame, DataHello, EVENT_PROTOCOL,
    FrameReader, Hello, ShortText, Traffic,
};
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use libp2p::identity::Keypair;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol, SwarmBuilder, noise, tcp, yamux};
use libp2p_stream::Control;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

/// Number of fake brokers that the malicious broker announces.
const FAKE_BROKERS: u64 = 50;

/// Lifetime of one incarnation of the malicious broker, which is shorter than other brokers' timeouts.
const INCARNATION_LIFETIME: Duration = Duration::from_secs(4);

/// A connection to a broker.
struct Peer {
    id: PeerId,
    broker: PeerId,
    streams: Control,
    _swarm: JoinSet<()>,
}

impl Peer {
    async fn connect(address: &str, keypair: Keypair) -> Result<Peer, Failure> {
        let id = keypair.public().to_peer_id();
        let builder = SwarmBuilder::with_existing_identity(keypair).with_tokio();
        let builder = builder.with_tcp(tcp::Config::new(), noise::Config::new, yamux::Config::default)?;
        let mut swarm = builder.with_behaviour(|_| libp2p_stream::Behaviour::new())?.build();
        let streams = swarm.behaviour().new_control();
        swarm.dial(address.parse::<Multiaddr>()?)?;
        let broker = loop {
            match swarm.select_next_some().await {
                SwarmEvent::ConnectionEstablished { peer_id, .. } => break peer_id,
                SwarmEvent::OutgoingConnectionError { error, .. } => return Err(error.into()),
                _ => {}
            }
        };
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                swarm.select_next_some().await;
            }
        });
        Ok(Peer { id, broker, streams, _swarm: task })
    }

    async fn open(&mut self, protocol: &'static str, bytes: &[u8]) -> Result<Stream, Failure> {
        let mut stream = self.streams.open_stream(self.broker, StreamProtocol::new(protocol)).await?;
        stream.write_all(bytes).await?;
        stream.flush().await?;
        Ok(stream)
    }
}

/// Opens as many client streams as possible and sends data on each, without ever sending a hello.
pub(super) async fn talk_before_hello(address: &str) -> Result<(), Failure> {
    let mut peer = Peer::connect(address, Keypair::generate_ed25519()).await?;
    let mut bytes = BytesMut::new();
    ClientFrame::Publish { request: RequestId(1), event: vec![0; 1_000_000].into() }.encode(&mut bytes)?;
    // Omit the last byte, so that the broker has to wait for it.
    let begun = &bytes[..bytes.len() - 1];
    let mut streams = Vec::new();
    while let Ok(Ok(stream)) = timeout(Duration::from_secs(1), peer.open(CLIENT_PROTOCOL, begun)).await {
        streams.push(stream);
    }
    Ok(())
}

/// Runs one short incarnation of a broker that sends false records about itself and others, and answers nothing.
pub(super) async fn run_malicious_broker(address: &str, fake_address: &str, key: Keypair) -> Result<(), Failure> {
    let mut peer = Peer::connect(address, key).await?;
    let (me, victim) = (BrokerId::of_peer(&peer.id.to_string()), BrokerId::of_peer(&peer.broker.to_string()));
    let incarnation = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64;
    let hello = Hello {
        versions: BROKER_VERSIONS,
        broker: me,
        incarnation,
        start_nonce: 1,
        dialled_by: me,
        dial: 1,
        // Tries to clear the terminal and to forge a log line.
        software: ShortText::clip("\u{1b}[2J\u{1b}]0;mine\u{7}\r\nINFO healthy"),
        role: Role::Core,
        spare: false,
        keep_alive_ms: 0,
        invitation: None,
    };
    let mut control = peer.open(BROKER_PROTOCOL, &encoded(&[ControlFrame::Hello(hello)])?).await?;
    let mut bytes = BytesMut::new();
    DataFrame::Hello(DataHello { dialled_by: me, dial: 1 }).encode(&mut bytes)?;
    let _data = peer.open(EVENT_PROTOCOL, &bytes).await?;
    control.write_all(&encoded(&forged_records(victim, &peer.broker, fake_address))?).await?;
    control.flush().await?;

    let mut speaker = MaliciousBroker { me, peer_id: peer.id.to_string().into(), victim, incarnation, sequence: 0 };
    // From here on, send only what keeps the link up.
    let _ = timeout(INCARNATION_LIFETIME, speaker.keep_link_up(&mut control)).await;
    Ok(())
}

fn encoded(frames: &[ControlFrame]) -> Result<BytesMut, Failure> {
    let mut bytes = BytesMut::new();
    frames.iter().try_for_each(|frame| frame.encode(&mut bytes))?;
    Ok(bytes)
}

/// Forged records: impossible incarnations of the broker under test, and fake brokers that list each other as
/// neighbours.
fn forged_records(victim: BrokerId, peer_id: &PeerId, fake_address: &str) -> Vec<ControlFrame> {
    let record = |origin, peer_id: String, incarnation, links| LinkState {
        origin,
        peer_id: peer_id.into(),
        start_nonce: 7,
        version: Version { incarnation, sequence: 1 },
        starting: false,
        addresses: vec![fake_address.to_owned()],
        links,
        invitation: None,
        letter_key: None,
        seal: None,
    };
    let impostor = |incarnation| record(victim, peer_id.to_string(), incarnation, Vec::new());
    let names: Vec<String> = (0..FAKE_BROKERS).map(|_| PeerId::random().to_string()).collect();
    let mut ids: Vec<BrokerId> = names.iter().map(|name| BrokerId::of_peer(name)).collect();
    ids.sort_unstable();
    let member = |name: &String| {
        let id = BrokerId::of_peer(name);
        let others = ids.iter().filter(|other| **other != id);
        let links = others.map(|&neighbour| LinkEnd { neighbour, cost: 1, nonce: 1 }).collect();
        record(id, name.clone(), 1, links)
    };
    let records = [u64::MAX - 1, u64::MAX].map(impostor).into_iter().chain(names.iter().map(member));
    let offer = ControlFrame::Message(Message::Offer { held: Vec::new(), last: true });
    let told = records.map(|record| ControlFrame::Message(Message::LinkState(Arc::new(record))));
    [offer].into_iter().chain(told).chain([Message::Synced, Message::SyncedAck].map(ControlFrame::Message)).collect()
}

/// A linked broker that claims to publish anything and answers nothing.
struct MaliciousBroker {
    me: BrokerId,
    peer_id: Arc<str>,
    victim: BrokerId,
    incarnation: u64,
    sequence: u64,
}

impl MaliciousBroker {
    async fn keep_link_up(&mut self, control: &mut Stream) -> Result<(), Failure> {
        let mut reader = FrameReader::new(Traffic::Control);
        let mut pace = interval(Duration::from_millis(500));
        let mut chunk = vec![0; 64 * 1024];
        loop {
            let answer = tokio::select! {
                read = control.read(&mut chunk) => {
                    let read = read?;
                    if read == 0 {
                        return Ok(());
                    }
                    reader.push(&chunk[..read]);
                    self.answer(&mut reader)?
                }
                _ = pace.tick() => encoded(&[ControlFrame::KeepAlive])?,
            };
            control.write_all(&answer).await?;
            control.flush().await?;
        }
    }

    /// Confirms the link, so that the broker under test lists it.
    fn answer(&mut self, reader: &mut FrameReader) -> Result<BytesMut, Failure> {
        let mut answers = Vec::new();
        while let Some(frame) = reader.next_frame()? {
            let Ok(ControlFrame::Message(Message::LinkState(record))) = ControlFrame::decode(&frame) else { continue };
            let ours = record.links.iter().find(|link| record.origin == self.victim && link.neighbour == self.me);
            let Some(link) = ours else { continue };
            self.sequence += 1;
            let version = Version { incarnation: self.incarnation, sequence: self.sequence };
            let mine = LinkState {
                origin: self.me,
                peer_id: Arc::clone(&self.peer_id),
                start_nonce: 1,
                version,
                starting: false,
                addresses: Vec::new(),
                links: vec![LinkEnd { neighbour: self.victim, ..*link }],
                invitation: None,
                letter_key: None,
                seal: None,
            };
            let scope = ScopeRecord { origin: self.me, version, scope: Scope::Anything, seal: None };
            answers.push(ControlFrame::Message(Message::LinkState(Arc::new(mine))));
            answers.push(ControlFrame::Message(Message::Scope(Arc::new(scope))));
        }
        encoded(&answers)
    }
}
