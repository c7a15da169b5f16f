//! Connects the log, which stores summaries and skips blocks, with the core, which knows what entries contain.

use bytes::Bytes;
use enroute_broker::{BlockFilter, ReadFilter, SummaryBuilder};
use enroute_log::{Selector, Summariser, SummarySettings};
use std::path::Path;

pub(super) const DIRECTORY: &str = "log.summaries";
/// With blocks of this size, summaries take about 2 % of the log.
const BLOCK_BYTES: u64 = 256 << 10;

/// The settings for the summaries of the log in a data directory.
pub fn settings(data_dir: &Path) -> SummarySettings {
    SummarySettings {
        dir: data_dir.join(DIRECTORY),
        version: SummaryBuilder::VERSION,
        block_bytes: BLOCK_BYTES,
        summariser: || Box::new(EventSummariser::default()),
    }
}

#[derive(Default)]
struct EventSummariser(SummaryBuilder);

impl Summariser for EventSummariser {
    fn add(&mut self, entry: &Bytes) {
        self.0.add(entry);
    }

    fn finish(&mut self) -> Vec<u8> {
        self.0.finish()
    }
}

/// The blocks and entries that one read needs.
pub(super) struct Selection<'a> {
    blocks: BlockFilter,
    entries: &'a ReadFilter,
}

impl Selection<'_> {
    pub(super) fn new(filter: &ReadFilter) -> Selection<'_> {
        Selection { blocks: filter.for_blocks(), entries: filter }
    }
}

impl Selector for Selection<'_> {
    fn may_select(&self, summary: &[u8]) -> bool {
        self.blocks.may_need(summary)
    }

    fn selects(&self, entry: &Bytes) -> bool {
        self.entries.needs(entry)
    }
}
