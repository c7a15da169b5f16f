//! Tunes the allocator so that allocating and releasing memory does not delay events. See
//! docs/design/core-and-node.md#memory.

#![allow(unsafe_code, reason = "two functions of the allocator, which take numbers")]

use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t};
use std::time::Duration;

/// How often free memory is returned to the operating system.
const PURGE_INTERVAL: Duration = Duration::from_secs(15);
/// `mi_option_purge_delay` in mimalloc.h, which the crate does not export: the milliseconds after which any thread
/// purges.
const PURGE_DELAY: mi_option_t = 15;

/// Returns free memory from a dedicated thread. By default, mimalloc does that in whichever thread frees memory next.
///
/// Call this before the broker's threads start. It does nothing if the environment sets the purge delay.
pub(crate) fn spawn_purge_thread() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_some() {
        return;
    }
    // SAFETY: this stores a number in mimalloc's table of options. The only other thread is waiting for log lines.
    unsafe { mi_option_set(PURGE_DELAY, 60_000) };
    // If the thread cannot start, memory is returned after the purge delay.
    let _ = std::thread::Builder::new().name("memory".into()).spawn(|| {
        // mimalloc collects nothing for a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            std::thread::sleep(PURGE_INTERVAL); // sleep: memory that is reused meanwhile need not be purged
            // SAFETY: any thread may call this at any time; it touches only unused memory.
            unsafe { mi_collect(true) };
        }
    });
}

/// Disables transparent huge pages until the broker has enough filters to benefit from them.
#[cfg(target_os = "linux")]
pub(crate) async fn defer_huge_pages(node: std::sync::Arc<enroute_node::Node>) {
    use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
    const MIN_HUGE_PAGE_FILTERS: u64 = 20_000;
    // If they are already disabled, respect that and never enable them.
    if transparent_huge_pages_are_disabled() != Ok(false) || disable_transparent_huge_pages(true).is_err() {
        return;
    }
    while node.filter_count().await.is_some_and(|filters| filters < MIN_HUGE_PAGE_FILTERS) {
        tokio::time::sleep(Duration::from_secs(1)).await; // sleep: poll interval
    }
    let _ = disable_transparent_huge_pages(false);
}

/// Keeps transparent huge pages disabled until it is dropped.
///
/// Clearing a huge page can take longer than a whole filtered replay, and a subscriber has no use for one.
pub(crate) struct SmallPages {
    #[cfg(target_os = "linux")]
    were_huge_pages_enabled: bool,
}

impl SmallPages {
    pub(crate) fn begin() -> SmallPages {
        SmallPages {
            #[cfg(target_os = "linux")]
            were_huge_pages_enabled: rustix::thread::transparent_huge_pages_are_disabled() == Ok(false)
                && rustix::thread::disable_transparent_huge_pages(true).is_ok(),
        }
    }
}

impl Drop for SmallPages {
    fn drop(&mut self) {
        #[cfg(target_os = "linux")]
        if self.were_huge_pages_enabled {
            let _ = rustix::thread::disable_transparent_huge_pages(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_delay_option_has_its_documented_default() {
        // SAFETY: this reads a number from mimalloc's table of options.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }, 1_000);
    }
}
