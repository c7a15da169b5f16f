//! Access to a client's session, which the broker stores. For a broker that cannot, [`super::local`] has a substitute.

use super::connection::CloseReason;
use super::feed::{Arrival, queued};
use super::local::{LocalSession, LocalSessions, Then};
use super::stored::ClientEntry;
use enroute_client_core::{
    Client, ClientError, OpenMode, OpenSession, SessionChange, SessionEvent, SessionState, StoredSession,
};
use futures::FutureExt;
use futures::future::Either;
use std::sync::Arc;
use std::time::Duration;

/// The place that has the sessions of a gateway.
pub(super) enum Sessions {
    Stored,
    Local(Arc<LocalSessions>),
}

/// An open session. The methods are those of [`StoredSession`].
pub(super) enum Session {
    Stored(StoredSession),
    Local(LocalSession),
}

impl Sessions {
    /// Returns the time by which a will is backdated. The gateway's own copy of the retained messages would discard a
    /// will that is older than its topic's message, so the will of a local session is not backdated.
    pub(super) fn will_age(&self, silence: Duration) -> Duration {
        if self.local().is_some() { Duration::ZERO } else { silence }
    }

    pub(super) fn are_stored(&self) -> bool {
        matches!(self, Sessions::Stored)
    }

    pub(super) fn local(&self) -> Option<&LocalSessions> {
        match self {
            Sessions::Stored => None,
            Sessions::Local(local) => Some(local),
        }
    }

    /// Claims the session of a client.
    pub(super) async fn open(
        &self,
        client: &Client,
        owner: &ClientEntry,
        options: OpenSession,
    ) -> Result<Session, ClientError> {
        match self {
            Sessions::Stored => client.open_session(&owner.session_name(), options).await.map(Session::Stored),
            Sessions::Local(local) => local.open(client, owner, options).await.map(Session::Local),
        }
    }

    /// Waits until some sessions are due, and returns their names.
    pub(super) async fn due(&self, client: &Client) -> Result<Vec<Arc<str>>, ClientError> {
        match self {
            Sessions::Stored => client.due_sessions().await,
            Sessions::Local(local) => Ok(local.due().await),
        }
    }

    /// Opens a session that is due, unless its client has returned.
    pub(super) async fn maintain(&self, client: &Client, name: &str) -> Result<Session, ClientError> {
        let mut options = OpenSession::default();
        options.mode = OpenMode::Maintain;
        match self {
            Sessions::Stored => client.open_session(name, options).await.map(Session::Stored),
            Sessions::Local(local) => local.maintain(client, name).map(Session::Local),
        }
    }
}

impl Session {
    pub(super) fn state(&self) -> &SessionState {
        match self {
            Session::Stored(session) => session.state(),
            Session::Local(session) => &session.opened,
        }
    }

    pub(super) fn take_state(&mut self) -> SessionState {
        match self {
            Session::Stored(session) => session.take_state(),
            Session::Local(session) => std::mem::take(&mut session.opened),
        }
    }

    pub(super) fn update(&self, change: SessionChange) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        match self {
            Session::Stored(session) => Either::Left(session.update(change)),
            Session::Local(session) => Either::Right(session.change(change, Then::Keep)),
        }
    }

    pub(super) async fn release(&self, change: SessionChange) -> Result<(), ClientError> {
        match self {
            Session::Stored(session) => session.release(change).await,
            Session::Local(session) => session.change(change, Then::Release).await,
        }
    }

    pub(super) async fn delete(&self, change: SessionChange) -> Result<(), ClientError> {
        match self {
            Session::Stored(session) => session.delete(change).await,
            Session::Local(session) => session.change(change, Then::Delete).await,
        }
    }

    pub(super) async fn next(&self) -> Result<Arrival, CloseReason> {
        match self {
            Session::Stored(session) => queued(session.next().await),
            Session::Local(session) => Ok(session.next().await),
        }
    }

    pub(super) fn try_next(&self) -> Option<Result<Arrival, CloseReason>> {
        match self {
            Session::Stored(session) => session.try_next().map(queued),
            Session::Local(session) => session.next().now_or_never().map(Ok),
        }
    }

    pub(super) async fn interrupted(&self) -> SessionEvent {
        match self {
            Session::Stored(session) => session.interrupted().await,
            Session::Local(session) => session.interrupted().await,
        }
    }
}
