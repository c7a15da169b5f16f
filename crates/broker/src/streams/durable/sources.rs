//! The other brokers that have durable events, remembered across restarts.
//!
//! A replay has to report a source that is down, also if this broker has restarted since it last saw that source. A broker
//! without a log has nowhere to record them, and knows only the sources of its current incarnation.

use super::{Then, What};
use crate::broker::Broker;
use crate::envelope::Stream;
use crate::{BrokerId, Position};
use std::time::Duration;

/// A remembered source is forgotten after this running time without contact, so that a retired broker stops causing gaps.
const SOURCE_MEMORY: Duration = Duration::from_secs(7 * 86_400);

impl Broker {
    /// The sources that the log has recorded.
    pub(crate) fn remembered_sources(&self) -> impl Iterator<Item = BrokerId> {
        let running = self.net.cx.running();
        let sources = self.storage.ledger.sources.iter();
        sources.filter(move |(_, seen)| running.since(**seen) < SOURCE_MEMORY).map(|(source, _)| *source)
    }

    /// Records a source, as soon as the log has begun.
    pub(crate) fn note_source(&mut self, source: BrokerId) {
        self.storage.unrecorded_sources.insert(source);
        if self.storage.stored != Position::default() {
            self.record_sources();
        }
    }

    pub(super) fn record_sources(&mut self) {
        while let Some(source) = self.storage.unrecorded_sources.pop_first() {
            let running = self.net.cx.running();
            let seen = self.storage.ledger.sources.get(&source);
            if seen.is_none_or(|seen| running.since(*seen) > SOURCE_MEMORY / 7) {
                self.append(&What::SourceSeen { source, at: running }, None, Then::Nothing);
            }
        }
    }

    /// Updates the times of contact for the next checkpoint.
    pub(super) fn refresh_sources(&mut self) {
        let running = self.net.cx.running();
        let mut sources = std::mem::take(&mut self.storage.ledger.sources);
        sources.retain(|source, seen| {
            if self.net.router.topology().route(self.speaker_for((*source, Stream::Durable))).is_some() {
                *seen = running;
            }
            running.since(*seen) < SOURCE_MEMORY
        });
        self.storage.ledger.sources = sources;
    }
}
