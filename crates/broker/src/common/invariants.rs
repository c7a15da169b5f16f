//! The means with which each owner checks its invariants, which hold between two inputs.
//!
//! Only simulations and tests run the checks. A violation is an error and never a panic.

use std::collections::BTreeSet;
use std::fmt::Debug;

/// The first invariant that does not hold, if there is one.
pub(crate) type Checked = Result<(), String>;

/// Returns the formatted description of a violation unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($violation:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($violation)+));
        }
    };
}
pub(crate) use ensure;

/// The most reads from the log that may be pending beyond those that their owners wait for. An owner that ends or starts
/// again abandons its read.
pub(crate) const MAX_ABANDONED_READS: usize = 256;

/// Checks that the owners of some pending reads from the log differ. The end of a read starts its owner's next one, so
/// further reads would multiply.
pub(crate) fn check_one_read_each<T: Ord + Debug + Copy>(owners: impl Iterator<Item = T>) -> Checked {
    let mut seen = BTreeSet::new();
    for owner in owners {
        ensure!(seen.insert(owner), "more than one read from the log is pending for {owner:?}");
    }
    Ok(())
}
