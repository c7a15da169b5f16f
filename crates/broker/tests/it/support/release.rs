//! The release whose capabilities and log format a broker has.

use enroute_broker::{extended_start_nonce, start_nonce};

/// All brokers run today's code. One of an earlier release is configured as that release's driver did it, and looks like
/// that release to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    /// Best-effort events only.
    V0_1_0,
    /// Streams and groups, without pacing.
    V0_1_1,
    /// Signals, relays, stored sessions and retained messages.
    V0_1_2,
    /// Stated capabilities and the current log format, as in all releases since 0.1.3.
    Current,
}

impl Release {
    /// The environment variable that makes an earlier release the default.
    pub(crate) const VARIABLE: &str = "ENROUTE_TEST_RELEASE";

    pub(crate) fn start_nonce(self, incarnation: u64) -> u64 {
        match self {
            Release::V0_1_0 => 7,
            Release::V0_1_1 => start_nonce(incarnation as u32),
            Release::V0_1_2 | Release::Current => extended_start_nonce(incarnation as u16),
        }
    }
}

impl Default for Release {
    fn default() -> Release {
        match std::env::var(Release::VARIABLE).ok().as_deref() {
            None => Release::Current,
            Some("0.1.1") => Release::V0_1_1,
            Some("0.1.2") => Release::V0_1_2,
            Some(other) => panic!("{} must be 0.1.1 or 0.1.2, not {other}", Release::VARIABLE),
        }
    }
}
