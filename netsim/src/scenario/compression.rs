//! The field `links.compression`.

use serde::{Deserialize, Serialize};

/// The brokers' setting `compression`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Compression {
    /// While the link is the bottleneck, and always at a metered broker.
    Auto,
    /// Always.
    On,
    /// Never.
    Off,
}

impl Compression {
    /// Its name in a scenario and in a broker's configuration.
    pub fn name(self) -> &'static str {
        match self {
            Compression::Auto => "auto",
            Compression::On => "on",
            Compression::Off => "off",
        }
    }
}
