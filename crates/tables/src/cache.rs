//! Hints to the processor's cache. They change no result.

#![allow(unsafe_code, reason = "the instruction has no safe form")]

/// Bytes of a line of the cache.
const CACHE_LINE_BYTES: usize = 64;

/// Asks the processor to have a place of memory at hand soon.
#[inline]
pub fn prefetch<T>(address: &T) {
    prefetch_at(std::ptr::from_ref(address).cast());
}

#[inline]
fn prefetch_at(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: it changes nothing that a program can see, wherever the pointer leads.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Asks the processor for all cache lines of some items.
#[inline]
pub fn prefetch_all<T>(items: &[T]) {
    let bytes = items.as_ptr_range();
    let mut line = bytes.start.cast::<u8>().map_addr(|address| address & !(CACHE_LINE_BYTES - 1));
    while !items.is_empty() && line < bytes.end.cast() {
        prefetch_at(line);
        line = line.wrapping_add(CACHE_LINE_BYTES);
    }
}
