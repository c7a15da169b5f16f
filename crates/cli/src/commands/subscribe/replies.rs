//! Replies to requests with the program of `--reply`.

use super::program::run;
use crate::event_text::{self, EventOptions};
use crate::failure::{Context, Failure};
use crate::output::tell;
use crate::table::counted;
use enroute_client::{Client, Delivery};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The most programs that run concurrently.
const MAX_RUNNING: usize = 16;

pub(super) struct Replies {
    program: Arc<str>,
    /// Whether requests and replies are whole documents.
    document: bool,
    /// Each task returns whether it has sent a reply.
    running: JoinSet<bool>,
    failed: u64,
}

impl Replies {
    pub(super) fn new(program: &str, document: bool) -> Replies {
        Replies { program: program.into(), document, running: JoinSet::new(), failed: 0 }
    }

    /// Starts the program for a request, as soon as there is room. A failure is reported and does not stop the others.
    pub(super) async fn begin(&mut self, client: &Client, request: Delivery) {
        self.wait_until_fewer_than(MAX_RUNNING).await;
        let client = client.clone();
        let program = self.program.clone();
        let document = self.document;
        self.running.spawn(async move {
            try_answer(&client, &program, &request, document).await.inspect_err(|failure| tell(failure.text())).is_ok()
        });
    }

    /// Waits for the running programs.
    pub(super) async fn finish(&mut self) {
        self.wait_until_fewer_than(1).await;
    }

    /// Fails if some request got no reply.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        match self.failed {
            0 => Ok(()),
            failed => Err(Failure::new(format!("{} got no reply", counted(failed, "request", "requests")))),
        }
    }

    async fn wait_until_fewer_than(&mut self, limit: usize) {
        while self.running.len() >= limit {
            let has_replied = matches!(self.running.join_next().await, Some(Ok(true)));
            self.failed += u64::from(!has_replied);
        }
    }
}

async fn try_answer(client: &Client, program: &str, request: &Delivery, document: bool) -> Result<(), Failure> {
    let failed = |what: &str| Failure::new(format!("no reply to request {}: '{program}' {what}", request.id));
    let input = if document { request.event.to_document() } else { request.event.to_json() };
    let output = run(program, input).await;
    let output = output.map_err(|error| failed("could not be run").because(&error))?;
    if !output.status.success() {
        return Err(failed(&format!("ended with {}", output.status)));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let read = EventOptions::default()
        .reader()
        .read_as(text.trim(), document, None)
        .map_err(|error| failed("did not print a JSON object").because(&error))?;
    event_text::warn(&read.warnings);
    let receipt = client.reply(request, read.event).await.context("cannot send a reply")?;
    if receipt.destinations == 0 {
        tell(format_args!("the requester no longer waits for the reply to {}", request.id));
    }
    Ok(())
}
