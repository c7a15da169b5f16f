//! The releases that this one works with, as neighbours and as members of a replica set.

use enroute_types::software::Software;
use enroute_wire::Hello;

/// The oldest release that this one works with.
pub const OLDEST_RELEASE: &str = "0.1.7";
pub(crate) const OWN_RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The name that precedes the release in a broker's software string.
pub(crate) const PRODUCT: &str = "enroute-node";
/// The version of the broker protocol that [`OLDEST_RELEASE`] shares with the releases that are refused.
const SHARED_VERSION: u16 = 2;

/// Whether a release, such as `0.2.0`, is before [`OLDEST_RELEASE`]. A text that names no release counts as too old.
pub fn is_too_old(release: &str) -> bool {
    numbers(release) < numbers(OLDEST_RELEASE)
}

fn numbers(release: &str) -> Option<[u32; 3]> {
    let mut parts = release.split(['.', '-', '+']).map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

/// Returns the release of a hello's sender if that is too old for a link.
pub(crate) fn old_release_of(hello: &Hello) -> Option<&str> {
    if hello.versions.max > SHARED_VERSION {
        return None;
    }
    let product = Software::parse_broker(hello.software.as_str()).product;
    let release = product.strip_prefix(PRODUCT).map_or("unknown", str::trim);
    is_too_old(release).then_some(release)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        for release in ["0.1.0", "0.1.6", "0.0.9", "0.2", "unknown", ""] {
            assert!(is_too_old(release), "{release}");
        }
        for release in [OLDEST_RELEASE, OWN_RELEASE, "0.1.10", "0.2.0-rc.1", "1.0.0"] {
            assert!(!is_too_old(release), "{release}");
        }
    }
}
