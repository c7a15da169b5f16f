//! Lists the connected clients together with the sessions that the broker stores.
//!
//! A listing reads every session. Its result is therefore shared by all who ask, and an expensive one is reused for so
//! long that listing takes at most a twentieth of the time. The counters and the number of connections are always
//! current.

mod stored;
pub(crate) mod system;

use crate::app::{App, WeakApp};
use crate::task::spawn;
use enroute_client_core::{ClientError, DeviceDirectory};
use enroute_types::{DeviceInfo, DevicePage, MqttStatus};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Limits of a page, and of the list in the status.
const MAX_PAGE_DEVICES: usize = 1_000;
const MAX_PAGE_TEXT_BYTES: usize = 512 << 10;
/// Longer names are truncated in a page.
const MAX_NAME_BYTES: usize = 256;
/// A snapshot that took longer than this is reused for `REUSE_FACTOR` times as long as it took.
const CHEAP_SNAPSHOT: Duration = Duration::from_millis(100);
const REUSE_FACTOR: u32 = 20;
/// The status waits this long for a new snapshot, and then uses the previous one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which an unused snapshot is freed.
const SNAPSHOT_LIFETIME: Duration = Duration::from_secs(60);

/// The latest snapshot.
#[derive(Default)]
struct Listing {
    latest: Mutex<Option<Arc<Snapshot>>>,
    /// Held while a snapshot is taken.
    turn: tokio::sync::Mutex<()>,
}

struct Snapshot {
    /// In the order of [`key`].
    devices: Vec<DeviceInfo>,
    /// The totals, and the devices with the largest backlogs.
    summary: MqttStatus,
    /// Requests that were made until this time may use it.
    fresh_until: Instant,
}

/// Answers the broker's questions about devices. The reference is weak because the gateway owns the broker.
#[derive(Clone)]
pub(crate) struct Directory {
    app: WeakApp,
    listing: Arc<Listing>,
}

impl Directory {
    pub(crate) fn new(app: &App) -> Directory {
        Directory { app: app.downgrade(), listing: Arc::default() }
    }
}

impl DeviceDirectory for Directory {
    fn status(&self) -> BoxFuture<'static, Option<MqttStatus>> {
        let (app, listing) = (self.app.upgrade(), Arc::clone(&self.listing));
        Box::pin(async move { Some(status(&app?, &listing).await) })
    }

    fn page(&self, search: String, after: Option<String>) -> BoxFuture<'static, Result<DevicePage, String>> {
        let (app, listing) = (self.app.upgrade(), Arc::clone(&self.listing));
        Box::pin(async move {
            let app = app.ok_or("the gateway has stopped")?;
            let after = after.as_deref().map(serde_json::from_str).transpose();
            let after: Option<(String, Option<String>)> = after.map_err(|_| "the position is not that of a page")?;
            let latest = after.as_ref().and_then(|_| listing.latest.lock().clone());
            let snapshot = match latest {
                Some(latest) => latest,
                None => snapshot(app, listing).await.map_err(|error| error.to_string())?,
            };
            Ok(page(&snapshot.devices, &search, after.as_ref().map(|(id, user)| (id.as_str(), user.as_deref()))))
        })
    }
}

/// Returns the totals, and the devices with the largest backlogs.
async fn status(app: &App, listing: &Arc<Listing>) -> MqttStatus {
    // A task finishes the snapshot for a later request, if this one stops waiting.
    if let Ok(Ok(Err(error))) =
        timeout(SNAPSHOT_TIMEOUT, tokio::spawn(snapshot(app.clone(), Arc::clone(listing)))).await
    {
        tracing::debug!(%error, "cannot list the MQTT sessions");
    }
    let latest = listing.latest.lock().clone();
    let mut status = latest.map(|snapshot| snapshot.summary.clone()).unwrap_or_default();
    app.devices().add_counts(&mut status);
    status
}

async fn snapshot(app: App, listing: Arc<Listing>) -> Result<Arc<Snapshot>, ClientError> {
    let asked = Instant::now();
    let _turn = listing.turn.lock().await;
    if let Some(latest) = listing.latest.lock().clone().filter(|latest| asked < latest.fresh_until) {
        return Ok(latest);
    }
    let started = Instant::now();
    let (stored, totals) = stored::sessions(app.own()).await?;
    let connected = app.devices().describe_all();
    let combine = move || {
        let devices = merge(stored, connected.collect());
        (summarize(&devices, totals), devices)
    };
    let (summary, devices) = tokio::task::spawn_blocking(combine).await.unwrap_or_default();
    let cost = started.elapsed();
    let fresh_until = if cost > CHEAP_SNAPSHOT { started + cost * REUSE_FACTOR } else { started };
    let snapshot = Arc::new(Snapshot { devices, summary, fresh_until });
    *listing.latest.lock() = Some(Arc::clone(&snapshot));
    let weak = Arc::downgrade(&listing);
    spawn(async move {
        sleep_until(fresh_until + SNAPSHOT_LIFETIME).await;
        if let Some(listing) = weak.upgrade() {
            listing.latest.lock().take_if(|latest| latest.fresh_until == fresh_until);
        }
    });
    Ok(snapshot)
}

