//! The means with which each owner checks its invariants, which hold between two inputs.
//!
//! Only simulations and tests run the checks. A violation is an error and never a panic.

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
pub(super) use ensure;
