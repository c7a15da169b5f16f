//! Answers to requests, which a program of the user gives.

use super::program::run;
use crate::event_text::{self, EventOptions};
use crate::failure::Failure;
use crate::output::tell;
use enroute_client::{Client, Delivery};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Requests that are answered at a time.
const AT_ONCE: usize = 16;

/// The program that answers requests, and those that it is answering.
pub(super) struct Replies {
    program: Arc<str>,
    running: JoinSet<()>,
}

impl Replies {
    pub(super) fn new(program: &str) -> Replies {
        Replies { program: program.into(), running: JoinSet::new() }
    }

    /// Begins to answer a request, when there are not too many already.
    pub(super) async fn begin(&mut self, client: &Client, request: Delivery) {
        while self.running.len() >= AT_ONCE {
            self.running.join_next().await;
        }
        let (client, program) = (client.clone(), self.program.clone());
        self.running.spawn(async move { answer(&client, &program, &request).await });
    }

    /// Waits until all are answered.
    pub(super) async fn finish(&mut self) {
        while self.running.join_next().await.is_some() {}
    }
}

/// Runs a program for a request: its input is the event, and its output the answer. What goes wrong with one is said, and the next
/// one is answered all the same.
async fn answer(client: &Client, program: &str, request: &Delivery) {
    if let Err(failure) = try_answer(client, program, request).await {
        // What there is to say is said.
        let _ = failure.report();
    }
}

async fn try_answer(client: &Client, program: &str, request: &Delivery) -> Result<(), Failure> {
    let failed = |what: &str| Failure::new(format!("no reply to request {}: '{program}' {what}", request.id));
    let output = run(program, request.event.to_json()).await;
    let output = output.map_err(|error| failed("could not be run").because(&error))?;
    if !output.status.success() {
        return Err(failed(&format!("ended with {}", output.status)));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let read = EventOptions::default()
        .reader()
        .read(text.trim())
        .map_err(|error| failed("did not print a JSON object").because(&error))?;
    event_text::warn(&read.warnings);
    let receipt = client.reply(request, read.event).await;
    let receipt = receipt.map_err(|error| Failure::new("cannot send a reply").because(&error))?;
    if receipt.destinations == 0 {
        tell(format_args!("the requester no longer waits for the reply to {}", request.id));
    }
    Ok(())
}
