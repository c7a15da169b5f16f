//! The API of earlier releases, as adapters of the current one. The core itself uses none of it.

mod handle;
mod names;
mod output;

pub(crate) use handle::OutputAdapter;
pub use names::{Room, is_parcel};
pub use output::{Output, OutputExt};
