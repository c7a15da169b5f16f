//! Accepts connections, limits their number, and shuts them down gracefully.

use crate::access::{Behalf, Peer};
use crate::app::{App, Connect, WeakApp};
use crate::config::{DEFAULT_ADDRESS, GatewayConfig, Listener, MAIN_LISTENER};
use crate::directory::{Directory, system};
use crate::dormant::Dormant;
use crate::error::GatewayError;
use crate::http::{Connections, IDLE_TIMEOUT, MAX_BUFFER_BYTES, Place, router, serve_extra, websocket_router};
use crate::mqtt::Mqtt;
use crate::policy::{Policy, SharedPolicy};
use crate::quotas::Quota;
use crate::task::spawn_until;
use crate::tls::Bytestream;
use crate::token::TokenHash;
use axum::{Extension, Router, middleware};
use enroute_client_core::descriptors::{BUDGET, Kind};
use enroute_client_core::{Client, ClientError, DeviceDirectory, Options};
use enroute_types::Problem;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use hyper::Request;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Time that shutdown waits for requests in progress.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections that may wait to be accepted. Devices reconnect all at once after a restart.
pub(crate) const LISTEN_BACKLOG: u32 = 4_096;
/// Time limit for the headers of a connection beyond the limit. A silent one takes the place of a probe.
const EXTRA_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A source of connections, each with the address of its client.
type Incoming = BoxStream<'static, (Box<dyn Bytestream>, SocketAddr)>;

/// A running gateway. Dropping it begins to shut it down; [`Gateway::shutdown`] also waits for that.
pub struct Gateway {
    http: Option<SocketAddr>,
    mqtt: Option<SocketAddr>,
    /// The scheme and address of each further listener.
    listeners: Vec<(&'static str, SocketAddr)>,
    app: WeakApp,
    directory: Directory,
    policy: SharedPolicy,
    /// Held during a reload.
    reloading: parking_lot::Mutex<()>,
    stopping: CancellationToken,
    connections: TaskTracker,
}

// Released as unwind safe. The reloadable state is replaced as a whole, so a panic cannot leave it half updated.
impl std::panic::UnwindSafe for Gateway {}
impl std::panic::RefUnwindSafe for Gateway {}

impl Gateway {
    /// Starts a gateway on the current tokio runtime, and returns once it accepts requests. `connect` creates a broker
    /// client with the given options, under the access rule that [`Behalf`] selects. It is called at startup and again
    /// for each stream.
    ///
    /// # Errors
    /// See [`GatewayError`]. After a failure, nothing is left running.
    pub async fn start<C, F>(config: GatewayConfig, connect: C) -> Result<Gateway, GatewayError>
    where
        C: Fn(Behalf, Options) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Client, ClientError>> + Send + 'static,
    {
        let policy = SharedPolicy::new(Policy::load(&config, None)?);
        let sockets = Socket::bind_all(&config)?;
        let connect: Box<Connect> = Box::new(move |behalf, options| Box::pin(connect(behalf, options)));
        Gateway::start_boxed(policy, sockets, connect).await
    }

    /// Not generic, so that the request handlers are compiled once with this crate instead of in every program that
    /// uses it.
    pub(crate) fn start_boxed(
        policy: SharedPolicy,
        sockets: Vec<Socket>,
        connect: Box<Connect>,
    ) -> BoxFuture<'static, Result<Gateway, GatewayError>> {
        Box::pin(Gateway::start_here(policy, sockets, connect))
    }

    async fn start_here(
        policy: SharedPolicy,
        sockets: Vec<Socket>,
        connect: Box<Connect>,
    ) -> Result<Gateway, GatewayError> {
        let (mut http, mqtt): (Vec<Socket>, Vec<Socket>) = sockets.into_iter().partition(|socket| socket.is_http);
        let http = http.pop();
        let stopping = CancellationToken::new();
        let app = App::start(connect, policy.clone(), stopping.clone()).await?;
        let further = mqtt.iter().filter(|socket| socket.index != MAIN_LISTENER);
        let gateway = Gateway {
            http: http.as_ref().map(|socket| socket.address),
            mqtt: mqtt.iter().find(|socket| socket.index == MAIN_LISTENER).map(|socket| socket.address),
            listeners: further.map(|socket| (socket.scheme, socket.address)).collect(),
            app: app.downgrade(),
            directory: Directory::new(&app),
            policy: policy.clone(),
            reloading: parking_lot::Mutex::default(),
            stopping,
            connections: TaskTracker::new(),
        };
        gateway.apply_policy();
        spawn_until(app.stopping(), policy.clone().follow_key_files());
        let mut service = None;
        if !mqtt.is_empty() {
            let started = Mqtt::start(app.clone(), policy.clone()).await?;
            for socket in mqtt {
                gateway.accept_mqtt(socket, &started, &app);
            }
            spawn_until(app.stopping(), system::update(app.clone(), gateway.directory.clone(), policy.clone()));
            service = Some(started);
        }
        if let Some(socket) = http {
            gateway.accept_http(socket, router(app.clone(), policy), service, app);
        }
        Ok(gateway)
    }

