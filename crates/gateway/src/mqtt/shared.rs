//! Shared subscriptions (`$share/GROUP/FILTER`).
//!
//! A group has two parts, and each connected member reads from both. QoS 0 messages go through a queue group, which
//! has no home and stores nothing. All others go through a shared queue, a stored session with many holders, which
//! gives a message to another member if the first one leaves without acknowledging it.
//!
//! The queue has an entry for each member with a persistent session. Its home deletes it when no member is connected
//! and none of those sessions is left.

use super::lifecycle::expiry_change;
use super::service::Service;
use super::session::Session;
use super::stored::{self, seconds};
use super::subscription::Selection;
use crate::access::{Caller, RIGHT_TOO_LARGE};
use crate::app::{App, DELIVERY_WINDOW};
use crate::config::MqttLimits;
use crate::task::spawn;
use enroute_client_core::{
    Client, ClientError, OpenMode, OpenSession, SessionChange, SessionEntry, SessionEvent, StoredSession,
};
use enroute_filter::{Event, Filter, Limits};
use enroute_types::RejectionKind;
use enroute_types::attribute::MQTT_QOS;
use enroute_wire::session_name::shared_queue_name;
use futures::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;

/// The key of the queue's filter, and the kind of the entries that hold each member's session expiry.
const FILTER: &str = "shared filter";
const MEMBER: &str = "member";
/// The most QoS 0 messages that wait for one member.
const MAX_IN_FLIGHT: u16 = 16;
/// Delay before a queue is opened again after its home was lost.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The messages for one member. Dropping the stream leaves the group.
pub(super) type Messages = BoxStream<'static, (Event, Option<Ticket>)>;

/// A message of a shared queue that one member has to acknowledge.
#[derive(Debug)]
pub(super) struct Ticket {
    queue: Arc<StoredSession>,
    sequence: u64,
}

/// A client that joins a group.
pub(super) struct Member {
    pub(super) app: App,
    pub(super) client: Client,
    pub(super) caller: Caller,
    /// The name of its session.
    pub(super) session: String,
    /// The seconds for which the group stores messages for it while it is disconnected.
    pub(super) expiry: u32,
    /// Whether the broker has shared queues. If not, all messages go through the queue group.
    pub(super) has_queue: bool,
}

impl Member {
    /// Returns what the access rules leave of a filter, if they narrow it. Only a subscription reveals that.
    async fn narrowed(&self, filter: Filter) -> Result<Option<Filter>, ClientError> {
        const NAME: &str = "mqtt shared";
        let client = self.app.client(self.caller.behalf(), NAME, DELIVERY_WINDOW).await?;
        client.subscribe(NAME, filter).await?;
        Ok(client.narrowed(NAME))
    }
}

impl Ticket {
    /// Removes the message from the queue. The future need not be polled.
    pub(super) fn acknowledge(self) -> impl Future<Output = Result<(), ClientError>> + Send {
        let mut change = SessionChange::default();
        change.ack.push(self.sequence);
        self.queue.update(change)
    }
}

/// Joins a group. Returns the name of its queue, and the member's messages.
pub(super) async fn join(
    member: Member,
    group: &str,
    selection: &Selection,
) -> Result<(String, Messages), ClientError> {
    let client = member.client.clone();
    let filter = if member.has_queue { with_qos(&selection.filter, "IS NULL") } else { selection.filter.clone() };
    // A message that is withheld from this member would reach no other.
    let guarded =
        if member.has_queue { member.caller.narrow_to_readable(filter.clone()) } else { Some(filter.clone()) };
    let guarded = guarded.ok_or_else(|| RejectionKind::InvalidArgument.refusal(RIGHT_TOO_LARGE))?;
    let has_guards = guarded != filter;
    let live = client.consumer(guarded).group(group).max_in_flight(MAX_IN_FLIGHT).ignore_losses().await?;
    let live = live.filter_map(|message| {
        std::future::ready(message.ok().map(|message| {
            let event = message.event().clone();
            // The acknowledgement only makes room for the next message.
            let _ = message.ack_nowait();
            (event, None)
        }))
    });
    if !member.has_queue {
        return Ok((String::new(), live.boxed()));
    }
    // A queue has one filter. A member that may not or does not want to read all of it would lose messages that others
    // want, so each distinct filter has its own queue.
    let own = selection.is_narrowed.then(|| format!("{:#}", selection.filter));
    // The guards are not part of the name, which must stay that of the stored queue.
    let permitted = if has_guards { member.narrowed(filter).await? } else { client.narrowed(group) };
    let permitted = permitted.map(|filter| format!("{filter:#}"));
    let name = shared_queue_name(group, own.as_deref(), permitted.as_deref(), &selection.denials);

    let mut change = SessionChange::default();
    let filter = with_qos(&selection.filter, "IS NOT NULL");
    change.put.push((FILTER.into(), SessionEntry::subscription(Vec::new(), filter, true)));
    match (stored::key(MEMBER, &member.session), member.expiry) {
        (key, 0) => change.remove.push(key),
        (key, expiry) => change.put.push((key, SessionEntry::value(expiry.to_string()))),
    }
    let mut queue = Queue { client, name: name.clone(), change, session: None };
    match queue.open().await {
        Err(error) if is_rejection(&error, RejectionKind::HomeUnreachable) => {}
        result => result?,
    }
    let queued = stream::unfold(queue, |mut queue| async move { Some((queue.next().await, queue)) });
    Ok((name, stream::select(live, queued).boxed()))
}

