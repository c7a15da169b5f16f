//! Posts events to a URL, with the signature of the Standard Webhooks specification.

mod connector;

use crate::config::{self, Endpoint, Secret};
use crate::export::{Destination, Export, Lost, Outcome, Ticket};
use crate::failure::{Context, Failure};
use crate::message::Outgoing;
use crate::tls::{self, TlsSettings};
use bytes::Bytes;
use connector::Connector;
use data_encoding::BASE64;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, DATE, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper::{HeaderMap, Request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use ring::hmac;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::time::timeout;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_IN_FLIGHT: u16 = 16;
/// The limit of a request's timeout, and of the delay that a server can ask for.
const MAX_WAIT: Duration = Duration::from_secs(3600);
/// A response body up to this size is read, so that the connection can be reused.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// The headers that describe one message, and that the configuration therefore cannot set.
const OWN_HEADERS: [&str; 9] = [
    "content-length",
    "enroute-via",
    "idempotency-key",
    "traceparent",
    "tracestate",
    "transfer-encoding",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// A `[[webhook]]` table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookSettings {
    pub(crate) name: String,
    url: Secret,
    filter: String,
    secret: Option<Secret>,
    #[serde(default)]
    headers: BTreeMap<String, Secret>,
    #[serde(default, deserialize_with = "enroute_client_core::units::optional_duration")]
    timeout: Option<Duration>,
    max_in_flight: Option<u16>,
    #[serde(default)]
    envelope: bool,
    tls: Option<TlsSettings>,
}

pub(crate) struct Webhook {
    pub(crate) name: String,
    pub(crate) export: Export,
    endpoint: Endpoint,
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
    headers: HeaderMap,
    key: Option<hmac::Key>,
    timeout: Duration,
}

impl WebhookSettings {
    pub(crate) fn load(self, directory: &Path) -> Result<Webhook, Failure> {
        let endpoint = Endpoint::load(&self.url.read(directory)?, ["http", "https"], self.tls, directory)?;
        let timeout = self.timeout.unwrap_or(DEFAULT_TIMEOUT);
        if timeout.is_zero() || timeout > MAX_WAIT {
            return Err(Failure::permanent("`timeout` must be from 1ms to 1h"));
        }
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers {
            let invalid = format!("invalid header {name:?}");
            let name = HeaderName::try_from(name).context(&invalid)?;
            if OWN_HEADERS.contains(&name.as_str()) {
                return Err(Failure::permanent(format_args!("the bridge sets the header {name} itself")));
            }
            headers.insert(name, HeaderValue::from_bytes(value.read(directory)?.as_bytes()).context(&invalid)?);
        }
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(endpoint.tls.clone().map_or_else(tls::unused, Ok)?);
        let connector = connector.https_or_http().enable_http1().wrap_connector(Connector::new());
        Ok(Webhook {
            name: self.name,
            export: Export {
                keeps_empty: false,
                ..config::export(
                    config::selection(&self.filter)?,
                    self.max_in_flight.unwrap_or(DEFAULT_IN_FLIGHT),
                    self.envelope,
                )?
            },
            endpoint,
            client: Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector),
            headers,
            key: self.secret.map(|secret| signing_key(&secret.read(directory)?)).transpose()?,
            timeout,
        })
    }
}

fn signing_key(secret: &str) -> Result<hmac::Key, Failure> {
    let bytes = secret.strip_prefix("whsec_").and_then(|text| BASE64.decode(text.as_bytes()).ok());
    match bytes.filter(|bytes| !bytes.is_empty()) {
        Some(bytes) => Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes)),
        None => Err(Failure::permanent("`secret` must be whsec_ followed by a key in base64")
            .hint("create one with: echo whsec_$(openssl rand -base64 32)")),
    }
}

pub(crate) struct Exporter<'a> {
    hook: &'a Webhook,
    requests: FuturesUnordered<LocalBoxFuture<'a, (Ticket, Outcome)>>,
}

