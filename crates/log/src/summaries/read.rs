//! Reads the selected entries of a log, and skips the blocks that have none.

use super::blocks::Block;
use super::{Selector, SharedSummaries};
use crate::reader::{After, ReadPlan, ReadResult, Reader};
use crate::segment::{IndexEntry, WriteScanner, add_to_index, path};
use crate::{Entry, Error};

/// A read scans at most this multiple of the size that it may return, so that it does not delay others for long.
const SCAN_FACTOR: usize = 4;

/// Reads committed entries from any thread, and uses the log's summaries to skip blocks.
#[derive(Clone)]
pub struct SelectiveReader {
    pub(crate) reader: Reader,
    pub(crate) summaries: Option<SharedSummaries>,
}

impl SelectiveReader {
    /// As [`Log::read_selected`](crate::Log::read_selected), or as [`Reader::read`] if there is no selector.
    ///
    /// # Errors
    /// As [`Reader::read`].
    pub fn read(&self, after: After, max_bytes: usize, selector: Option<&dyn Selector>) -> Result<ReadResult, Error> {
        let Some((summaries, selector)) = self.summaries.as_ref().zip(selector) else {
            return self.reader.read(after, max_bytes);
        };
        self.reader.read_segments(after, |plan, after| {
            let mut blocks = summaries.blocks(plan.number);
            // The writer may have added blocks since the plan was made.
            blocks.retain(|block| block.last_write.stamp.stored < plan.upto);
            // Loading the blocks extends the segment's index, which may now have a closer start.
            let closer = self.reader.table().plan_read(after);
            let index_entry = if closer.number == plan.number { closer.index_entry } else { plan.index_entry };
            read_segment(&self.reader, &ReadPlan { index_entry, ..*plan }, &blocks, after, max_bytes, selector)
        })
    }
}

fn read_segment(
    reader: &Reader,
    plan: &ReadPlan,
    blocks: &[Block],
    after: &After,
    max_bytes: usize,
    selector: &dyn Selector,
) -> Result<ReadResult, Error> {
    let mut scanner = WriteScanner::new(path(&reader.dir, plan.number), plan.seed, &plan.index_entry, plan.upto)?;
    let mut entries = Vec::new();
    let mut last_omitted = None;
    let mut index = vec![plan.index_entry];
    let mut selected_bytes = 0;
    let mut scanned_bytes = 0;
    let mut has_skipped = false;
    // The offset of the last write that is known to be needed.
    let mut needed_upto = 0;
    while scanner.reached < plan.upto
        && (entries.is_empty() || selected_bytes < max_bytes && scanned_bytes / SCAN_FACTOR < max_bytes)
    {
        let has_begun = !entries.is_empty();
        if has_begun
            && scanner.offset > needed_upto
            && let Some((first, last)) = next_writes(blocks, scanner.offset, selector)
        {
            needed_upto = last.offset;
            if first.offset > scanner.offset {
                scanner.skip_to(&first)?;
                has_skipped = true;
            }
        }
        let write = match scanner.next(|head| has_begun || after.overlaps(head)) {
            Ok(write) => write,
            Err(error) if !has_begun => return Err(error),
            // Return the intact entries first. A later read starts at the damage and reports it.
            Err(_) => break,
        };
        // The index only grows at its end, so a hole in it would stay.
        if !has_skipped {
            add_to_index(&mut index, write.index_entry);
        }
        scanned_bytes += if has_begun { write.head.length as usize } else { 0 };
        for entry in write.entries.into_iter().filter(|entry| after.includes(entry)) {
            if selector.selects(&entry.bytes) {
                selected_bytes += size_of::<Entry>() + entry.bytes.len();
            } else if !entries.is_empty() {
                last_omitted = Some(entry);
                continue;
            }
            last_omitted = None;
            entries.push(entry);
        }
    }
    entries.extend(last_omitted);
    reader.table().extend_index(plan.number, index);
    Ok(ReadResult { entries, end: plan.is_last && scanner.reached >= plan.upto, lost: None })
}

/// The first and the last write of the next needed block, which may contain `offset`. `None` beyond all blocks.
///
/// If no block is needed, the very last write still is, because its last entry tells the caller where to continue.
fn next_writes(blocks: &[Block], offset: u64, selector: &dyn Selector) -> Option<(IndexEntry, IndexEntry)> {
    let rest = &blocks[blocks.partition_point(|block| block.last_write.offset < offset)..];
    match rest.iter().find(|block| selector.may_select(&block.summary)) {
        Some(block) => Some((block.first_write, block.last_write)),
        None => rest.last().map(|block| (block.last_write, block.last_write)),
    }
}
