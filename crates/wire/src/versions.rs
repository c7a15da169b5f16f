//! The protocol versions that this crate speaks. A connection uses the [highest](VersionRange::highest_common) that
//! both sides speak, and is refused if there is none.

use crate::VersionRange;

/// The versions of the protocol between brokers that this crate speaks.
pub const BROKER_VERSIONS: VersionRange = VersionRange { min: 2, max: 3 };
/// The versions of the client protocol that this crate speaks.
pub const CLIENT_VERSIONS: VersionRange = VersionRange { min: 7, max: 7 };

/// Whether this version of the broker protocol carries the [signatures of records](crate::Claim).
pub const fn supports_signatures(version: u16) -> bool {
    version >= 2
}
