//! A global allocator that counts allocations and live bytes, so that memory use is measured instead of estimated.

use mimalloc::MiMalloc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// mimalloc, the allocator of the `enroute` program, with counters for allocations and live bytes.
///
/// The allocator's own overhead and rounding are not counted.
pub type CountingAllocator = enroute_testkit::allocation::CountingAllocator<MiMalloc>;

/// The value to install with `#[global_allocator]`.
#[expect(non_upper_case_globals, reason = "it is used like a unit struct")]
#[expect(unsafe_code, reason = "the constructor has a safety contract")]
// SAFETY: `count` neither allocates nor unwinds.
pub const CountingAllocator: CountingAllocator = unsafe { CountingAllocator::new(MiMalloc, count) };

static LIVE: AtomicUsize = AtomicUsize::new(0);
static BLOCKS: AtomicU64 = AtomicU64::new(0);
static STOPPED: AtomicBool = AtomicBool::new(false);

/// The bytes currently allocated. Always zero unless [`type@CountingAllocator`] is the global allocator.
pub fn live_bytes() -> usize {
    LIVE.load(Ordering::Relaxed)
}

/// Number of allocations so far, including reallocations.
pub fn blocks() -> u64 {
    BLOCKS.load(Ordering::Relaxed)
}

/// Disables the counters, on which threads contend, in a process that only measures time.
pub fn stop_counting() {
    STOPPED.store(true, Ordering::Relaxed);
}

fn count(asked_for: usize, returned: usize) {
    if STOPPED.load(Ordering::Relaxed) {
        return;
    }
    if asked_for > 0 {
        BLOCKS.fetch_add(1, Ordering::Relaxed);
        LIVE.fetch_add(asked_for, Ordering::Relaxed);
    }
    if returned > 0 {
        LIVE.fetch_sub(returned, Ordering::Relaxed);
    }
}
