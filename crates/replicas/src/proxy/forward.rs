//! Routes each accepted connection to the leader.

use super::queue::Client;
use super::view::{Leader, send_beacons};
use super::{Incoming, Shared};
use crate::net::protocol::{HELLO_TIMEOUT, read_json, write_json};
use crate::net::{Purpose, Stream, accept};
use enroute_client_core::descriptors::{BUDGET, Permit};
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::compat::TokioAsyncReadCompatExt;

/// How long a connection waits while no leader answers. That covers an election, and is less than the 7 s after which a
/// broker that dials gives up.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay before a leader that has not taken a connection is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The time limit for telling a client why it is refused.
pub(super) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which the last bytes of a former leader still pass.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// A client that takes no bytes for this long is disconnected. The leader's own limits cannot do that, because its
/// close waits behind the unread bytes.
const CLIENT_STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// A buffer for copying grows between these sizes while reads fill it, so that an idle client costs little.
const MIN_BUFFER_BYTES: usize = 1 << 10;
const MAX_BUFFER_BYTES: usize = 64 << 10;
/// A larger buffer needs a permit, and returns it when nothing has arrived for a while.
pub(super) const SMALL_BUFFER_BYTES: usize = 4 << 10;
const LARGE_BUFFER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) const NO_MAJORITY: &str =
    "the broker has no leader, because a majority of its replicas is down, unreachable or still starting; try again";
pub(super) const NO_SUCH_PORT: &str =
    "the leading replica has no such port for this client; give all replicas the same listeners";
const LEADER_BUSY: &str = "the leading replica accepts no more clients, because it has reached its limit of open files";

/// The first message on a connection between proxies, in JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// Asks for beacons.
    Watch,
    /// Asks to take a client. The response is a [`Verdict`].
    Connect { port: String, client: SocketAddr },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    /// The client's bytes follow, in both directions.
    Accepted,
    NotServing,
    NoSuchPort,
    /// The leader is short of file descriptors.
    Busy,
}

/// A place at the local broker for one connection.
pub(super) enum Entrance {
    Node,
    Gateway(usize, mpsc::OwnedPermit<Incoming>),
}

pub(super) enum Route {
    Local(Entrance),
    Remote { stream: Stream, address: String, incarnation: u64 },
    Refused(&'static str),
}

/// Accepts the clients of one port. Those beyond the budget of file descriptors wait in the listen backlog.
pub(super) async fn accept_clients(shared: Arc<Shared>, port: usize, listener: TcpListener) {
    loop {
        let (socket, client) = accept(&listener).await;
        let proxy = Arc::clone(&shared);
        // A proxied client needs a second connection, to the leader.
        let permit = BUDGET.take(shared.ports[port].kind, 2).await;
        shared.spawn(async move { proxy.serve_client(port, socket, client, permit).await });
    }
}

/// Serves the connections of the other proxies.
pub(super) async fn accept_replicas(shared: Arc<Shared>, mut streams: mpsc::Receiver<Stream>) {
    while let Some(stream) = streams.recv().await {
        let proxy = Arc::clone(&shared);
        shared.spawn(async move {
            if let Err(error) = proxy.serve_replica(stream).await {
                tracing::debug!(%error, "a connection from a proxy ended");
            }
        });
    }
}

impl Shared {
    async fn serve_client(&self, port: usize, mut socket: TcpStream, client: SocketAddr, mut permit: Permit) {
        let (address, gateway) = (self.ports[port].address, self.ports[port].gateway);
        let has_closed = || has_closed(&socket);
        let route =
            self.route(&Client { port, address: client, arrived: Instant::now(), has_closed: &has_closed }).await;
        if !matches!(route, Route::Remote { .. }) {
            permit.keep(1);
        }
        match (route, gateway) {
            // The node takes a permit of its own.
            (Route::Local(Entrance::Node), _) => self.node.pass_socket(address, socket, client),
            (Route::Local(Entrance::Gateway(port, place)), _) => {
                place.send(Incoming { port, stream: Box::new(permit.attach(socket)), client });
            }
            (Route::Remote { stream, address, incarnation }, _) => {
                let mut view = self.view.subscribe();
                let replaced = async {
                    let _ = view.wait_for(|view| view.has_replaced(&address, incarnation)).await;
                    tokio::time::sleep(DRAIN_TIMEOUT).await; // sleep: the copying goes on meanwhile
                };
                tokio::select! {
                    () = copy_both_ways(&mut socket, stream, &self.link.large_buffers) => {}
                    () = replaced => {}
                }
            }
            (Route::Refused(reason), None) => {
                self.stand_in.refuse(address, socket, client, reason);
                tokio::time::sleep(REFUSAL_TIMEOUT).await; // sleep: the stand-in may have the socket for this long
            }
            (Route::Refused(reason), Some(port)) => {
                let refusal = (self.refuse)(Incoming { port, stream: Box::new(socket), client }, reason);
                let _ = timeout(REFUSAL_TIMEOUT, refusal).await;
            }
        }
    }

    /// Finds a leader that takes the client. Nothing is read from the client before, so any leader can be tried.
    pub(super) async fn route(&self, client: &Client<'_>) -> Route {
        let mut view = self.view.subscribe();
        let mut is_first_attempt = true;
        loop {
            let leader = view.borrow().leader();
            let attempt = async {
                match self.try_leader(leader.clone(), client, is_first_attempt).await {
                    Some(route) => return Some(route),
                    None => tokio::time::sleep(RETRY_DELAY).await, // sleep: before trying again
                }
                None
            };
            let changed = async { _ = view.wait_for(|view| view.leader() != leader).await };
            tokio::select! {
                route = attempt => if let Some(route) = route { return route },
                () = changed => {}
            }
            is_first_attempt &= leader.is_none();
            if self.queue.has_expired(client) {
                return Route::Refused(NO_MAJORITY);
            }
        }
    }

