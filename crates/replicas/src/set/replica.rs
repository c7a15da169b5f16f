//! The handle of a running replica.

use super::file::{SetFile, split_address};
use super::supervisor::Supervisor;
use super::tenure::Tenure;
use super::timers::{ELECTION_TIMEOUTS, Timers};
use super::view::View;
use crate::limits::Limits;
use crate::net::Endpoint;
use crate::store::Disk;
use crate::{Error, ProxyLink};
use enroute_client_core::{ReplicaSetStatus, ReplicaStatus};
use enroute_node::MemoryLimit;
use enroute_node::replication::memory_limit_bytes;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, thread};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// The configuration of one replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplicaConfig {
    /// The set to which it belongs.
    pub set: SetFile,
    /// The directory for its data. It is created if it does not exist.
    pub data_dir: PathBuf,
    /// Where it accepts the other replicas. The default is all interfaces, at the port that the set file gives this
    /// machine. Several replicas on one machine need it.
    pub bind: Option<SocketAddr>,
    /// The settings that should be equal on all replicas, by name. The status names those that differ.
    pub settings: BTreeMap<String, String>,
    /// The shortest election timeout, from 300 ms, which is the default, to 10 s. A replica lengthens it by itself
    /// while disks or links are too slow for it.
    pub election_timeout: Duration,
    /// The broker's `memory_limit`, from which the sizes of the buffers follow. Only the `enroute` program uses it.
    pub memory_limit: Option<MemoryLimit>,
}

impl ReplicaConfig {
    /// Returns the default configuration.
    pub fn new(set: SetFile, data_dir: impl Into<PathBuf>) -> ReplicaConfig {
        let election_timeout = Timers::default().election;
        ReplicaConfig {
            set,
            data_dir: data_dir.into(),
            bind: None,
            settings: BTreeMap::new(),
            election_timeout,
            memory_limit: None,
        }
    }
}

/// A running replica. Dropping it starts a shutdown; [`Replica::shutdown`] also waits for that to finish.
///
/// Raft runs on a thread of its own, so that a broker that keeps its runtime busy does not lose its leadership.
pub struct Replica {
    view: Arc<View>,
    started: Started,
    /// The tenures, and finally the error that has ended the replica.
    tenures: Mutex<mpsc::UnboundedReceiver<Result<Tenure, Error>>>,
    stop: CancellationToken,
    finished: CancellationToken,
}

struct Started {
    local_addr: SocketAddr,
    proxy_link: ProxyLink,
}

impl Replica {
    /// Opens the data directory and listens for the other replicas. It does not wait for them.
    ///
    /// # Errors
    /// If the port or the directory cannot be used. Damage is not an error: the replica then rejoins its set.
    pub async fn start(config: ReplicaConfig) -> Result<Replica, Error> {
        // Boxed, so that the code is compiled with this crate and not with each program.
        let starting: BoxFuture<'static, _> = Box::pin(Replica::spawn(config));
        starting.await
    }

    async fn spawn(config: ReplicaConfig) -> Result<Replica, Error> {
        let timers = Timers { election: config.election_timeout };
        let disk = Disk::with_limits(Limits::new(config.memory_limit.map(memory_limit_bytes).transpose()?));
        if !ELECTION_TIMEOUTS.contains(&timers.election) {
            return Err(Error::Set(format!("the election timeout must be within {ELECTION_TIMEOUTS:?}")));
        }
        let view = Arc::new(View::new(config.set.clone(), Box::new(unix_milliseconds), timers, disk.monitor.clone()));
        view.set_settings(&config.settings);
        let (stop, finished) = (CancellationToken::new(), CancellationToken::new());
        let (tenures, received) = mpsc::unbounded_channel();
        let (report_start, started) = oneshot::channel();
        let run = run(config, disk, view.clone(), tenures.clone(), stop.clone(), report_start);
        let finish_on_drop = finished.clone().drop_guard();
        let span = tracing::Span::current();
        let thread = move || {
            let (_finish_on_drop, _span) = (finish_on_drop, span.entered());
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let result = runtime.map_err(cannot_start).and_then(|runtime| {
                let result = runtime.block_on(run);
                // A name lookup may still be blocked.
                runtime.shutdown_background();
                result
            });
            if let Err(error) = result {
                let _ = tenures.send(Err(error));
            }
        };
        thread::Builder::new().name("raft".to_owned()).spawn(thread).map_err(cannot_start)?;
        let (stop_if_cancelled, mut received) = (stop.clone().drop_guard(), received);
        let Ok(started) = started.await else {
            return Err(received.recv().await.and_then(Result::err).unwrap_or_else(has_stopped));
        };
        stop_if_cancelled.disarm();
        Ok(Replica { view, started, tenures: Mutex::new(received), stop, finished })
    }

    /// Waits until this replica leads and may start the broker. Cancel safe.
    ///
    /// # Errors
    /// If the replica has failed or was shut down.
    pub async fn next_tenure(&self) -> Result<Tenure, Error> {
        let mut tenures = self.tenures.lock().await;
        loop {
            let tenure = tenures.recv().await.ok_or_else(has_stopped)??;
            if !tenure.halt.is_cancelled() {
                return Ok(tenure);
            }
        }
    }

    /// The address on which it accepts the other replicas.
    pub fn local_addr(&self) -> SocketAddr {
        self.started.local_addr
    }

    /// Returns what a proxy needs to reach the other replicas.
    pub fn proxy_link(&self) -> ProxyLink {
        self.started.proxy_link.clone()
    }

    /// The state of this replica.
    pub fn status(&self) -> ReplicaStatus {
        self.view.own_status()
    }