    fn accept_mqtt(&self, socket: Socket, mqtt: &Mqtt, app: &App) {
        let (mqtt, app) = (mqtt.clone(), app.clone());
        if self.policy.get().listeners[socket.index].settings.websocket {
            return self.accept_http(socket, websocket_router(self.policy.clone()), Some(mqtt), app);
        }
        let admitting = app.clone();
        let admit = move |_: &Quota| admitting.devices().admit_socket();
        self.accept(socket, app.devices().sockets(), admit, move |stream, peer, permit| {
            mqtt.serve(app.devices().meter(stream), peer, permit)
        });
    }

    fn accept_http(&self, socket: Socket, router: Router, mqtt: Option<Mqtt>, app: App) {
        let router =
            router.layer(Extension(mqtt)).layer(Extension(app.clone())).layer(Extension(self.connections.clone()));
        let stopping = self.stopping.clone();
        let connections = Arc::new(Connections::new(app));
        let extra_router = router.clone().layer(middleware::from_fn_with_state(Arc::clone(&connections), serve_extra));
        let extra = connections.extra.clone();
        let admit = move |_: &Quota| connections.admit();
        self.accept(socket, extra, admit, move |stream, peer, place: Place| {
            let router = if place.is_extra { &extra_router } else { &router };
            serve_http(stream, router.clone(), Some(peer), stopping.clone(), Some(place))
        });
    }

    /// Spawns a task that accepts connections until shutdown, as far as `admit` allows.
    fn accept<P: Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        socket: Socket,
        quota: Quota,
        admit: impl Fn(&Quota) -> Option<P> + Send + Sync + 'static,
        serve: impl Fn(Box<dyn Bytestream>, Peer, P) -> F + Send + Sync + 'static,
    ) {
        let connections = self.connections.clone();
        let policy = self.policy.clone();
        let serve = Arc::new(serve);
        let Socket { incoming, index, scheme, .. } = socket;
        let accept = accept(incoming, quota, admit, move |stream, address, permit| {
            let (tls, serve) = (policy.get().listeners[index].tls.clone(), Arc::clone(&serve));
            connections.spawn(async move {
                // The handshake is boxed, because the task would otherwise keep its memory.
                if let Some((stream, certificate)) = Box::pin(tls.accept(stream, address)).await {
                    let peer = Peer { address, listener: index, scheme, certificate: certificate.map(Arc::new) };
                    serve(stream, peer, permit).await;
                }
            });
        });
        self.connections.spawn(self.stopping.clone().run_until_cancelled_owned(accept));
    }

    /// Applies a configuration, and reads its certificates, key files, password files and ACL files again.
    ///
    /// The streams and MQTT connections of changed or removed users end, as do those with a revoked certificate. All
    /// others continue. If the last user is removed, the gateway refuses every client, unless `anonymous` is set.
    ///
    /// A reload does not add or remove listeners, change their addresses, or turn TLS on or off.
    ///
    /// # Errors
    /// If a file or a setting is invalid. The gateway then keeps all its previous settings.
    pub fn reload(&self, config: &GatewayConfig) -> Result<(), GatewayError> {
        let _turn = self.reloading.lock();
        reload_policy(&self.policy, config)?;
        self.apply_policy();
        Ok(())
    }

    /// Refuses these users' tokens, and ends their streams and MQTT connections. Unlike a reload, this reads no file and
    /// cannot fail. Only the `enroute` program uses it, and it may change.
    #[doc(hidden)]
    pub fn revoke_tokens(&self, tokens: &[TokenHash]) {
        let _turn = self.reloading.lock();
        self.policy.get().access.revoke_tokens(tokens);
    }

    fn apply_policy(&self) {
        if let Some(app) = self.app.upgrade() {
            app.devices().apply(&self.policy.get());
        }
        if let Some(warning) = self.certificate_warning() {
            tracing::warn!("{warning}");
        }
    }

    /// A warning if a certificate in use has expired or expires within 14 days from now.
    pub fn certificate_warning(&self) -> Option<String> {
        self.policy.get().certificate_warning()
    }

    /// The source of the MQTT clients for the broker's status, or `None` if MQTT is not served. Pass it to
    /// `Node::report_devices`.
    pub fn devices(&self) -> Option<Arc<dyn DeviceDirectory>> {
        self.app.upgrade().filter(|_| self.mqtt.is_some() || !self.listeners.is_empty())?;
        Some(Arc::new(self.directory.clone()))
    }

    /// The source of the gateway's health problems. Pass it to `Node::report_gateway_problems`.
    pub fn problem_source(&self) -> Box<dyn Fn() -> Vec<Problem> + Send + Sync> {
        let reached = self.app.upgrade().map(|app| app.reached_limits().clone()).unwrap_or_default();
        let policy = self.policy.clone();
        Box::new(move || {
            reached.problems(Instant::now()).into_iter().chain(policy.get().access.issuers.problem()).collect()
        })
    }

    /// The URL scheme and the address of each of [`GatewayConfig::listeners`].
    pub fn listeners(&self) -> &[(&'static str, SocketAddr)] {
        &self.listeners
    }

    /// The HTTP address, or the MQTT address if HTTP is not served.
    pub fn address(&self) -> SocketAddr {
        self.http.or(self.mqtt).or(self.listeners.first().map(|(_, address)| *address)).unwrap_or(DEFAULT_ADDRESS)
    }

    /// The HTTP address.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// The MQTT address.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.mqtt
    }

    /// Stops accepting requests, ends all streams, and waits up to 5 seconds for open requests.
    pub async fn shutdown(&self) {
        self.stopping.cancel();
        self.connections.close();
        // Connections that are still open after the timeout end with the process.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, self.connections.wait()).await;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("http", &self.http).field("mqtt", &self.mqtt).finish_non_exhaustive()
    }
}

