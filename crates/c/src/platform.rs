//! Keeps the program's signals away from the library's threads.
//!
//! The kernel gives a signal to any thread that has not blocked it. A new thread inherits the mask of its creator.

/// Blocks the asynchronous signals in this thread, until it is dropped.
pub(crate) struct BlockedSignals {
    #[cfg(unix)]
    previous: libc::sigset_t,
}

impl BlockedSignals {
    #[cfg(unix)]
    pub(crate) fn new() -> BlockedSignals {
        // A thread causes these itself, and the program's crash handler must still get them.
        const FAULTS: [libc::c_int; 7] =
            [libc::SIGABRT, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGSEGV, libc::SIGSYS, libc::SIGTRAP];
        // SAFETY: a `sigset_t` consists of integers, and each pointer is to a local one.
        unsafe {
            let mut blocked = std::mem::zeroed();
            let mut previous = std::mem::zeroed();
            libc::sigfillset(&raw mut blocked);
            for signal in FAULTS {
                libc::sigdelset(&raw mut blocked, signal);
            }
            libc::pthread_sigmask(libc::SIG_BLOCK, &raw const blocked, &raw mut previous);
            BlockedSignals { previous }
        }
    }

    #[cfg(not(unix))]
    pub(crate) fn new() -> BlockedSignals {
        BlockedSignals {}
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        #[cfg(unix)]
        // SAFETY: the set is initialised, and the last argument may be null.
        unsafe {
            libc::pthread_sigmask(libc::SIG_SETMASK, &raw const self.previous, std::ptr::null_mut());
        }
    }
}
