//! Watches the node's memory: it measures the process, reports the use by owner, and in a shortage takes
//! memory back from idempotency keys and stalled clients.

mod key_room;

use crate::cgroup;
use crate::channels::event_loop::{ControlInput, CoreHandle, CoreMemory};
use crate::config::memory_limit::Shares;
use crate::log_throttle::LogThrottle;
use crate::queues::outbox::Outbox;
use enroute_client_core::MemoryUsage;
use enroute_client_core::memory::Account;
use enroute_types::{ClientId, Problem};
use key_room::KeyRoom;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The interval at which a broker with a limit measures its resident memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The same after [`STEADY_SAMPLES`] without growth, unless the core handles [`BUSY_INPUTS`] earlier.
const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const STEADY_SAMPLES: u32 = 10;
const BUSY_INPUTS: u32 = 4;
/// The interval at which it looks for stalled clients during a shortage.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The broker is degraded from this percentage of its container's limit, or of the share of stored state.
const WARNING_PERCENT: u64 = 90;
/// The number of clients that are visited before other work gets a turn.
const CLIENTS_PER_PAGE: usize = 256;
/// The fields of `/proc/self/status` for the resident memory without mapped files, such as the program's code.
const OWN_MEMORY: &[&str] = &["RssAnon:", "RssShmem:"];

/// The node's account, and the shares of its limit.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) account: Arc<Account>,
    pub(crate) shares: Option<Shares>,
    /// The bytes that a replica has last reported for its buffers.
    pub(crate) replication_bytes: AtomicU64,
    warnings: LogThrottle,
    /// The inputs of the core since the last sample, and the signal that there are enough for another.
    inputs: AtomicU32,
    is_busy: Notify,
    /// The memory of the core's idempotency keys, and the limit that the event loop gives it for them.
    keys: AtomicUsize,
    key_limit: AtomicUsize,
}

impl Memory {
    pub(crate) fn new(shares: Option<Shares>) -> Memory {
        let account = Account::new(shares.map(|shares| shares.limit));
        let memory = Memory { account: Arc::new(account), shares, ..Memory::default() };
        if let Some(room) = memory.key_room() {
            // Where the process cannot be measured, keys have only their share.
            memory.key_limit.store(room.at_start(memory.measure().unwrap_or(u64::MAX)), Ordering::Relaxed);
        }
        memory
    }

    fn key_room(&self) -> Option<KeyRoom> {
        Some(KeyRoom::new(self.shares?, self.account.shortage_bytes()?))
    }

    /// The memory that idempotency keys may take now, if there is a limit.
    pub(crate) fn key_limit(&self) -> Option<usize> {
        self.shares.map(|_| self.key_limit.load(Ordering::Relaxed))
    }

    pub(crate) fn note_keys(&self, bytes: usize) {
        self.keys.store(bytes, Ordering::Relaxed);
    }

    /// Notes a batch of events or requests, which may take memory.
    #[inline]
    pub(crate) fn note_input(&self) {
        if self.shares.is_some() && self.inputs.fetch_add(1, Ordering::Relaxed) == BUSY_INPUTS {
            self.is_busy.notify_one();
        }
    }

    /// The resident memory. A small limit leaves out the code, which the kernel can drop.
    fn measure(&self) -> Option<u64> {
        if self.shares.is_none_or(|it| it.counts_code()) { resident_memory() } else { process_memory(OWN_MEMORY) }
    }

