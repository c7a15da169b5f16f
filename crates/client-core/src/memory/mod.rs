//! A broker's account of memory, which its node and its gateway share. It is internal to Enroute's crates.
//!
//! Events that wait for a client stay in the node's queues, where the longest give way. Only a small, fixed amount moves
//! on towards a socket, so no client's window depends on another client. Input takes turns in an [`Inlet`].
//! docs/design/core-and-node.md#one-account has the reasons.

mod inlet;
mod leases;

pub use inlet::{Inlet, STEP_BYTES};
pub use leases::Lease;

use leases::Leases;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The bytes of events that a gateway's session takes from its queue ahead of the socket. One event may exceed it.
pub const WINDOW_BYTES: usize = 64 << 10;
/// While memory is short, a client is disconnected if it holds [`WINDOW_BYTES`] and has taken nothing for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The capacity that an empty queue of deliveries keeps, so that a reader frees the room of its backlog.
pub const IDLE_CAPACITY: usize = 32;

/// The largest share of input. Without a limit, each connection has its own, so that none waits for another.
const MAX_INPUT_BYTES: usize = 32 << 20;
/// The share of input is the limit divided by this, and so is that of the events that a gateway has in flight.
const INPUT_DIVISOR: u64 = 32;
/// The same for the readers of each table, with their indexes.
const READER_DIVISOR: u64 = 8;
/// Memory is short from this percentage of the limit.
const SHORT_PERCENT: u64 = 80;
/// While memory is short, publishers need this long to send as many bytes as are still free. It exceeds
/// [`STALL_TIMEOUT`], so stalled clients are disconnected before the memory runs out.
const FILL_TIME: Duration = Duration::from_millis(12_800);
/// The limit divided by this always counts as free, so that publishers never stop.
const MIN_FREE_DIVISOR: u64 = 32;

/// Stays with a delivery until the application takes it. A broker in this process reads further when it is dropped.
pub type Untaken = Box<dyn std::fmt::Debug + Send + Sync>;

/// See the [module documentation](self).
#[derive(Debug)]
pub struct Account {
    limit: Option<u64>,
    resident: AtomicU64,
    least_resident: AtomicU64,
    /// The charges of the connections at the last measurement. They can exceed it, because recipients share events.
    measured_buffered: AtomicUsize,
    has_grown: tokio::sync::Notify,
    buffered: AtomicUsize,
    live: AtomicUsize,
    /// The events of a gateway's publishers that wait for their receipts.
    in_flight: AtomicUsize,
    leases: Leases,
    /// The broker's account, if this one holds only the input of one connection.
    parent: Option<Arc<Account>>,
    /// The size of all messages with a lease, also those of such connections and those that have lost their room.
    input: AtomicUsize,
}

impl Default for Account {
    fn default() -> Account {
        Account::new(None)
    }
}

impl Account {
    /// Creates the account of a broker with this `memory_limit`, in bytes.
    pub fn new(limit: Option<u64>) -> Account {
        let share = limit.and_then(|limit| usize::try_from(limit / INPUT_DIVISOR).ok());
        let leases = Leases::new(share.map_or(MAX_INPUT_BYTES, |share| share.min(MAX_INPUT_BYTES)));
        Account {
            limit,
            resident: Default::default(),
            least_resident: AtomicU64::new(u64::MAX),
            measured_buffered: AtomicUsize::new(0),
            has_grown: Default::default(),
            buffered: Default::default(),
            live: Default::default(),
            in_flight: AtomicUsize::new(0),
            leases,
            parent: None,
            input: Default::default(),
        }
    }

    /// The account from which a new connection leases room for its input.
    fn for_input(self: Arc<Account>) -> Arc<Account> {
        if self.limit.is_some() { self } else { Arc::new(Account { parent: Some(self), ..Account::default() }) }
    }

    fn of_broker(&self) -> &Account {
        self.parent.as_deref().unwrap_or(self)
    }

    /// The broker's `memory_limit`, in bytes.
    pub fn limit(&self) -> Option<u64> {
        self.limit
    }

    /// The resident memory of the process. It is measured only if there is a limit.
    pub fn resident(&self) -> u64 {
        self.resident.load(Ordering::Relaxed)
    }

