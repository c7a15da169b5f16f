//! Configuring and starting a client.

use crate::connector::{Connector, CurrentAddress};
use crate::home::{HomeDialer, addresses_of, no_address};
use crate::identity::{INVITATION, stored_invitation, stored_keypair};
use enroute_client_core::{
    Client, ClientError, ConnectFuture, HomeTarget, Options, ProgressCounter, ReplicaAddresses, Settings,
    SlowSubscriber,
};
use enroute_transport::{ConnectionMeter, TransportOptions, check_address, is_websocket};
use enroute_types::Home;
use libp2p::Multiaddr;
use libp2p::identity::Keypair;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// The maximum number of session threads, if there are enough CPUs. Most programs have one session, which needs about
/// one thread.
const MAX_THREADS: usize = 4;

/// Returns a runtime for a session and its connections. The application's own runtime stalls during a slow handler or
/// between two calls of `block_on`, and the broker would then miss the heartbeats.
///
/// Sessions are assigned to single-threaded runtimes in turn. The tasks of a session pass every event to each other,
/// which is cheapest within one thread.
fn runtime() -> std::io::Result<Handle> {
    /// Each runtime has the id of its process, because a forked child lacks the threads of its parent.
    static RUNTIMES: parking_lot::Mutex<[Option<(u32, Handle)>; MAX_THREADS]> =
        parking_lot::Mutex::new([const { None }; MAX_THREADS]);
    static USED: LazyLock<usize> =
        LazyLock::new(|| available_parallelism().map_or(1, |count| count.get().min(MAX_THREADS)));
    static SESSIONS: AtomicUsize = AtomicUsize::new(0);
    let process = std::process::id();
    match &mut RUNTIMES.lock()[SESSIONS.fetch_add(1, Ordering::Relaxed) % *USED] {
        Some((owner, runtime)) if *owner == process => Ok(runtime.clone()),
        slot => Ok(slot.insert((process, start_runtime()?)).1.clone()),
    }
}

fn start_runtime() -> std::io::Result<Handle> {
    let (sender, started) = std::sync::mpsc::sync_channel(1);
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let _ = sender.send(Ok(runtime.handle().clone()));
            runtime.block_on(std::future::pending())
        }
        Err(error) => _ = sender.send(Err(error)),
    };
    std::thread::Builder::new().name("enroute-client".into()).spawn(run)?;
    started.recv().map_err(std::io::Error::other)?
}

/// Connects to the broker at an address. If the address ends in `/p2p/ID`, only that broker is accepted.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use enroute_client::{connect, parse_address};
///
/// let client = connect("/ip4/192.0.2.1/tcp/7440".parse()?).await?;
/// let same = connect(parse_address("192.0.2.1:7440")?).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// As [`Builder::connect`].
pub async fn connect(address: Multiaddr) -> Result<Client, ClientError> {
    Builder::new(address).connect().await
}

/// Configures a client's connection.
#[derive(Clone, Debug)]
pub struct Builder {
    addresses: Vec<Multiaddr>,
    keypair: Option<Keypair>,
    options: Options,
    settings: Settings,
    transport: TransportOptions,
    runtime: Option<Handle>,
}

impl Builder {
    /// Starts with the address of one broker. [`parse_address`](crate::parse_address) also accepts `HOST:PORT`, and
    /// with the feature `websocket` a URL such as `wss://hub.example.org/enroute`.
    pub fn new(address: Multiaddr) -> Builder {
        let software = concat!("enroute-client ", env!("CARGO_PKG_VERSION")).to_owned();
        let options = Options { software, ..Options::default() };
        let (settings, transport) = (Settings::default(), TransportOptions::default());
        Builder { addresses: vec![address], keypair: None, options, settings, transport, runtime: None }
    }

