//! What stands before all answers: whose request it is, and whether the page that sends it may.
//!
//! A browser lets any web page send requests to any address, this machine's own included, and only keeps it from reading the answer. So
//! requests from pages of other sites are refused, which browsers mark by `Origin`. A site may also have its own name lead to this
//! machine, after its page has come (DNS rebinding): to the browser that is one site then. So who shows no token has to call this
//! gateway by a name that it knows.

use crate::access::Caller;
use crate::policy::{Policy, SharedPolicy};
use crate::problem::Problem;
use crate::records::discard;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

impl Policy {
    /// Whether a request may go on; the other site whose page may read the answer, if it comes from one.
    fn check(&self, request: &mut Request) -> Result<Option<HeaderValue>, Problem> {
        let host = host(request).to_ascii_lowercase();
        let foreign = self.foreign_origin(request.headers(), &host)?;
        if is_preflight(request) {
            return Ok(foreign);
        }
        // A client of MQTT shows its token later, in a packet.
        let comes_later = request.uri().path() == "/mqtt";
        let caller = if comes_later { Caller::from(request) } else { self.access.caller(request)? };
        if !caller.is_known() && !self.knows(&host) && (self.access.is_open() || !comes_later) {
            let name = name(&host);
            let detail = format!("the host name {name:?} is not allowed for requests without a token");
            let cure = format!("use the gateway's IP address, or add this to its configuration: hosts = [{name:?}]");
            return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, "host", detail).cure(cure));
        }
        request.extensions_mut().insert(caller);
        Ok(foreign)
    }

    /// The site of the page that has sent a request, if it is not this one.
    fn foreign_origin(&self, headers: &HeaderMap, host: &str) -> Result<Option<HeaderValue>, Problem> {
        let Some(value) = headers.get(header::ORIGIN) else {
            return if is_hidden(headers) { Err(refused("another site")) } else { Ok(None) };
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

    /// Whether nobody else can have a browser call this gateway by that name.
    fn knows(&self, host: &str) -> bool {
        let name = name(host);
        // No browser goes without a host.
        name.is_empty()
            || name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
    }
}

fn refused(origin: &str) -> Problem {
    let detail = format!("cross-origin requests from {origin} are not allowed");
    Problem::new(StatusCode::FORBIDDEN, "origin", detail)
        .cure("to allow them, add the origin to `origins` in the gateway's configuration")
}

/// Whether a page of another site asks for something as if it were a picture or a script of its own: it could not read it, and could still
/// open streams. Links may lead here.
fn is_hidden(headers: &HeaderMap) -> bool {
    let is = |name, value| headers.get(name).is_some_and(|header| header == value);
    is("sec-fetch-site", "cross-site") && !is("sec-fetch-mode", "navigate")
}

fn host(request: &Request) -> &str {
    let header = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    request.uri().authority().map(|authority| authority.as_str()).or(header).unwrap_or_default()
}

/// A host without its port.
fn name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) | None => host,
    }
}

/// A host with its port only where that is not the usual one.
fn site_of<'h>(scheme: &str, host: &'h str) -> &'h str {
    let usual = if scheme == "https" { ":443" } else { ":80" };
    host.strip_suffix(usual).unwrap_or(host)
}

/// A browser asks whether a page of another site may send a request.
fn is_preflight(request: &Request) -> bool {
    request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

pub(crate) async fn guard(State(policy): State<SharedPolicy>, mut request: Request, next: Next) -> Response {
    let checked = policy.get().check(&mut request);
    let foreign = match checked {
        Ok(foreign) => foreign,
        Err(problem) => {
            // Who waits for a word before it sends the body need not send it.
            if !request.headers().contains_key(header::EXPECT) {
                discard(request.into_body()).await;
            }
            return safe(problem.into_response(), None);
        }
    };
    if is_preflight(&request) {
        return safe(StatusCode::NO_CONTENT.into_response(), foreign);
    }
    safe(next.run(request).await, foreign)
}

/// Tells browsers who may read an answer, and to take it for nothing else than it is.
fn safe(mut response: Response, reader: Option<HeaderValue>) -> Response {
    let mut set = |name: HeaderName, value: &'static str| {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    };
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::VARY, "origin");
    if let Some(reader) = reader {
        set(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST");
        set(header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, last-event-id");
        // Seconds for which a browser need not ask again.
        set(header::ACCESS_CONTROL_MAX_AGE, "600");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, reader);
    }
    response
}
