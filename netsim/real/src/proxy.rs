//! A TCP proxy that delays, throttles, cuts, resets, stalls and silences connections.
//!
//! One end dials the proxy, which dials the other end. The proxy does not interpret the bytes, and keeps their order.

use enroute_netsim::{resent, seeded};
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// The size of one read.
const CHUNK_BYTES: usize = 16 << 10;

/// The most bytes in flight in one direction.
const MAX_BYTES: usize = 1 << 20;

/// The default limit on the chunks in flight in one direction.
const MAX_CHUNKS: usize = 64;

/// The payload of a full TCP packet.
const PACKET_BYTES: usize = 1_400;

/// The time for which TCP delays an acknowledgement, so that a reply can carry it.
const DELAYED_ACK: Duration = Duration::from_millis(40);

/// The traffic that has entered a proxy, in both directions together.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ProxyTraffic {
    /// Bytes of TCP payload.
    pub bytes: u64,
    /// Packets with payload.
    pub packets: u64,
    /// The packets that were sent soon enough after one had arrived to carry its TCP acknowledgement.
    pub replies: u64,
    /// Connections that their ends have closed, and not a fault.
    pub closed: u64,
}

#[derive(Debug, Default)]
struct Meter {
    traffic: ProxyTraffic,
    /// The bytes that have left the proxy in each direction.
    forwarded: [u64; 2],
    /// The time of the last delivery in each direction, unless it has been replied to.
    delivered: [Option<Instant>; 2],
}

impl Meter {
    fn record_write(&mut self, direction: usize, bytes: usize) {
        self.forwarded[direction] += bytes as u64;
        self.delivered[direction] = Some(Instant::now());
    }

    fn record_read(&mut self, direction: usize, bytes: usize) {
        self.traffic.bytes += bytes as u64;
        self.traffic.packets += bytes.div_ceil(PACKET_BYTES) as u64;
        let is_reply = self.delivered[1 - direction].take().is_some_and(|at| at.elapsed() < DELAYED_ACK);
        self.traffic.replies += u64::from(is_reply);
    }
}

/// The properties of a proxied link, in each direction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wire {
    /// The one-way delay. The runtime's timers round it to whole milliseconds.
    pub delay: Duration,
    /// Bytes per second, or `None` for no limit.
    pub bandwidth: Option<u64>,
    /// The packet loss rate. A lost packet arrives one round trip later and delays everything after it.
    pub loss: f64,
    /// The seed for packet loss.
    pub seed: u64,
    /// The limit in bytes of the link's event queue at both brokers. Default: that of the brokers.
    pub queue: Option<u64>,
}

/// A temporary change of a [`Wire`] in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Slowness {
    /// Added to the wire's delay. The other fields replace the wire's.
    pub(crate) delay: Duration,
    pub(crate) bandwidth: Option<u64>,
    pub(crate) loss: Option<f64>,
}

/// The state that controls a proxy's connections. Direction 0 leads from the dialler to the target.
#[derive(Clone, Copy, Debug, Default)]
struct ProxyState {
    /// The address of the far end, once it is known.
    target: Option<SocketAddr>,
    cut: bool,
    /// The number of resets so far.
    resets: u64,
    /// The number of times that the connections were silenced.
    silences: u64,
    /// Nothing is forwarded in a direction before this time.
    stalled_until: [Option<Instant>; 2],
    slowness: [Slowness; 2],
    wire: Wire,
    max_chunks: usize,
}

impl ProxyState {
    /// The current properties of a direction.
    fn wire(&self, direction: usize) -> Wire {
        let (wire, Slowness { delay, bandwidth, loss }) = (self.wire, self.slowness[direction]);
        Wire {
            delay: wire.delay + delay,
            bandwidth: bandwidth.or(wire.bandwidth),
            loss: loss.unwrap_or(wire.loss),
            ..wire
        }
    }

    /// The end of the current stall, if there is one.
    fn stalled(&self, direction: usize) -> Option<Instant> {
        self.stalled_until[direction].filter(|&until| until > Instant::now())
    }
}

/// A TCP proxy. Dropping it closes its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    control: watch::Sender<ProxyState>,
    struck: Arc<AtomicUsize>,
    /// The wrapper keeps the released auto traits. Counters are valid after a panic.
    meter: AssertUnwindSafe<Arc<Mutex<Meter>>>,
    accepting: AbortHandle,
}

impl Proxy {
    /// Listens on a free port. It must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the port cannot be opened.
    pub async fn start(host: IpAddr, wire: Wire) -> io::Result<Proxy> {
        Proxy::with_capacity(host, wire, MAX_CHUNKS).await
    }

