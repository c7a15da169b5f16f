//! State shared by all requests and connections.

use crate::access::{Behalf, Caller};
use crate::problem::Problem;
use crate::status::StatusClient;
use axum::http::StatusCode;
use enroute_session::{Client, ClientError, Options};
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent streams.
pub(crate) const MAX_STREAMS: usize = 1_000;
/// Events buffered in a stream's session. It is small because each may be 1 MiB. The broker queues the rest, within its
/// limits.
const DELIVERY_WINDOW: usize = 16;

/// A function that connects a client to the broker.
pub(crate) type Connect = dyn Fn(Behalf, Options) -> Connecting + Send + Sync;
type Connecting = Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>>;

/// A handle to the shared state. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct App(Arc<AppState>);

struct AppState {
    connect: Box<Connect>,
    own: Client,
    observer: StatusClient,
    /// Sessions by user name. All anonymous callers share one entry.
    user_sessions: tokio::sync::Mutex<HashMap<Option<String>, Arc<UserSessions>>>,
    /// One permit per open stream.
    streams: Arc<Semaphore>,
    stopping: CancellationToken,
}

/// The sessions that all requests of a user share.
pub(crate) struct UserSessions {
    pub(crate) publisher: Client,
    pub(crate) observer: StatusClient,
}

/// Returns the options of a shared session, which reconnects if the broker closes it.
fn shared_options(who: &str) -> Options {
    Options { reconnect: true, software: software(who), ..Options::default() }
}

impl App {
    pub(crate) async fn start(connect: Box<Connect>, stopping: CancellationToken) -> Result<App, ClientError> {
        let own = connect(Behalf::Gateway, shared_options("gateway")).await?;
        let observer = StatusClient::new(connect(Behalf::Gateway, shared_options("observer")).await?);
        let (user_sessions, streams) = (tokio::sync::Mutex::default(), Arc::new(Semaphore::new(MAX_STREAMS)));
        let app = App(Arc::new(AppState { connect, own, observer, user_sessions, streams, stopping }));
        // Most callers have no token, so connect their sessions up front.
        app.sessions(&Caller::default()).await?;
        Ok(app)
    }

    /// Returns the gateway's own client, to which no access rule applies.
    pub(crate) fn own(&self) -> &Client {
        &self.0.own
    }

    /// Returns the gateway's own status client, for health checks.
    pub(crate) fn observer(&self) -> &StatusClient {
        &self.0.observer
    }

    /// Returns the caller's shared sessions, connecting them on the user's first request.
    pub(crate) async fn sessions(&self, caller: &Caller) -> Result<Arc<UserSessions>, ClientError> {
        let (key, name) = (caller.name().map(str::to_owned), caller.name().unwrap_or_default());
        let mut user_sessions = self.0.user_sessions.lock().await;
        if let Some(sessions) = user_sessions.get(&key) {
            return Ok(Arc::clone(sessions));
        }
        let connect = |who: &str| (self.0.connect)(caller.behalf(), shared_options(&format!("{who} {name}")));
        let (publisher, observer) = (connect("publisher").await?, StatusClient::new(connect("observer").await?));
        let sessions = Arc::new(UserSessions { publisher, observer });
        user_sessions.insert(key, Arc::clone(&sessions));
        Ok(sessions)
    }

    /// Returns the token that is cancelled on shutdown.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.0.stopping.clone()
    }

    /// Connects a dedicated client that buffers up to `window` events.
    pub(crate) async fn client(&self, behalf: Behalf, software: &str, window: usize) -> Result<Client, ClientError> {
        let options =
            Options { reconnect: true, delivery_window: window, software: software.to_owned(), ..Options::default() };
        (self.0.connect)(behalf, options).await
    }

    /// Connects a dedicated client for a stream and returns it with the stream's permit. A slow reader then delays no
    /// one else, and the broker's status identifies it.
    pub(crate) async fn stream(&self, caller: &Caller, agent: &str) -> Result<(Client, OwnedSemaphorePermit), Problem> {
        let permit = Arc::clone(&self.0.streams).try_acquire_owned().map_err(|_| {
            let detail = format!("the limit of {MAX_STREAMS} streams is reached");
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "limit_streams", detail)
                .hint("put several filters on one stream: ?filter=A&filter=B")
                .with("limit", MAX_STREAMS)
        })?;
        let options = Options {
            delivery_window: DELIVERY_WINDOW,
            software: software(&format!("{caller} {agent}")),
            ..Options::default()
        };
        let client = (self.0.connect)(caller.behalf(), options).await?;
        Ok((client, permit))
    }
}

/// Returns the name of a gateway client in the broker's status.
fn software(who: &str) -> String {
    format!("http {who}")
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("observer", &self.0.observer).finish_non_exhaustive()
    }
}
