//! Lets idempotency keys use the memory that nothing else needs, and takes it back before a shortage.
//!
//! The memory of keys is the core's estimate throughout, whereas that of the process is measured.

use crate::config::memory_limit::Shares;

/// A key takes less than half of its estimate, and forgetting it frees nearly a third.
const ESTIMATE_PER_TAKEN_BYTE: u64 = 2;
const ESTIMATE_PER_FREED_BYTE: u64 = 3;
/// Keys stop growing at this fraction of the limit below a shortage, and give way until the process is there again.
const MARGIN_DIVISOR: u64 = 20;
/// The allocator keeps freed memory for a moment. It does not count for this many samples, up to a fraction of the limit.
const FREED_SAMPLES: u32 = 10;
const MAX_FREED_DIVISOR: u64 = 10;

/// Derives the limit on keys from the samples of the resident memory.
pub(super) struct KeyRoom {
    shares: Shares,
    /// The resident memory at which a shortage begins.
    shortage: u64,
    /// The memory that keys have freed lately, and the number of samples for which that still holds.
    freed: u64,
    freed_samples: u32,
}

impl KeyRoom {
    pub(super) fn new(shares: Shares, shortage: u64) -> KeyRoom {
        KeyRoom { shares, shortage, freed: 0, freed_samples: 0 }
    }

    /// The limit while the log is read. It has no margin, because the resident memory includes the checkpoint then.
    pub(super) fn at_start(&self, resident: u64) -> usize {
        self.clamp(self.shortage.saturating_sub(resident) * ESTIMATE_PER_TAKEN_BYTE)
    }

    /// Notes that recovery has freed the checkpoint from which it has read these keys.
    pub(super) fn note_recovered(&mut self, keys: usize) {
        self.note_freed(keys.saturating_sub(self.shares.keys));
    }

    /// Takes a sample, and returns the new limit. `keys` is the memory that they have now.
    pub(super) fn review(&mut self, resident: u64, keys: usize) -> usize {
        self.freed_samples = self.freed_samples.saturating_sub(1);
        if self.freed_samples == 0 {
            self.freed = 0;
        }
        let target = self.shortage - self.shares.limit / MARGIN_DIVISOR;
        let used = self.used(resident);
        if used < self.shortage {
            return self.clamp(keys as u64 + target.saturating_sub(resident) * ESTIMATE_PER_TAKEN_BYTE);
        }
        let limit = self.clamp((keys as u64).saturating_sub((used - target) * ESTIMATE_PER_FREED_BYTE));
        self.note_freed(keys.saturating_sub(limit));
        limit
    }

    /// The resident memory without what keys have just freed, which is no reason for a shortage or for more evictions.
    pub(super) fn used(&self, resident: u64) -> u64 {
        resident.saturating_sub(self.freed.min(self.shares.limit / MAX_FREED_DIVISOR))
    }

    fn note_freed(&mut self, keys: usize) {
        if keys > 0 {
            self.freed += keys as u64 / ESTIMATE_PER_FREED_BYTE;
            self.freed_samples = FREED_SAMPLES;
        }
    }

    fn clamp(&self, keys: u64) -> usize {
        usize::try_from(keys).unwrap_or(usize::MAX).clamp(self.shares.keys, self.shares.max_keys())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    const MIB: u64 = 1 << 20;

    /// The share is 20 MiB. Keys grow until the process has 120 MiB, and a shortage begins at 128 MiB.
    fn room() -> KeyRoom {
        let (config, settings) = Settings::from_toml("memory_limit = '160 MiB'").unwrap();
        KeyRoom::new(Shares::of(&config, &settings, false).unwrap().unwrap(), 128 * MIB)
    }

    /// Returns the limit and the used memory. All sizes are in MiB.
    fn sample(room: &mut KeyRoom, resident: u64, keys: usize) -> (usize, u64) {
        let limit = room.review(resident * MIB, keys << 20);
        (limit >> 20, room.used(resident * MIB) / MIB)
    }

    #[test]
    fn keys_take_free_memory_and_keep_it_until_a_shortage() {
        let limits = [30, 100, 120, 127].map(|resident| sample(&mut room(), resident, 50).0);
        assert_eq!(limits, [120, 90, 50, 50]);
        assert_eq!([30, 100, 150].map(|resident| room().at_start(resident * MIB) >> 20), [120, 56, 20]);
    }

    #[test]
    fn keys_give_way_once_while_the_allocator_returns_their_memory() {
        let mut room = room();
        assert_eq!(sample(&mut room, 130, 80), (50, 120));
        for _ in 1..FREED_SAMPLES {
            assert_eq!(sample(&mut room, 130, 50), (50, 120));
        }
        assert_eq!(sample(&mut room, 120, 50), (50, 120));
    }

    #[test]
    fn a_shortage_begins_when_keys_have_only_their_share() {
        let mut room = room();
        let mut keys = 80;
        for _ in 0..2 * FREED_SAMPLES {
            let (limit, used) = sample(&mut room, 130, keys);
            assert!(used < 128);
            keys = limit;
        }
        assert_eq!(sample(&mut room, 130, keys), (20, 130));
    }

    #[test]
    fn freed_memory_does_not_hide_a_process_that_is_about_to_exceed_its_limit() {
        assert_eq!(sample(&mut room(), 155, 120), (20, 139));
    }

    #[test]
    fn the_checkpoint_of_recovered_keys_does_not_displace_them() {
        let mut room = room();
        room.note_recovered(80 << 20);
        assert_eq!(sample(&mut room, 135, 80), (80, 119));
    }
}