    async fn try_leader(&self, leader: Option<Leader>, client: &Client<'_>, is_first_attempt: bool) -> Option<Route> {
        let port = client.port;
        let Leader::Remote { address, incarnation } = leader? else { return self.enter(port).await.map(Route::Local) };
        let name = &self.ports[port].name;
        let ask = async {
            let turn = self.queue.turn(port, is_first_attempt, (self.link.round_trip)()).await;
            let turn = turn.map_err(io::Error::other)?;
            let mut stream = self.link.dialer.open_in_turn(&address, Purpose::Proxy, turn).await?;
            write_json(&mut stream, &Request::Connect { port: name.clone(), client: client.address }).await?;
            Ok::<_, io::Error>((read_json(&mut stream, LEADER_TIMEOUT).await?, stream))
        };
        let answer = tokio::select! {
            // A client whose time is over opens no connection.
            biased;
            () = self.queue.expired(client) => return None,
            answer = ask => answer,
        };
        // The bytes of a client that has just given up must not reach the broker after those of its next connection.
        if self.queue.has_expired(client) {
            return None;
        }
        let route = match answer {
            Ok((Verdict::Accepted, stream)) => Route::Remote { stream, address, incarnation },
            Ok((Verdict::NoSuchPort, _)) => Route::Refused(NO_SUCH_PORT),
            Ok((Verdict::Busy, _)) => Route::Refused(LEADER_BUSY),
            Ok((Verdict::NotServing, _)) => return None,
            Err(error) => {
                tracing::debug!(%error, address, "cannot proxy a client to the leader");
                return None;
            }
        };
        self.queue.note_answer(port);
        Some(route)
    }

    /// Waits until the local broker has room for a connection. Returns `None` if there is no such broker.
    async fn enter(&self, port: usize) -> Option<Entrance> {
        let local = self.view.borrow().local.clone()?;
        match self.ports[port].gateway {
            Some(index) => Some(Entrance::Gateway(index, local.gateway.reserve_owned().await.ok()?)),
            None => Some(Entrance::Node),
        }
    }

    async fn serve_replica(&self, mut stream: Stream) -> io::Result<()> {
        let (name, client) = match read_json(&mut stream, HELLO_TIMEOUT).await? {
            Request::Watch => return send_beacons(self, stream).await,
            Request::Connect { port, client } => (port, client),
        };
        let Some(port) = self.ports.iter().position(|port| port.name == name && port.admits(client)) else {
            return write_json(&mut stream, &Verdict::NoSuchPort).await;
        };
        // The stream has its permit from the replication port.
        if !BUDGET.admits(self.ports[port].kind) {
            return write_json(&mut stream, &Verdict::Busy).await;
        }
        let Some(entrance) = timeout(LEADER_TIMEOUT, self.enter(port)).await? else {
            return write_json(&mut stream, &Verdict::NotServing).await;
        };
        write_json(&mut stream, &Verdict::Accepted).await?;
        match entrance {
            Entrance::Node => self.node.pass_stream(self.ports[port].address, stream.compat(), client),
            Entrance::Gateway(port, place) => _ = place.send(Incoming { port, stream, client }),
        }
        Ok(())
    }
}

/// Whether the peer has closed at least its sending side. This reads nothing.
pub(super) fn has_closed(socket: &TcpStream) -> bool {
    matches!(socket.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
}

/// Returns a permit for each large buffer that fits into a total.
pub(super) fn large_buffers(total_bytes: u64) -> Semaphore {
    let count = usize::try_from(total_bytes / MAX_BUFFER_BYTES as u64).unwrap_or(usize::MAX);
    Semaphore::new(count.min(Semaphore::MAX_PERMITS))
}

/// Copies until the leader has closed its side. A client that closes first still gets its answers.
async fn copy_both_ways(client: &mut TcpStream, leader: Stream, large_buffers: &Semaphore) {
    let (from_client, to_client) = client.split();
    let (from_leader, to_leader) = tokio::io::split(leader);
    let upstream = async {
        // The leader may apply backpressure for any time.
        copy(from_client, to_leader, Duration::MAX, large_buffers).await;
        std::future::pending().await
    };
    tokio::select! {
        () = upstream => {}
        () = copy(from_leader, to_client, CLIENT_STALL_TIMEOUT, large_buffers) => {}
    }
}

/// Copies until either side ends or fails, and then closes the writer. Unlike `tokio::io::copy`, it has written all
/// that it has read when a read fails, as it does when the leader drops a connection after its last response.
pub(super) async fn copy(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    stall_timeout: Duration,
    large_buffers: &Semaphore,
) {
    let mut buffer = vec![0; MIN_BUFFER_BYTES];
    let mut permit = None;
    loop {
        let idle_timeout = if permit.is_some() { LARGE_BUFFER_TIMEOUT } else { Duration::MAX };
        let Ok(read) = timeout(idle_timeout, reader.read(&mut buffer)).await else {
            buffer = vec![0; MIN_BUFFER_BYTES];
            permit = None;
            continue;
        };
        let Ok(count @ 1..) = read else { break };
        let write = async {
            writer.write_all(&buffer[..count]).await?;
            writer.flush().await
        };
        if !matches!(timeout(stall_timeout, write).await, Ok(Ok(()))) {
            break;
        }
        if count == buffer.len() {
            if count == SMALL_BUFFER_BYTES {
                permit = large_buffers.try_acquire().ok();
            }
            let max_bytes = if permit.is_some() { MAX_BUFFER_BYTES } else { SMALL_BUFFER_BYTES };
            buffer.resize((count * 2).min(max_bytes), 0);
        }
    }
    let _ = writer.shutdown().await;
}
