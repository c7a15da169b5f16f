//! Middleware that authenticates requests and rejects cross-origin ones.
//!
//! A browser lets any web page send requests to any address, including localhost, and only hides the response. The
//! gateway therefore rejects requests whose `Origin` is another site. A site can also point its own name at this
//! machine after its page has loaded (DNS rebinding), which the browser treats as the same origin. Requests without a
//! token must therefore use a host name that the gateway knows.

use super::publish::discard;
use super::{ErrorFormat, header_text, socket};
use crate::access::{Caller, Peer};
use crate::config::MAIN_LISTENER;
use crate::mqtt;
use crate::policy::{ListenerPolicy, Policy, SharedPolicy};
use crate::problem::Problem;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

/// The headers that an allowed origin may always send.
const ALLOWED_HEADERS: &str = "authorization, content-type, last-event-id";
/// The headers that it may send if its preflight request names them, besides those of CloudEvents.
const OPTIONAL_HEADERS: [&str; 4] = ["idempotency-key", "traceparent", "tracestate", "baggage"];
const EXPOSED_HEADERS: &str = "idempotent-replayed, location, retry-after, enroute-lease, enroute-expires-in-ms";

impl Policy {
    /// Checks the request's origin, and returns it if it is an allowed foreign site.
    fn foreign_origin(&self, request: &Request) -> Result<Option<HeaderValue>, Problem> {
        self.listeners[MAIN_LISTENER].foreign_origin(request.headers(), &host(request).to_ascii_lowercase())
    }

    /// Admits or rejects the sender of a request, and attaches it as the caller.
    fn authenticate(&self, request: &mut Request) -> Result<(), Problem> {
        // An MQTT client sends its token later, in CONNECT, and the client of a socket sends it with each stream.
        let comes_later = ["/mqtt", socket::PATH].contains(&request.uri().path());
        let caller = if comes_later { Caller::from(request) } else { self.access.caller(request)? };
        if !caller.is_known() && !comes_later {
            self.check_host(&host(request).to_ascii_lowercase())?;
        }
        if caller.is_monitor() && !reads_report(request.method(), request.uri().path()) {
            let detail = "this user is for monitoring, and may only read the broker's reports";
            return Err(Problem::new(StatusCode::FORBIDDEN, "not_allowed", detail).hint("use another user's token"));
        }
        request.extensions_mut().insert(caller);
        Ok(())
    }

    /// Admits or rejects a WebSocket. Its client sends credentials later, in CONNECT.
    fn check_websocket(&self, request: &Request) -> Result<(), Problem> {
        let host = host(request).to_ascii_lowercase();
        let listener = &self.listeners[request.extensions().get().map_or(MAIN_LISTENER, |peer: &Peer| peer.listener)];
        listener.foreign_origin(request.headers(), &host)?;
        // DNS rebinding gains nothing at a listener that every site may use.
        let is_public = listener.settings.origins.iter().flatten().any(|origin| origin == "*");
        if listener.is_open() && !is_public { self.check_host(&host) } else { Ok(()) }
    }

    /// Refuses a host name that is not safe from DNS rebinding.
    fn check_host(&self, host: &str) -> Result<(), Problem> {
        let name = name(host);
        // Browsers always send a host.
        if name.is_empty()
            || name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
        {
            return Ok(());
        }
        let detail = format!("the host name {name:?} is not allowed for requests without a token");
        let hint = format!("use the gateway's IP address, or add this to its configuration: hosts = [{name:?}]");
        Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, "host", detail).hint(hint))
    }
}

impl ListenerPolicy {
    /// Checks the request's origin, and returns it if it is an allowed foreign site.
    fn foreign_origin(&self, headers: &HeaderMap, host: &str) -> Result<Option<HeaderValue>, Problem> {
        let Some(value) = headers.get(header::ORIGIN) else {
            return if is_cross_site_embed(headers) { Err(refused("another site")) } else { Ok(None) };
        };
        let origin = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
        if origin.split_once("://").is_some_and(|(scheme, site)| site_of(scheme, site) == site_of(scheme, host)) {
            return Ok(None);
        }
        if self.origins.iter().any(|known| known == "*" || known.trim_end_matches('/').eq_ignore_ascii_case(&origin)) {
            return Ok(Some(value.clone()));
        }
        Err(refused(&origin))
    }
}

/// Returns whether a request neither changes anything nor reads an event. An endpoint that is not listed never counts.
fn reads_report(method: &Method, path: &str) -> bool {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    match path {
        "/status" | "/metrics" | "/v1/devices" | "/v1/durable" | "/v1/fleet" | "/v1/trace" | "/openapi.json" => is_read,
        "/v1/explain" => true,
        _ => is_read && path.strip_prefix("/v1/durable/").is_some_and(|name| !name.contains('/')),
    }
}

