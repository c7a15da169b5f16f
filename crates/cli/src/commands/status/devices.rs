//! The MQTT clients in `enroute status`.

use super::Names;
use crate::failure::Failure;
use crate::output::{Output, tell};
use crate::table::{Table, count, span};
use enroute_client::Client;
use enroute_types::{DeviceInfo, MqttStatus};

/// The topic filters that a row of the status shows.
const SHOWN_SUBSCRIPTIONS: usize = 3;

/// Prints every device whose id, user or address contains `search`.
pub(super) async fn list(client: &Client, search: &str, is_json: bool) -> Result<(), Failure> {
    let mut output = Output::new();
    let mut table = new_table();
    let mut after: Option<String> = None;
    loop {
        let page = client.devices(search, after.as_deref()).await;
        let page = page.map_err(|error| Failure::new("cannot list the MQTT clients").because(&error))?;
        for device in &page.devices {
            if is_json { output.json(device)? } else { table.row(row(device, None, usize::MAX)) }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    match is_json {
        true => {}
        false if table.is_empty() => tell("no MQTT client was found at this broker; other brokers list their own"),
        false => output.line(table)?,
    }
    output.flush()
}

/// Returns the devices of a status, which lists the largest backlogs first.
pub(super) fn devices_table(mqtt: Option<&MqttStatus>, names: &Names<'_>) -> Table {
    let mut table = new_table();
    for device in mqtt.iter().flat_map(|mqtt| &mqtt.devices) {
        table.row(row(device, Some(names), SHOWN_SUBSCRIPTIONS));
    }
    table
}

/// Describes the totals in one line.
pub(crate) fn devices_summary(mqtt: &MqttStatus) -> String {
    let connected = count(mqtt.connected);
    let disconnected = count(mqtt.disconnected);
    let backlog = count(mqtt.backlog);
    let retained = count(mqtt.retained);
    format!("{connected} connected, {disconnected} disconnected, backlog {backlog}, {retained} retained")
}

fn new_table() -> Table {
    Table::new(&["client id", "user", "address", "state", "backlog", "dropped", "subscriptions"])
}

fn row(device: &DeviceInfo, names: Option<&Names<'_>>, subscriptions: usize) -> [String; 7] {
    let state = match (&device.connection, &device.connected_at, device.disconnected_seconds) {
        (Some(connection), ..) => format!("connected for {} ({})", span(connection.seconds), connection.transport),
        (None, Some(broker), _) => {
            format!("connected to {}", names.map_or(broker.clone(), |names| names.label(broker)))
        }
        (None, None, seconds) => format!("disconnected for {}", span(seconds.unwrap_or_default())),
    };
    let shown: Vec<&str> = device.subscriptions.iter().take(subscriptions).map(|it| it.topic.as_str()).collect();
    let topics = match device.subscription_count.saturating_sub(shown.len() as u64) {
        0 if shown.is_empty() => "-".to_owned(),
        0 => shown.join(", "),
        more => format!("{} and {} more", shown.join(", "), count(more)),
    };
    [
        device.client_id.clone(),
        device.user.clone().unwrap_or_else(|| "-".to_owned()),
        device.connection.as_ref().map_or("-", |connection| &connection.address).to_owned(),
        state,
        count(device.backlog),
        count(device.dropped),
        topics,
    ]
}
