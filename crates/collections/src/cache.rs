//! Prefetch hints for the CPU cache. They never change a result.

#![allow(unsafe_code, reason = "the instruction has no safe form")]

const CACHE_LINE_BYTES: usize = 64;

/// Hints that `address` will be read soon, so that the CPU starts to load its cache line.
#[inline]
pub fn prefetch<T>(address: &T) {
    prefetch_at(std::ptr::from_ref(address).cast());
}

#[inline]
fn prefetch_at(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch has no visible effect and never faults, whatever the address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Prefetches every cache line of a slice.
#[inline]
pub fn prefetch_all<T>(items: &[T]) {
    let bytes = items.as_ptr_range();
    let mut line = bytes.start.cast::<u8>().map_addr(|address| address & !(CACHE_LINE_BYTES - 1));
    while !items.is_empty() && line < bytes.end.cast() {
        prefetch_at(line);
        line = line.wrapping_add(CACHE_LINE_BYTES);
    }
}
