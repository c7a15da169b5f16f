//! Reads the selected entries of a log, and skips the blocks that have none.

use super::blocks::Block;
use super::{Selector, Summaries};
use crate::reader::{After, ReadResult, Reader};
use crate::segment::{IndexEntry, WriteScanner, add_to_index, path};
use crate::{Entry, Error};

/// A read scans at most this multiple of the size that it may return, so that it does not delay a commit for long.
const SCAN_FACTOR: usize = 4;

impl Summaries {
    /// See [`Log::read_selected`](crate::Log::read_selected).
    pub(crate) fn read(
        &mut self,
        mut after: After,
        max_bytes: usize,
        selector: &dyn Selector,
    ) -> Result<ReadResult, Error> {
        let reader = self.reader.clone();
        let lost = reader.table().plan_read(&after).lost;
        loop {
            let plan = reader.table().plan_read(&after);
            let found = read_segment(&reader, self.blocks(plan.number), &after, max_bytes, selector)?;
            if found.end || !found.entries.is_empty() {
                return Ok(ReadResult { lost, ..found });
            }
            after = After::Position(plan.upto);
        }
    }
}

fn read_segment(
    reader: &Reader,
    mut blocks: &[Block],
    after: &After,
    max_bytes: usize,
    selector: &dyn Selector,
) -> Result<ReadResult, Error> {
    // The plan is made again because loading the blocks extends the segment's index.
    let plan = reader.table().plan_read(after);
    let mut scanner = WriteScanner::new(path(&reader.dir, plan.number), plan.seed, &plan.index_entry, plan.upto)?;
    let (mut entries, mut last_omitted, mut index) = (Vec::new(), None, vec![plan.index_entry]);
    let (mut selected_bytes, mut scanned_bytes, mut has_skipped) = (0, 0, false);
    while scanner.reached < plan.upto
        && (entries.is_empty() || selected_bytes < max_bytes && scanned_bytes / SCAN_FACTOR < max_bytes)
    {
        let has_begun = !entries.is_empty();
        if has_begun && let Some(write) = skip_blocks(&mut blocks, scanner.offset, selector) {
            scanner.skip_to(&write)?;
            has_skipped = true;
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

/// Finds the next write to read, if that is not the one at `offset`, and drops the blocks before it.
///
/// The last write of the last block is always read, because its last entry tells the caller where to continue.
fn skip_blocks(blocks: &mut &[Block], offset: u64, selector: &dyn Selector) -> Option<IndexEntry> {
    *blocks = &blocks[blocks.partition_point(|block| block.last_write.offset < offset)..];
    let write = match blocks.iter().find(|block| selector.may_select(&block.summary)) {
        Some(block) => block.first_write,
        None => blocks.last()?.last_write,
    };
    (write.offset > offset).then_some(write)
}
