//! CPU time, which other processes on the machine do not inflate.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The CPU time of the calling thread so far. Costs one system call.
pub fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

/// The CPU time of all threads of this process so far, in seconds.
pub(crate) fn process_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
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
