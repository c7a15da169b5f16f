//! Middleware that authenticates requests and rejects cross-origin ones.
//!
//! A browser lets any web page send requests to any address, including localhost, and only hides the response. The
//! gateway therefore rejects requests whose `Origin` is another site. A site can also point its own name at this
//! machine after its page has loaded (DNS rebinding), which the browser treats as the same origin. Requests without a
//! token must therefore use a host name that the gateway knows.

use super::publish::discard;
use crate::access::Caller;
use crate::policy::{Policy, SharedPolicy};
use crate::problem::Problem;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

impl Policy {
    /// Admits or rejects a request. Returns the origin that may read the response, for an allowed cross-origin request.
    fn check(&self, request: &mut Request) -> Result<Option<HeaderValue>, Problem> {
        let host = host(request).to_ascii_lowercase();
        let foreign = self.foreign_origin(request.headers(), &host)?;
        if is_preflight(request) {
            return Ok(foreign);
        }
        // An MQTT client sends its token later, in CONNECT.
        let comes_later = request.uri().path() == "/mqtt";
        let caller = if comes_later { Caller::from(request) } else { self.access.caller(request)? };
        if !caller.is_known() && !self.is_trusted_host(&host) && (self.access.is_open() || !comes_later) {
            let name = name(&host);
            let detail = format!("the host name {name:?} is not allowed for requests without a token");
            let hint = format!("use the gateway's IP address, or add this to its configuration: hosts = [{name:?}]");
            return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, "host", detail).hint(hint));
        }
        request.extensions_mut().insert(caller);
        Ok(foreign)
    }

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

    /// Returns whether the host name is safe from DNS rebinding.
    fn is_trusted_host(&self, host: &str) -> bool {
        let name = name(host);
        // Browsers always send a host.
        name.is_empty()
            || name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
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
    let checked = policy.get().check(&mut request);
    let foreign = match checked {
        Ok(foreign) => foreign,
        Err(problem) => {
            // A client that waits for `100 Continue` has not sent its body, so there is nothing to drain.
            if !request.headers().contains_key(header::EXPECT) {
                discard(request.into_body()).await;
            }
            return with_security_headers(problem.into_response(), None);
        }
    };
    if is_preflight(&request) {
        return with_security_headers(StatusCode::NO_CONTENT.into_response(), foreign);
    }
    with_security_headers(next.run(request).await, foreign)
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
        set(header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, last-event-id");
        // Seconds for which a browser may cache the preflight result.
        set(header::ACCESS_CONTROL_MAX_AGE, "600");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, reader);
    }
    response
}
