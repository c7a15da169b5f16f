//! CPU time, which other processes on the machine do not inflate.

use super::platform::{Clock, read};
use std::time::Duration;

/// The CPU time of the calling thread so far. Costs one system call.
pub fn thread_time() -> Duration {
    read(Clock::Thread)
}

/// The CPU time of all threads of this process so far, in seconds.
pub(crate) fn process_seconds() -> f64 {
    read(Clock::Process).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_takes_time() {
        let start = thread_time();
        let mut random = crate::random::Random::new(1, 0);
        while thread_time() == start {
            std::hint::black_box(random.next_u64());
        }
        assert!(thread_time() > start);
    }
}
