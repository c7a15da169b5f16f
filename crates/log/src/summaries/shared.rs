//! Shares the summaries between the writer and the readers. Neither holds the lock while it reads a file.

use super::blocks::Block;
use super::{Summaries, SummarySettings, file};
use crate::reader::Reader;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The bytes of the log that one step of a rebuild reads. A commit may have to wait for one step.
const REBUILD_STEP_BYTES: u64 = 512 << 10;

#[derive(Clone)]
pub(crate) struct SharedSummaries(Arc<Mutex<Summaries>>);

impl SharedSummaries {
    pub(crate) fn open(settings: SummarySettings, reader: Reader) -> SharedSummaries {
        SharedSummaries(Arc::new(Mutex::new(Summaries::open(settings, reader))))
    }

    /// The caller must not hold the lock of the segment table.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Summaries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does one step of building the missing summaries. Returns false if there was nothing to do.
    pub(crate) fn rebuild_step(&self) -> bool {
        let mut summaries = self.lock();
        let Some((fingerprint, mut builder)) = summaries.rebuild.take() else { return summaries.begin_rebuild() };
        let dir = summaries.reader.dir.clone();
        drop(summaries);
        let read = builder.read(&dir, fingerprint.last, REBUILD_STEP_BYTES);
        self.lock().continue_rebuild(fingerprint, builder, read);
        true
    }

    /// The blocks of a segment that have valid summaries.
    pub(super) fn blocks(&self, number: u64) -> Vec<Block> {
        let mut summaries = self.lock();
        if number == summaries.active.number {
            summaries.verify_active();
            return summaries.active.blocks.clone();
        }
        let Some(fingerprint) = summaries.stored_fingerprint(number) else { return Vec::new() };
        let (cached, dir) = (summaries.take_cached(&fingerprint), summaries.settings.dir.clone());
        drop(summaries);
        let blocks = cached.or_else(|| file::read(&dir, &fingerprint));
        self.lock().note_loaded(fingerprint, blocks.clone());
        blocks.unwrap_or_default()
    }
}