    /// Adds a broker for failover. The client tries the brokers in order, and after a lost connection it starts with
    /// the next one. If a broker has not answered after 2 s, it also dials the others. [`Client::broker`] returns the
    /// current one.
    #[must_use]
    pub fn add_broker(mut self, address: Multiaddr) -> Builder {
        self.addresses.push(address);
        self
    }

    /// Authenticates with the key in a directory from `enroute key` or `enroute fleet add`. It also presents that
    /// directory's `identity.invitation` if the file exists, unless you [give another](Builder::invitation).
    ///
    /// # Errors
    /// The directory has no valid key, or a file cannot be read.
    pub fn identity(self, directory: impl AsRef<Path>) -> io::Result<Builder> {
        self.keypair(stored_keypair(directory.as_ref())?).default_invitation(directory.as_ref())
    }

    /// Presents the invitation beside a key, unless another is given. This is internal to Enroute's crates.
    ///
    /// # Errors
    /// The file exists, but cannot be read as text.
    #[doc(hidden)]
    pub fn default_invitation(mut self, directory: &Path) -> io::Result<Builder> {
        if self.settings.invitation.is_none() {
            self.settings.invitation = stored_invitation(directory)?;
            self.settings.invitation_file = self.settings.invitation.is_some().then_some(INVITATION);
        }
        Ok(self)
    }

    /// Authenticates with this key instead of a random one, so that the client has a stable peer id.
    #[must_use]
    pub fn keypair(mut self, keypair: Keypair) -> Builder {
        self.keypair = Some(keypair);
        self
    }

    /// Presents an invitation from `enroute invite`, which identifies the client's team to the access rules. It must
    /// have been issued for the client's [key](Builder::keypair).
    #[must_use]
    pub fn invitation(mut self, line: impl Into<String>) -> Builder {
        self.settings.invitation = Some(line.into());
        self.settings.invitation_file = None;
        self
    }

