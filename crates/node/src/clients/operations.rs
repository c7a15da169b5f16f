//! Answers an operator's commands that another task of the node carries out, and that may take long.

use crate::channels::event_loop::ControlInput;
use crate::clients::ClientContext;
use crate::endpoints::client::ClientEntry;
use enroute_broker::SitePlace;
use enroute_types::{Command, Refusal, RejectionKind, Reply, RequestId};
use enroute_wire::ServerFrame;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The largest status takes about a minute at 32 kbit/s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(90);

/// Replies to an authorized [`Command::SiteStatus`], [`Command::ApplyOrders`] or [`Command::AcceptLosses`].
pub(super) async fn answer(context: Arc<ClientContext>, entry: Arc<ClientEntry>, request: RequestId, command: Command) {
    let reply = match command {
        Command::SiteStatus { site } => site_status(&context, site).await,
        Command::ApplyOrders(lines) => apply_orders(&context, lines).await,
        command => accept_losses(&context, command.name()).await,
    };
    // A client that never reads gets one such reply at a time.
    if let Ok(permit) = Arc::clone(&entry.status).acquire_owned().await {
        let reply = reply.unwrap_or_else(Reply::Refused);
        entry.outbox.push_with_permit(ServerFrame::Reply { request, reply }, permit);
    }
}

/// Sends a task a request, and waits for its answer. `None` if the task has ended.
async fn ask<R, T>(task: &mpsc::Sender<R>, request: impl FnOnce(oneshot::Sender<T>) -> R) -> Option<T> {
    let (sender, answer) = oneshot::channel();
    task.send(request(sender)).await.ok()?;
    answer.await.ok()
}

fn require_control(context: &ClientContext) -> Result<(), Refusal> {
    let message = "this needs a hub of a closed network with the setting `site_reports = true`";
    context.local.controls_sites().then_some(()).ok_or_else(|| RejectionKind::Unsupported.refusal(message))
}

async fn site_status(context: &ClientContext, site: Arc<str>) -> Result<Reply, Refusal> {
    let place = context.core.query(|answer| ControlInput::LocateSite { site: site.clone(), answer }).await;
    let id = match place.ok_or(Refusal::ShuttingDown)?? {
        SitePlace::Here(id) => id,
        SitePlace::Elsewhere { name, hub } => return Ok(Reply::SiteElsewhere { name, hub }),
    };
    require_control(context)?;
    let Some(askers) = context.sites.linked(id).and_then(|contact| contact.askers) else {
        return Err(RejectionKind::Unsupported.refusal(format_args!(
            "the site '{site}' cannot be asked, because it runs release 0.1.7, has no invitation or is below another leaf"
        )));
    };
    let status = timeout(STATUS_TIMEOUT, ask(&askers, |asker| asker)).await.ok().flatten();
    let silence = || RejectionKind::HomeUnreachable.refusal(format_args!("the site '{site}' has not answered"));
    status.map(Reply::SiteStatus).ok_or_else(silence)
}

async fn apply_orders(context: &ClientContext, lines: Vec<String>) -> Result<Reply, Refusal> {
    require_control(context)?;
    let applied = ask(&context.sites.applications, |answer| (lines, answer)).await;
    applied.ok_or(Refusal::ShuttingDown)?.map(Reply::Count)
}

async fn accept_losses(context: &ClientContext, table: &str) -> Result<Reply, Refusal> {
    let task = context.status.problems.stored_tables.lock().get(table).cloned();
    let unknown = || RejectionKind::InvalidArgument.refusal(format_args!("no broker stores a table named '{table}'"));
    ask(&task.ok_or_else(unknown)?, |done| done).await.map(|()| Reply::Stored).ok_or(Refusal::ShuttingDown)
}
