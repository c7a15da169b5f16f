//! A broker's statement of the protocols that it understands. Only this module knows the bits.

use crate::is_replicated;

/// The protocols of every supported release. Release 0.1.7 uses a protocol only with the peers that state its bit.
const PROTOCOLS: u64 = 0x0efa_3f5f;
/// Set by a replicated broker. Others learn that from its start nonce, which arrives earlier.
const REPLICATED_BIT: u64 = 1 << 5;
/// No release before 0.1.7 sets this bit.
const SUPPORTED_BIT: u64 = 1 << 26;
/// A leaf's plain subscriptions read its feeds, and one of those brings reliable events. Release 0.1.7 lacks this bit.
const PLAIN_FEEDS_BIT: u64 = 1 << 28;

/// The statement of one broker, or of all brokers on a path. [`Statement::NONE`] is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Statement(pub(super) u64);

impl Statement {
    /// The statement in a message that has none.
    pub(crate) const NONE: Statement = Statement(0);

    /// The statement of this broker, which has the given start nonce.
    pub(crate) fn own(start_nonce: u64) -> Statement {
        Statement(PROTOCOLS | PLAIN_FEEDS_BIT | if is_replicated(start_nonce) { REPLICATED_BIT } else { 0 })
    }

    /// Whether all brokers that the statement describes run a supported release.
    pub(crate) fn is_supported(self) -> bool {
        self.0 & SUPPORTED_BIT != 0
    }

    pub(crate) fn has_plain_feeds(self) -> bool {
        self.0 & PLAIN_FEEDS_BIT != 0
    }

    /// The statement for a path that continues through another broker.
    pub(crate) fn through(self, hop: Statement) -> Statement {
        Statement(self.0 & hop.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{replicated_start_nonce, start_nonce};

    #[test]
    fn a_broker_states_the_bits_of_release_0_1_7_and_its_own() {
        assert_eq!(Statement::own(start_nonce(u16::MAX)).0, 0x1efa_3f5f);
        assert_eq!(Statement::own(replicated_start_nonce(7)).0, 0x1efa_3f7f);
    }

    #[test]
    fn one_older_broker_makes_a_path_unsupported() {
        let own = Statement::own(start_nonce(1));
        let of_0_1_6 = Statement(0x02fa_3f5f);
        assert!(own.through(Statement(u64::MAX)).is_supported());
        assert!(!own.through(of_0_1_6).is_supported());
        assert!(own.has_plain_feeds() && !own.through(Statement(PROTOCOLS)).has_plain_feeds());
        assert!(!Statement::NONE.is_supported());
    }
}
