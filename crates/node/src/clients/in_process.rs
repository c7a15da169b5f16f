//! A client in this process. Its session runs the [`Intake`] and empties the outbox, so the node has no task for it.

use super::intake::{COMMAND_WEIGHT, ConnectionEnd, Intake};
use super::{ClientContext, shutting_down};
use crate::channels::event_loop::{ClientRequest, ControlInput};
use crate::endpoints::client::ClientEntry;
use crate::queues::long_filters::LONG_COMMAND_BYTES;
use crate::security::access::Principal;
use crate::status::health::TrackedQueue;
use crate::tasks::Tasks;
use enroute_client_core::in_process::{Accepted, BrokerQueue, DirectInbox, Inlet, Taken, TypedRequest};
use enroute_client_core::rate::Rate;
use enroute_client_core::{Client, ClientError, Options, SlowSubscriber};
use enroute_filter::{Event, Limits};
use enroute_types::{Command, RequestId};
use enroute_wire::{CLIENT_VERSIONS, ClientHello, Goodbye, ShortText};
use futures::FutureExt;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Starts a session in this process.
pub(crate) async fn connect(
    context: Arc<ClientContext>,
    principal: Principal,
    options: Options,
) -> Result<Client, ClientError> {
    let account = Arc::clone(&context.account);
    let confined = (principal == Principal::Own).then(|| Arc::clone(&context.local));
    let rate = Arc::<Rate>::default();
    let applicant = Arc::new(Applicant {
        context,
        principal,
        slow_subscriber: options.slow_subscriber,
        software: ShortText::clip(&*options.software),
        rate: Arc::clone(&rate),
    });
    let client = Client::start_in_process(move || Arc::clone(&applicant).connect(), options).await?;
    client.memory().get_or_init(|| account);
    client.rate().get_or_init(|| rate);
    if let Some(local) = confined {
        client.set_confinement(Box::new(move |event| local.strands(event).then(|| local.stranding_warning())));
    }
    Ok(client)
}

/// A session, across its connections.
struct Applicant {
    context: Arc<ClientContext>,
    principal: Principal,
    slow_subscriber: Option<SlowSubscriber>,
    software: ShortText,
    rate: Arc<Rate>,
}

impl Applicant {
    async fn connect(self: Arc<Self>) -> Result<Accepted<LocalInlet, LocalQueue>, ClientError> {
        let Applicant { context, principal, slow_subscriber, software, rate } = &*self;
        // Nothing waits after the admission, so a cancelled call cannot keep a slot.
        let control = context.core.control.reserve().await.map_err(|_| ClientError::HelloRefused(shutting_down()))?;
        let hello = ClientHello {
            versions: CLIENT_VERSIONS,
            slow_subscriber: *slow_subscriber,
            software: software.clone(),
            invitation: None,
        };
        let (mut intake, _) = context.admit(principal.clone(), &hello).map_err(|refused| {
            context.record_refusal(principal.peer_id().to_owned(), &refused);
            ClientError::HelloRefused(refused)
        })?;
        intake.authorizer.rights.rate_limiter.share(rate);
        let entry = Arc::clone(&intake.entry);
        control.send(ControlInput::ClientConnected(Arc::clone(&entry)));
        entry.span().in_scope(|| entry.log_connection());
        let inlet = LocalInlet {
            intake,
            has_lower_limits: context.local.limits != Limits::default(),
            end: None,
            _tracked: context.health.track_client(&entry),
            _awaited: context.tasks.sessions.token(),
        };
        Ok(Accepted { hello: context.hello(), inlet, queue: LocalQueue { entry, tasks: Arc::clone(&context.tasks) } })
    }
}

/// Takes the requests of one connection.
struct LocalInlet {
    intake: Intake,
    /// Whether an event can exceed the broker's limits. Each one is within the default ones.
    has_lower_limits: bool,
    /// The reason why the connection ends, unless the broker has closed it.
    end: Option<ConnectionEnd>,
    _tracked: TrackedQueue,
    /// A shutdown waits for the session to take the rest of its outbox.
    _awaited: TaskTrackerToken,
}

impl Inlet for LocalInlet {
    async fn submit(&mut self, requests: &mut Vec<(RequestId, TypedRequest)>) {
        if let Err(end) = self.submit_batches(requests).await {
            self.intake.entry.outbox.finish(end.goodbye());
            self.end = Some(end);
            std::future::pending::<()>().await;
        }
    }

    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        self.intake.authorizer.changed()
    }

    fn say_goodbye(&mut self) {
        self.end = Some(ConnectionEnd::Gone(format!("the client said goodbye: {}", Goodbye::ShuttingDown)));
    }
}

