//! Reads the MQTT sessions that the broker stores.

use crate::devices::describe;
use crate::mqtt::describe_session;
use enroute_client_core::{Client, ClientError, SessionInfo};
use enroute_types::{DeviceInfo, MqttStatus};

/// Returns the devices that have a session at the broker, and the totals that the broker counts.
pub(super) async fn sessions(client: &Client) -> Result<(Vec<DeviceInfo>, MqttStatus), ClientError> {
    let mut totals = MqttStatus::default();
    let status = client.status_ext().await?;
    (totals.backlog, totals.messages_dropped) = (status.sessions_waiting, status.counters.session_dropped);
    totals.retained = status.retained.messages;
    if status.sessions == 0 {
        return Ok((Vec::new(), totals));
    }
    let (mut devices, mut after) = (Vec::new(), None);
    loop {
        let page = client.list_sessions(after.as_deref()).await?;
        devices.extend(page.sessions.iter().filter_map(|session| device(session, client)));
        after = page.next;
        if after.is_none() {
            return Ok((devices, totals));
        }
    }
}

fn device(session: &SessionInfo, client: &Client) -> Option<DeviceInfo> {
    let summary = describe_session(session).filter(|_| session.is_persistent)?;
    let subscriptions = summary.subscriptions.iter().map(|(topic, qos)| (topic.as_str(), *qos));
    let mut device = describe(&summary.client_id, summary.user.as_deref(), subscriptions);
    device.persistent = true;
    device.backlog = session.backlog;
    device.dropped = session.lost;
    device.connected_at = session.holder.filter(|holder| *holder != client.broker()).map(|holder| holder.to_string());
    device.disconnected_seconds = session.holder.is_none().then_some(session.idle.as_secs());
    Some(device)
}