fn key(device: &DeviceInfo) -> (&str, Option<&str>) {
    (&device.client_id, device.user.as_deref())
}

/// Combines each connection with its stored session, and sorts the result.
fn merge(stored: Vec<DeviceInfo>, mut devices: Vec<DeviceInfo>) -> Vec<DeviceInfo> {
    devices.extend(stored);
    // The sort is stable, so a connection precedes its session.
    devices.sort_by(|one, other| key(one).cmp(&key(other)));
    devices.dedup_by(|later, earlier| {
        let is_same = key(later) == key(earlier);
        if is_same {
            (earlier.backlog, earlier.dropped) = (earlier.backlog.max(later.backlog), earlier.dropped + later.dropped);
        }
        is_same
    });
    devices
}

fn summarize(devices: &[DeviceInfo], mut summary: MqttStatus) -> MqttStatus {
    summary.disconnected = devices.iter().filter(|device| device.disconnected_seconds.is_some()).count() as u64;
    let here = devices.iter().filter(|device| device.connected_at.is_none());
    summary.subscriptions = here.map(|device| device.subscription_count).sum();
    let mut by_backlog: Vec<&DeviceInfo> = devices.iter().collect();
    by_backlog.sort_by_key(|device| (Reverse(device.backlog), device.connection.is_none()));
    summary.devices = fill_page(&mut by_backlog.into_iter()).0;
    summary.devices_left_out = (devices.len() - summary.devices.len()) as u64;
    summary
}

fn page(devices: &[DeviceInfo], search: &str, after: Option<(&str, Option<&str>)>) -> DevicePage {
    let start = after.map_or(0, |after| devices.partition_point(|device| key(device) <= after));
    let mut matching = devices[start..].iter().filter(|device| {
        let address = device.connection.as_ref().map(|connection| &connection.address);
        [Some(&device.client_id), device.user.as_ref(), address].into_iter().flatten().any(|it| it.contains(search))
    });
    let (devices, last) = fill_page(&mut matching);
    let mut page = DevicePage::default();
    page.devices = devices;
    page.next = matching.next().and(last).and_then(|last| serde_json::to_string(&key(last)).ok());
    page
}

/// Takes as many devices as a page holds. Also returns the last one, with its names untruncated.
fn fill_page<'a>(devices: &mut impl Iterator<Item = &'a DeviceInfo>) -> (Vec<DeviceInfo>, Option<&'a DeviceInfo>) {
    let mut page = Vec::new();
    let mut last = None;
    let mut bytes = 0;
    while page.len() < MAX_PAGE_DEVICES
        && bytes < MAX_PAGE_TEXT_BYTES
        && let Some(device) = devices.next()
    {
        let mut listed = device.clone();
        let topics = listed.subscriptions.iter_mut().map(|subscription| &mut subscription.topic);
        for name in topics.chain([&mut listed.client_id]).chain(&mut listed.user) {
            name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
            bytes += name.len();
        }
        page.push(listed);
        last = Some(device);
    }
    (page, last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::describe;
    use enroute_types::DeviceConnection;

    fn stored(client_id: &str, user: Option<&str>, backlog: u64) -> DeviceInfo {
        let mut device = describe(client_id, user, [("a/#", 1)].into_iter());
        (device.backlog, device.disconnected_seconds) = (backlog, Some(1));
        device
    }

    #[test]
    fn a_connection_is_merged_with_the_session_of_the_same_user() {
        let mut connected = describe("pump", Some("ann"), [("a/#", 1), ("b", 0)].into_iter());
        connected.connection = Some(DeviceConnection::default());
        let devices = merge(vec![stored("pump", Some("bob"), 7), stored("pump", Some("ann"), 3)], vec![connected]);
        let summary = summarize(&devices, MqttStatus::default());
        let rows: Vec<_> = summary.devices.iter().map(|it| (key(it).1, it.backlog, it.connection.is_some())).collect();
        assert_eq!(rows, [(Some("bob"), 7, false), (Some("ann"), 3, true)]);
        assert_eq!((summary.disconnected, summary.subscriptions), (1, 3));
    }

    #[test]
    fn pages_list_each_device_once_even_if_names_are_truncated() {
        let long = "é".repeat(MAX_NAME_BYTES);
        let devices = merge((0..2_500).map(|n| stored(&format!("{long}{n}"), None, n)).collect(), Vec::new());
        let (mut backlogs, mut after) = (Vec::new(), None::<(String, Option<String>)>);
        loop {
            let page = page(&devices, "", after.as_ref().map(|(id, _)| (id.as_str(), None)));
            assert!(page.devices.len() <= MAX_PAGE_DEVICES && page.devices[0].client_id.len() == MAX_NAME_BYTES);
            backlogs.extend(page.devices.iter().map(|device| device.backlog));
            let Some(next) = page.next else { break };
            after = serde_json::from_str(&next).unwrap();
        }
        backlogs.sort_unstable();
        assert_eq!(backlogs, (0..2_500).collect::<Vec<_>>());
        assert_eq!(page(&devices, "é2499", None).devices.len(), 1);
        let summary = summarize(&devices, MqttStatus::default());
        assert_eq!((summary.devices[0].backlog, summary.devices_left_out), (2_499, 1_500));
    }
}
