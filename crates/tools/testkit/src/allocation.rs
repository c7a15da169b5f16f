//! A global allocator that counts bytes, so that memory use is measured rather than estimated.
//!
//! A test binary installs it once. The functions of this module then report on the calling thread, so tests that run in
//! parallel do not disturb each other.
//!
//! ```
//! use enroute_testkit::allocation::{CountingAllocator, live_bytes, peak_bytes, total_bytes};
//!
//! #[global_allocator]
//! static ALLOCATOR: CountingAllocator = CountingAllocator::PER_THREAD;
//!
//! let (live, total) = (live_bytes(), total_bytes());
//! let mut bytes = vec![1_u8; 1_000];
//! bytes.reserve_exact(3_000);
//! assert_eq!((live_bytes() - live, total_bytes() - total), (4_000, 5_000));
//! assert_eq!(peak_bytes(|| drop((vec![1_u8; 1_000], vec![0_u8; 500]))).1, 1_500);
//! drop(bytes);
//! assert_eq!(live_bytes(), live);
//! ```

#![allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Wraps an allocator and reports the requested size of every block. The allocator's own overhead is not counted.
pub struct CountingAllocator<A = System> {
    inner: A,
    count: fn(usize, usize),
}

impl CountingAllocator {
    /// The system allocator, with the per-thread counters that this module reads.
    pub const PER_THREAD: Self = CountingAllocator { inner: System, count: count_on_thread };
}

impl<A> CountingAllocator<A> {
    /// Wraps `inner`, and calls `count` with the bytes allocated and the bytes freed by each operation.
    ///
    /// # Safety
    ///
    /// `count` must neither allocate nor unwind.
    pub const unsafe fn new(inner: A, count: fn(usize, usize)) -> Self {
        CountingAllocator { inner, count }
    }
}

// SAFETY: every call is forwarded unchanged to `inner`, which upholds the contract because the caller does. `count`
// neither allocates nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        (self.count)(layout.size(), 0);
        unsafe { self.inner.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        (self.count)(layout.size(), 0);
        unsafe { self.inner.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        (self.count)(0, layout.size());
        unsafe { self.inner.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        (self.count)(size, layout.size());
        unsafe { self.inner.realloc(block, layout, size) }
    }
}

// These have constant initialisers and no destructors, so accessing them never allocates.
thread_local! {
    static LIVE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
    static TOTAL: Cell<usize> = const { Cell::new(0) };
}

fn count_on_thread(allocated: usize, freed: usize) {
    // A reallocation may hold both blocks for a moment, so the peak includes both.
    let live = LIVE.get().wrapping_add_unsigned(allocated);
    PEAK.set(PEAK.get().max(live));
    LIVE.set(live.wrapping_sub_unsigned(freed));
    TOTAL.set(TOTAL.get().wrapping_add(allocated));
}

/// Returns the bytes that this thread has allocated, minus those that it has freed.
pub fn live_bytes() -> isize {
    LIVE.get()
}

/// Returns the bytes that this thread has allocated so far, including those freed since.
pub fn total_bytes() -> usize {
    TOTAL.get()
}

/// Runs `work`, and returns its result with the peak of the additional bytes that this thread held meanwhile.
pub fn peak_bytes<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = LIVE.get();
    PEAK.set(before);
    let result = work();
    (result, PEAK.get().abs_diff(before))
}
