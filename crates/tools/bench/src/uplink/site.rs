//! An edge broker and its hub, in either system.

use super::enroute::EnrouteSite;
use super::mosquitto::MosquittoSite;
use crate::Failure;
use enroute_node::Compression;
use enroute_real::{Proxy, Wire};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The round-trip time of every link.
const ROUND_TRIP: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time for which an event of the warm-up is awaited, and the number of attempts.
const WARM_UP_WAIT: Duration = Duration::from_secs(1);
const WARM_UP_ATTEMPTS: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum System {
    Enroute,
    /// Mosquitto's default of 20 unacknowledged messages, which limits it to 200 messages a second on these links.
    Mosquitto,
    /// Enough unacknowledged messages to fill every link.
    MosquittoTuned,
}

impl System {
    pub(super) const ALL: [System; 3] = [System::Enroute, System::Mosquitto, System::MosquittoTuned];

    /// Mosquitto's limit on unacknowledged messages.
    pub(super) fn in_flight(self) -> usize {
        if self == System::Mosquitto { 20 } else { 100 }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            System::Enroute => "Enroute",
            System::Mosquitto => "Mosquitto, 20 in flight",
            System::MosquittoTuned => "Mosquitto, 100 in flight",
        }
    }
}

/// The settings that all sites of a run share.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    /// It has Mosquitto's certificate, and takes a directory for each site.
    pub(super) directory: PathBuf,
    pub(super) compression: Compression,
}

impl Setup {
    /// Creates the directory for the brokers around a link.
    pub(super) fn new_directory(&self, system: System, link: &Proxy) -> std::io::Result<PathBuf> {
        let directory = self.directory.join(format!("{system:?}-{}", link.address().port()));
        std::fs::create_dir(&directory).map(|()| directory)
    }
}

pub(super) async fn start_link(bits_per_second: u64) -> Result<Proxy, Failure> {
    let wire = Wire { delay: ROUND_TRIP / 2, bandwidth: Some(bits_per_second / 8), ..Wire::default() };
    Ok(Proxy::start(Ipv4Addr::LOCALHOST.into(), wire).await?)
}

/// The delivery guarantee of a record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Guarantee {
    /// A durable event and a durable subscription, or QoS 1.
    Durable,
    /// A best-effort event, or QoS 0. Its record must have the attribute `alarm`.
    BestEffort,
}

/// Identifies a record by the bytes that the subscriber receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key(u64);

impl Key {
    pub(super) fn of(bytes: &[u8]) -> Key {
        Key(xxh3_64(bytes))
    }
}

/// The time at which each record first reached the subscriber.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<Mutex<HashMap<Key, Instant>>>);

impl Arrivals {
    pub(super) fn record(&self, bytes: &[u8]) {
        self.0.lock().entry(Key::of(bytes)).or_insert_with(Instant::now);
    }

    /// The times of those records that have arrived.
    pub(super) fn times(&self, keys: &[Key]) -> Vec<Instant> {
        let arrivals = self.0.lock();
        keys.iter().filter_map(|key| arrivals.get(key).copied()).collect()
    }

    /// Waits until all these records have arrived. Returns false after the timeout.
    pub(super) async fn wait_for(&self, keys: &[Key], timeout: Duration) -> bool {
        let (deadline, mut missing) = (Instant::now() + timeout, keys);
        loop {
            missing = &missing[missing.iter().take_while(|key| self.0.lock().contains_key(key)).count()..];
            if missing.is_empty() || Instant::now() >= deadline {
                return missing.is_empty();
            }
            tokio::time::sleep(POLL_INTERVAL).await; // sleep: the polling interval
        }
    }
}

enum Brokers {
    Enroute(Box<EnrouteSite>),
    Mosquitto(Box<MosquittoSite>),
}

/// Two brokers, the link between them, and their clients.
pub(super) struct Site {
    brokers: Brokers,
    pub(super) link: Proxy,
    pub(super) arrivals: Arrivals,
}

impl Site {
    /// Starts a site, and waits until records of both guarantees cross its link. Without `keep_alive`, each system has
    /// its default.
    pub(super) async fn start(
        system: System,
        setup: &Setup,
        bits_per_second: u64,
        keep_alive: Option<Duration>,
    ) -> Result<Site, Failure> {
        let (link, arrivals) = (start_link(bits_per_second).await?, Arrivals::default());
        let directory = setup.new_directory(system, &link)?;
        let brokers = match system {
            System::Enroute => {
                let site = EnrouteSite::start(&directory, &link, setup.compression, keep_alive, &arrivals);
                Brokers::Enroute(Box::new(site.await?))
            }
            System::Mosquitto | System::MosquittoTuned => {
                let site = MosquittoSite::start(&directory, &link, system.in_flight(), keep_alive, &arrivals);
                Brokers::Mosquitto(Box::new(site?))
            }
        };
        let mut site = Site { brokers, link, arrivals };
        site.warm_up(Guarantee::Durable, "warm_up").await?;
        site.warm_up(Guarantee::BestEffort, "alarm").await?;
        Ok(site)
    }

    async fn warm_up(&mut self, guarantee: Guarantee, attribute: &str) -> Result<(), Failure> {
        for attempt in 1..=WARM_UP_ATTEMPTS {
            let keys = self.publish(guarantee, &[format!(r#"{{"{attribute}":-{attempt}}}"#)]).await?;
            if self.arrivals.wait_for(&keys, WARM_UP_WAIT).await {
                return Ok(());
            }
        }
        Err("no event crosses the link".into())
    }

    /// Publishes JSON records at the edge.
    pub(super) async fn publish(&mut self, guarantee: Guarantee, records: &[String]) -> Result<Vec<Key>, Failure> {
        match &mut self.brokers {
            Brokers::Enroute(site) => site.publish(guarantee, records).await,
            Brokers::Mosquitto(site) => site.publish(guarantee, records).await,
        }
    }

    pub(super) async fn stop(self) {
        if let Brokers::Enroute(site) = self.brokers {
            site.stop().await;
        }
    }
}
