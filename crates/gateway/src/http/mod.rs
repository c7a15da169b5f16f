//! The HTTP API: its routes and their handlers.

mod connections;
mod consumers;
mod durable;
mod error_format;
mod explain;
mod filters;
mod fleet;
mod guard;
mod health;
mod input;
mod leases;
mod live;
mod metrics;
mod output;
mod page;
mod parameters;
mod privacy;
mod publish;
mod requests;
mod sets;
mod socket;
mod stream;
mod subscribe;
mod trace;
mod upload;

pub(crate) use connections::{Connections, Place, serve_extra};
pub(crate) use error_format::ErrorFormat;
pub(crate) use metrics::replica_metrics;

use crate::app::App;
use crate::mqtt;
use crate::policy::SharedPolicy;
use crate::problem::Problem;
use axum::http::header::{AsHeaderName, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post, put};
use axum::{Extension, Router, middleware};
use serde::Serialize;
use std::time::Duration;

/// Time limit for an idle connection, and for receiving a request's headers.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(65);
/// Maximum size of a request's headers and of a connection's write buffer.
pub(crate) const MAX_BUFFER_BYTES: usize = 64 << 10;

/// Paths with their handlers.
type Routes = Vec<(&'static str, MethodRouter<App>)>;

fn routes() -> Routes {
    vec![
        ("/v1/events", leased(get(subscribe::subscribe)).post(publish::publish)),
        ("/v1/subscribe", leased(post(subscribe::subscribe))),
        ("/v1/live", leased(get(live::live).post(live::live))),
        ("/v1/leases/{id}", post(leases::renew)),
        (socket::PATH, get(socket::upgrade)),
        ("/v1/topics/{*topic}", post(publish::publish_to_topic)),
        (publish::otlp::PATH, post(publish::otlp::export).layer(Extension(publish::otlp::Buffers::default()))),
        ("/v1/requests", post(requests::request)),
        ("/v1/wait-uploaded", post(upload::wait)),
        ("/v1/sync", post(upload::sync)),
        ("/v1/consumers", leased(post(consumers::create))),
        ("/v1/consumers/{id}", post(consumers::call).delete(consumers::delete)),
        ("/v1/durable", get(durable::list)),
        ("/v1/durable/{name}", get(durable::show).put(durable::create).patch(durable::update).delete(durable::delete)),
        ("/v1/durable/{name}/events", get(durable::peek)),
        ("/v1/durable/{name}/seek", post(durable::seek)),
        ("/v1/durable/{name}/purge", post(durable::purge)),
        ("/v1/durable/{name}/redeliver", post(durable::redeliver)),
        ("/v1/sets/{name}", put(sets::create)),
        ("/v1/sets/{name}/filters", get(sets::list).put(sets::put).post(sets::put_many).delete(sets::remove)),
        ("/v1/sets/{name}/replace", post(sets::replace)),
        ("/v1/sets/{name}/match", post(sets::matches)),
        ("/v1/explain", get(explain::explain).post(explain::explain)),
        ("/v1/trace", get(trace::trace)),
        ("/v1/devices", get(health::devices)),
        ("/v1/fleet", get(fleet::list)),
        ("/v1/fleet/{broker}/retire", post(fleet::retire)),
        ("/v1/fleet/{broker}/status", get(fleet::status)),
        ("/mqtt", get(mqtt::upgrade)),
        ("/status", get(health::status)),
        ("/metrics", get(metrics::metrics)),
        ("/openapi.json", get(describe)),
    ]
}

/// Lets the streams or consumers of these handlers outlive a JWT.
fn leased(handlers: MethodRouter<App>) -> MethodRouter<App> {
    handlers.route_layer(middleware::from_fn(leases::attach))
}

/// Returns the routes that a WebSocket carries.
fn socket_routes() -> Routes {
    let shared =
        routes().into_iter().filter(|(path, _)| ["/v1/subscribe", "/v1/live", "/v1/leases/{id}"].contains(path));
    shared.chain([("/v1/events", leased(get(subscribe::subscribe)))]).collect()
}

/// Returns the routes that need no token. Health probes have none and reveal little, and the dashboard asks for one
/// itself.
fn open_routes() -> Routes {
    vec![("/", get(page::page)), ("/healthz", get(health::is_alive)), ("/readyz", get(health::is_ready))]
}

pub(crate) fn router(app: App, policy: SharedPolicy) -> Router {
    let guard = (middleware::from_fn_with_state(policy.clone(), guard::guard), Extension(leases::Leases::default()));
    let carried = router_of(socket_routes()).fallback(not_carried).layer(guard.clone()).with_state(app.clone());
    let guarded = router_of(routes()).fallback(not_found).layer(Extension(consumers::Consumers::default()));
    let guarded = guarded.layer((Extension(socket::SocketRoutes(carried)), Extension(policy.clone()))).layer(guard);
    let open = router_of(open_routes()).layer(middleware::from_fn_with_state(policy.clone(), guard::allow_origins));
    let router = guarded.merge(open).with_state(app);
    router.layer(middleware::from_fn_with_state(policy, guard::divert_websockets))
}

/// Returns the router of a listener that serves only MQTT over WebSocket.
pub(crate) fn websocket_router(policy: SharedPolicy) -> Router {
    Router::new().fallback(guard::websocket).with_state(policy)
}

fn router_of(routes: Routes) -> Router<App> {
    let router = routes.into_iter().fold(Router::new(), |router, (path, methods)| router.route(path, methods));
    router.method_not_allowed_fallback(no_such_method)
}

/// Returns all paths, with `{topic}` as the placeholder.
fn paths() -> Vec<String> {
    routes().iter().chain(&open_routes()).map(|(path, _)| path.replace("{*", "{")).collect()
}

/// Serves the OpenAPI description. A test compares it with the routes.
async fn describe() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], include_str!("../openapi.json"))
}

async fn not_found(uri: Uri) -> Problem {
    let paths = paths();
    Problem::new(StatusCode::NOT_FOUND, "no_such_page", format!("no endpoint at {}", uri.path()))
        .hint(format!("the endpoints are {}", paths.join(", ")))
}

async fn not_carried(uri: Uri) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "no_such_page", format!("a WebSocket does not carry {}", uri.path()))
        .hint("use it for subscriptions and live queries, and HTTP for other requests")
}

async fn no_such_method(method: Method, uri: Uri) -> Problem {
    let detail = format!("{} does not support {method}", uri.path());
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", detail).hint("the Allow header lists the supported methods")
}

/// Returns the value of a header, or an empty string if it is missing or not ASCII.
fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns a JSON response, with a trailing line break for terminals.
pub(crate) fn json(value: &impl Serialize) -> Response {
    // Plain structs under string keys always serialise.
    let text = serde_json::to_string(value).unwrap_or_default();
    ([(CONTENT_TYPE, "application/json")], text + "\n").into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn every_path_is_described_and_no_other() {
        let description: Value = serde_json::from_str(include_str!("../openapi.json")).unwrap();
        let described = description["paths"].as_object().unwrap().keys().cloned();
        let mut there = paths();
        there.sort_unstable();
        assert_eq!(described.collect::<Vec<_>>(), there);
    }
}
