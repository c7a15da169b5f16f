//! State shared by all requests and connections.

use crate::access::{Behalf, Caller};
use crate::devices::Devices;
use crate::policy::SharedPolicy;
use crate::problem::Problem;
use crate::publisher::{Publisher, WHOLE_ADVERTISEMENT};
use crate::quotas::{HttpQuotas, ReachedLimits, StreamKind, StreamPermit, UserQuotas};
use crate::refusals::HttpRefusals;
use crate::status::StatusClient;
use enroute_client_core::memory::Account;
use enroute_client_core::rate::Rate;
use enroute_client_core::{Client, ClientError, Options};
use enroute_filter::Filter;
use enroute_types::Refusal;
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Events buffered in a stream's session. It is small because each may be 1 MiB. The broker queues the rest, within its
/// limits.
pub(crate) const DELIVERY_WINDOW: usize = 16;
/// Events buffered in the session of a plain consumer, which is also the most that one fetch finds there.
const CONSUMER_WINDOW: usize = 256;
/// The time after which the sessions of a user who has not used them are closed.
const USER_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// A function that connects a client to the broker.
pub(crate) type Connect = dyn Fn(Behalf, Options) -> Connecting + Send + Sync;
type Connecting = Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>>;

/// A handle to the shared state. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct App(Arc<AppState>);

/// A handle that does not keep the state alive.
#[derive(Clone)]
pub(crate) struct WeakApp(Weak<AppState>);

struct AppState {
    connect: Box<Connect>,
    own: Client,
    observer: StatusClient,
    users: parking_lot::Mutex<Users>,
    devices: Devices,
    quotas: HttpQuotas,
    reached_limits: ReachedLimits,
    refusals: HttpRefusals,
    advertised: Option<Arc<Filter>>,
    has_log: OnceCell<bool>,
    stopping: CancellationToken,
}

/// The sessions that all requests of a user share.
pub(crate) struct UserSessions {
    pub(crate) publisher: Publisher,
    /// Connected on first use, because most users are devices that never ask for the status.
    observer: OnceCell<Arc<StatusClient>>,
    /// Publishes the events that are charged to the rate of `publisher` in advance. It is connected on first use.
    prepaid: OnceCell<Publisher>,
    /// The requests that wait to prepay queue for this lock.
    pub(crate) prepay_turn: tokio::sync::Mutex<()>,
}

impl UserSessions {
    /// Returns the user's rate, if it has a limit and the broker is in this process.
    pub(crate) fn rate(&self) -> Option<&Rate> {
        self.publisher.client.rate().get().map(Arc::as_ref).filter(|rate| rate.limit().is_some())
    }

    /// Closing the sessions would forgive that debt.
    fn is_over_rate(&self, now: Instant) -> bool {
        self.rate().is_some_and(|rate| rate.check(now).is_err())
    }
}

/// The sessions by user name, each with the time of its last use. All anonymous callers share one entry.
struct Users {
    sessions: HashMap<Option<String>, (UserSlot, Instant)>,
    next_cleanup: Instant,
}

type UserSlot = Arc<OnceCell<Arc<UserSessions>>>;

impl Users {
    fn slot(&mut self, name: Option<&str>, now: Instant) -> UserSlot {
        // Certificates and issuers can name any number of users.
        if now >= self.next_cleanup {
            self.next_cleanup = now + USER_IDLE_TIMEOUT;
            let is_held =
                |slot: &UserSlot| slot.get().is_some_and(|it| Arc::strong_count(it) > 1 || it.is_over_rate(now));
            self.sessions.retain(|_, (slot, used)| now < *used + USER_IDLE_TIMEOUT || is_held(slot));
        }
        let (slot, used) = self.sessions.entry(name.map(str::to_owned)).or_insert_with(|| (UserSlot::default(), now));
        *used = now;
        Arc::clone(slot)
    }
}

impl WeakApp {
    pub(crate) fn upgrade(&self) -> Option<App> {
        self.0.upgrade().map(App)
    }
}

/// Returns the options of a shared session, which reconnects if the broker closes it.
fn shared_options(who: &str) -> Options {
    Options { reconnect: true, software: software(who), ..Options::default() }
}

impl App {
    pub(crate) async fn start(
        connect: Box<Connect>,
        policy: SharedPolicy,
        stopping: CancellationToken,
    ) -> Result<App, ClientError> {
        let own = connect(Behalf::Gateway, shared_options("gateway")).await?;
        let observer = StatusClient::new(connect(Behalf::Gateway, shared_options("observer")).await?);
        let advertised = policy.get().advertised.clone();
        if let Some(filter) = &advertised {
            // This keeps the subscriptions in place while the sessions of users come and go.
            drop(observer.client().advertise_nowait(WHOLE_ADVERTISEMENT, Filter::clone(filter)).await?);
        }
        let users = Users { sessions: HashMap::new(), next_cleanup: Instant::now() + USER_IDLE_TIMEOUT }.into();
        let (reached_limits, issued) = (ReachedLimits::default(), UserQuotas::default());
        let app = App(Arc::new(AppState {
            connect,
            own,
            observer,
            users,
            devices: Devices::new(reached_limits.clone(), issued.clone()),
            quotas: HttpQuotas::new(policy, reached_limits.clone(), issued),
            reached_limits,
            refusals: HttpRefusals::default(),
            advertised,
            has_log: OnceCell::new(),
            stopping,
        }));
        // Most callers have no token, so connect their sessions up front.
        app.observer_of(&Caller::default()).await?;
        Ok(app)
    }

