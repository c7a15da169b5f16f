//! Fixtures that the tests share.

mod broker;
mod process;
#[cfg(target_os = "linux")]
mod volume;

pub(crate) use broker::Broker;
pub(crate) use enroute_testkit::TempDir;
pub(crate) use process::{Finished, Running, enroute, program, run};
#[cfg(target_os = "linux")]
pub(crate) use volume::Volume;

use std::time::{Duration, Instant};

pub(crate) const JANUARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/data/nyc-2013-01.jsonl.gz");

/// A generous limit on every wait. Reaching it fails the test.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// Returns a JSON line `{"n":…}` for each number.
pub(crate) fn lines(numbers: impl IntoIterator<Item = u32>) -> String {
    numbers.into_iter().map(|n| format!("{{\"n\":{n}}}\n")).collect()
}

/// Polls until `condition` holds, and returns the last value.
pub(crate) fn until<T: std::fmt::Debug>(what: &str, mut poll: impl FnMut() -> T, condition: impl Fn(&T) -> bool) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let seen = poll();
        if condition(&seen) {
            return seen;
        }
        assert!(Instant::now() < deadline, "{what}: timed out with {seen:#?}");
    }
}