pub(crate) fn reload_policy(policy: &SharedPolicy, config: &GatewayConfig) -> Result<(), GatewayError> {
    policy.replace(Policy::load(config, Some(&policy.get()))?);
    let has_others = config.password_file.is_some() || !config.listeners.is_empty();
    if !config.has_tokens() && !has_others && !policy.get().access.is_open() {
        tracing::warn!("no gateway users are left, so all clients are refused; add a user or set anonymous = true");
    }
    Ok(())
}

/// An address at which a gateway serves clients.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The index of its listener in the policy.
    pub(crate) index: usize,
    /// The URL scheme: `http` or `https` for the HTTP API, and any other for MQTT.
    pub scheme: &'static str,
}

impl Endpoint {
    /// Returns the addresses of a configuration, after checking that none is open to remote clients by accident.
    pub(crate) fn all(config: &GatewayConfig) -> Result<Vec<Endpoint>, GatewayError> {
        let main = |address| Listener { certificate: config.certificate.clone(), ..Listener::new(address) };
        let mut endpoints = Vec::new();
        if let Some(address) = config.http.or((!config.serves_mqtt()).then_some(DEFAULT_ADDRESS)) {
            let scheme = if config.certificate.is_some() { "https" } else { "http" };
            endpoints.push(Endpoint { scheme, ..Endpoint::new(&main(address), MAIN_LISTENER, config)? });
        }
        let (main_mqtt, further) = (config.mqtt.map(main), (MAIN_LISTENER + 1..).zip(&config.listeners));
        for (index, listener) in main_mqtt.iter().map(|listener| (MAIN_LISTENER, listener)).chain(further) {
            endpoints.push(Endpoint::new(listener, index, config)?);
        }
        Ok(endpoints)
    }

    /// Refuses to expose the gateway to remote clients without authentication.
    fn new(settings: &Listener, index: usize, config: &GatewayConfig) -> Result<Endpoint, GatewayError> {
        let address = settings.address;
        if config.is_listener_open(settings) {
            return Err(GatewayError::Open { address });
        }
        let is_local = address.ip().to_canonical().is_loopback();
        if !is_local && config.has_users_at(settings) && settings.certificate.is_none() {
            let secrets = if config.has_tokens() { "tokens" } else { "passwords" };
            tracing::warn!(%address, "{secrets} are sent in plaintext: configure a certificate or a TLS proxy");
        }
        Ok(Endpoint { address, index, scheme: settings.scheme() })
    }

    /// Whether an IPv6 address leaves IPv4 to another listener.
    pub fn is_one_family(&self) -> bool {
        self.index != MAIN_LISTENER
    }

    pub(crate) fn is_http(&self) -> bool {
        self.scheme.starts_with("http")
    }
}

/// An endpoint with the source of its connections.
pub(crate) struct Socket {
    incoming: Incoming,
    address: SocketAddr,
    index: usize,
    scheme: &'static str,
    is_http: bool,
}