/// Removes a persistent session from the members of a queue, in the background. If the queue's home is unreachable, the
/// membership ends with the session's expiry interval instead.
pub(super) fn leave(service: &Service, queue: String, session: &str) {
    if !service.sessions.are_stored() {
        return;
    }
    let (client, mut change) = (service.app.own().clone(), SessionChange::default());
    change.remove.push(stored::key(MEMBER, session));
    spawn(async move {
        if let Err(error) = open(&client, &queue, change).await {
            tracing::debug!(queue, %error, "cannot leave a shared MQTT subscription");
        }
    });
}

/// Deletes a queue without connected members, unless the session of a member may still exist.
pub(super) async fn expire(queue: &Session, limits: &MqttLimits) -> Result<(), ClientError> {
    let state = queue.state();
    let has_kind = |key: &str, kind| key.split('/').next() == Some(kind);
    // Applications can have stored sessions too. An empty queue results from leaving one that no longer exists.
    if !state.entries.is_empty() && !state.entries.iter().any(|(key, _)| has_kind(key, FILTER)) {
        return Ok(());
    }
    let members = state.entries.iter().filter(|(key, _)| has_kind(key, MEMBER));
    let longest = members.filter_map(|(_, expiry)| std::str::from_utf8(expiry).ok()?.parse().ok()).max();
    let expiry = longest.unwrap_or_default();
    if state.idle >= seconds(expiry) {
        return queue.delete(expiry_change(expiry, limits)).await;
    }
    let mut change = SessionChange::default();
    change.alarm = Some(Some(seconds(expiry)));
    queue.release(change).await
}

/// One member's access to a shared queue.
struct Queue {
    client: Client,
    name: String,
    /// Registers the filter and the member.
    change: SessionChange,
    /// `None` while the queue's home is unreachable.
    session: Option<Arc<StoredSession>>,
}

impl Queue {
    async fn open(&mut self) -> Result<(), ClientError> {
        self.session = Some(Arc::new(open(&self.client, &self.name, self.change.clone()).await?));
        Ok(())
    }

    async fn next(&mut self) -> (Event, Option<Ticket>) {
        loop {
            let Some(session) = &self.session else {
                tokio::time::sleep(RETRY_DELAY).await; // sleep: an immediate retry would fail again
                if let Err(error) = self.open().await {
                    tracing::debug!(queue = self.name, %error, "cannot open a shared MQTT subscription");
                }
                continue;
            };
            match session.next().await {
                SessionEvent::Message(message) => {
                    let ticket = message.sequence.map(|sequence| Ticket { queue: Arc::clone(session), sequence });
                    return (message.event, ticket);
                }
                // The member's rule has been narrowed, which also ends its connection. Opening the queue again could
                // replace the filter of the other members.
                SessionEvent::Ended(error) if is_rejection(&error, RejectionKind::NotOwner) => {
                    std::future::pending().await
                }
                SessionEvent::TakenOver { .. } | SessionEvent::Ended(_) => self.session = None,
            }
        }
    }
}

pub(super) fn is_rejection(error: &ClientError, kind: RejectionKind) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.rejection().is_some_and(|it| it.kind == kind))
}

async fn open(client: &Client, name: &str, change: SessionChange) -> Result<StoredSession, ClientError> {
    let mut options = OpenSession::default();
    (options.mode, options.change) = (OpenMode::Shared, change);
    // The alarm makes the home look at the members as soon as the last one has disconnected.
    (options.change.is_persistent, options.change.alarm) = (Some(true), Some(Some(Duration::ZERO)));
    client.open_session(name, options).await
}

/// Restricts a filter to the events whose QoS attribute passes a test.
pub(super) fn with_qos(filter: &Filter, test: &str) -> Filter {
    let qos = Filter::parse(&format!("{MQTT_QOS} {test}")).unwrap_or_else(|_| Filter::always());
    filter.and(&qos, &Limits::default()).unwrap_or_else(|_| filter.clone())
}