    /// Measures the process until the node stops. Only a node with a limit needs that.
    pub(crate) async fn watch(self: Arc<Memory>, core: CoreHandle) {
        let Some(mut key_room) = self.key_room() else { return };
        key_room.note_recovered(self.keys.load(Ordering::Relaxed));
        let mut next_sweep = Instant::now();
        let mut steady_samples = 0;
        while let Some(resident) = self.measure() {
            let was_short = self.account.is_short();
            let is_steady = resident <= self.account.resident() && !was_short;
            steady_samples = if is_steady { STEADY_SAMPLES.min(steady_samples + 1) } else { 0 };
            self.inputs.store(0, Ordering::Relaxed);
            let keys = self.keys.load(Ordering::Relaxed);
            let key_limit = key_room.review(resident, keys);
            self.key_limit.store(key_limit, Ordering::Relaxed);
            self.account.set_resident(key_room.used(resident));
            // The query also makes the event loop evict keys, and begin or end its refusals.
            if key_limit < keys || self.account.is_short() != was_short {
                self.problems(&core).await;
            }
            if steady_samples == STEADY_SAMPLES {
                let _ = timeout(IDLE_SAMPLE_INTERVAL, self.is_busy.notified()).await;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await; // sleep: the sampling interval
            let now = Instant::now();
            if self.account.is_short() && now >= next_sweep {
                next_sweep = now + SWEEP_INTERVAL;
                visit_outboxes(&core, |outbox| outbox.reclaim_if_stalled(now)).await;
            }
        }
    }

    /// The limits and the use by owner; `None` once the node has stopped.
    pub(crate) async fn usage(&self, core: &CoreHandle) -> Option<MemoryUsage> {
        let CoreMemory { stored, link_queues } = core.query(ControlInput::Memory).await?;
        let mut client_queues = stored.passing;
        visit_outboxes(core, |outbox| client_queues += outbox.memory()).await;
        let mut usage = MemoryUsage::default();
        usage.limit_bytes = self.account.limit();
        usage.container_limit_bytes = cgroup::limit();
        usage.stored_limit_bytes = self.shares.map(|shares| shares.stored as u64);
        usage.own_bytes = self.shares.filter(|it| !it.counts_code()).and_then(|_| process_memory(OWN_MEMORY));
        usage.input_bytes = self.account.input_bytes() as u64;
        usage.connection_bytes = self.account.buffered_bytes() as u64;
        usage.client_queue_bytes = client_queues as u64;
        usage.link_queue_bytes = link_queues as u64;
        usage.retained_bytes = stored.retained as u64;
        usage.session_bytes = stored.sessions as u64;
        usage.filter_set_bytes = stored.filter_sets as u64;
        usage.table_bytes = stored.tables as u64;
        usage.reader_bytes = stored.readers as u64;
        usage.durable_cache_bytes = stored.durable_cache as u64;
        usage.idempotency_key_bytes = stored.keys as u64;
        usage.live_query_bytes = self.account.live_query_bytes() as u64;
        usage.replication_bytes = self.replication_bytes.load(Ordering::Relaxed);
        Some(usage)
    }

    /// Returns the current problems, and logs them from time to time.
    pub(crate) async fn problems(&self, core: &CoreHandle) -> Vec<Problem> {
        let mut problems = Vec::from_iter(match self.account.limit().filter(|_| self.account.is_short()) {
            Some(limit) => Some(shortage(self.account.resident(), limit)),
            None => cgroup::limit().and_then(|limit| container_problem(self.measure()?, limit)),
        });
        if let Some(shares) = self.shares
            && let Some(CoreMemory { stored, .. }) = core.query(ControlInput::Memory).await
        {
            problems.extend(stored_problem(stored.total() as u64, shares.stored as u64));
        }
        if let Some(Problem { cause, remedy, .. }) = problems.first().filter(|_| self.warnings.is_due()) {
            tracing::warn!("{cause}: {remedy}");
        }
        problems
    }
}

/// The resident memory of the process, in bytes. It is known only on Linux.
pub(crate) fn resident_memory() -> Option<u64> {
    process_memory(&["VmRSS:"])
}

/// The sum of some fields of Linux's `/proc/self/status`.
fn process_memory(fields: &[&str]) -> Option<u64> {
    let status = fs::read("/proc/self/status").ok()?;
    fields.iter().map(|field| bytes_in(&status, field)).sum()
}

/// The file need not be UTF-8, because it contains the program's name.
fn bytes_in(status: &[u8], field: &str) -> Option<u64> {
    let line = status.split(|&byte| byte == b'\n').find_map(|line| line.strip_prefix(field.as_bytes()))?;
    let kibibytes: u64 = str::from_utf8(line).ok()?.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

async fn visit_outboxes(core: &CoreHandle, mut visit: impl FnMut(&Outbox)) {
    let mut after = ClientId(0);
    while let Some(page) = core.query(|answer| ControlInput::Clients { after, limit: CLIENTS_PER_PAGE, answer }).await {
        for entry in &page {
            visit(&entry.outbox);
        }
        let Some(last) = page.get(CLIENTS_PER_PAGE - 1) else { return };
        after = last.id;
        tokio::task::yield_now().await;
    }
}

fn shortage(resident: u64, limit: u64) -> Problem {
    let cause = format!(
        "the broker uses {} MiB of a memory_limit of {} MiB, so it slows publishers, refuses new stored state and \
         takes memory back from stalled clients",
        resident >> 20,
        limit >> 20
    );
    Problem::new("memory_full", cause, "raise `memory_limit`, or reduce the largest owner in `enroute status`")
}

fn container_problem(resident: u64, limit: u64) -> Option<Problem> {
    (resident >= limit / 100 * WARNING_PERCENT).then(|| {
        let cause = format!("the broker uses {} MiB of its container's {} MiB", resident >> 20, limit >> 20);
        Problem::new("memory_low", cause, "set `memory_limit = \"auto\"`, or give the container more memory")
    })
}

fn stored_problem(stored: u64, share: u64) -> Option<Problem> {
    let (kind, effect) = match stored {
        _ if stored >= share => ("memory_full", ", so the broker refuses more, except within its reserve"),
        _ if stored >= share / 100 * WARNING_PERCENT => ("memory_low", ""),
        _ => return None,
    };
    let cause = format!("stored state takes {} MiB of its {} MiB of memory_limit{effect}", stored >> 20, share >> 20);
    Some(Problem::new(kind, cause, "raise `memory_limit`, or delete retained messages, sessions or filters"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_precedes_each_limit() {
        let kind = |problem: Option<Problem>| problem.map_or(String::new(), |problem| problem.kind);
        assert_eq!([899, 900].map(|resident| kind(container_problem(resident, 1_000))), ["", "memory_low"]);
        let kinds = [899, 900, 1_000].map(|stored| kind(stored_problem(stored, 1_000)));
        assert_eq!(kinds, ["", "memory_low", "memory_full"]);
    }
}
