//! The streams of leaf brokers, where the leaf or its proxy is of an earlier release.

mod backlogs;

pub(super) use backlogs::Backlogs;

use super::Sources;
use super::response::Response;
use crate::Position;
use crate::envelope::Stream;
use crate::interest::Network;

impl Sources {
    /// Moves a response to the current run of a leaf that has no [marker](super::unconfirmed), and so cannot tell which
    /// of its runs had reliable events.
    pub(super) fn skip_runs_of_old_leaf(&self, response: &mut Response, net: &Network) {
        if let Some(incarnation) = self.streams[response.origin].leaf_incarnation
            && response.origin.1 == Stream::Reliable
            && response.at.number == 0
            && response.at != Position::default()
            && !net.is_confirmed(response.origin.0)
        {
            response.at = response.at.max(Position { incarnation, number: 0 });
        }
    }
}
