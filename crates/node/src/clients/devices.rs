//! Answers the requests with which a gateway's MQTT clients are listed.

use crate::endpoints::client::ClientEntry;
use crate::status::StatusReporter;
use enroute_types::{Command, RejectionKind, Reply, RequestId};
use enroute_wire::ServerFrame;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Replies to [`Command::ListDevices`] or [`Command::Status`]. `permit` is held until the reply leaves the
/// outbox.
pub(crate) async fn answer(
    status: Arc<StatusReporter>,
    entry: Arc<ClientEntry>,
    request: RequestId,
    command: Command,
    permit: OwnedSemaphorePermit,
) {
    let directory = status.devices.lock().clone();
    let reply = match (command, directory) {
        (Command::ListDevices { search, after }, Some(directory)) => {
            let page = directory.page(search, after).await;
            page.map(Reply::Devices).map_err(|reason| RejectionKind::InvalidArgument.refusal(reason))
        }
        (Command::ListDevices { .. }, None) => {
            Err(RejectionKind::Unsupported.refusal("MQTT is not enabled, or is still starting"))
        }
        _ => Ok(Reply::Status(Box::new(status.status_ext().await.unwrap_or_default()))),
    };
    match reply {
        Ok(reply) => entry.outbox.push_with_permit(ServerFrame::Reply { request, reply }, permit),
        Err(refusal) => {
            if entry.outbox.reply(request, Reply::Refused(refusal)) {
                entry.outbox.wake();
            }
        }
    }
}