impl Destination for Exporter<'_> {
    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        let request = self.hook.request(message).map_err(|error| error.to_string())?;
        self.requests.push(self.hook.post(request).map(move |outcome| (ticket, outcome)).boxed_local());
        Ok(())
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        match self.requests.next().await {
            Some(outcome) => Ok(outcome),
            None => std::future::pending().await,
        }
    }
}

impl Webhook {
    pub(crate) fn exporter(&self) -> Exporter<'_> {
        Exporter { hook: self, requests: FuturesUnordered::new() }
    }

    fn request(&self, message: &Outgoing) -> hyper::http::Result<Request<Full<Bytes>>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut builder = Request::post(&self.endpoint.url)
            .header(USER_AGENT, concat!("enroute-bridge/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, if message.is_json { "application/json" } else { "application/octet-stream" })
            .header("idempotency-key", message.id.as_bytes())
            .header("webhook-id", message.id.as_bytes())
            .header("webhook-timestamp", now);
        if let Some(key) = &self.key {
            let signature = hmac::sign(key, &[format!("{}.{now}.", message.id).as_bytes(), &message.body].concat());
            builder = builder.header("webhook-signature", format!("v1,{}", BASE64.encode(signature.as_ref())));
        }
        for (name, value) in &message.headers {
            builder = builder.header(*name, value.as_bytes());
        }
        let mut request = builder.body(Full::new(message.body.clone()))?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }

    /// Returns when a request has had no connection, or a silent one, for the timeout.
    async fn timed_out(&self, connection: CaptureConnection) -> Outcome {
        let (server, limit) = (self.endpoint.server(), self.timeout);
        let failure = || Failure::temporary(format_args!("{server} did not respond within {limit:?}"));
        let Ok(activity) = timeout(limit, connector::activity(connection)).await else {
            return Outcome::Unavailable(failure());
        };
        activity.silence(limit).await;
        Outcome::Failed(failure())
    }

    async fn post(&self, mut request: Request<Full<Bytes>>) -> Outcome {
        let (server, connection) = (self.endpoint.server(), capture_connection(&mut request));
        let result = tokio::select! {
            biased;
            result = self.client.request(request) => result,
            outcome = self.timed_out(connection) => return outcome,
        };
        let (response, body) = match result {
            Ok(response) => response.into_parts(),
            Err(error) => {
                let failure = Failure::temporary(format_args!("cannot post to {server}")).because(&error);
                return if error.is_connect() { Outcome::Unavailable(failure) } else { Outcome::Failed(failure) };
            }
        };
        let _ = timeout(self.timeout, Limited::new(body, MAX_RESPONSE_BYTES).collect()).await;
        let failure = Failure::temporary(format_args!("{server} responded with {}", response.status));
        match response.status.as_u16() {
            200..=299 => Outcome::Delivered,
            300..=399 => Outcome::Failed(failure.hint("redirects are not followed; set `url` to the final address")),
            429 | 503 => Outcome::Throttled(failure, retry_after(&response.headers).unwrap_or_default().min(MAX_WAIT)),
            400 | 409 | 413 | 415 | 422 => Outcome::Rejected(failure.to_string()),
            // A wrong URL or an expired token fails every event, and must not turn the backlog into dead letters.
            _ => Outcome::Failed(failure),
        }
    }
}

/// Reads `Retry-After` as seconds or as a date. A date is relative to the response's `Date`, because clocks may differ.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    match text(RETRY_AFTER)?.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or_else(SystemTime::now)).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_delay_or_a_date_on_the_servers_clock() {
        for (value, seconds) in [
            ("7", Some(7)),
            ("Mon, 01 Jan 2024 10:00:20 GMT", Some(20)),
            ("Monday, 01-Jan-24 10:00:20 GMT", Some(20)),
            ("Mon Jan  1 10:00:20 2024", Some(20)),
            ("Mon, 01 Jan 2024 09:00:00 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            let headers = [(DATE, "Mon, 01 Jan 2024 10:00:00 GMT"), (RETRY_AFTER, value)];
            let headers = HeaderMap::from_iter(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
