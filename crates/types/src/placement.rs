//! The facts about a core broker that decide which links it gets, and what they cost.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most bytes in the name of a region.
const MAX_REGION_BYTES: usize = 63;

/// Where a broker stands. It follows the fields of a signed [`LinkState`](crate::LinkState).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The name of its region.
    pub region: Option<Arc<str>>,
    /// Whether the broker dials only its configured peers.
    pub has_fixed_links: bool,
}

impl Placement {
    /// Whether a text can be the name of a region. Such a name needs no quoting in a log, a page or a metric's label.
    pub fn is_region_name(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        (1..=MAX_REGION_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
    }

    /// Whether both brokers have a region, and those differ.
    pub fn is_apart_from(&self, other: &Placement) -> bool {
        self.region.as_ref().zip(other.region.as_ref()).is_some_and(|(own, theirs)| own != theirs)
    }
}
