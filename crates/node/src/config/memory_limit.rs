//! The setting `memory_limit`, and the shares that follow from it.

use crate::cgroup;
use crate::config::units;
use crate::{NodeConfig, NodeError, Settings};
use enroute_broker::Config;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const MIN_LIMIT: u64 = 32 << 20;
/// A lower limit leaves out the program's code, which the kernel can drop and read again.
const MIN_LIMIT_WITH_CODE: u64 = 64 << 20;
/// The memory that a replica sets aside for the buffers of replication, unless that exceeds a quarter of its limit.
const REPLICATION_BYTES: u64 = 128 << 20;

/// The memory that a broker's process may use. See [`Settings::memory_limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemoryLimit {
    /// The limit of the process's control group on Linux, such as that of its container. A broker does not start if
    /// there is none.
    Auto,
    /// This many bytes, and at least 32 MiB. Below 64 MiB, the program's code does not count.
    Bytes(u64),
}

impl MemoryLimit {
    /// Checks what does not depend on the machine.
    pub(crate) fn check(self) -> Result<(), NodeError> {
        match self {
            MemoryLimit::Bytes(bytes @ ..MIN_LIMIT) => {
                Err(NodeError::Config(format!("memory_limit is {bytes} bytes, but must be at least 32 MiB")))
            }
            MemoryLimit::Bytes(_) | MemoryLimit::Auto => Ok(()),
        }
    }

    /// Checks that a broker could start with this limit in the current process. Only the `enroute` program uses it.
    ///
    /// # Errors
    /// [`NodeError::Config`]
    #[doc(hidden)]
    pub fn check_here(self) -> Result<(), NodeError> {
        self.bytes(cgroup::limit).map(drop)
    }

    fn bytes(self, container_limit: impl FnOnce() -> Option<u64>) -> Result<u64, NodeError> {
        let unlimited = "memory_limit is \"auto\", but no control group limits the memory of this process: give its \
                         container or service a limit, or write a size such as \"512 MiB\"";
        let bytes = match self {
            MemoryLimit::Bytes(bytes) => bytes,
            MemoryLimit::Auto => container_limit().ok_or_else(|| NodeError::Config(unlimited.into()))?,
        };
        MemoryLimit::Bytes(bytes).check().map(|()| bytes)
    }
}

impl Serialize for MemoryLimit {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            MemoryLimit::Auto if to.is_human_readable() => to.serialize_str("auto"),
            MemoryLimit::Auto => to.serialize_u64(u64::MAX),
            MemoryLimit::Bytes(bytes) => to.serialize_u64(*bytes),
        }
    }
}

impl<'de> Deserialize<'de> for MemoryLimit {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<MemoryLimit, D::Error> {
        Ok(match units::size_or_auto(from)? {
            u64::MAX => MemoryLimit::Auto,
            bytes => MemoryLimit::Bytes(bytes),
        })
    }
}

/// The bytes of a limit in the current process.
///
/// # Errors
/// [`NodeError::Config`] if a broker could not start with it.
pub fn memory_limit_bytes(limit: MemoryLimit) -> Result<u64, NodeError> {
    limit.bytes(cgroup::limit)
}

/// The part of a limit that a replica sets aside for the buffers of replication.
pub fn replication_share(limit: u64) -> u64 {
    REPLICATION_BYTES.min(limit / 4)
}

/// The shares of the limit, in bytes. The account derives the share of input itself. The shares overlap, and add up to
/// more than the limit, because they are rarely full at the same time. The measured memory guards the total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shares {
    pub(crate) limit: u64,
    /// The part of the limit from which the shares follow.
    divided: u64,
    pub(crate) client_queues: usize,
    pub(crate) link_queues: usize,
    /// The durable events that readers hold ahead of their receivers. Beyond it, the log holds the rest.
    pub(crate) readers: usize,
    /// The events that wait for the holders of stored sessions without being stored.
    pub(crate) passing: usize,
    /// The latest durable events, which the log has too. Small events take nearly twice their size.
    pub(crate) durable_cache: usize,
    /// Retained messages, sessions, filter sets and tables. It only refuses, and replaces none of their own limits.
    pub(crate) stored: usize,
    /// The filters of other brokers. Beyond it, covers replace those of the largest origins.
    pub(crate) remote_filters: usize,
    /// The part that idempotency keys keep during a shortage. At other times they may also use free memory.
    pub(crate) keys: usize,
}

