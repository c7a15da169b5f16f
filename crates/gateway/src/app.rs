//! What all answers share.

use crate::access::{Behalf, Caller};
use crate::observer::Observer;
use crate::problem::Problem;
use axum::http::StatusCode;
use enroute_session::{Client, ClientError, Options};
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Streams at a time.
pub(crate) const STREAMS: usize = 1_000;
/// Events that wait in a stream's session: few, as each may have a megabyte. The broker keeps the others, within its own bounds.
const WINDOW: usize = 16;

/// How to get a client of the broker.
pub(crate) type Connect = dyn Fn(Behalf, Options) -> Connecting + Send + Sync;
type Connecting = Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>>;

/// Cloning gives another handle to the same.
#[derive(Clone)]
pub(crate) struct App(Arc<Parts>);

struct Parts {
    connect: Box<Connect>,
    own: Client,
    observer: Observer,
    /// For callers, by the names of users; those without a token share one.
    seats: tokio::sync::Mutex<HashMap<Option<String>, Arc<Seat>>>,
    /// Places for streams.
    streams: Arc<Semaphore>,
    stopping: CancellationToken,
}

/// The sessions that all requests of a user share.
pub(crate) struct Seat {
    pub(crate) publisher: Client,
    pub(crate) observer: Observer,
}

/// Of a session that many share: that the broker cuts it off is not its end.
fn lasting(who: &str) -> Options {
    Options { reconnect: true, software: software(who), ..Options::default() }
}

impl App {
    pub(crate) async fn start(connect: Box<Connect>, stopping: CancellationToken) -> Result<App, ClientError> {
        let own = connect(Behalf::Gateway, lasting("gateway")).await?;
        let observer = Observer::new(connect(Behalf::Gateway, lasting("observer")).await?);
        let (seats, streams) = (tokio::sync::Mutex::default(), Arc::new(Semaphore::new(STREAMS)));
        let app = App(Arc::new(Parts { connect, own, observer, seats, streams, stopping }));
        // Most callers have no token.
        app.seat(&Caller::default()).await?;
        Ok(app)
    }

    /// For the gateway's own purposes.
    pub(crate) fn own(&self) -> &Client {
        &self.0.own
    }

    /// Looks after the broker for the gateway itself.
    pub(crate) fn observer(&self) -> &Observer {
        &self.0.observer
    }

    /// What a caller publishes and asks by. Begun with the user's first request.
    pub(crate) async fn seat(&self, caller: &Caller) -> Result<Arc<Seat>, ClientError> {
        let (key, name) = (caller.name().map(str::to_owned), caller.name().unwrap_or_default());
        let mut seats = self.0.seats.lock().await;
        if let Some(seat) = seats.get(&key) {
            return Ok(Arc::clone(seat));
        }
        let connect = |who: &str| (self.0.connect)(caller.behalf(), lasting(&format!("{who} {name}")));
        let (publisher, observer) = (connect("publisher").await?, Observer::new(connect("observer").await?));
        let seat = Arc::new(Seat { publisher, observer });
        seats.insert(key, Arc::clone(&seat));
        Ok(seat)
    }

    /// Ends all streams.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.0.stopping.clone()
    }

    /// A client of its own for somebody who speaks MQTT, with room for so many events.
    pub(crate) async fn client(&self, behalf: Behalf, software: &str, window: usize) -> Result<Client, ClientError> {
        let options =
            Options { reconnect: true, delivery_window: window, software: software.to_owned(), ..Options::default() };
        (self.0.connect)(behalf, options).await
    }

    /// A client of its own for a stream, and the place that it takes. So a slow reader holds up nobody, and the broker's status says
    /// who it is.
    pub(crate) async fn stream(&self, caller: &Caller, agent: &str) -> Result<(Client, OwnedSemaphorePermit), Problem> {
        let place = Arc::clone(&self.0.streams).try_acquire_owned().map_err(|_| {
            let detail = format!("the limit of {STREAMS} streams is reached");
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "limit_streams", detail)
                .cure("put several filters on one stream: ?filter=A&filter=B")
                .with("limit", STREAMS)
        })?;
        let options =
            Options { delivery_window: WINDOW, software: software(&format!("{caller} {agent}")), ..Options::default() };
        let client = (self.0.connect)(caller.behalf(), options).await.map_err(|error| Problem::from(&error))?;
        Ok((client, place))
    }
}

/// What the broker's status calls a client of the gateway.
fn software(who: &str) -> String {
    format!("http {who}")
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("observer", &self.0.observer).finish_non_exhaustive()
    }
}
