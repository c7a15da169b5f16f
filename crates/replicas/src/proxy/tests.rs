//! Tests of proxies with real public ports, which reach each other over a network in memory.

use super::forward::{LEADER_TIMEOUT, NO_MAJORITY, NO_SUCH_PORT, Route};
use super::queue::{Client, MAX_FIRST_ATTEMPTS, MAX_TURN_PERMITS};
use super::view::Leader;
use super::*;
use crate::net::{MAX_UNAUTHENTICATED, MemoryNetwork};
use enroute_testkit::reserve_port;
use futures::FutureExt;
use std::collections::BTreeMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

const REPLICAS: [&str; 3] = ["a:1", "b:1", "c:1"];
/// The clients that connect to a near leader at a time, once they take turns.
const NEAR_TURNS: usize = MAX_UNAUTHENTICATED / MAX_TURN_PERMITS as usize;

struct Member {
    proxy: Proxy,
    address: SocketAddr,
    _server: Server,
}

impl Member {
    /// Starts a proxy with one port, which refuses a client by writing the reason.
    fn start(network: &MemoryNetwork, name: &str, scheme: &'static str) -> Member {
        Member::start_at(Duration::ZERO, network, name, scheme)
    }

    fn start_at(round_trip: Duration, network: &MemoryNetwork, name: &str, scheme: &'static str) -> Member {
        let server = Server::start(network.endpoint(name), |request| std::future::ready(request).boxed());
        let addresses = watch::channel(REPLICAS.map(String::from).to_vec()).1;
        let link =
            ProxyLink::new(&server, Keypair::generate_ed25519(), addresses, move || round_trip, Limits::new(None));
        let address = SocketAddr::from(([127, 0, 0, 1], reserve_port().unwrap()));
        let refuse = |mut it: Incoming, reason: &'static str| {
            async move { it.stream.write_all(reason.as_bytes()).await.unwrap() }.boxed()
        };
        let proxy = Proxy::start(link, &[], vec![GatewayPort { address, scheme, only_v6: false }], refuse).unwrap();
        Member { proxy, address, _server: server }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Routes a client without a socket, and also returns how long that took.
    fn route(&self, has_closed: bool) -> impl Future<Output = (Route, Duration)> + use<> {
        let (shared, address) = (Arc::clone(&self.proxy.shared), self.address);
        async move {
            let client = Client { port: 0, address, arrived: Instant::now(), has_closed: &move || has_closed };
            (shared.route(&client).await, client.arrived.elapsed())
        }
    }

    fn burst(&self, clients: usize) -> JoinSet<(Route, Duration)> {
        (0..clients).map(|_| self.route(false)).collect()
    }

    async fn wait_for_leader(&self, address: &str, incarnation: u64) {
        let leader = Some(Leader::Remote { address: address.to_owned(), incarnation });
        self.proxy.shared.view.subscribe().wait_for(|view| view.leader() == leader).await.unwrap();
    }
}

async fn read_all(mut client: TcpStream) -> String {
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test]
async fn a_client_waits_for_a_leader_and_reaches_it_with_its_own_address() {
    let network = MemoryNetwork::new(0);
    let [leader, follower, _] = REPLICAS.map(|name| Member::start(&network, name, "http"));
    let mut client = follower.connect().await;
    let (_serving, mut incoming) = leader.proxy.serve_incarnation(1);
    let mut accepted = incoming.recv().await.unwrap();
    assert_eq!((accepted.port, accepted.client), (0, client.local_addr().unwrap()));

    // The response follows the end of the request, and the leader drops the connection right after it.
    let request: String = (0..100_000).map(|number| format!("{number},")).collect();
    let echo = async move {
        let mut bytes = Vec::new();
        accepted.stream.read_to_end(&mut bytes).await.unwrap();
        accepted.stream.write_all(&bytes).await.unwrap();
    };
    let ask = async {
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        read_all(client).await
    };
    assert!(tokio::join!(echo, ask).1 == request);
}

#[tokio::test]
async fn a_successor_ends_the_connections_to_a_leader_that_still_claims_to_serve() {
    let network = MemoryNetwork::new(0);
    let [deposed, follower, successor] = REPLICAS.map(|name| Member::start(&network, name, "http"));
    let (_stale, mut at_deposed) = deposed.proxy.serve_incarnation(1);
    let mut client = follower.connect().await;
    let mut held = at_deposed.recv().await.unwrap();
    held.stream.write_u8(1).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 1);

    let (_serving, mut at_successor) = successor.proxy.serve_incarnation(2);
    assert_eq!(read_all(client).await, "");
    for member in [&follower, &deposed] {
        member.wait_for_leader("c:1", 2).await;
        let client = member.connect().await;
        assert_eq!(at_successor.recv().await.unwrap().client, client.local_addr().unwrap());
    }
}

