//! The places to which a source sends its responses, and from which it reads their older events.

use super::Sources;
use crate::envelope::FetchResponse;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;

/// The part of this broker that fetches from the streams which the broker serves itself.
///
/// It handles each message of a response before the source produces the next one, and may start or cancel fetches
/// meanwhile. A local response is therefore never encoded or buffered.
pub(crate) trait LocalRequester {
    /// Whether the fetch with this number still waits for its response.
    fn is_waiting(&self, fetch: u64) -> bool;

    fn on_response(
        &mut self,
        part: FetchResponse,
        sources: &mut Sources,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    );
}

/// The arguments of every method that may continue a response.
pub(crate) struct Outlets<'a> {
    pub(crate) journal: &'a mut Journal,
    pub(crate) pacer: &'a mut Pacer,
    pub(crate) requester: &'a mut dyn LocalRequester,
}
