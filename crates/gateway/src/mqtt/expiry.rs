//! Publishes the wills of disconnected sessions and deletes expired ones.
//!
//! A stored session has an alarm: the time without a client after which its will or its expiry is due. Its home broker
//! counts that time across restarts, and reports the session only if no other broker has a newer connection of that
//! client. The gateway therefore needs no timers, and a will never follows a reconnect.

use super::incoming::refusal;
use super::service::Service;
use super::shared;
use super::stored::{self, ClientEntry, Entries, seconds};
use super::will::Will;
use crate::access::Caller;
use enroute_session::{ClientError, OpenMode, OpenSession, SessionChange};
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
        let Ok(names) = service.app.own().due_sessions().await else {
            tokio::time::sleep(RETRY_DELAY).await; // sleep: an immediate retry would fail again
            continue;
        };
        for name in names {
            let (service, Ok(permit)) = (Arc::clone(&service), Arc::clone(&permits).acquire_owned().await) else {
                return;
            };
            tokio::spawn(async move {
                // The broker reports the session again if it is still due.
                if let Err(error) = maintain(&service, &name).await {
                    tracing::debug!(session = &*name, %error, "skipped a due MQTT session");
                }
                drop(permit);
            });
        }
    }
}

async fn maintain(service: &Service, name: &str) -> Result<(), ClientError> {
    let mut options = OpenSession::default();
    options.mode = OpenMode::Maintain;
    let session = service.app.own().open_session(name, options).await?;
    let Entries { client, will, shares, .. } = Entries::read(&session.state().entries);
    // Any client can store such entries under a name of its own. Only the session's name proves the user.
    let client = client.filter(|client| client.session_name() == name);
    let Some(client) = client else { return shared::expire(&session).await };
    let (idle, expiry) = (session.state().idle, seconds(client.expiry));
    let mut change = SessionChange::default();
    change.alarm = Some(Some(expiry));
    match will {
        Some(will) if idle >= will.due_after(client.expiry) => {
            publish_will(service, &client, &will).await?;
            change.remove.push(stored::WILL.into());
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
    session.delete(SessionChange::default()).await
}

/// Publishes a will under the access rule of its user. Fails only if a later attempt may succeed.
async fn publish_will(service: &Service, client: &ClientEntry, will: &Will) -> Result<(), ClientError> {
    let is_known = service.policy.get().may_exist(client.user.as_deref());
    let Some(event) = will.event().filter(|_| is_known) else { return Ok(()) };
    let caller = client.user.as_deref().map_or_else(Caller::default, |user| Caller::named(user.into()));
    let publish = async {
        let publisher = service.app.sessions(&caller).await?.publisher.clone();
        publisher.publish_as(service.mode(&will.publish), event).await
    };
    match publish.await {
        Err(error) if refusal(&error).is_some() => {
            tracing::warn!(client = client.id, reason = %error, "cannot publish an MQTT will");
            Ok(())
        }
        result => result.map(drop),
    }
}