#[tokio::test]
async fn a_client_is_told_why_it_is_refused() {
    let network = MemoryNetwork::new(0);
    let (leader, other) = (Member::start(&network, "a:1", "https"), Member::start(&network, "b:1", "http"));
    let (serving, _incoming) = leader.proxy.serve_incarnation(1);
    other.wait_for_leader("a:1", 1).await;
    assert_eq!(read_all(other.connect().await).await, NO_SUCH_PORT);
    drop(serving);
    assert_eq!(read_all(leader.connect().await).await, NO_MAJORITY);
}

/// Returns a follower whose leader takes every client. Only connecting takes time.
async fn follower_at(round_trip: Duration, connect_time: Duration) -> Member {
    let network = MemoryNetwork::new(0);
    let [leader, follower, _] = REPLICAS.map(|name| Member::start_at(round_trip, &network, name, "http"));
    tokio::spawn(async move {
        let (_serving, mut incoming) = leader.proxy.serve_incarnation(1);
        while incoming.recv().await.is_some() {}
        drop(leader);
    });
    follower.wait_for_leader("a:1", 1).await;
    network.set_connect_time(connect_time);
    follower
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_accepted_in_turns_although_that_takes_longer_than_the_timeout() {
    let connect_time = Duration::from_millis(900);
    for (round_trip, first_attempts, turns) in
        [(0, 1, NEAR_TURNS), (1, 20, NEAR_TURNS), (30, MAX_FIRST_ATTEMPTS, MAX_UNAUTHENTICATED)]
    {
        let follower = follower_at(Duration::from_millis(round_trip), connect_time).await;
        let mut arrivals = BTreeMap::<Duration, usize>::new();
        for (route, waited) in follower.burst(first_attempts + 6 * turns).join_all().await {
            assert!(matches!(route, Route::Remote { .. }));
            *arrivals.entry(waited).or_default() += 1;
        }
        assert!(*arrivals.last_key_value().unwrap().0 > LEADER_TIMEOUT);
        assert_eq!(Vec::from_iter(arrivals.into_values()), [first_attempts + turns, turns, turns, turns, turns, turns]);
    }
}

#[tokio::test(start_paused = true)]
async fn no_client_waits_for_a_turn_at_the_rate_that_the_leader_can_take() {
    let round_trip = Duration::from_millis(100);
    let follower = follower_at(round_trip, 2 * round_trip).await;
    let mut clients = JoinSet::new();
    for _ in 0..8 {
        clients.extend((0..256).map(|_| follower.route(false)));
        tokio::time::sleep(round_trip).await; // sleep: time is paused
    }
    for (route, waited) in clients.join_all().await {
        assert!(matches!(route, Route::Remote { .. }));
        assert_eq!(waited, 2 * round_trip);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_closed_waits_only_for_the_plain_timeout() {
    let follower = follower_at(Duration::ZERO, Duration::from_millis(900)).await;
    let clients: JoinSet<_> = (0..=8 * NEAR_TURNS).map(|_| follower.route(true)).collect();
    let mut refused = 0;
    for (route, waited) in clients.join_all().await {
        if !matches!(route, Route::Remote { .. }) {
            assert_eq!(waited.as_secs(), LEADER_TIMEOUT.as_secs());
            refused += 1;
        }
    }
    assert_eq!(refused, 4 * NEAR_TURNS);
}

#[tokio::test]
async fn a_close_is_seen_behind_unread_bytes() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    client.write_all(b"request").await.unwrap();
    socket.readable().await.unwrap();
    assert!(!forward::has_closed(&socket));
    client.shutdown().await.unwrap();
    let closed = async {
        while !forward::has_closed(&socket) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), closed).await.unwrap();
    assert_eq!(read_all(socket).await, "request");
}

#[tokio::test(start_paused = true)]
async fn a_whole_burst_is_refused_in_time_if_the_leader_takes_no_more_clients() {
    let network = MemoryNetwork::new(0);
    let [leader, follower, _] = REPLICAS.map(|name| Member::start(&network, name, "http"));
    let (_serving, _never_read) = leader.proxy.serve_incarnation(1);
    follower.wait_for_leader("a:1", 1).await;
    let started = Instant::now();
    let routes = follower.burst(QUEUE_LENGTH + 10 * NEAR_TURNS).join_all().await;
    let refused = routes.iter().filter(|(route, _)| matches!(route, Route::Refused(NO_MAJORITY)));
    assert_eq!(refused.count(), 10 * NEAR_TURNS);
    assert_eq!(started.elapsed().as_secs(), LEADER_TIMEOUT.as_secs());
}

#[test]
fn a_burst_at_one_port_does_not_hold_up_another() {
    let queue = Queue::new(2);
    let mut turns: Vec<_> =
        (0..NEAR_TURNS).map(|_| queue.turn(0, false, Duration::ZERO).now_or_never().unwrap()).collect();
    let mut waiting: Vec<_> = [0, 0, 0, 1].map(|port| queue.turn(port, false, Duration::ZERO).boxed()).into();
    assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
    turns.truncate(NEAR_TURNS - 2);
    let outcomes: Vec<_> = waiting.iter_mut().map(FutureExt::now_or_never).collect();
    assert_eq!(outcomes.iter().map(Option::is_some).collect::<Vec<_>>(), [true, false, false, true]);
}

#[tokio::test]
async fn a_port_on_loopback_takes_no_remote_client_from_a_follower() {
    let network = MemoryNetwork::new(0);
    let leader = Member::start(&network, "a:1", "http");
    let (_serving, _incoming) = leader.proxy.serve_incarnation(1);
    for (client, expected) in [("192.0.2.1:9", "no_such_port"), ("127.0.0.1:9", "accepted")] {
        let mut stream = network.dialer("b:1").open("a:1", crate::net::Purpose::Proxy).await.unwrap();
        let request = forward::Request::Connect { port: "http 1".into(), client: client.parse().unwrap() };
        crate::net::protocol::write_json(&mut stream, &request).await.unwrap();
        let verdict: String = crate::net::protocol::read_json(&mut stream, Duration::from_secs(30)).await.unwrap();
        assert_eq!(verdict, expected);
    }
}

#[test]
fn each_replica_is_announced_at_its_own_host_and_port() {
    let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<Multiaddr>>();
    let replicas = ["a.example:7441", "192.0.2.2:7441", "[2001:db8::3]:7441"].map(String::from);
    let own = parse(&["/ip4/0.0.0.0/tcp/7440", "/ip6/::/tcp/80/ws", "/ip4/192.0.2.1/tcp/1"]);
    let known = BTreeMap::from([(replicas[1].clone(), parse(&["/ip4/0.0.0.0/tcp/9", "/ip4/127.0.0.1/tcp/8"]))]);
    let expected =
        ["/dns4/a.example/tcp/7440", "/ip4/192.0.2.2/tcp/9", "/dns6/a.example/tcp/80/ws", "/ip6/2001:db8::3/tcp/80/ws"];
    assert_eq!(ports::public_addresses(&replicas, &known, &own), parse(&expected));

    let local = BTreeMap::from([(replicas[0].clone(), parse(&["/ip4/127.0.0.1/tcp/8"]))]);
    assert_eq!(ports::public_addresses(&replicas, &local, &[]), parse(&["/ip4/127.0.0.1/tcp/8"]));
}

#[tokio::test(start_paused = true)]
async fn only_busy_connections_get_large_buffers_and_only_within_their_total() {
    const SOCKET_BYTES: usize = 100_000;
    let large_buffers = Arc::new(forward::large_buffers(64 << 10));
    let bytes = vec![7; 1 << 20];
    let held_for_stalled_client = async || {
        let (writer, _client) = tokio::io::duplex(SOCKET_BYTES);
        let mut unread = &bytes[..];
        forward::copy(&mut unread, writer, Duration::from_millis(1), &large_buffers).await;
        bytes.len() - unread.len() - SOCKET_BYTES
    };
    let (mut leader, reader) = tokio::io::duplex(SOCKET_BYTES);
    let shared = Arc::clone(&large_buffers);
    let busy = tokio::spawn(async move { forward::copy(reader, tokio::io::sink(), Duration::MAX, &shared).await });
    leader.write_all(&bytes).await.unwrap();
    assert!(held_for_stalled_client().await <= forward::SMALL_BUFFER_BYTES);
    drop(tokio::time::timeout(Duration::from_secs(2), large_buffers.acquire()).await.unwrap());
    assert!(held_for_stalled_client().await > forward::SMALL_BUFFER_BYTES);
    assert!(!busy.is_finished());
}