impl LocalInlet {
    async fn submit_batches(&mut self, requests: &mut Vec<(RequestId, TypedRequest)>) -> Result<(), ConnectionEnd> {
        let mut requests = requests.drain(..);
        loop {
            self.intake.apply_new_rules().await?;
            if requests.len() == 0 {
                return Ok(());
            }
            // The rare steps are boxed, so that an idle session does not keep their memory.
            if self.intake.authorizer.is_rechecking() {
                Box::pin(self.intake.finish_recheck()).await?;
            }
            let (limit, max_bytes) = self.intake.batch_limits();
            let mut batch = Vec::with_capacity(limit.min(requests.len()));
            let mut bytes = 0;
            let mut filled = Ok(());
            for (number, request) in requests.by_ref().take(limit) {
                let added = match request {
                    TypedRequest::Publish(purpose, event) => self.check(&event).inspect(|_| {
                        batch.extend(self.intake.authorizer.publish(number, purpose, event));
                    }),
                    TypedRequest::Command(command, size) => {
                        Box::pin(self.command(number, command, size, &mut batch)).await
                    }
                    TypedRequest::Status(event) => {
                        let event = event.map(|event| event.as_bytes().clone());
                        Box::pin(self.intake.diagnose(number, event)).await.map(|()| 0)
                    }
                };
                filled = added.map(|added| bytes += added);
                if filled.is_err() || bytes >= max_bytes {
                    break;
                }
            }
            // The requests before a bad one still reach the core.
            self.intake.submit(batch).await?;
            filled?;
            self.intake.authorizer.rights.rate_limiter.throttle().await;
        }
    }

    /// Checks an event against the broker's limits, and returns its size.
    fn check(&self, event: &Event) -> Result<usize, ConnectionEnd> {
        if self.has_lower_limits {
            self.intake.decode_event(event.as_bytes().clone())?;
        }
        Ok(event.as_bytes().len())
    }

    /// Passes a command on, and returns its weight in a batch.
    async fn command(
        &mut self,
        number: RequestId,
        mut command: Box<Command>,
        size: usize,
        batch: &mut Vec<ClientRequest>,
    ) -> Result<usize, ConnectionEnd> {
        let mut value_bytes = 0;
        let event = match &mut *command {
            Command::Session { command, .. } => command.change_mut().and_then(|change| {
                value_bytes = change.put.iter().map(|(_, entry)| entry.value.len()).sum();
                change.publish.as_ref()
            }),
            command => command.event_mut().and_then(|event| event.as_ref()),
        };
        let event_bytes = event.map_or(Ok(0), |event| self.check(event))?;
        if size > LONG_COMMAND_BYTES {
            self.intake.submit(std::mem::take(batch)).await?;
            self.intake.context.long_filters.wait_for_turn(size).await;
        }
        self.intake.command(number, *command, batch).await?;
        Ok(size * COMMAND_WEIGHT + event_bytes + value_bytes)
    }
}

impl Drop for LocalInlet {
    fn drop(&mut self) {
        let Intake { context, entry, permits, .. } = &self.intake;
        let end = self.end.take().unwrap_or_else(|| ConnectionEnd::Gone("the broker closed the connection".into()));
        entry.span().in_scope(|| context.record_end(entry, &end));
        entry.outbox.set_inbox(None);
        entry.outbox.close();
        let (owner, client, permits) = (Arc::clone(context), entry.id, Arc::clone(permits));
        let mut release = tokio::task::unconstrained(async move { owner.release(client, &permits).await }).boxed();
        // The end thus precedes the requests of a session that the application opens next.
        if (&mut release).now_or_never().is_none() {
            context.tasks.spawn(release);
        }
    }
}

/// The outbox of one connection.
struct LocalQueue {
    entry: Arc<ClientEntry>,
    tasks: Arc<Tasks>,
}

impl BrokerQueue for LocalQueue {
    fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Taken>> {
        let taken = ready!(self.entry.outbox.poll_take(context)).expect("nothing is encoded for an attached inbox");
        Poll::Ready(taken.map(|batch| {
            debug_assert!(batch.deliveries.is_empty(), "the session attaches its inbox before it subscribes");
            Taken { frames: batch.frames, definitions: batch.replies, deliveries: batch.shared }
        }))
    }

    fn attach(&self, inbox: DirectInbox) {
        self.entry.outbox.set_inbox(Some(inbox));
    }

    fn add_credit(&self, deliveries: u32) {
        self.entry.outbox.add_credit(deliveries);
    }

    async fn watch_broker(&self) -> Infallible {
        self.tasks.halt.cancelled().await;
        self.entry.outbox.finish(Goodbye::ShuttingDown);
        std::future::pending().await
    }
}
