//! Tunes the allocator so that allocating and releasing memory does not delay events. See
//! docs/design/core-and-node.md#memory.

#![allow(unsafe_code, reason = "three functions of the allocator, which take or return numbers")]

use libmimalloc_sys::{mi_collect, mi_option_page_max_reclaim, mi_option_purge_delay, mi_option_set};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

/// How often free memory is returned to the operating system.
const PURGE_INTERVAL: Duration = Duration::from_secs(15);
/// How often free memory is returned while it is [tight](set_tight).
const TIGHT_PURGE_INTERVAL: Duration = Duration::from_millis(500);
/// That ends when the process has not grown for this long.
const TIGHT_TIME: Duration = Duration::from_secs(5);
/// Within this distance of the limit, any growth causes a purge.
const HEADROOM_BYTES: u64 = 16 << 20;

static PURGE_THREAD: OnceLock<Thread> = OnceLock::new();
static IS_TIGHT: AtomicBool = AtomicBool::new(false);

/// Returns free memory from a dedicated thread. By default, mimalloc does that in whichever thread frees memory next.
///
/// Call this before the broker's threads start. Options that the environment sets are respected.
pub(crate) fn spawn_purge_thread() {
    // Without a limit on the pages that it takes back, an idle thread keeps those of a past peak, and no other thread can
    // purge them.
    if std::env::var_os("MIMALLOC_PAGE_MAX_RECLAIM").is_none() {
        // SAFETY: this stores a number in mimalloc's table of options. The only other thread is waiting for log lines.
        unsafe { mi_option_set(mi_option_page_max_reclaim, 16) };
    }
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_some() {
        return;
    }
    // SAFETY: as above.
    unsafe { mi_option_set(mi_option_purge_delay, 60_000) };
    // If the thread cannot start, memory is returned after the purge delay.
    let spawned = std::thread::Builder::new().name("memory".into()).spawn(|| {
        // mimalloc collects nothing for a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            // Memory that is reused meanwhile need not be purged.
            std::thread::park_timeout(if IS_TIGHT.load(Ordering::Relaxed) {
                TIGHT_PURGE_INTERVAL
            } else {
                PURGE_INTERVAL
            });
            // SAFETY: any thread may call this at any time; it touches only unused memory.
            unsafe { mi_collect(true) };
        }
    });
    if let Ok(spawned) = spawned {
        PURGE_THREAD.get_or_init(|| spawned.thread().clone());
    }
}

/// Chooses whether free memory is returned sooner. Under `memory_limit`, that applies above half of the limit, and while
/// no broker runs: the recovery of one allocates on other threads, which reuse little of what is free.
pub(crate) fn set_tight(is_tight: bool) {
    let was_tight = IS_TIGHT.swap(is_tight, Ordering::Relaxed);
    if let Some(thread) = PURGE_THREAD.get().filter(|_| is_tight && !was_tight) {
        thread.unpark();
    }
}

/// Returns free memory sooner as the broker approaches its `memory_limit`, where it would look like a shortage.
pub(crate) async fn purge_near_limit(node: Arc<enroute_node::Node>) {
    let account = node.memory();
    let Some(limit) = account.limit() else { return };
    let follow = async {
        loop {
            set_tight(account.resident() > limit / 2);
            // A small limit can be reached within one interval.
            if let Some(thread) = PURGE_THREAD.get().filter(|_| account.resident() + HEADROOM_BYTES > limit) {
                thread.unpark();
            }
            // An idle broker frees nothing, so it is spared the wake-ups.
            if tokio::time::timeout(TIGHT_TIME, account.grown()).await.is_err() && !account.is_short() {
                set_tight(false);
                account.grown().await;
            }
        }
    };
    tokio::select! {
        () = follow => {}
        _ = node.stopped() => {}
    }
    set_tight(true);
}

/// Returns free memory whenever the process has reached a new peak. A replica frees many large buffers, and new state
/// that is allocated in their place would keep all of that memory resident. A steady load reaches no new peaks.
#[cfg(feature = "replicas")]
pub(crate) async fn purge_while_growing() {
    let Some(thread) = PURGE_THREAD.get() else { return };
    let mut known_peak = 0;
    loop {
        tokio::time::sleep(TIGHT_PURGE_INTERVAL).await; // sleep: poll interval
        let (mut peak, unused) = (0, std::ptr::null_mut());
        // SAFETY: this writes a number through each pointer that is not null.
        unsafe { libmimalloc_sys::mi_process_info(unused, unused, unused, unused, &mut peak, unused, unused, unused) };
        if std::mem::replace(&mut known_peak, peak) < peak {
            thread.unpark();
        }
    }
}

/// Disables transparent huge pages until the broker has enough filters to benefit from them.
#[cfg(target_os = "linux")]
pub(crate) async fn defer_huge_pages(node: Arc<enroute_node::Node>, _small_pages: SmallPages) {
    const MIN_HUGE_PAGE_FILTERS: u64 = 20_000;
    while node.filter_count().await.is_some_and(|filters| filters < MIN_HUGE_PAGE_FILTERS) {
        tokio::time::sleep(Duration::from_secs(1)).await; // sleep: poll interval
    }
}

/// The number of the [`SmallPages`] that have disabled huge pages, or have found them disabled by another one.
#[cfg(target_os = "linux")]
static SMALL_PAGE_HOLDERS: std::sync::Mutex<usize> = std::sync::Mutex::new(0);

/// Keeps transparent huge pages disabled until the last of these is dropped. If they were disabled before, they stay so.
///
/// Clearing a huge page can take longer than a whole filtered replay, and a subscriber has no use for one. Nor has a
/// follower, whose memory they would enlarge.
pub(crate) struct SmallPages {
    #[cfg(target_os = "linux")]
    is_holder: bool,
}

impl SmallPages {
    #[cfg(target_os = "linux")]
    pub(crate) fn begin() -> SmallPages {
        use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
        let mut holders = SMALL_PAGE_HOLDERS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let is_holder = *holders > 0
            || transparent_huge_pages_are_disabled() == Ok(false) && disable_transparent_huge_pages(true).is_ok();
        *holders += usize::from(is_holder);
        SmallPages { is_holder }
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn begin() -> SmallPages {
        SmallPages {}
    }
}

impl Drop for SmallPages {
    fn drop(&mut self) {
        #[cfg(target_os = "linux")]
        if self.is_holder {
            let mut holders = SMALL_PAGE_HOLDERS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            *holders -= 1;
            if *holders == 0 {
                let _ = rustix::thread::disable_transparent_huge_pages(false);
            }
        }
    }
}