    /// The state of the set, as this replica has last heard it.
    pub fn set_status(&self) -> ReplicaSetStatus {
        self.view.set_status()
    }

    /// Replaces [`ReplicaConfig::settings`], after a reload.
    pub fn set_settings(&self, settings: BTreeMap<String, String>) {
        self.view.set_settings(&settings);
    }

    /// Transfers the leadership if this replica has it, and closes the directory and the port. Shut the node down
    /// first, or it is halted. If the disk hangs, this returns with the directory still open, after 7 s
    /// at the default election timeout.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.finished.cancelled().await;
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("status", &self.status()).finish_non_exhaustive()
    }
}

/// The work of Raft's thread.
async fn run(
    config: ReplicaConfig,
    disk: Disk,
    view: Arc<View>,
    tenures: mpsc::UnboundedSender<Result<Tenure, Error>>,
    stop: CancellationToken,
    started: oneshot::Sender<Started>,
) -> Result<(), Error> {
    let key = config.set.keypair();
    let bind = config.bind.map_or_else(|| default_bind(&config.set, is_local), Ok)?;
    let (endpoint, local_addr) = Endpoint::bind(bind, key).map_err(|error| {
        Error::Set(format!("cannot listen for replicas on {bind}: {error}; `--replica-listen` chooses the address"))
    })?;
    let supervisor = Supervisor::new(view.clone(), endpoint, disk, config.data_dir, tenures, stop).await?;
    let opened = match supervisor.open().await {
        Err(error) if !matches!(error, Error::Damaged { .. }) => return Err(error),
        opened => opened,
    };
    let weak_view = Arc::downgrade(&supervisor.view);
    let round_trip = move || weak_view.upgrade().map_or(Duration::ZERO, |view| view.round_trip());
    let proxy_link =
        ProxyLink::new(&supervisor.server, key.clone(), view.watch_addresses(), round_trip, supervisor.disk.limits);
    let _ = started.send(Started { local_addr, proxy_link });
    supervisor.run(opened).await
}

/// Returns all interfaces, at the port of the set. If its ports differ, the hosts decide which one is this machine's.
fn default_bind(set: &SetFile, is_local: impl Fn(&str) -> bool) -> Result<SocketAddr, Error> {
    let addresses = || set.addresses.iter().map(|address| split_address(address));
    let mut ports: BTreeSet<u16> = addresses().map(|(_, port)| port).collect();
    if ports.len() > 1 {
        ports = addresses().filter(|(host, _)| is_local(host)).map(|(_, port)| port).collect();
    }
    match ports.pop_first() {
        Some(port) if ports.is_empty() => Ok((Ipv6Addr::UNSPECIFIED, port).into()),
        _ => Err(Error::Set(format!(
            "cannot tell which of {} is this replica; choose its port with `--replica-listen IP:PORT`",
            set.addresses.join(", ")
        ))),
    }
}

fn is_local(host: &str) -> bool {
    (host, 0).to_socket_addrs().is_ok_and(|mut resolved| resolved.any(|address| TcpListener::bind(address).is_ok()))
}

fn unix_milliseconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

fn cannot_start(error: std::io::Error) -> Error {
    Error::Set(format!("cannot start the replica's thread: {error}"))
}

fn has_stopped() -> Error {
    Error::Set("the replica has stopped".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Dialer, Purpose};
    use crate::store::TestDisk;

    fn set(addresses: [&str; 3]) -> SetFile {
        SetFile::new(&addresses.map(String::from)).unwrap()
    }

    #[test]
    fn the_port_is_that_of_the_set_or_of_the_local_host() {
        assert_eq!(default_bind(&set(["a:1", "b:1", "c:1"]), |_| false).unwrap().port(), 1);
        assert_eq!(default_bind(&set(["a:1", "b:2", "c:3"]), |host| host == "b").unwrap().port(), 2);
        let error = default_bind(&set(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]), is_local).unwrap_err();
        assert!(error.to_string().contains("--replica-listen"));
    }

    #[tokio::test]
    async fn a_port_or_a_directory_that_is_taken_is_an_error_at_the_start() {
        let ports = [(); 3].map(|()| format!("127.0.0.1:{}", enroute_testkit::reserve_port().unwrap()));
        let (disk, addresses) = (TestDisk::new(0), ports.each_ref().map(String::as_str));
        let start = |bind: SocketAddr| {
            Replica::start(ReplicaConfig { bind: Some(bind), ..ReplicaConfig::new(set(addresses), disk.path()) })
        };
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let first = start(any_port).await.unwrap();
        assert!(start(first.local_addr()).await.unwrap_err().to_string().contains("cannot listen"));
        assert!(matches!(start(any_port).await, Err(Error::Node(_))));
        first.shutdown().await;
        assert!(first.next_tenure().await.is_err());
        assert!(matches!(start(any_port).await, Err(Error::Directory { .. })), "it belongs to another set");
    }

    #[tokio::test]
    async fn another_replica_can_connect_while_the_program_s_runtime_is_busy() {
        let ports = [(); 3].map(|()| format!("127.0.0.1:{}", enroute_testkit::reserve_port().unwrap()));
        let disk = TestDisk::new(0);
        let mut config = ReplicaConfig::new(set(ports.each_ref().map(String::as_str)), disk.path());
        config.bind = ports[0].parse().ok();
        let dialer = Dialer::tls(config.set.keypair()).unwrap();
        let replica = Replica::start(config).await.unwrap();
        let connect = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(dialer.open(&ports[0], Purpose::Calls)).map(drop)
        };
        // This blocks the only thread of the runtime that has started the replica.
        thread::spawn(connect).join().unwrap().unwrap();
        replica.shutdown().await;
    }
}