impl Socket {
    pub(crate) fn new(endpoint: Endpoint, incoming: Incoming) -> Socket {
        let Endpoint { address, index, scheme } = endpoint;
        Socket { incoming, address, index, scheme, is_http: endpoint.is_http() }
    }

    fn bind_all(config: &GatewayConfig) -> Result<Vec<Socket>, GatewayError> {
        let bind = |endpoint: Endpoint| {
            let (address, listener) = listen(endpoint.address, endpoint.is_one_family())?;
            let kind = if endpoint.is_http() { Kind::Http } else { Kind::Mqtt };
            Ok(Socket::new(Endpoint { address, ..endpoint }, connections(listener, kind)))
        };
        Endpoint::all(config)?.into_iter().map(bind).collect()
    }
}

/// A listening socket that frees its port when it is dropped.
pub(crate) struct BoundPort(TcpListener);

impl Drop for BoundPort {
    /// Closing the socket is not enough, because a child process that is just being spawned may hold a copy of its
    /// descriptor. Systems other than Linux may refuse to shut a listener down.
    fn drop(&mut self) {
        let _ = socket2::SockRef::from(&self.0).shutdown(std::net::Shutdown::Both);
    }
}

/// Binds an address, and returns it with its port. With `is_one_family`, an IPv6 address leaves IPv4 to another
/// listener.
pub(crate) fn listen(address: SocketAddr, is_one_family: bool) -> Result<(SocketAddr, BoundPort), GatewayError> {
    let bind = || {
        let socket = if address.is_ipv6() { TcpSocket::new_v6()? } else { TcpSocket::new_v4()? };
        if address.is_ipv6() && is_one_family {
            socket2::SockRef::from(&socket).set_only_v6(true)?;
        }
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind(address)?;
        let listener = socket.listen(LISTEN_BACKLOG)?;
        Ok((listener.local_addr()?, BoundPort(listener)))
    };
    bind().map_err(|reason| GatewayError::Listen { address, reason })
}

/// Returns the connections that a listener accepts, as far as the process has file descriptors for their kind.
pub(crate) fn connections(listener: BoundPort, kind: Kind) -> Incoming {
    Box::pin(futures::stream::unfold(listener, move |listener| async move {
        loop {
            match listener.0.accept().await {
                Ok((stream, peer)) => {
                    // Events are small and should not wait for Nagle's algorithm.
                    let _ = stream.set_nodelay(true);
                    let stream = BUDGET.take(kind, 1).await.attach(stream);
                    return Some(((Box::new(stream) as Box<dyn Bytestream>, peer), listener));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await; // sleep: an immediate retry would fail again
                }
            }
        }
    }))
}

/// Passes each connection to `serve`, with its permit. While one waits for that, the others wait in the listen backlog.
pub(crate) async fn accept<P>(
    mut incoming: Incoming,
    quota: Quota,
    admit: impl Fn(&Quota) -> Option<P>,
    serve: impl Fn(Box<dyn Bytestream>, SocketAddr, P),
) {
    while let Some((stream, peer)) = incoming.next().await {
        let permit = quota.wait_for(&admit).await;
        serve(stream, SocketAddr::new(peer.ip().to_canonical(), peer.port()), permit);
    }
}

/// Serves the requests of one HTTP connection.
pub(crate) async fn serve_http(
    stream: Box<dyn Bytestream>,
    router: Router,
    peer: Option<Peer>,
    stopping: CancellationToken,
    place: Option<Place>,
) {
    let is_extra = place.as_ref().is_some_and(|place| place.is_extra);
    let header_timeout = if is_extra { EXTRA_HEADER_TIMEOUT } else { IDLE_TIMEOUT };
    // A layer for the peer would copy all routes for each connection.
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<_>| {
        if let Some(peer) = &peer {
            request.extensions_mut().insert(peer.clone());
        }
        if let Some(place) = &place {
            request.extensions_mut().insert(place.clone());
        }
        router.call(request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(header_timeout).max_buf_size(MAX_BUFFER_BYTES);
    let connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = &mut connection => result,
        () = Dormant::new(stopping.cancelled_owned()) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "an HTTP connection failed");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_of_the_descriptor_does_not_keep_the_port() {
        let address = SocketAddr::from(([127, 0, 0, 1], enroute_testkit::reserve_port().unwrap()));
        let (_, listener) = listen(address, false).unwrap();
        let _copy = socket2::SockRef::from(&listener.0).try_clone().unwrap();
        assert!(listen(address, false).is_err());
        drop(listener);
        assert!(listen(address, false).is_ok());
    }
}
