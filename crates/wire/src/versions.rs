//! The protocol versions that this crate speaks. A connection uses the [highest](VersionRange::highest_common) that
//! both sides speak, and is refused if there is none.

use crate::VersionRange;

/// The versions of the protocol between brokers that this crate speaks. Release 0.1.7 has version 2. Version 3 has the
/// same bytes, and lets a later release refuse that one by its number.
pub const BROKER_VERSIONS: VersionRange = VersionRange { min: 2, max: 3 };
/// The versions of the client protocol that this crate speaks.
pub const CLIENT_VERSIONS: VersionRange = VersionRange { min: 7, max: 7 };
