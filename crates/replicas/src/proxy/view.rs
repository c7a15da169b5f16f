//! Which replica serves the broker, as the proxies tell each other.

use super::forward::Request;
use super::{Incoming, Shared};
use crate::net::protocol::{read_json, write_json};
use crate::net::{Purpose, Stream};
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// A proxy sends a beacon at this interval, and whenever it begins or ceases to serve.
const BEACON_INTERVAL: Duration = Duration::from_secs(1);
/// A proxy counts as gone after this much silence. A failover does not wait for that: the successor's beacon ends it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a proxy that is gone is dialled again.
const REDIAL_DELAY: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
struct Beacon {
    /// The incarnation of the broker that the sender serves.
    serving: Option<u64>,
    /// The broker's listen addresses at the sender.
    listen: Vec<String>,
}

#[derive(Default)]
pub(super) struct View {
    pub(super) local: Option<Local>,
    /// The proxies that are in contact, by their replica's address, and the incarnation that each serves.
    pub(super) remote: BTreeMap<String, Option<u64>>,
    /// The last known listen addresses of each replica, which are announced while it is down too.
    pub(super) listen: BTreeMap<String, Vec<Multiaddr>>,
}

/// The broker in this process.
#[derive(Clone)]
pub(super) struct Local {
    pub(super) incarnation: u64,
    pub(super) gateway: mpsc::Sender<Incoming>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Local,
    Remote { address: String, incarnation: u64 },
}

impl View {
    /// A deposed leader may still claim to serve, so the latest incarnation decides.
    pub(super) fn leader(&self) -> Option<Leader> {
        let remote = self.remote.iter().filter_map(|(address, serving)| Some(((*serving)?, address))).max();
        match (&self.local, remote) {
            (Some(local), _) if remote.is_none_or(|(other, _)| other <= local.incarnation) => Some(Leader::Local),
            (_, remote) => {
                remote.map(|(incarnation, address)| Leader::Remote { address: address.clone(), incarnation })
            }
        }
    }

    /// Whether this leader is gone or has a successor. One that has only stopped serving closes its connections itself,
    /// after their last receipts.
    pub(super) fn has_replaced(&self, address: &str, incarnation: u64) -> bool {
        let latest = self.remote.values().flatten().chain(self.local.as_ref().map(|local| &local.incarnation)).max();
        !self.remote.contains_key(address) || latest.is_some_and(|latest| *latest > incarnation)
    }
}

/// Keeps the view up to date. A replica does not know which address is its own, so it also watches itself.
pub(super) async fn watch_replicas(shared: Arc<Shared>) {
    let mut addresses = shared.link.addresses.clone();
    let mut watchers = BTreeMap::new();
    loop {
        let current = addresses.borrow_and_update().clone();
        let removed: Vec<String> = watchers.keys().filter(|address| !current.contains(address)).cloned().collect();
        for address in removed {
            if let Some(watcher) = watchers.remove(&address) {
                AbortOnDropHandle::abort(&watcher);
                let _ = watcher.await;
            }
            shared.view.send_modify(|view| _ = (view.remote.remove(&address), view.listen.remove(&address)));
        }
        for address in current {
            let start = || AbortOnDropHandle::new(tokio::spawn(watch(Arc::clone(&shared), address.clone())));
            watchers.entry(address.clone()).or_insert_with(start);
        }
        if addresses.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn watch(shared: Arc<Shared>, address: String) {
    loop {
        let Err(error) = read_beacons(&shared, &address).await;
        if shared.view.send_if_modified(|view| view.remote.remove(&address).is_some()) {
            tracing::debug!(%error, address, "lost contact with the proxy of a replica");
        }
        tokio::time::sleep(REDIAL_DELAY).await; // sleep: before trying again
    }
}

async fn read_beacons(shared: &Shared, address: &str) -> io::Result<Infallible> {
    let mut stream = shared.link.dialer.open(address, Purpose::Proxy).await?;
    write_json(&mut stream, &Request::Watch).await?;
    loop {
        let Beacon { serving, listen } = read_json(&mut stream, SILENCE_TIMEOUT).await?;
        shared.view.send_if_modified(|view| {
            view.listen.insert(address.to_owned(), listen.iter().filter_map(|text| text.parse().ok()).collect());
            view.remote.insert(address.to_owned(), serving) != Some(serving)
        });
    }
}

pub(super) async fn send_beacons(shared: &Shared, mut stream: Stream) -> io::Result<()> {
    let mut view = shared.view.subscribe();
    let own = |view: &View| view.local.as_ref().map(|local| local.incarnation);
    loop {
        let serving = own(&view.borrow());
        let beacon = Beacon { serving, listen: shared.listen.iter().map(ToString::to_string).collect() };
        timeout(SILENCE_TIMEOUT, write_json(&mut stream, &beacon)).await??;
        let _ = timeout(BEACON_INTERVAL, view.wait_for(|view| own(view) != serving)).await;
    }
}
