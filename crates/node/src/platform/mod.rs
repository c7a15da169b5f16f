//! The system calls that differ between operating systems. Those for files are in `enroute_log::platform`.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::time::Duration;
#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

/// The time since the machine's boot, including suspends. `None` where [`std::time::Instant`] includes them too, as on
/// Windows, or where they cannot be measured.
///
/// Like `Instant`, this asks the C library, so that a tool which shifts a process's clocks shifts both.
pub(crate) fn time_since_boot() -> Option<Duration> {
    #[cfg(target_os = "linux")]
    return nix::time::ClockId::CLOCK_BOOTTIME.now().ok().map(Duration::from);
    #[cfg(target_os = "macos")]
    return nix::time::ClockId::CLOCK_MONOTONIC.now().ok().map(Duration::from);
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    None
}

/// The id of this boot of the machine, and the time from that boot until a moment that was `elapsed` ago.
#[cfg(target_os = "linux")]
pub(crate) fn boot_clock(elapsed: Duration) -> Option<(u64, Duration)> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let id = u128::from_str_radix(&id.trim().replace('-', ""), 16).ok()?;
    // A time namespace shifts the clock, which makes it another one.
    let offsets = std::fs::read("/proc/self/timens_offsets").unwrap_or_default();
    let id = offsets.iter().fold(id as u64, |id, byte| id.wrapping_mul(31).wrapping_add((*byte).into()));
    Some((id, time_since_boot()?.checked_sub(elapsed)?))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn boot_clock(_: Duration) -> Option<(u64, Duration)> {
    None
}

/// The CPU time of this process. It asks the C library too, because rustix reads a vDSO that valgrind has unmapped.
pub(crate) fn cpu_time() -> Option<Duration> {
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    return nix::time::ClockId::CLOCK_PROCESS_CPUTIME_ID.now().ok().map(Duration::from);
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn all_runs_on_one_boot_share_a_clock() {
        let [first, second] = [(); 2].map(|()| boot_clock(Duration::ZERO).unwrap().0);
        assert!(first == second && first != 0);
    }
}