fn refused(origin: &str) -> Problem {
    let detail = format!("cross-origin requests from {origin} are not allowed");
    Problem::new(StatusCode::FORBIDDEN, "origin", detail)
        .hint("to allow them, add the origin to `origins` in the gateway's configuration")
}

/// Returns whether another site embeds this URL, for example as an image or script. It could not read the response, but
/// could still open streams. Following a link is allowed.
fn is_cross_site_embed(headers: &HeaderMap) -> bool {
    let is = |name, value| headers.get(name).is_some_and(|header| header == value);
    is("sec-fetch-site", "cross-site") && !is("sec-fetch-mode", "navigate")
}

fn host(request: &Request) -> &str {
    let header = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    request.uri().authority().map(|authority| authority.as_str()).or(header).unwrap_or_default()
}

/// Removes the port from a host.
fn name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) | None => host,
    }
}

/// Removes the port from a host if it is the scheme's default.
fn site_of<'h>(scheme: &str, host: &'h str) -> &'h str {
    let usual = if scheme == "https" { ":443" } else { ":80" };
    host.strip_suffix(usual).unwrap_or(host)
}

/// Returns whether this is a CORS preflight request.
fn is_preflight(request: &Request) -> bool {
    request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

pub(crate) async fn guard(State(policy): State<SharedPolicy>, mut request: Request, next: Next) -> Response {
    let (foreign, admitted) = match policy.get().foreign_origin(&request) {
        Ok(foreign) if is_preflight(&request) => return preflight(&request, foreign),
        Ok(foreign) => (foreign, policy.get().authenticate(&mut request)),
        Err(problem) => (None, Err(problem)),
    };
    let format = ErrorFormat::of(request.uri(), request.headers());
    let Err(problem) = admitted else { return with_security_headers(format.apply(next.run(request).await), foreign) };
    // A client that waits for `100 Continue` has not sent its body, so there is nothing to drain.
    if !request.headers().contains_key(header::EXPECT) {
        discard(request.into_body()).await;
    }
    with_security_headers(format.apply(problem.into_response()), foreign)
}

/// Lets the allowed origins read the routes that need no token. It refuses no request.
pub(crate) async fn allow_origins(State(policy): State<SharedPolicy>, request: Request, next: Next) -> Response {
    let foreign = policy.get().foreign_origin(&request).ok().flatten();
    if foreign.is_some() && is_preflight(&request) {
        return preflight(&request, foreign);
    }
    with_security_headers(next.run(request).await, foreign)
}

fn preflight(request: &Request, foreign: Option<HeaderValue>) -> Response {
    let is_foreign = foreign.is_some();
    let mut response = with_security_headers(StatusCode::NO_CONTENT.into_response(), foreign);
    if !is_foreign {
        return response;
    }
    // The extension attributes of a CloudEvent are headers with any names.
    let is_allowed = |name: &&str| name.starts_with("ce-") || OPTIONAL_HEADERS.contains(name);
    let requested = header_text(request.headers(), header::ACCESS_CONTROL_REQUEST_HEADERS).to_ascii_lowercase();
    let allowed = [ALLOWED_HEADERS].into_iter().chain(requested.split(',').map(str::trim).filter(is_allowed));
    if let Ok(allowed) = HeaderValue::try_from(allowed.collect::<Vec<_>>().join(", ")) {
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    if ["/v1/consumers/", "/v1/durable/", "/v1/sets/"].iter().any(|prefix| request.uri().path().starts_with(prefix)) {
        let methods = HeaderValue::from_static("GET, POST, PUT, PATCH, DELETE");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    }
    response
}

/// Serves MQTT over WebSocket at any path, because clients differ in the one that they use by default.
pub(crate) async fn divert_websockets(policy: State<SharedPolicy>, request: Request, next: Next) -> Response {
    let is_websocket = header_text(request.headers(), header::UPGRADE).eq_ignore_ascii_case("websocket");
    if is_websocket && !socket::is_requested(&request) {
        return websocket(policy, request).await;
    }
    next.run(request).await
}

/// Upgrades a request to MQTT over WebSocket.
pub(crate) async fn websocket(State(policy): State<SharedPolicy>, request: Request) -> Response {
    let checked = policy.get().check_websocket(&request);
    let response = match checked {
        Ok(()) => mqtt::upgrade.call(request, ()).await,
        Err(problem) => problem.into_response(),
    };
    with_security_headers(response, None)
}

/// Adds the CORS headers and disables content sniffing.
fn with_security_headers(mut response: Response, reader: Option<HeaderValue>) -> Response {
    let mut set = |name: HeaderName, value: &'static str| {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    };
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::VARY, "origin");
    if let Some(reader) = reader {
        set(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST");
        set(header::ACCESS_CONTROL_ALLOW_HEADERS, ALLOWED_HEADERS);
        set(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
        // Seconds for which a browser may cache the preflight result.
        set(header::ACCESS_CONTROL_MAX_AGE, "600");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, reader);
    }
    response
}
