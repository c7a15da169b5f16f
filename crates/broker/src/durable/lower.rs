//! The owners below this layer, and the translation of their values.

use crate::envelope::{PositionKind, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::leaf::LeafStreams;
use crate::streams::pacing::Pacer;
use crate::streams::readers::Readers;
use crate::streams::replay::Replays;
use crate::streams::sources::Sources;
use crate::{BrokerId, Gap, Position};

/// The lower owners, for the methods that need most of them. A change of a subscription, for example, stores the
/// cursors, restarts the feed and begins a replay.
pub(crate) struct Lower<'a> {
    pub(crate) journal: &'a mut Journal,
    pub(crate) pacer: &'a mut Pacer,
    pub(crate) sources: &'a mut Sources,
    pub(crate) readers: &'a mut Readers,
    pub(crate) replays: &'a mut Replays,
    pub(crate) leaf_streams: &'a mut LeafStreams,
}

impl Lower<'_> {
    pub(super) fn is_catching_up(&self, net: &Network) -> bool {
        is_catching_up(self.leaf_streams, self.replays, self.readers, self.sources, net)
    }

    /// This broker's offset in the durable stream of each source.
    pub(super) fn durable_offsets(&self) -> impl Iterator<Item = (BrokerId, Position)> {
        let durable = self.readers.offsets().filter(|((_, stream), _)| *stream == Stream::Durable);
        durable.map(|((source, _), at)| (source, at))
    }

    /// The same for the sources in which it has a position.
    pub(super) fn durable_positions(&self) -> impl Iterator<Item = (BrokerId, Position)> {
        self.durable_offsets().filter_map(|(source, at)| Some((source, decode_position(at)?)))
    }

    /// Whether an earlier incarnation has written to the log.
    pub(super) fn has_earlier_runs(&self) -> bool {
        decode_position(self.journal.recovered_upto()).is_some()
    }
}

/// Whether a backlog of durable events is known to be on its way.
pub(crate) fn is_catching_up(
    leaf_streams: &LeafStreams,
    replays: &Replays,
    readers: &Readers,
    sources: &Sources,
    net: &Network,
) -> bool {
    leaf_streams.is_catching_up(readers, sources, net) || replays.archive.is_catching_up()
}

/// The log and the messages use position 0.0 for no position.
pub(super) fn decode_position(at: Position) -> Option<Position> {
    (at.is_set()).then_some(at)
}

/// The position after which a gap begins. It has none if its reader had no position in the source.
pub(super) fn start_of_gap(gap: Gap) -> Option<Position> {
    (gap.after.incarnation != 0).then(|| gap.after.into())
}