impl Shares {
    /// Returns `None` without a limit.
    pub(crate) fn of(
        config: &NodeConfig,
        settings: &Settings,
        is_replicated: bool,
    ) -> Result<Option<Shares>, NodeError> {
        let Some(limit) = settings.memory_limit else { return Ok(None) };
        let limit = limit.bytes(cgroup::limit)?;
        let divided = limit - if is_replicated { replication_share(limit) } else { 0 };
        // A share grows to hold any limit that the operator has changed.
        let changed = |value: usize, default: usize| if value == default { 0 } else { value };
        let defaults = NodeConfig::default();
        Ok(Some(Shares {
            limit,
            divided,
            client_queues: part(divided, 8).max(changed(config.client_queue_bytes, defaults.client_queue_bytes)),
            link_queues: part(divided, 8).max(changed(config.link_queue_bytes, defaults.link_queue_bytes)),
            readers: part(divided, 8),
            passing: part(divided, 16),
            durable_cache: part(divided, 32).min(Config::default().stream_bytes),
            stored: part(divided, 5).max(changed(settings.max_retained_size, Settings::default().max_retained_size)),
            remote_filters: part(divided, 5),
            keys: part(divided, 8),
        }))
    }

    pub(crate) fn counts_code(&self) -> bool {
        self.limit >= MIN_LIMIT_WITH_CODE
    }

    /// The events of the tombstones of retained messages, as a checkpoint has them. No client can delete a tombstone, so
    /// they must not fill the share of stored state.
    pub(crate) fn tombstones(&self) -> usize {
        self.stored / 2
    }

    /// The room beyond the share of stored state for small retained messages. Sessions have as much again.
    pub(crate) fn reserve(&self) -> usize {
        self.stored / 8
    }

    /// The most that idempotency keys may take. A start needs room for both them and their checkpoint.
    pub(crate) fn max_keys(&self) -> usize {
        part(self.divided, 4).saturating_mul(3)
    }

    /// Lowers the core's limits on events that wait for the disk, for readers and for other brokers.
    pub(crate) fn lower(&self, core: &mut Config) {
        // A replica stores more slowly than a single broker, so it needs no less room for a publisher's window.
        core.stream_bytes = core.stream_bytes.min(part(self.limit, 8));
        core.waiting_bytes = core.waiting_bytes.min(part(self.divided, 8));
    }
}

fn part(limit: u64, divisor: u64) -> usize {
    usize::try_from(limit / divisor).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(text: &str) -> Result<Option<Shares>, NodeError> {
        Settings::from_toml(text).and_then(|(config, settings)| Shares::of(&config, &settings, false))
    }

    #[test]
    fn shares_follow_the_limit_unless_a_setting_needs_more() {
        assert_eq!(shares("").unwrap(), None);
        let derived = shares("memory_limit = '160 MiB'").unwrap().unwrap();
        assert_eq!((derived.client_queues, derived.stored, derived.tombstones()), (20 << 20, 32 << 20, 16 << 20));
        let raised = shares("memory_limit = '160 MiB'\nclient_queue_bytes = '50 MiB'\nmax_retained_size = '60 MiB'");
        assert_eq!(raised.unwrap(), Some(Shares { client_queues: 50 << 20, stored: 60 << 20, ..derived }));
    }

    #[test]
    fn a_replica_divides_only_what_replication_leaves() {
        for (limit, left) in [(64, 48), (512, 384), (4_096, 3_968)] {
            let (config, settings) = Settings::from_toml(&format!("memory_limit = '{limit} MiB'")).unwrap();
            let shares = Shares::of(&config, &settings, true).unwrap().unwrap();
            assert_eq!((shares.limit, shares.client_queues), (limit << 20, (left / 8) << 20));
        }
    }

    #[test]
    fn a_replica_lets_as_many_events_wait_for_the_disk_as_a_single_broker() {
        let (config, settings) = Settings::from_toml("memory_limit = '128 MiB'").unwrap();
        let mut core = Config::default();
        Shares::of(&config, &settings, true).unwrap().unwrap().lower(&mut core);
        assert_eq!(core.stream_bytes, 16 << 20);
    }

    #[test]
    fn a_limit_that_cannot_work_is_refused() {
        assert!(shares("memory_limit = '31 MiB'").unwrap_err().to_string().contains("at least 32 MiB"));
        assert!(shares("memory_limit = 'all'").unwrap_err().to_string().contains("\"auto\""));
        let auto = Settings::from_toml("memory_limit = 'auto'").unwrap().1.memory_limit.unwrap();
        assert_eq!(auto.bytes(|| Some(1 << 30)).unwrap(), 1 << 30);
        assert!(auto.bytes(|| None).unwrap_err().to_string().contains("no control group"));
    }
}
