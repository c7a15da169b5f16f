//! The limit on the connections of one HTTP listener.
//!
//! A probe must not wait at that limit, and only its request tells it from other clients. So some *extra* connections
//! are accepted beyond the limit, for one request each. Other requests than probes then wait for a regular place. When
//! all extra connections are taken, further ones wait in the listen backlog.

use crate::app::App;
use crate::problem::Problem;
use crate::quotas::{Permit, Quota};
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use std::sync::Arc;

pub(crate) struct Connections {
    app: App,
    regular: Quota,
    pub(crate) extra: Quota,

    /// Waiting connections queue for this lock, so that they are served in order.
    turn: tokio::sync::Mutex<()>,
}

/// The place of a connection. Each request has a clone, which a WebSocket keeps.
#[derive(Clone)]
pub(crate) struct Place {
    permit: Arc<Mutex<Permit>>,
    /// Whether the connection was accepted beyond the limit.
    pub(crate) is_extra: bool,
}

impl Place {
    pub(crate) fn regular(permit: Permit) -> Place {
        Place { permit: Arc::new(Mutex::new(permit)), is_extra: false }
    }
}

impl Connections {
    pub(crate) fn new(app: App) -> Connections {
        Connections { app, regular: Quota::default(), extra: Quota::default(), turn: tokio::sync::Mutex::default() }
    }

    pub(crate) fn admit(&self) -> Option<Place> {
        let quotas = self.app.quotas();
        if let Some(permit) = self.turn.try_lock().ok().and_then(|_| quotas.admit_connection(&self.regular)) {
            return Some(Place::regular(permit));
        }
        let permit = self.extra.try_take(quotas.max_waiting_connections())?;
        Some(Place { is_extra: true, ..Place::regular(permit) })
    }

    /// Waits until an extra connection has a regular place.
    async fn promote(&self, place: &Place) -> Result<(), Problem> {
        let (quotas, stopping) = (self.app.quotas(), self.app.stopping());

        let admitted = async {
            let _turn = self.turn.lock().await;
            self.regular.wait_for(|regular| quotas.admit_connection(regular)).await
        };
        let permit = stopping.run_until_cancelled(admitted).await.ok_or_else(Problem::shutting_down)?;
        *place.permit.lock() = permit;
        Ok(())
    }
}

/// Middleware that answers a probe immediately, and makes any other request wait for a regular place.
pub(crate) async fn serve_extra(
    State(connections): State<Arc<Connections>>,
    Extension(place): Extension<Place>,
    request: Request,
    next: Next,
) -> Response {
    let is_probe = ["/healthz", "/readyz"].contains(&request.uri().path());
    let mut response = if !is_probe && let Err(problem) = connections.promote(&place).await {
        problem.into_response()
    } else {
        next.run(request).await
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
