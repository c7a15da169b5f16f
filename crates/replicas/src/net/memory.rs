//! A network in memory, with partitions and delays, for tests with paused time.

use super::{Dialer, Endpoint, Stream};
use futures::channel::mpsc;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rand::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::watch;

const BUFFER_BYTES: usize = 64 << 10;

/// Like TCP, a link that is cut holds its bytes and reports no error.
#[derive(Clone)]
pub(crate) struct MemoryNetwork {
    state: Arc<Mutex<State>>,
    cuts: watch::Sender<Cuts>,
}

struct State {
    listeners: BTreeMap<String, mpsc::UnboundedSender<Stream>>,
    random: StdRng,
    max_delay: Duration,
    latency: Duration,
    connect_time: Duration,
    /// The bytes per second that each connection carries to an address.
    rates: BTreeMap<String, u32>,
}

/// The directed links that are cut.
type Cuts = BTreeSet<(String, String)>;

impl MemoryNetwork {
    pub(crate) fn new(seed: u64) -> MemoryNetwork {
        let random = StdRng::seed_from_u64(seed);
        let state = State {
            listeners: BTreeMap::new(),
            random,
            max_delay: Duration::ZERO,
            latency: Duration::ZERO,
            connect_time: Duration::ZERO,
            rates: BTreeMap::new(),
        };
        MemoryNetwork { state: Arc::new(Mutex::new(state)), cuts: watch::Sender::default() }
    }

    /// Listens at an address, in place of any earlier endpoint there.
    pub(crate) fn endpoint(&self, address: &str) -> Endpoint {
        let (listener, incoming) = mpsc::unbounded();
        self.state.lock().listeners.insert(address.to_owned(), listener);
        Endpoint { dialer: self.dialer(address), incoming: incoming.boxed() }
    }

    pub(crate) fn dialer(&self, from: &str) -> Dialer {
        let (network, from) = (self.clone(), from.to_owned());
        Dialer::new(move |to| network.clone().connect(from.clone(), to).boxed())
    }

    /// Cuts one direction of a link.
    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.cuts.send_modify(|cuts| _ = cuts.insert((from.to_owned(), to.to_owned())));
    }

    pub(crate) fn heal(&self) {
        self.cuts.send_replace(Cuts::default());
        self.state.lock().rates.clear();
    }

    /// Limits each connection towards an address, until the network is healed.
    pub(crate) fn set_rate(&self, to: &str, bytes_per_second: u32) {
        self.state.lock().rates.insert(to.to_owned(), bytes_per_second);
    }

    /// Delays each write by a random time up to this.
    pub(crate) fn set_max_delay(&self, delay: Duration) {
        self.state.lock().max_delay = delay;
    }

    /// Delays each write by this much more.
    pub(crate) fn set_latency(&self, latency: Duration) {
        self.state.lock().latency = latency;
    }

    /// Delays each new connection, as the handshakes of TCP and TLS do.
    pub(crate) fn set_connect_time(&self, time: Duration) {
        self.state.lock().connect_time = time;
    }

    async fn connect(self, from: String, to: String) -> io::Result<Stream> {
        let connect_time = self.state.lock().connect_time;
        if !connect_time.is_zero() {
            tokio::time::sleep(connect_time).await; // sleep: the handshakes
        }
        self.wait_for_link(&from, &to).await;
        self.wait_for_link(&to, &from).await;
        let (dialled, near) = tokio::io::duplex(BUFFER_BYTES);
        let (far, accepted) = tokio::io::duplex(BUFFER_BYTES);
        let listener = self.state.lock().listeners.get(&to).cloned();
        listener.and_then(|it| it.unbounded_send(Box::new(accepted)).ok()).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near_reader, near_writer) = tokio::io::split(near);
        let (far_reader, far_writer) = tokio::io::split(far);
        tokio::spawn(async move {
            tokio::try_join!(
                self.carry(near_reader, far_writer, &from, &to),
                self.carry(far_reader, near_writer, &to, &from)
            )
        });
        Ok(Box::new(dialled))
    }

    /// Carries one direction of a connection. An error resets both.
    async fn carry(
        &self,
        mut reader: ReadHalf<DuplexStream>,
        mut writer: WriteHalf<DuplexStream>,
        from: &str,
        to: &str,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        loop {
            bytes.clear();
            let rate = self.state.lock().rates.get(to).copied();
            (&mut reader).take(rate.map_or(u64::MAX, |rate| u64::from(rate / 10))).read_buf(&mut bytes).await?;
            let transmission = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(bytes.len() as u64) / rate);
            let delay = {
                let State { random, max_delay, latency, .. } = &mut *self.state.lock();
                transmission + *latency + max_delay.mul_f64(random.random())
            };
            if !delay.is_zero() {
                tokio::time::sleep(delay).await; // sleep: the link's latency
            }
            self.wait_for_link(from, to).await;
            if bytes.is_empty() {
                return writer.shutdown().await;
            }
            writer.write_all(&bytes).await?;
        }
    }

    async fn wait_for_link(&self, from: &str, to: &str) {
        let link = (from.to_owned(), to.to_owned());
        let _ = self.cuts.subscribe().wait_for(|cuts| !cuts.contains(&link)).await;
    }
}
