//! The types of the settings that two linked brokers must agree on.

use enroute_wire::LinkFeatures;
use serde::{Deserialize, Serialize};

/// When the events on a link between brokers are compressed. If the two brokers differ, `Off` overrides `On`, and `On`
/// overrides `Auto`. The result holds for both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Compression {
    /// While the link is the bottleneck.
    #[default]
    Auto,
    /// Always, which suits a link that is paid for by volume.
    On,
    /// Never.
    Off,
}

impl Compression {
    /// The features that a broker with this setting announces.
    pub(crate) fn features(self) -> LinkFeatures {
        match self {
            Compression::Auto => LinkFeatures::PROBES.with(LinkFeatures::COMPRESSION),
            Compression::On => Compression::Auto.features().with(LinkFeatures::ALWAYS_COMPRESS),
            Compression::Off => LinkFeatures::PROBES,
        }
    }

    /// The mode of a link to a neighbour that has announced these features.
    pub(crate) fn negotiate(self, neighbour: LinkFeatures) -> Compression {
        match self {
            _ if !neighbour.contains(LinkFeatures::COMPRESSION) => Compression::Off,
            Compression::Auto if neighbour.contains(LinkFeatures::ALWAYS_COMPRESS) => Compression::On,
            own => own,
        }
    }
}

/// The values of the setting `signatures`. Both mean the same, because routing records always need their signatures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Signatures {
    /// `"check"`
    #[default]
    Check,
    /// `"require"`
    Require,
}
