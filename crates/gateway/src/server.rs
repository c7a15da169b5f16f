//! Accepts connections, limits their number, and shuts them down gracefully.

use crate::access::{Behalf, Peer};
use crate::app::{App, Connect};
use crate::config::{DEFAULT_ADDRESS, GatewayConfig, check_users};
use crate::mqtt::Mqtt;
use crate::policy::SharedPolicy;
use crate::tls::{Bytestream, Tls};
use axum::{Extension, Router};
use enroute_session::{Client, ClientError, Options};
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum concurrent HTTP connections. Further ones wait in the listen backlog.
pub(crate) const MAX_HTTP_CONNECTIONS: usize = 2_048;
/// Maximum concurrent MQTT connections, which are long-lived.
const MAX_MQTT_CONNECTIONS: usize = 50_000;
/// Time limit for an idle connection, and for receiving a request's headers.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(65);
/// Maximum size of a request's headers and of a connection's write buffer.
pub(crate) const MAX_BUFFER_BYTES: usize = 64 << 10;
/// Time that shutdown waits for requests in progress.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A running gateway. Dropping it begins to shut it down; [`Gateway::shutdown`] also waits for that.
pub struct Gateway {
    http: Option<SocketAddr>,
    mqtt: Option<SocketAddr>,
    policy: SharedPolicy,
    stopping: CancellationToken,
    connections: TaskTracker,
}

