//! `POST /v1/requests`: sends a request and returns its replies. [Consumers](super::consumers) serve requests.

use super::input::{TraceHeaders, duration};
use super::output::{Content, View, encode};
use super::parameters::Parameters;
use super::{json, publish};
use crate::access::Caller;
use crate::app::App;
use crate::problem::Problem;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use enroute_client_core::ClientError;
use serde::Serialize;
use serde_json::value::RawValue;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of the replies at which the gateway stops collecting further ones.
const MAX_REPLY_BYTES: usize = 16 << 20;

/// The response body.
#[derive(Serialize)]
struct Replies {
    replies: Vec<Box<RawValue>>,
    /// Whether all that was asked for has arrived: the first reply, or that of every recipient.
    complete: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(crate) async fn request(
    State(app): State<App>,
    caller: Caller,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let known = ["timeout", "all", "document", "attributes"];
    let (mut event, mut warnings) = publish::read_single(&app, &parameters, &known, &headers, body).await?;
    let timeout = duration("timeout", parameters.all("timeout").last(), Duration::from_millis(1)..=MAX_TIMEOUT)?;
    let (timeout, wants_all) = (timeout.unwrap_or(DEFAULT_TIMEOUT), parameters.flag("all")?);
    let view = View::of(&parameters)?;
    warnings.extend(TraceHeaders::of(&headers).apply(&mut event));
    publish::authorize(&caller, &event)?;

    let (sessions, mut replies) = (app.sessions(&caller).await?, Vec::new());
    let collect = async {
        sessions.publisher.admit(&event).await?;
        let (mut answers, mut bytes) = (sessions.publisher.client.request_all(event).await?, 0);
        while let Some(reply) = answers.next().await? {
            if bytes >= MAX_REPLY_BYTES {
                return Ok(false);
            }
            let reply = encode(&Content::new(&reply, view));
            bytes += reply.get().len();
            replies.push(reply);
            if !wants_all {
                break;
            }
        }
        Ok::<_, ClientError>(true)
    };
    let collected = app.stopping().run_until_cancelled_owned(tokio::time::timeout(timeout, collect)).await;
    let complete = collected.ok_or_else(Problem::shutting_down)?.unwrap_or(Ok(false))?;
    match (replies.is_empty(), complete) {
        (false, _) => Ok(json(&Replies { replies, complete, warnings })),
        (true, true) => {
            Err(Problem::new(StatusCode::NOT_FOUND, "no_responders", "no subscription matches this request")
                .hint("start a responder whose filter matches it; durable subscriptions do not receive requests"))
        }
        (true, false) => Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "timeout", format!("no reply in {timeout:?}"))
            .hint("raise the timeout, or check that the subscribers who match this request reply to it")),
    }
}