    /// Like [`Proxy::start`], with another limit on the reads in flight. The data beyond it is delayed further.
    pub(crate) async fn with_capacity(host: IpAddr, wire: Wire, max_chunks: usize) -> io::Result<Proxy> {
        let listener = TcpListener::bind((host, 0)).await?;
        let address = listener.local_addr()?;
        let control = ProxyState { wire, max_chunks, ..ProxyState::default() };
        let (control, watching) = watch::channel(control);
        let (struck, meter) = (Arc::default(), Arc::default());
        let accepting =
            tokio::spawn(accept(listener, watching, Arc::clone(&struck), Arc::clone(&meter))).abort_handle();
        Ok(Proxy { address, control, struck, meter: AssertUnwindSafe(meter), accepting })
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the destination of new connections.
    pub fn lead_to(&self, target: SocketAddr) {
        self.set_target(Some(target));
    }

    /// Without a destination, new connections are closed.
    pub(crate) fn set_target(&self, target: Option<SocketAddr>) {
        self.control.send_modify(|control| control.target = target);
    }

    /// Closes all connections and refuses new ones until [`Proxy::heal`].
    pub fn cut(&self) {
        self.control.send_modify(|control| control.cut = true);
    }

    /// Accepts connections again.
    pub fn heal(&self) {
        self.control.send_modify(|control| control.cut = false);
    }

    /// Resets both sides of all connections, which discards the data in flight.
    pub fn reset(&self) {
        self.control.send_modify(|control| control.resets += 1);
    }

    /// Blocks current and new connections for a while. No data is lost, and neither end is notified.
    pub fn stall(&self, time: Duration) {
        self.control.send_modify(|control| control.stalled_until = [Some(Instant::now() + time); 2]);
    }

    pub(crate) fn stall_direction(&self, direction: usize, time: Duration) {
        self.control.send_modify(|control| control.stalled_until[direction] = Some(Instant::now() + time));
    }

    pub(crate) fn is_stalled(&self, direction: usize) -> bool {
        self.control.borrow().stalled(direction).is_some()
    }

    /// Changes one direction of current and new connections.
    pub(crate) fn slow(&self, direction: usize, slowness: Slowness) {
        self.control.send_modify(|control| control.slowness[direction] = slowness);
    }

    pub(crate) fn is_slow(&self, direction: usize) -> bool {
        self.control.borrow().slowness[direction] != Slowness::default()
    }

    /// The bytes that have left the proxy in one direction.
    pub(crate) fn forwarded(&self, direction: usize) -> u64 {
        self.meter.lock().forwarded[direction]
    }

    /// Drops all traffic of the current connections, as a router does that has lost their state. Neither end is
    /// notified, even when the other one closes. New connections work.
    pub fn silence(&self) {
        self.control.send_modify(|control| control.silences += 1);
    }

    /// The traffic since the proxy started.
    pub fn traffic(&self) -> ProxyTraffic {
        self.meter.lock().traffic
    }

    /// The number of connections that have been reset.
    pub fn struck(&self) -> usize {
        self.struck.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(
    listener: TcpListener,
    control: watch::Receiver<ProxyState>,
    struck: Arc<AtomicUsize>,
    meter: Arc<Mutex<Meter>>,
) {
    loop {
        // The process may have too many open files. The dialler retries, and so does this loop.
        let Ok((near, _)) = listener.accept().await else {
            tokio::task::yield_now().await;
            continue;
        };
        let ProxyState { target, cut, .. } = *control.borrow();
        if let Some(target) = target.filter(|_| !cut) {
            tokio::spawn(join(near, target, control.clone(), Arc::clone(&struck), Arc::clone(&meter)));
        }
    }
}

/// Forwards one connection until one of its ends or a fault closes it.
async fn join(
    mut near: TcpStream,
    target: SocketAddr,
    mut control: watch::Receiver<ProxyState>,
    struck: Arc<AtomicUsize>,
    meter: Arc<Mutex<Meter>>,
) {
    let before = *control.borrow_and_update();
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    // Nagle's algorithm would add delays. If the option cannot be set, the connection has already failed.
    let _ = near.set_nodelay(true).and_then(|()| far.set_nodelay(true));
    let over = {
        let (there, back) = (control.clone(), control.clone());
        let (near_read, near_write) = near.split();
        let (far_read, far_write) = far.split();
        let changed = |now: &ProxyState| now.cut || now.resets != before.resets || now.silences != before.silences;
        let there = pump(near_read, far_write, there, &meter, 0);
        let back = pump(far_read, near_write, back, &meter, 1);
        tokio::select! {
            // No data may pass after a fault.
            biased;
            over = control.wait_for(changed) => over.ok().map(|control| *control),
            _ = async { tokio::join!(there, back) } => None,
        }
    };
    match over {
        Some(now) if now.resets != before.resets => {
            struck.fetch_add(1, Ordering::Relaxed);
            let _ = near.set_zero_linger().and_then(|()| far.set_zero_linger());
        }
        Some(now) if now.silences != before.silences => tokio::select! {
            _ = async { tokio::join!(discard(&mut near), discard(&mut far)) } => {}
            // The proxy was dropped.
            _ = control.wait_for(|_| false) => {}
        },
        Some(_) => {}
        None => meter.lock().traffic.closed += 1,
    }
}

/// Discards all data until the sender closes the connection.
async fn discard(stream: &mut TcpStream) {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Ok(1..) = stream.read(&mut buffer).await {}
}

/// Copies one direction of a connection, including its shutdown.
async fn pump(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    control: watch::Receiver<ProxyState>,
    meter: &Mutex<Meter>,
    direction: usize,
) -> io::Result<()> {
    let ProxyState { wire, max_chunks, .. } = *control.borrow();
    let mut pacer = Pacer { control: control.clone(), direction, free: Instant::now() };
    let room = &Semaphore::new(MAX_BYTES);
    let (sender, mut chunks) = mpsc::channel::<(Instant, u32, Vec<u8>, SemaphorePermit<'_>)>(max_chunks);
    let reading = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut random = seeded(wire.seed, "loss");
        // A read error is forwarded as a normal shutdown.
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            meter.lock().record_read(direction, length);
            let loss = control.borrow().wire(direction).loss;
            let trips = 1 + 2 * resent(&mut random, loss, length as u64) as u32;
            let sent = Instant::now();
            let Ok(permit) = room.acquire_many(length as u32).await else { break };
            if sender.send((sent, trips, buffer[..length].to_vec(), permit)).await.is_err() {
                break;
            }
        }
    };
    let writing = async move {
        while let Some((sent, trips, bytes, _permit)) = chunks.recv().await {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let length = pacer.admit(sent, trips, rest.len()).await;
                meter.lock().record_write(direction, length);
                to.write_all(&rest[..length]).await?;
                rest = &rest[length..];
            }
        }
        // A stall also holds back the end of the connection.
        pacer.admit(Instant::now(), 0, 0).await;
        to.shutdown().await
    };
    tokio::join!(reading, writing).1
}

/// Decides when the data of one direction arrives. A fault or a repair also applies to the data in flight.
struct Pacer {
    control: watch::Receiver<ProxyState>,
    direction: usize,
    /// The time from which the link can carry more.
    free: Instant,
}

impl Pacer {
    /// Waits until some of the bytes have arrived, and returns their number. They take `trips` times the delay.
    async fn admit(&mut self, sent: Instant, trips: u32, bytes: usize) -> usize {
        loop {
            let state = *self.control.borrow_and_update();
            let Wire { delay, bandwidth, .. } = state.wire(self.direction);
            // A throttled link delivers one packet at a time, or what it carries in the timers' resolution of 1 ms.
            let length = bandwidth.map_or(bytes, |rate| bytes.min(PACKET_BYTES.max((rate / 1_000) as usize)));
            let seconds = bandwidth.map_or(0.0, |rate| length as f64 / rate.max(1) as f64);
            let begin = self.free.max(sent + delay * trips).max(state.stalled_until[self.direction].unwrap_or(sent));
            let due = begin + Duration::from_secs_f64(seconds);
            if due > Instant::now() {
                tokio::select! {
                    biased;
                    Ok(()) = self.control.changed() => continue,
                    () = sleep_until(due) => {}
                }
            }
            self.free = due;
            return length;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use tokio::time::timeout;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const DEADLINE: Duration = Duration::from_secs(30);

    /// A proxy, the target's listener, and both ends of a connection through the proxy.
    async fn through(wire: Wire) -> (Proxy, TcpListener, TcpStream, TcpStream) {
        let proxy = Proxy::with_capacity(HERE, wire, 1_024).await.expect("a free port");
        let listener = TcpListener::bind((HERE, 0)).await.expect("a free port");
        proxy.lead_to(listener.local_addr().expect("bound"));
        let near = TcpStream::connect(proxy.address()).await.expect("it listens");
        let (far, _) = listener.accept().await.expect("the proxy dials");
        (proxy, listener, near, far)
    }

    /// Reads one byte.
    async fn read(stream: &mut TcpStream) -> io::Result<usize> {
        timeout(DEADLINE, stream.read(&mut [0])).await.expect("in time")
    }

    #[tokio::test]
    async fn bytes_are_delayed_and_stay_in_order() {
        let delay = Duration::from_millis(20);
        let (proxy, _listener, mut near, mut far) =
            through(Wire { delay, bandwidth: Some(1 << 20), ..Wire::default() }).await;
        let start = Instant::now();
        let sent: Vec<u8> = (0..100_000u32).map(|number| (number % 251) as u8).collect();
        near.write_all(&sent).await.expect("open");
        near.shutdown().await.expect("open");
        let mut received = Vec::new();
        timeout(DEADLINE, far.read_to_end(&mut received)).await.expect("in time").expect("to its end");
        assert_eq!(received, sent);
        assert_eq!((proxy.traffic().bytes, proxy.traffic().replies), (100_000, 0));
        // Only a lower bound holds on a busy machine.
        let least = delay + Duration::from_secs_f64(sent.len() as f64 / f64::from(1 << 20));
        assert!(start.elapsed() >= least, "{:?} < {least:?}", start.elapsed());
    }

    #[tokio::test]
    async fn a_cut_closes_both_sides_and_refuses_until_healed() {
        let (proxy, listener, mut near, mut far) = through(Wire::default()).await;
        proxy.cut();
        assert_eq!(read(&mut near).await.ok(), Some(0));
        assert_eq!(read(&mut far).await.ok(), Some(0));
        let mut refused = TcpStream::connect(proxy.address()).await.expect("it listens");
        assert!(matches!(read(&mut refused).await, Ok(0) | Err(_)));
        proxy.heal();
        let mut near = TcpStream::connect(proxy.address()).await.expect("it listens");
        let (mut far, _) = timeout(DEADLINE, listener.accept()).await.expect("in time").expect("the proxy dials");
        far.write_all(b"x").await.expect("open");
        assert_eq!(read(&mut near).await.ok(), Some(1));
    }

    #[tokio::test]
    async fn a_reset_reaches_both_sides() {
        let (proxy, _listener, mut near, mut far) = through(Wire::default()).await;
        proxy.reset();
        for side in [&mut near, &mut far] {
            let error = read(side).await.expect_err("a reset");
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        }
        assert_eq!(proxy.struck(), 1);
    }

    #[tokio::test]
    async fn silence_notifies_neither_end_and_new_connections_work() {
        let (proxy, listener, mut near, mut far) = through(Wire::default()).await;
        proxy.silence();
        let mut new = TcpStream::connect(proxy.address()).await.expect("it listens");
        let (mut new_far, _) = timeout(DEADLINE, listener.accept()).await.expect("in time").expect("the proxy dials");
        new_far.write_all(b"x").await.expect("open");
        assert_eq!(read(&mut new).await.ok(), Some(1));
        near.write_all(b"x").await.expect("open");
        drop(near);
        let word = timeout(Duration::from_millis(50), far.read(&mut [0])).await;
        assert!(word.is_err(), "the far end is notified: {word:?}");
    }

    #[tokio::test]
    async fn a_fault_in_one_direction_spares_the_other_and_its_repair_releases_the_data() {
        let faults: [fn(&Proxy, Duration); 2] = [
            |proxy, time| proxy.stall_direction(0, time),
            |proxy, delay| proxy.slow(0, Slowness { delay, ..Slowness::default() }),
        ];
        for fault in faults {
            let (proxy, _listener, mut near, mut far) = through(Wire::default()).await;
            fault(&proxy, 10 * DEADLINE);
            near.write_all(b"x").await.expect("open");
            far.write_all(b"y").await.expect("open");
            assert_eq!(read(&mut near).await.ok(), Some(1));
            assert_eq!([proxy.forwarded(0), proxy.forwarded(1)], [0, 1]);
            fault(&proxy, Duration::ZERO);
            assert_eq!(read(&mut far).await.ok(), Some(1));
        }
    }

    #[tokio::test]
    async fn the_bytes_in_flight_are_bounded() {
        let (proxy, _listener, mut near, mut far) =
            through(Wire { delay: Duration::from_millis(50), ..Wire::default() }).await;
        tokio::spawn(async move { near.write_all(&vec![0; 3 * MAX_BYTES]).await });
        let mut buffer = vec![0; CHUNK_BYTES];
        for _ in 0..3 * MAX_BYTES / CHUNK_BYTES {
            timeout(DEADLINE, far.read_exact(&mut buffer)).await.expect("in time").expect("open");
            assert!(proxy.traffic().bytes - proxy.forwarded(0) <= (MAX_BYTES + CHUNK_BYTES) as u64);
        }
    }

    #[tokio::test]
    async fn stalled_bytes_arrive_later() {
        let (proxy, _listener, mut near, mut far) = through(Wire::default()).await;
        let (start, stall) = (Instant::now(), Duration::from_millis(50));
        proxy.stall(stall);
        near.write_all(b"x").await.expect("open");
        assert_eq!(read(&mut far).await.ok(), Some(1));
        assert!(start.elapsed() >= stall, "{:?}", start.elapsed());
    }
}
