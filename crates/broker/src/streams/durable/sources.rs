//! The other brokers that have durable events, remembered across restarts.
//!
//! A replay has to report a source that is down, also if this broker has restarted since it last saw that source. A
//! broker without a log has nowhere to record them, and knows only the sources of its current incarnation.

use super::{LogRecord, OnCommit, Storage};
use crate::context::Context;
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::Streams;
use crate::{BrokerId, Position};
use std::time::Duration;

/// A remembered source is forgotten after this running time without contact, so that a retired broker stops causing
/// gaps.
const SOURCE_MEMORY: Duration = Duration::from_secs(7 * 86_400);

impl Storage {
    /// The sources that the log has recorded.
    pub(crate) fn remembered_sources(&self, cx: &Context) -> impl Iterator<Item = BrokerId> {
        let running = cx.uptime();
        let sources = self.ledger.sources.iter();
        sources.filter(move |(_, seen)| running.since(**seen) < SOURCE_MEMORY).map(|(source, _)| *source)
    }

    /// Records a source, as soon as the log has begun.
    pub(crate) fn note_source(&mut self, source: BrokerId, cx: &mut Context) {
        self.unrecorded_sources.insert(source);
        if self.stored != Position::default() {
            self.record_sources(cx);
        }
    }

    pub(super) fn record_sources(&mut self, cx: &mut Context) {
        while let Some(source) = self.unrecorded_sources.pop_first() {
            let running = cx.uptime();
            let seen = self.ledger.sources.get(&source);
            if seen.is_none_or(|seen| running.since(*seen) > SOURCE_MEMORY / 7) {
                self.append(&LogRecord::SourceSeen { source, at: running }, None, OnCommit::Nothing, cx);
            }
        }
    }
}

impl Streams {
    /// Updates the times of contact for the next checkpoint.
    pub(super) fn refresh_sources(&mut self, net: &Network) {
        let running = net.cx.uptime();
        let mut sources = std::mem::take(&mut self.storage.ledger.sources);
        sources.retain(|source, seen| {
            if net.router.topology().route(self.proxy_or_source((*source, Stream::Durable))).is_some() {
                *seen = running;
            }
            running.since(*seen) < SOURCE_MEMORY
        });
        self.storage.ledger.sources = sources;
    }
}
