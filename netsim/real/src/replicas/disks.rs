//! The faults of disks: hung syncs, slow syncs, and the return to a snapshot.
//!
//! Each fault lasts until the other two replicas serve the producers, so the set cannot simply outwait it.

use super::{Run, retry};
use crate::platform::Signal;
use rand::{Rng, RngExt};
use std::ops::Range;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{Instant, sleep};

const SLOW_SYNC_MILLISECONDS: Range<u64> = 100..400;

impl Run {
    pub(super) async fn hang_disk(&mut self, victim: usize, duration: Duration) -> io::Result<()> {
        self.hosts.hosts[victim].delay_syncs(Duration::MAX)?;
        let has_noticed = async || match self.hosts.hosts[victim].status().await {
            Some(status) if !status.ready && status.role != "leader" => Ok(()),
            status => Err(status),
        };
        retry("noticing the hung disk", has_noticed).await?;
        self.wait_for_service_without(victim).await?;
        sleep(duration).await; // sleep: the duration of the fault
        self.hosts.hosts[victim].delay_syncs(Duration::ZERO)
    }

    pub(super) async fn slow_disks(
        &mut self,
        victim: usize,
        duration: Duration,
        random: &mut impl Rng,
    ) -> io::Result<()> {
        let delay = Duration::from_millis(random.random_range(SLOW_SYNC_MILLISECONDS));
        self.note(&format!("each sync takes {delay:?}"))?;
        self.hosts.hosts.iter().try_for_each(|host| host.delay_syncs(delay))?;
        sleep(duration).await; // sleep: the duration of the fault
        self.hosts.hosts[victim].stop(Signal::Kill).await?;
        self.wait_for_service_without(victim).await?;
        self.hosts.hosts.iter().try_for_each(|host| host.delay_syncs(Duration::ZERO))?;
        self.hosts.start_replica(victim)
    }

    pub(super) async fn roll_back(&mut self, victim: usize, duration: Duration) -> io::Result<()> {
        let snapshot = self.hosts.hosts[victim].take_snapshot().await?;
        sleep(duration).await; // sleep: the age of the snapshot
        let host = &mut self.hosts.hosts[victim];
        host.stop(Signal::Kill).await?;
        fs::remove_dir_all(&host.data_dir)?;
        fs::rename(snapshot, &host.data_dir)?;
        self.wait_for_service_without(victim).await?;
        self.hosts.start_replica(victim)
    }

    /// Waits until another replica leads, and then until all producers have had acknowledgements.
    async fn wait_for_service_without(&self, victim: usize) -> io::Result<()> {
        let has_leader = async || {
            let status = |step: usize| self.hosts.hosts[(victim + step) % 3].status();
            let statuses = [status(1).await, status(2).await];
            if statuses.iter().flatten().any(|status| status.role == "leader") { Ok(()) } else { Err(statuses) }
        };
        retry("electing a leader", has_leader).await?;
        let since = Instant::now();
        let stalled = || self.workload.observations.lock().last_acknowledged.iter().position(|last| *last < since);
        retry("publishing", || std::future::ready(stalled().map_or(Ok(()), Err))).await
    }
}
