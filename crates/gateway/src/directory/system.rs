//! The values of the `$SYS/broker` topics, under Mosquitto's names. They describe this gateway and never leave it.

use super::{Directory, status};
use crate::app::App;
use crate::policy::SharedPolicy;
use enroute_types::MqttStatus;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The least time between two updates, however many clients subscribe.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// The periods of the load averages, in minutes.
const LOAD_MINUTES: [u8; 3] = [1, 5, 15];

/// Exponentially weighted averages of a counter's rate per minute.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    count: u64,
    averages: [f64; LOAD_MINUTES.len()],
}

impl Load {
    fn update(&mut self, count: u64, elapsed: Duration) {
        let minutes = (elapsed.as_secs_f64() / 60.0).max(f64::EPSILON);
        let rate = (count - std::mem::replace(&mut self.count, count)) as f64 / minutes;
        for (average, period) in self.averages.iter_mut().zip(LOAD_MINUTES) {
            *average = rate + (*average - rate) * (-minutes / f64::from(period)).exp();
        }
    }
}

/// Updates the values at each interval, and when a client subscribes.
pub(crate) async fn update(app: App, directory: Directory, policy: SharedPolicy) {
    let devices = app.devices();
    let mut policy = policy.subscribe();
    let started = Instant::now();
    let (mut loads, mut updated) = ([Load::default(); 7], started);
    loop {
        let interval = policy.borrow_and_update().limits.sys_interval;
        tokio::select! {
            () = sleep_until(updated + interval), if !interval.is_zero() => {}
            () = devices.system.requested.notified(), if !interval.is_zero() => {}
            _ = policy.changed() => continue,
        }
        sleep_until(updated + MIN_UPDATE_INTERVAL).await;
        let now = Instant::now();
        let mut counts = MqttStatus::default();
        devices.add_counts(&mut counts);
        let (elapsed, counts) = (now - std::mem::replace(&mut updated, now), load_counts(&counts));
        for (load, (_, count)) in loads.iter_mut().zip(counts) {
            load.update(count, elapsed);
        }
        if devices.system.values.receiver_count() > 0 {
            let mut values = values(&status(&app, &directory.listing).await, started.elapsed());
            for (load, (name, _)) in loads.iter().zip(counts) {
                let averages = LOAD_MINUTES.iter().zip(load.averages);
                values.extend(averages.map(|(period, it)| (format!("load/{name}/{period}min"), format!("{it:.2}"))));
            }
            let values = values.into_iter().map(|(name, value)| (format!("$SYS/broker/{name}"), value));
            devices.system.values.send_replace(values.collect());
        }
    }
}

fn load_counts(status: &MqttStatus) -> [(&'static str, u64); 7] {
    [
        ("connections", status.connections_accepted + status.connections_refused),
        ("bytes/received", status.bytes_received),
        ("bytes/sent", status.bytes_sent),
        ("messages/received", status.messages_received),
        ("messages/sent", status.messages_sent),
        ("publish/received", status.messages_received),
        ("publish/sent", status.messages_sent),
    ]
}

fn values(status: &MqttStatus, uptime: Duration) -> Vec<(String, String)> {
    let numbers = [
        ("clients/connected", status.connected),
        ("clients/active", status.connected),
        ("clients/disconnected", status.disconnected),
        ("clients/inactive", status.disconnected),
        ("clients/total", status.connected + status.disconnected),
        ("clients/maximum", status.peak_connected),
        ("messages/received", status.messages_received),
        ("messages/sent", status.messages_sent),
        ("messages/stored", status.backlog + status.retained),
        ("store/messages/count", status.backlog + status.retained),
        ("publish/messages/received", status.messages_received),
        ("publish/messages/sent", status.messages_sent),
        ("publish/messages/dropped", status.messages_dropped),
        ("publish/bytes/received", status.payload_bytes_received),
        ("publish/bytes/sent", status.payload_bytes_sent),
        ("bytes/received", status.bytes_received),
        ("bytes/sent", status.bytes_sent),
        ("subscriptions/count", status.subscriptions),
        ("retained messages/count", status.retained),
    ];
    let texts = [
        ("version", concat!("enroute version ", env!("CARGO_PKG_VERSION")).to_owned()),
        ("uptime", format!("{} seconds", uptime.as_secs())),
    ];
    let numbers = numbers.map(|(name, value)| (name, value.to_string()));
    texts.into_iter().chain(numbers).map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_does_not_depend_on_how_often_it_is_updated() {
        let (mut often, mut once) = (Load::default(), Load::default());
        for second in 1..=60 {
            often.update(10 * second, Duration::from_secs(1));
        }
        once.update(600, Duration::from_secs(60));
        for load in [often, once] {
            assert_eq!(load.averages.map(f64::round), [379.0, 109.0, 39.0]);
        }
    }
}