    /// Trusts the certificates in this PEM file for `wss://` addresses, instead of the system's.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Builder {
        self.transport.ca_file = Some(path.into());
        self
    }

    /// Reconnects after a lost connection, and restores subscriptions and advertisements. [`Client::next_notice`]
    /// reports each step. If the broker is replicated, the client also dials the addresses of its other replicas.
    #[must_use]
    pub fn reconnect(mut self, reconnect: bool) -> Builder {
        self.options.reconnect = reconnect;
        self
    }

    /// Makes [`Builder::connect`] return immediately and connect in the background. This implies
    /// [`Builder::reconnect`].
    ///
    /// Changes to subscriptions and advertisements take effect on the next connection. Publications fail while
    /// disconnected, unless they are [buffered](Builder::waiting_publications). [`Client::connected`] waits for a
    /// connection, and [`Client::connection`] reports its state.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use enroute_client::Builder;
    ///
    /// let (a, b) = ("/dns/a.example/tcp/7440".parse()?, "/dns/b.example/tcp/7440".parse()?);
    /// let builder = Builder::new(a).add_broker(b).retry_initial_connect(true);
    /// let client = builder.waiting_publications(1_000).connect().await?;
    /// client.subscribe("late", "dep_delay >= 60".parse()?).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn retry_initial_connect(mut self, retry: bool) -> Builder {
        self.settings.offline = retry;
        self
    }

    /// Buffers up to this many publications, and at most 64 MiB, while disconnected. On overflow the oldest fail. A
    /// publication that was sent but not confirmed when the connection was lost always fails, because it may have
    /// arrived. Default: 0.
    #[must_use]
    pub fn waiting_publications(mut self, publications: usize) -> Builder {
        self.settings.waiting_publications = publications;
        self
    }

    /// Sets the broker's policy for when this client reads too slowly.
    #[must_use]
    pub fn slow_subscriber(mut self, policy: SlowSubscriber) -> Builder {
        self.options.slow_subscriber = Some(policy);
        self
    }

    /// Sets the most events that this process buffers. Default: 4,096.
    #[must_use]
    pub fn delivery_window(mut self, deliveries: usize) -> Builder {
        self.options.delivery_window = deliveries;
        self
    }

    /// Sets the heartbeat interval of both directions, from 1 s to 60 s; other values are replaced by the nearest
    /// limit. A long interval suits a metered connection. Either side closes a connection that has carried nothing for
    /// almost three intervals. Default: 5 s, or 1 s if the client reconnects to a replicated broker, which itself waits
    /// at least as long as by default.
    #[must_use]
    pub fn keep_alive(mut self, interval: Duration) -> Builder {
        self.settings.keep_alive = Some(interval);
        self
    }

    /// Sets the name and version of the software, as reported to the broker.
    #[must_use]
    pub fn software(mut self, software: impl Into<String>) -> Builder {
        self.options.software = software.into();
        self
    }

    /// Runs the session on this runtime instead of a thread of this library. The runtime must have I/O and time
    /// enabled.
    ///
    /// This saves a thread wake-up per event. The runtime must never block for seconds, because the broker disconnects
    /// a client that sends no heartbeats.
    #[must_use]
    pub fn runtime(mut self, runtime: Handle) -> Builder {
        self.runtime = Some(runtime);
        self
    }

    /// Connects to a broker.
    ///
    /// # Errors
    /// [`ClientError::Address`], [`ClientError::Unreachable`], [`ClientError::HelloRefused`], [`ClientError::Protocol`]
    /// or [`ClientError::Disconnected`]. With [`Builder::retry_initial_connect`], only the first.
    pub async fn connect(self) -> Result<Client, ClientError> {
        self.connect_boxed(ReplicaAddresses::default()).await
    }

    /// As [`Builder::connect`], and also returns the addresses that the broker gives for its replicas. There are none
    /// unless it is replicated.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    pub async fn connect_and_list_replicas(self) -> Result<(Client, Vec<Multiaddr>), ClientError> {
        let replicas = ReplicaAddresses::default();
        let client = self.connect_boxed(replicas.clone()).await?;
        Ok((client, replicas.get().iter().filter_map(|address| address.parse().ok()).collect()))
    }

    /// Boxed, so that sessions and libp2p are compiled with this crate instead of with each program that connects.
    fn connect_boxed(mut self, replicas: ReplicaAddresses) -> ConnectFuture {
        self.settings.replicas = Some(replicas);
        Box::pin(async move {
            let invalid = |address: &Multiaddr, reason| ClientError::Address { address: address.to_string(), reason };
            self.transport.check().map_err(|error| invalid(&self.addresses[0], error.to_string()))?;
            // With several addresses, failover skips an unusable one, unless nobody would see the error.
            let is_only_websocket = matches!(&self.addresses[..], [only] if is_websocket(only));
            for address in self.addresses.iter().filter(|_| self.settings.offline || is_only_websocket) {
                check_address(address).map_err(|error| invalid(address, error.to_string()))?;
            }
            let connector = self.connector(self.addresses.clone());
            let (brokers, current) = (self.addresses.len(), connector.current_address());
            self.start(Dialer::AnyBroker(Box::new(connector)), brokers, current).await
        })
    }

    async fn start(self, dialer: Dialer, brokers: usize, current: CurrentAddress) -> Result<Client, ClientError> {
        let unreachable = |reason| ClientError::Unreachable { address: self.addresses[0].to_string(), reason };
        let runtime = self.runtime.clone().map_or_else(runtime, Ok);
        let runtime = runtime.map_err(|error| unreachable(format!("cannot start the session's thread: {error}")))?;
        let dialer = Arc::new(Mutex::new(dialer));
        let (mut settings, meter) = (self.settings.clone(), Arc::new(parking_lot::Mutex::new(None::<ConnectionMeter>)));
        let (current_meter, is_quiet) = (Arc::clone(&meter), settings.keep_alive.is_some());
        settings.progress =
            Some(ProgressCounter::new(move || current_meter.lock().as_ref().map(ConnectionMeter::progress)));
        let connect = move |target| {
            let (dialer, meter) = (Arc::clone(&dialer), Arc::clone(&meter));
            async move {
                let mut stream = match &mut *dialer.lock().await {
                    Dialer::AnyBroker(connector) => connector.connect(target).await?,
                    Dialer::Home(home) => home.connect(target).await?,
                };
                let found = ConnectionMeter::of(stream.get_mut());
                if let Some(found) = found.as_ref().filter(|_| is_quiet) {
                    found.set_quiet();
                }
                *meter.lock() = found;
                Ok::<_, ClientError>(stream)
            }
        };
        let starting = Client::start_remote(brokers, connect, self.options.clone(), settings);
        let client = match AbortOnDropHandle::new(runtime.spawn(starting.in_current_span())).await {
            Ok(result) => result?,
            Err(failed) => match failed.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(unreachable("the session's runtime has shut down".into())),
            },
        };
        let builder = self.without_initial_retry();
        let for_homes = builder.clone();
        Ok(client
            .with_redirector(Arc::new(move |broker| builder.clone().connect_to(broker)))
            .with_home_connector(Arc::new(move |target| for_homes.clone().connect_home(target, current.get()))))
    }

    /// The settings for further sessions. Their broker is known to run, so failing to reach it is an error.
    fn without_initial_retry(mut self) -> Builder {
        self.options.reconnect |= self.settings.offline;
        self.settings.offline = false;
        self
    }

    pub(crate) fn connector(&self, addresses: Vec<Multiaddr>) -> Connector {
        let keypair = self.keypair.clone().unwrap_or_else(Keypair::generate_ed25519);
        Connector::new(keypair, self.transport.clone(), addresses, self.settings.replicas.clone().unwrap_or_default())
    }

    pub(crate) fn addresses(&self) -> &[Multiaddr] {
        &self.addresses
    }

    /// A session with one address, which ends with its connection.
    pub(crate) fn connect_once(&self, address: Multiaddr) -> ConnectFuture {
        Builder { addresses: vec![address], ..self.clone() }.reconnect(false).connect_boxed(ReplicaAddresses::default())
    }

    /// A session that stays with the home of a durable subscription. `current` is the address of the calling session.
    fn connect_home(mut self, mut target: HomeTarget, current: Option<Multiaddr>) -> ConnectFuture {
        self.settings.replicas = Some(ReplicaAddresses::default());
        target.home = target.home.map(|home| self.prefer_own_transport(home));
        Box::pin(async move {
            let dialer = HomeDialer::new(self.clone(), target, current);
            self.start(Dialer::Home(Box::new(dialer)), 1, CurrentAddress::default()).await
        })
    }

    /// A session with another broker, at the first of its addresses that works.
    fn connect_to(mut self, broker: Home) -> ConnectFuture {
        let broker = self.prefer_own_transport(broker);
        self.addresses = addresses_of(&broker);
        if self.addresses.is_empty() {
            return Box::pin(std::future::ready(Err(no_address(&broker.peer_id))));
        }
        self.connect_boxed(ReplicaAddresses::default())
    }

    /// Sorts a broker's addresses. A client that uses WebSocket is likely to be behind a firewall, where any other
    /// address costs a timeout. Any other client may not trust the proxy's certificate.
    fn prefer_own_transport(&self, mut broker: Home) -> Home {
        let uses_websocket = self.addresses.iter().any(is_websocket);
        let is_like_own = |text: &str| text.parse().is_ok_and(|address| is_websocket(&address) == uses_websocket);
        let (like_own, others): (Vec<_>, Vec<_>) = broker.addresses.into_iter().partition(|text| is_like_own(text));
        broker.addresses = [like_own, others].concat();
        broker
    }
}

/// Chooses the address for each connection of a session.
enum Dialer {
    AnyBroker(Box<Connector>),
    Home(Box<HomeDialer>),
}
