//! The old names of renamed items.

/// Old name of [`MAX_V1_ATTRIBUTES`](crate::MAX_V1_ATTRIBUTES).
#[doc(hidden)]
pub use crate::MAX_V1_ATTRIBUTES as FEW_ATTRIBUTES;
/// Old name of [`VerifyError`](crate::VerifyError).
#[doc(hidden)]
pub use crate::VerifyError as Doubt;
/// Old name of [`can_encode`](crate::can_encode).
#[doc(hidden)]
pub use crate::can_encode as carries;
/// Old name of [`mac_input`](crate::mac_input).
#[doc(hidden)]
pub use crate::mac_input as letter_words;
/// Old name of [`supports_keepalive`](crate::supports_keepalive).
#[doc(hidden)]
pub use crate::supports_keepalive as keeps_alive;
/// Old name of [`supports_loss_reports`](crate::supports_loss_reports).
#[doc(hidden)]
pub use crate::supports_loss_reports as tells_losses;
/// Old name of [`supports_narrowing`](crate::supports_narrowing).
#[doc(hidden)]
pub use crate::supports_narrowing as tells_judgements;
/// Old name of [`supports_reliable`](crate::supports_reliable).
#[doc(hidden)]
pub use crate::supports_reliable as promises;
/// Old name of [`supports_signatures`](crate::supports_signatures).
#[doc(hidden)]
pub use crate::supports_signatures as signs;
/// Old name of [`supports_traces`](crate::supports_traces).
#[doc(hidden)]
pub use crate::supports_traces as traces;
/// Old name of [`verify_mac`](crate::verify_mac).
#[doc(hidden)]
pub use crate::verify_mac as is_letter_believed;