/// The reason why a gateway cannot start or reload.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// The gateway cannot listen on an address.
    #[error(
        "cannot listen on {address}: {reason} (check whether another program uses the port; port 0 picks a free one)"
    )]
    #[non_exhaustive]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        reason: io::Error,
    },
    /// Remote clients could connect without a token, and `anonymous` is not set.
    #[error(
        "{address} accepts remote connections, but the gateway has no users: append the output of \
         `enroute token NAME` to the configuration, or set anonymous = true under [gateway]"
    )]
    #[non_exhaustive]
    Open {
        /// The address.
        address: SocketAddr,
    },
    /// A certificate or its key cannot be used.
    #[error("{}: {reason}", .file.display())]
    #[non_exhaustive]
    Certificate {
        /// The file.
        file: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The list of users is invalid, for example because two of them have the same token.
    #[error("{0}")]
    Users(String),
    /// The gateway cannot connect to its broker.
    #[error(transparent)]
    Client(#[from] ClientError),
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
        Gateway::start_boxed(config, Box::new(move |behalf, options| Box::pin(connect(behalf, options)))).await
    }

    /// Not generic, so that the request handlers are compiled once with this crate instead of in every program that
    /// uses it.
    fn start_boxed(config: GatewayConfig, connect: Box<Connect>) -> BoxFuture<'static, Result<Gateway, GatewayError>> {
        Box::pin(Gateway::start_here(config, connect))
    }

    async fn start_here(config: GatewayConfig, connect: Box<Connect>) -> Result<Gateway, GatewayError> {
        let http = config.http.or(if config.mqtt.is_none() { Some(DEFAULT_ADDRESS) } else { None });
        check_users(&config.users).map_err(GatewayError::Users)?;
        let policy = SharedPolicy::new(&config, Tls::of(&config)?);
        let (http, mqtt) = (listen(http, &config).await?, listen(config.mqtt, &config).await?);
        let address =
            |listener: &Option<TcpListener>| listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let (stopping, connections) = (CancellationToken::new(), TaskTracker::new());
        let gateway =
            Gateway { http: address(&http), mqtt: address(&mqtt), policy: policy.clone(), stopping, connections };
        let app = App::start(connect, gateway.stopping.clone()).await?;
        let service = match &mqtt {
            Some(_) => Some(Mqtt::start(app.clone(), policy.clone()).await?),
            None => None,
        };
        if let Some((listener, mqtt)) = mqtt.zip(service.clone()) {
            gateway.accept(listener, MAX_MQTT_CONNECTIONS, move |stream, address, permit| {
                let mqtt = mqtt.clone();
                async move { mqtt.serve(stream, address, permit).await }
            });
        }
        if let Some(listener) = http {
            let router = crate::http::router(app, policy).layer(Extension(service));
            let stopping = gateway.stopping.clone();
            gateway.accept(listener, MAX_HTTP_CONNECTIONS, move |stream, address, permit| {
                // Attach the client's address to each request.
                serve_http(stream, router.clone().layer(Extension(Peer(address))), stopping.clone(), permit)
            });
        }
        Ok(gateway)
    }

    /// Spawns a task that accepts connections until shutdown, at most `limit` at a time.
    fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: TcpListener,
        limit: usize,
        serve: impl Fn(Box<dyn Bytestream>, IpAddr, OwnedSemaphorePermit) -> F + Send + Sync + 'static,
    ) {
        let (connections, policy, serve) = (self.connections.clone(), self.policy.clone(), Arc::new(serve));
        let accept = accept(listener, limit, move |stream, address, permit| {
            let (tls, serve) = (policy.get().tls.clone(), Arc::clone(&serve));
            connections.spawn(async move {
                if let Some(stream) = tls.accept(stream).await {
                    serve(stream, address, permit).await;
                }
            });
        });
        let stopping = self.stopping.clone();
        self.connections.spawn(async move { stopping.run_until_cancelled(accept).await });
    }

    /// Applies the users, `anonymous`, hosts, origins and views of a configuration, and reads its certificate again.
    ///
    /// The streams and MQTT connections of changed or removed users end. All others continue. If the last user is
    /// removed, the gateway refuses every client, unless `anonymous` is set.
    ///
    /// A reload does not change the listening addresses, and does not turn TLS on or off.
    ///
    /// # Errors
    /// [`GatewayError::Certificate`] or [`GatewayError::Users`]. The gateway then keeps all its previous settings.
    pub fn reload(&self, config: &GatewayConfig) -> Result<(), GatewayError> {
        check_users(&config.users).map_err(GatewayError::Users)?;
        let (old, new) = (self.policy.get().tls.clone(), Tls::of(config)?);
        self.policy.replace(config, if old.is_enabled() == new.is_enabled() { new } else { old });
        if config.users.is_empty() && !self.policy.get().access.is_open() {
            tracing::warn!("no gateway users are left, so all clients are refused; add a user or set anonymous = true");
        }
        Ok(())
    }

    /// A warning if the certificate in use has expired or expires within 14 days from now.
    pub fn certificate_warning(&self) -> Option<String> {
        self.policy.get().tls.warning()
    }

    /// The HTTP address, or the MQTT address if HTTP is not served.
    pub fn address(&self) -> SocketAddr {
        self.http.or(self.mqtt).unwrap_or(DEFAULT_ADDRESS)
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

/// Binds an address if one is given. Refuses to expose the gateway to remote clients without authentication.
async fn listen(address: Option<SocketAddr>, config: &GatewayConfig) -> Result<Option<TcpListener>, GatewayError> {
    let Some(address) = address else { return Ok(None) };
    if config.is_open(address) {
        return Err(GatewayError::Open { address });
    }
    if !address.ip().to_canonical().is_loopback() && !config.users.is_empty() && config.certificate.is_none() {
        tracing::warn!(%address, "tokens are sent in plaintext: configure a certificate or a TLS proxy");
    }
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|reason| GatewayError::Listen { address, reason })
}

/// Passes each accepted connection to `serve`, with its permit.
async fn accept(listener: TcpListener, limit: usize, serve: impl Fn(TcpStream, IpAddr, OwnedSemaphorePermit)) {
    let permits = Arc::new(Semaphore::new(limit));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, peer)) => {
                // Events are small and should not wait for Nagle's algorithm.
                let _ = stream.set_nodelay(true);
                serve(stream, peer.ip().to_canonical(), permit);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await; // sleep: an immediate retry would fail again
            }
        }
    }
}

/// Serves the requests of one HTTP connection.
async fn serve_http(
    stream: Box<dyn Bytestream>,
    router: Router,
    stopping: CancellationToken,
    _permit: OwnedSemaphorePermit,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(MAX_BUFFER_BYTES);
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)).with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = &mut connection => result,
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "an HTTP connection failed");
    }
}
