//! Measures the CPU time, memory and disk space for the status.

use crate::clock::unix_seconds;
use crate::memory::resident_memory;
use crate::storage::LOG_DIRECTORY;
use crate::storage::space::file_system;
use enroute_client_core::{DiskUsage, Resources};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// After this time the status omits the disk. An operator needs the status most when the disk hangs.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct ResourceMeter {
    started: Instant,
    start_time_seconds: u64,
    /// Held by the thread that reads the disk, so that a hanging disk blocks only one thread.
    disk_lock: Arc<Mutex<()>>,
}

impl ResourceMeter {
    pub(crate) fn new() -> ResourceMeter {
        ResourceMeter { started: Instant::now(), start_time_seconds: unix_seconds(), disk_lock: Arc::default() }
    }

    pub(crate) async fn measure(&self, data_dir: Option<&Path>) -> Resources {
        let mut resources = Resources::default();
        if let Some(data_dir) = data_dir {
            resources.disk = timeout(DISK_TIMEOUT, self.measure_disk(data_dir)).await.ok().flatten();
        }
        resources.start_time_seconds = self.start_time_seconds;
        resources.uptime_seconds = self.started.elapsed().as_secs();
        resources.connections_turned_away = enroute_client_core::descriptors::BUDGET.turned_away();
        resources.cpu_time_us = crate::platform::cpu_time().and_then(|time| time.as_micros().try_into().ok());
        resources.memory_bytes = resident_memory();
        resources
    }

    async fn measure_disk(&self, data_dir: &Path) -> Option<DiskUsage> {
        let guard = Arc::clone(&self.disk_lock).lock_owned().await;
        let data_dir = data_dir.to_owned();
        let measure = move || {
            let _guard = guard;
            disk_usage(&data_dir)
        };
        spawn_blocking(measure).await.ok()?
    }
}

fn disk_usage(data_dir: &Path) -> Option<DiskUsage> {
    let mut usage = file_system(data_dir)?;
    // Retention can delete a segment after it has been listed.
    let entries = fs::read_dir(data_dir.join(LOG_DIRECTORY)).into_iter().flatten();
    usage.log_bytes = entries.filter_map(|entry| entry.ok()?.metadata().ok()).map(|file| file.len()).sum();
    Some(usage)
}
