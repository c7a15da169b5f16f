//! A global allocator that counts allocations and live bytes, so that memory use is measured instead of estimated.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// mimalloc, the allocator of the `enroute` program, with counters for allocations and live bytes.
///
/// The allocator's own overhead and rounding are not counted.
pub struct CountingAllocator;

static LIVE: AtomicUsize = AtomicUsize::new(0);
static BLOCKS: AtomicU64 = AtomicU64::new(0);
static STOPPED: AtomicBool = AtomicBool::new(false);

/// The bytes currently allocated. Always zero unless [`CountingAllocator`] is the global allocator.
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

// SAFETY: every call is forwarded unchanged to `MiMalloc`, which upholds the trait's contract. The counters neither
// allocate nor unwind.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller upholds the contract that `MiMalloc` requires.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller upholds the contract that `MiMalloc` requires.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: the caller upholds the contract that `MiMalloc` requires, and every block comes from `MiMalloc`.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        // SAFETY: the caller upholds the contract that `MiMalloc` requires, and every block comes from `MiMalloc`.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
