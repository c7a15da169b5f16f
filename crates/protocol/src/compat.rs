//! The old names of renamed items.

use crate::{Denial, LinkState};
use enroute_filter::Filter;

/// Old name of [`BrokerIncarnation`](crate::BrokerIncarnation).
#[doc(hidden)]
pub use crate::BrokerIncarnation as Life;
/// Old name of [`ConsumerLimits`](crate::ConsumerLimits).
#[doc(hidden)]
pub use crate::ConsumerLimits as Portion;
/// Old name of [`ControlBatch`](crate::ControlBatch).
#[doc(hidden)]
pub use crate::ControlBatch as Letters;
/// Old name of [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
#[doc(hidden)]
pub use crate::MAX_BATCH_BYTES as MAX_LETTERS_BYTES;
/// Old name of [`MAX_BATCH_MESSAGES`](crate::MAX_BATCH_MESSAGES).
#[doc(hidden)]
pub use crate::MAX_BATCH_MESSAGES as MAX_LETTERS;
/// Old name of [`MemberOptions`](crate::MemberOptions).
#[doc(hidden)]
pub use crate::MemberOptions as Sharing;
/// Old name of [`RecordVersions`](crate::RecordVersions).
#[doc(hidden)]
pub use crate::RecordVersions as Held;

impl Denial {
    /// Old name of [`Denial::with_permitted`].
    #[must_use]
    #[doc(hidden)]
    pub fn but(self, may: Filter, instead: Option<Filter>) -> Denial {
        self.with_permitted(may, instead)
    }
}

impl LinkState {
    /// Old name of [`LinkState::has_same_content`].
    #[doc(hidden)]
    pub fn says_the_same(&self, other: &LinkState) -> bool {
        self.has_same_content(other)
    }
}
