//! Leases let a stream or a consumer outlive its JWT, so that renewing a token interrupts nothing.
//!
//! Only the client of a stream learns its lease's id. A user's renewals therefore do not extend a stream that someone
//! else has opened with a stolen token.

use super::json;
use super::parameters::Parameters;
use crate::access::Caller;
use crate::problem::Problem;
use crate::task::spawn;
use crate::token::random_bytes;
use axum::Extension;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The caller with the latest token of each lease, by id.
#[derive(Clone, Default)]
pub(super) struct Leases(Arc<Mutex<HashMap<String, watch::Sender<Caller>>>>);

/// An extension of a streaming response. It is cancelled when the stream's caller is revoked.
#[derive(Clone, Default)]
pub(super) struct Revocation(pub(super) CancellationToken);

/// Middleware that gives a request with a JWT a lease. The lease ends when the handler's caller is dropped.
pub(super) async fn attach(
    Extension(leases): Extension<Leases>,
    caller: Caller,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(grant) = caller.grant() else {
        return (Extension(Revocation(caller.revoked().clone())), next.run(request).await).into_response();
    };
    let leased = caller.clone().with_grant(grant.detached());
    let id = format!("{:032x}", u128::from_le_bytes(random_bytes()));
    let (sender, latest) = watch::channel(caller.clone());
    leases.0.lock().insert(id.clone(), sender);
    spawn(leases.supervise(id.clone(), latest, leased.revoked().clone()));
    let revocation = Extension(Revocation(leased.revoked().clone()));
    request.extensions_mut().insert(leased);
    let response = next.run(request).await;
    if !response.status().is_success() {
        return response;
    }
    let headers = [("enroute-lease", id), ("enroute-expires-in-ms", expires_in_ms(&caller).to_string())];
    (headers, revocation, response).into_response()
}

impl Leases {
    /// Ends a lease when its latest token is revoked.
    async fn supervise(self, id: String, mut latest: watch::Receiver<Caller>, ended: CancellationToken) {
        loop {
            // The clone keeps the caller from being revoked by its replacement.
            let caller = latest.borrow_and_update().clone();
            tokio::select! {
                biased;
                () = ended.cancelled() => break,
                Ok(()) = latest.changed() => {}
                () = caller.revoked().cancelled() => break,
            }
        }
        self.0.lock().remove(&id);
        ended.cancel();
    }
}

/// `POST /v1/leases/ID`: makes a lease last as long as the request's token.
pub(super) async fn renew(
    Extension(leases): Extension<Leases>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    parameters: Parameters,
) -> Result<Response, Problem> {
    parameters.only(&[])?;
    let lease = id.ok().and_then(|Path(id)| leases.0.lock().get(&id).cloned());
    let lease = lease.filter(|lease| lease.borrow().name() == caller.name()).ok_or_else(|| {
        let detail = "this user has no such lease here: it has ended, or it belongs to another broker";
        Problem::new(StatusCode::NOT_FOUND, "no_lease", detail).hint("renew before the token expires")
    })?;
    if !lease.borrow().has_same_rights(&caller) {
        return Err(Problem::new(StatusCode::CONFLICT, "rights_changed", "the new token has other rights")
            .hint("open the stream or the consumer again with the new token"));
    }
    let response = json(&serde_json::json!({ "expires_in_ms": expires_in_ms(&caller) }));
    lease.send_replace(caller);
    Ok(response)
}

fn expires_in_ms(caller: &Caller) -> u64 {
    caller.grant().map_or(0, |grant| grant.remaining().as_millis() as u64)
}
