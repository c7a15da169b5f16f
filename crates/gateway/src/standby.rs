//! The gateway of a replica, which serves clients only while the replica leads.

use crate::access::Behalf;
use crate::app::Connect;
use crate::http::ErrorFormat;
use crate::policy::{Policy, SharedPolicy};
use crate::problem::Problem;
use crate::server::{Endpoint, LISTEN_BACKLOG, Socket, reload_policy, serve_http};
use crate::task::spawn;
use crate::tls::Bytestream;
use crate::{Gateway, GatewayConfig, GatewayError, TokenHash};
use axum::Router;
use axum::body::Body;
use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::IntoResponse;
use enroute_client_core::{Client, ClientError, Options};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use std::net::SocketAddr;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A connection that a replica's proxy has accepted for a gateway.
pub struct Accepted {
    /// The index of its address in [`StandbyGateway::endpoints`].
    pub endpoint: usize,
    /// The connection, before any TLS handshake.
    pub stream: Box<dyn Bytestream>,
    /// The client's address.
    pub client: SocketAddr,
}

/// A gateway's settings, with all files loaded, from which gateways can be started one after another.
///
/// They share the settings, so a reload of one holds for its successors, and starting one reads no file. The caller
/// owns the sockets.
#[derive(Clone)]
pub struct StandbyGateway {
    policy: SharedPolicy,
    endpoints: Vec<Endpoint>,
}

impl StandbyGateway {
    /// Checks a configuration and reads its files.
    ///
    /// # Errors
    /// As [`Gateway::start`], except for the errors of listening and connecting.
    pub fn new(config: &GatewayConfig) -> Result<StandbyGateway, GatewayError> {
        let policy = SharedPolicy::new(Policy::load(config, None)?);
        Ok(StandbyGateway { policy, endpoints: Endpoint::all(config)? })
    }

    /// The addresses to listen on.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// As [`Gateway::reload`], for the time in which no gateway runs.
    ///
    /// # Errors
    /// If a file or a setting is invalid. All previous settings then stay in effect.
    pub fn reload(&self, config: &GatewayConfig) -> Result<(), GatewayError> {
        reload_policy(&self.policy, config)
    }

    /// As [`Gateway::revoke_tokens`], for the time in which no gateway runs.
    #[doc(hidden)]
    pub fn revoke_tokens(&self, tokens: &[TokenHash]) {
        self.policy.get().access.revoke_tokens(tokens);
    }

    /// Starts a gateway as [`Gateway::start`] does, but for the given connections.
    ///
    /// # Errors
    /// [`GatewayError::Client`].
    pub async fn start<C, F>(&self, accepted: BoxStream<'static, Accepted>, connect: C) -> Result<Gateway, GatewayError>
    where
        C: Fn(Behalf, Options) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Client, ClientError>> + Send + 'static,
    {
        let connect: Box<Connect> = Box::new(move |behalf, options| Box::pin(connect(behalf, options)));
        Gateway::start_boxed(self.policy.clone(), self.sockets(accepted), connect).await
    }

    /// Gives each endpoint a backlog of its own, so that one at its connection limit does not block the others.
    fn sockets(&self, mut accepted: BoxStream<'static, Accepted>) -> Vec<Socket> {
        let (mut backlogs, mut sockets) = (Vec::new(), Vec::new());
        for endpoint in &self.endpoints {
            let (sender, mut receiver) = mpsc::channel(LISTEN_BACKLOG as usize);
            backlogs.push(sender);
            sockets.push(Socket::new(*endpoint, stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed()));
        }
        spawn(async move {
            while let Some(Accepted { endpoint, stream, client }) = accepted.next().await {
                // A full backlog closes the connection.
                let _ = backlogs.get(endpoint).map(|backlog| backlog.try_send((stream, client)));
            }
        });
        sockets
    }

    /// Tells a client in its own protocol that the broker is unavailable. The caller must limit the time for this.
    pub fn refuse(&self, accepted: Accepted, reason: &'static str) -> BoxFuture<'static, ()> {
        let (endpoint, policy) = (self.endpoints.get(accepted.endpoint).copied(), self.policy.get());
        Box::pin(async move {
            let Some(endpoint) = endpoint else { return };
            let listener = &policy.listeners[endpoint.index];
            let Some((stream, _)) = listener.tls.accept(accepted.stream, accepted.client).await else { return };
            if endpoint.is_http() || listener.settings.websocket {
                refuse_http(stream, reason).await;
            } else if let Err(error) = refuse_mqtt(stream, reason).await {
                tracing::debug!(%error, "cannot refuse an MQTT client");
            }
        })
    }
}

async fn refuse_http(stream: Box<dyn Bytestream>, reason: &'static str) {
    let respond = move |uri: Uri, headers: HeaderMap, body: Body| async move {
        // Closing a socket with unread data resets the connection, and the client would miss the response.
        let mut body = body.into_data_stream();
        while let Some(Ok(_)) = body.next().await {}
        let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no_leader", reason);
        ([(RETRY_AFTER, "1"), (CONNECTION, "close")], ErrorFormat::of(&uri, &headers).apply(problem.into_response()))
    };
    serve_http(stream, Router::new().fallback(respond), None, CancellationToken::new(), None).await;
}

/// Answers CONNECT with "server unavailable" (MQTT 3.1.1, section 3.2.2.3; MQTT 5, section 3.2.2.2).
async fn refuse_mqtt(mut stream: Box<dyn Bytestream>, reason: &str) -> io::Result<()> {
    const CONNECT: u8 = 0x10;
    if stream.read_u8().await? != CONNECT {
        return Ok(());
    }
    // This skips the packet's length, and then the protocol's name.
    while stream.read_u8().await? & 0x80 != 0 {}
    for _ in 0..stream.read_u16().await? {
        stream.read_u8().await?;
    }
    let connack: &[u8] = if stream.read_u8().await? == 5 { &[0x20, 3, 0, 0x88, 0] } else { &[0x20, 2, 0, 3] };
    tracing::debug!(reason, "refused an MQTT client");
    stream.write_all(connack).await?;
    stream.shutdown().await?;
    // As for HTTP, the rest must be read.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepted")
            .field("endpoint", &self.endpoint)
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for StandbyGateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StandbyGateway").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}
