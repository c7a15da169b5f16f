//! Publishes the wills of disconnected sessions and deletes expired ones.
//!
//! A stored session has an alarm: the time without a client after which its will or its expiry is due. Its home broker
//! counts that time across restarts, and reports the session only if no other broker has a newer connection of that
//! client. The gateway therefore needs no timers, and a will never follows a reconnect.

use super::incoming::refusal;
use super::lifecycle::{expiry_change, limit_expiry};
use super::service::Service;
use super::session::Session;
use super::shared;
use super::stored::{self, ClientEntry, Entries, seconds};
use super::will::Will;
use crate::task::spawn;
use enroute_client_core::{ClientError, SessionChange, SessionInfo};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum sessions that are processed at a time. Their writes share an fsync.
const MAX_CONCURRENT: usize = 256;
/// Delay before the broker is asked again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Processes the due sessions of this broker, forever.
pub(super) async fn run(service: Arc<Service>) {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));
    loop {
        let Ok(names) = service.sessions.due(service.app.own()).await else {
            tokio::time::sleep(RETRY_DELAY).await; // sleep: an immediate retry would fail again
            continue;
        };
        for name in names {
            let (service, Ok(permit)) = (Arc::clone(&service), Arc::clone(&permits).acquire_owned().await) else {
                return;
            };
            spawn(async move {
                // The broker reports the session again if it is still due.
                if let Err(error) = maintain(&service, &name).await {
                    tracing::debug!(session = &*name, %error, "skipped a due MQTT session");
                }
                drop(permit);
            });
        }
    }
}

/// Applies `max_session_expiry` to the sessions that were stored under a higher limit, at startup and after a reload.
pub(super) async fn apply_limit(service: Arc<Service>) {
    let (mut policies, mut applied) = (service.policy.subscribe(), Duration::MAX);
    while service.sessions.are_stored() {
        let limit = policies.borrow_and_update().limits.max_session_expiry;
        if limit < std::mem::replace(&mut applied, limit)
            && let Err(error) = shorten_expiries(&service, limit).await
        {
            tracing::warn!(%error, "cannot apply max_session_expiry to the stored MQTT sessions");
        }
        if policies.changed().await.is_err() {
            return;
        }
    }
}

async fn shorten_expiries(service: &Service, limit: Duration) -> Result<(), ClientError> {
    // A session with a will is left to its alarm, which waits for news of its client from the other brokers.
    let exceeds = |session: &SessionInfo| {
        let has_will = session.entries.iter().any(|(key, _)| **key == *stored::WILL);
        let client = stored::client(&session.entries);
        session.holder.is_none() && !has_will && client.is_some_and(|client| seconds(client.expiry) > limit)
    };
    let mut after = None;
    loop {
        let mut page = service.app.own().list_sessions(after.as_deref()).await?;
        page.sessions.retain(exceeds);
        // A session that cannot be opened has a client again, or gets the limit when it is resumed.
        let shorten = |session: SessionInfo| async move { drop(maintain(service, &session.name).await) };
        stream::iter(page.sessions).for_each_concurrent(MAX_CONCURRENT, shorten).await;
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn maintain(service: &Service, name: &str) -> Result<(), ClientError> {
    let session = service.sessions.maintain(service.app.own(), name).await?;
    let Entries { client, will, shares, .. } = Entries::read(&session.state().entries);
    // Any client can store such entries under a name of its own. Only the session's name proves the user.
    let client = client.filter(|client| client.session_name() == name);
    let policy = service.policy.get();
    let Some(mut client) = client else { return shared::expire(&session, &policy.limits).await };
    client.expiry = limit_expiry(client.expiry, &policy.limits);
    let (idle, expiry) = (session.state().idle, seconds(client.expiry));
    let mut change = SessionChange::default();
    change.put.push(client.entry());
    change.alarm = Some(Some(expiry));
    match will {
        Some(will) if idle >= will.due_after(client.expiry) => {
            if let Some(mut will) = will.unless_revoked(&policy.access, &client.id) {
                will.silence = service.sessions.will_age(idle);
                publish_will(service, &session, &client, &will).await?;
            }
            stored::remove_will(&mut change);
        }
        Some(will) => change.alarm = Some(Some(will.due_after(client.expiry))),
        None => {}
    }
    if idle < expiry {
        return session.release(change).await;
    }
    for (_, queue) in shares {
        shared::leave(service, queue, name);
    }
    session.delete(expiry_change(client.expiry, &policy.limits)).await
}

/// Publishes a will under the current rights of its client. Fails only if a later attempt may succeed.
async fn publish_will(
    service: &Service,
    session: &Session,
    client: &ClientEntry,
    will: &Will,
) -> Result<(), ClientError> {
    let Some(event) = will.event() else { return Ok(()) };
    let callers = client.as_former_client().callers(&service.policy.get());
    let Some(caller) = callers.into_iter().find(|caller| caller.authorize_publish(&event).is_ok()) else {
        let reason = "its user has been removed, or has lost the right to the topic";
        tracing::warn!(client = client.id, reason, "cannot publish an MQTT will");
        return Ok(());
    };
    let publish = async {
        let publisher = service.app.sessions(&caller).await?.publisher.clone();
        service.try_publish_will(&publisher, session, will, event).await
    };
    match publish.await {
        Err(error) if refusal(&error).is_some() => {
            tracing::warn!(client = client.id, reason = %error, "cannot publish an MQTT will");
            Ok(())
        }
        result => result,
    }
}
