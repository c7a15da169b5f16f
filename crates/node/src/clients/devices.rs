//! Answers the requests with which a gateway's MQTT clients are listed.

use crate::endpoints::client::ClientEntry;
use crate::status::StatusReporter;
use enroute_broker::{CommandExt, RejectionKind, Reply, ReplyExt, RequestId};
use enroute_wire::ServerFrameExt;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Replies to [`CommandExt::ListDevices`] or [`CommandExt::Status`]. `permit` is held until the reply leaves the
/// outbox.
pub(crate) async fn answer(
    status: Arc<StatusReporter>,
    entry: Arc<ClientEntry>,
    request: RequestId,
    command: CommandExt,
    permit: OwnedSemaphorePermit,
) {
    let directory = status.devices.lock().clone();
    let reply = match (command, directory) {
        (CommandExt::ListDevices { search, after }, Some(directory)) => {
            let page = directory.page(search, after).await;
            page.map(ReplyExt::Devices).map_err(|reason| RejectionKind::InvalidArgument.refusal(reason))
        }
        (CommandExt::ListDevices { .. }, None) => {
            Err(RejectionKind::Unsupported.refusal("MQTT is not enabled, or is still starting"))
        }
        _ => Ok(ReplyExt::Status(Box::new(status.status_ext().await.unwrap_or_default()))),
    };
    match reply {
        Ok(reply) => entry.outbox.push_with_permit(ServerFrameExt::Reply { request, reply }.into(), permit),
        Err(refusal) => {
            if entry.outbox.reply(request, Reply::Refused(refusal)) {
                entry.outbox.wake();
            }
        }
    }
}