    /// The lowest measurement so far, which estimates the memory of the idle process.
    pub fn least_resident(&self) -> u64 {
        self.least_resident.load(Ordering::Relaxed).min(self.resident())
    }

    /// The resident memory with what the connections hold now, which can grow a lot between two measurements. It is
    /// `None` without a measurement. Only this project's gateway uses it, and it may change.
    pub fn estimated_resident(&self) -> Option<u64> {
        let resident = self.resident();
        let buffered_then = self.measured_buffered.load(Ordering::Relaxed) as u64;
        (resident > 0).then(|| (resident + self.buffered_bytes() as u64).saturating_sub(buffered_then))
    }

    /// Records a measurement of the resident memory.
    pub fn set_resident(&self, bytes: u64) {
        self.measured_buffered.store(self.buffered_bytes(), Ordering::Relaxed);
        self.least_resident.fetch_min(bytes, Ordering::Relaxed);
        if self.resident.swap(bytes, Ordering::Relaxed) < bytes {
            self.has_grown.notify_one();
        }
    }

    /// Waits for a measurement that exceeds the one before it. Only the `enroute` program uses it, and it may change.
    pub async fn grown(&self) {
        self.has_grown.notified().await;
    }

    /// Whether the process is near the limit.
    pub fn is_short(&self) -> bool {
        self.shortage_bytes().is_some_and(|shortage| self.resident() >= shortage)
    }

    /// The resident memory from which that holds. Only this project's node uses it, and it may change.
    pub fn shortage_bytes(&self) -> Option<u64> {
        self.limit.map(|limit| limit / 100 * SHORT_PERCENT)
    }

    /// The size of the messages that are being read, or that wait for the broker.
    pub fn input_bytes(&self) -> usize {
        self.input.load(Ordering::Relaxed)
    }

    /// The sum of the [`Charge`]s of all connections.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered.load(Ordering::Relaxed)
    }

    /// The same for the tables of live queries: their rows, their readers and their indexes.
    pub fn live_query_bytes(&self) -> usize {
        self.live.load(Ordering::Relaxed)
    }

    /// The memory that the readers of one table may take, if there is a limit.
    pub(crate) fn reader_share(&self) -> Option<usize> {
        usize::try_from(self.limit? / READER_DIVISOR).ok()
    }

    /// Whether the events that a gateway has in flight exceed their share.
    pub fn has_too_much_in_flight(&self) -> bool {
        self.limit.is_some_and(|limit| self.in_flight.load(Ordering::Relaxed) as u64 > limit / INPUT_DIVISOR)
    }

    /// The time for which a message of this size delays the next one.
    fn pause_after(&self, bytes: usize) -> Duration {
        let Some(limit) = self.limit.filter(|_| self.is_short()) else { return Duration::ZERO };
        let free = limit.saturating_sub(self.resident()).max(limit / MIN_FREE_DIVISOR).max(1);
        FILL_TIME.mul_f64(bytes as f64 / free as f64)
    }
}

/// The part of an account that one table, or the buffers of one connection, take. Dropping it returns that part.
#[derive(Debug)]
pub struct Charge {
    account: Arc<Account>,
    total: fn(&Account) -> &AtomicUsize,
    bytes: usize,
}

impl Charge {
    /// Creates a charge of 0 bytes for a connection.
    pub fn new(account: Arc<Account>) -> Charge {
        Charge { account, total: |account| &account.buffered, bytes: 0 }
    }

    /// The same for a table.
    pub(crate) fn for_table(account: Arc<Account>) -> Charge {
        Charge { account, total: |account| &account.live, bytes: 0 }
    }

    /// The same for the events that one HTTP request or MQTT connection has in flight.
    pub fn for_publisher(account: Arc<Account>) -> Charge {
        Charge { account, total: |account| &account.in_flight, bytes: 0 }
    }

    /// The account that is charged.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Changes the size. It is rounded down to steps, so that a connection which keeps up touches no shared memory.
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % STEP_BYTES;
        if bytes != self.bytes {
            (self.total)(&self.account).fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests;