    pub(crate) fn downgrade(&self) -> WeakApp {
        WeakApp(Arc::downgrade(&self.0))
    }

    /// Returns the connected MQTT clients.
    pub(crate) fn devices(&self) -> &Devices {
        &self.0.devices
    }

    pub(crate) fn quotas(&self) -> &HttpQuotas {
        &self.0.quotas
    }

    pub(crate) fn reached_limits(&self) -> &ReachedLimits {
        &self.0.reached_limits
    }

    pub(crate) fn refusals(&self) -> &HttpRefusals {
        &self.0.refusals
    }

    /// Returns whether the setting `advertise` is in effect.
    pub(crate) fn advertises(&self) -> bool {
        self.0.advertised.is_some()
    }

    /// Returns whether the broker has a data directory, and so accepts durable events.
    pub(crate) async fn has_log(&self) -> bool {
        let probe = || async {
            let error = self.own().describe_producer("").await.err();
            error != Some(Refusal::NothingStored.into())
        };
        *self.0.has_log.get_or_init(probe).await
    }

    /// Returns the gateway's own client, to which no access rule applies.
    pub(crate) fn own(&self) -> &Client {
        &self.0.own
    }

    /// Returns the broker's account of memory, or the gateway's own if the broker is in another process.
    pub(crate) fn memory(&self) -> Arc<Account> {
        Arc::clone(self.0.own.memory().get_or_init(Arc::default))
    }

    /// Returns the gateway's own status client, for health checks.
    pub(crate) fn observer(&self) -> &StatusClient {
        &self.0.observer
    }

    /// Returns the caller's shared sessions, connecting them on the user's first request.
    pub(crate) async fn sessions(&self, caller: &Caller) -> Result<Arc<UserSessions>, ClientError> {
        let slot = self.0.users.lock().slot(caller.name(), Instant::now());
        let connect = || async {
            let publisher = Publisher::new(self.shared_client(caller, "publisher").await?, self.0.advertised.clone());
            Ok(Arc::new(UserSessions {
                publisher,
                observer: OnceCell::new(),
                prepaid: OnceCell::new(),
                prepay_turn: tokio::sync::Mutex::default(),
            }))
        };
        slot.get_or_try_init(connect).await.cloned()
    }

    /// Returns the caller's session that the broker never slows. Its events must be [prepaid](Rate::prepay).
    pub(crate) async fn prepaid_publisher<'s>(
        &self,
        sessions: &'s UserSessions,
        caller: &Caller,
    ) -> Result<&'s Publisher, ClientError> {
        let connect = || async {
            let client = self.shared_client(caller, "logs").await?;
            if let Some(rate) = client.rate().get() {
                rate.exempt();
            }
            Ok(Publisher::new(client, self.0.advertised.clone()))
        };
        sessions.prepaid.get_or_try_init(connect).await
    }

    /// Returns the status client to which the caller's access rule applies.
    pub(crate) async fn observer_of(&self, caller: &Caller) -> Result<Arc<StatusClient>, ClientError> {
        let connect = || async { Ok(Arc::new(StatusClient::new(self.shared_client(caller, "observer").await?))) };
        self.sessions(caller).await?.observer.get_or_try_init(connect).await.cloned()
    }

    fn shared_client(&self, caller: &Caller, role: &str) -> Connecting {
        (self.0.connect)(caller.behalf(), shared_options(&format!("{role} {}", caller.name().unwrap_or_default())))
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
    pub(crate) async fn stream(
        &self,
        caller: &Caller,
        agent: &str,
        kind: StreamKind,
    ) -> Result<(Client, StreamPermit), Problem> {
        let permit = self.0.quotas.admit_stream(caller, kind)?;
        Ok((self.dedicated(caller, agent, DELIVERY_WINDOW).await?, permit))
    }

    /// Connects a dedicated client for a consumer and returns it with the consumer's permit.
    pub(crate) async fn consumer(&self, caller: &Caller, agent: &str) -> Result<(Client, StreamPermit), Problem> {
        let permit = self.0.quotas.admit_consumer(caller)?;
        Ok((self.dedicated(caller, agent, CONSUMER_WINDOW).await?, permit))
    }

    /// Connects a client for one operation on a durable subscription. Access rules remember the subscriptions that a
    /// session has created, so with a shared one a user's rights would depend on earlier requests.
    pub(crate) async fn administrator(&self, caller: &Caller) -> Result<Client, ClientError> {
        self.dedicated(caller, "administration", DELIVERY_WINDOW).await
    }

    /// Connects a client that ends with its connection.
    fn dedicated(&self, caller: &Caller, agent: &str, delivery_window: usize) -> Connecting {
        let software = software(&format!("{caller} {agent}"));
        (self.0.connect)(caller.behalf(), Options { delivery_window, software, ..Options::default() })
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
