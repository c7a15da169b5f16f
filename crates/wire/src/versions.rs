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

/// Whether an encoded event may be sent to a broker that speaks this version. Version 1 allows 256 attributes.
#[inline]
pub fn can_encode(version: u16, event: &[u8]) -> bool {
    // The number of attributes is in the third and fourth byte.
    let attributes = || event.first_chunk().map_or(0, |&[_, _, low, high]| u16::from_le_bytes([low, high]));
    // Any other first byte marks a control message in an event frame, which forwarding brokers do not inspect.
    version >= 2 || event.first() != Some(&1) || attributes() <= 256
}
