//! Reads a deleted file, and frees its space meanwhile. A full disk can then take a copy of what has been read.
//!
//! Every file system can shorten a file at its end, but only some can free its start. The blocks are therefore
//! reversed first, and then taken from the end. A file that cannot be reversed safely is held in memory instead.

use crate::platform::may_have_other_links;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::path::Path;

const BLOCK_BYTES: usize = 512 << 10;

pub(crate) struct Drain {
    /// The whole blocks that have not been read yet, the next one last.
    file: Option<File>,
    blocks: u64,
    /// The block that is being read.
    current: Cursor<Vec<u8>>,
    /// The bytes after the last whole block.
    tail: Vec<u8>,
}

impl Drain {
    /// Deletes a file, and returns a reader of its content.
    pub(crate) fn open(path: &Path) -> io::Result<Drain> {
        let mut file = File::options().read(true).write(true).open(path)?;
        let metadata = file.metadata()?;
        let blocks = metadata.len() / BLOCK_BYTES as u64;
        // Even an overwrite needs free space if the file has holes, or the file system copies on write.
        if may_have_other_links(&metadata) || rewrite_unchanged(&mut file, blocks).is_err() {
            let tail = fs::read(path)?;
            fs::remove_file(path)?;
            return Ok(Drain { file: None, blocks: 0, current: Cursor::default(), tail });
        }
        // An interruption must not leave a reversed file.
        fs::remove_file(path)?;
        let tail = take_end(&mut file, blocks)?;
        for front in 0..blocks / 2 {
            swap_blocks(&mut file, front, blocks - 1 - front)?;
        }
        Ok(Drain { file: Some(file), blocks, current: Cursor::default(), tail })
    }

    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let Some(file) = self.file.as_mut().filter(|_| self.blocks > 0) else {
            return Ok(std::mem::take(&mut self.tail));
        };
        self.blocks -= 1;
        take_end(file, self.blocks)
    }
}

impl Read for Drain {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.next_block()?);
        }
        self.current.read(bytes)
    }
}

/// Proves that the blocks can be overwritten. A failure leaves them as they are.
fn rewrite_unchanged(file: &mut File, blocks: u64) -> io::Result<()> {
    for block in 0..blocks {
        let bytes = read_block(file, block)?;
        write_block(file, block, &bytes)?;
    }
    file.sync_data()
}

/// Removes the last block from the file, and returns it.
fn take_end(file: &mut File, block: u64) -> io::Result<Vec<u8>> {
    let bytes = read_block(file, block)?;
    file.set_len(offset_of(block))?;
    Ok(bytes)
}

fn swap_blocks(file: &mut File, front: u64, back: u64) -> io::Result<()> {
    let front_bytes = read_block(file, front)?;
    let back_bytes = read_block(file, back)?;
    write_block(file, front, &back_bytes)?;
    write_block(file, back, &front_bytes)
}

fn read_block(file: &mut File, block: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(BLOCK_BYTES);
    file.seek(SeekFrom::Start(offset_of(block)))?;
    file.take(BLOCK_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn write_block(file: &mut File, block: u64, bytes: &[u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset_of(block)))?;
    file.write_all(bytes)
}

fn offset_of(block: u64) -> u64 {
    block * BLOCK_BYTES as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_is_read_in_order_and_takes_no_space_afterwards() {
        let dir = enroute_testkit::TempDir::new("drain");
        let path = dir.join("segment");
        for length in [0, 1, BLOCK_BYTES, 2 * BLOCK_BYTES, 3 * BLOCK_BYTES - 1, 5 * BLOCK_BYTES + 1] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            fs::write(&path, &content).unwrap();
            let mut drain = Drain::open(&path).unwrap();
            let mut read = Vec::new();
            while drain.by_ref().take(100_000).read_to_end(&mut read).unwrap() > 0 {
                let on_disk = drain.file.as_ref().map_or(0, |file| file.metadata().unwrap().len());
                assert!(on_disk as usize + read.len() <= length);
            }
            assert!(read == content && !path.exists(), "{length} bytes");
        }
    }

    #[test]
    fn another_link_keeps_the_content() {
        let dir = enroute_testkit::TempDir::new("drain-link");
        let content: Vec<u8> = (0..3 * BLOCK_BYTES).map(|at| (at % 251) as u8).collect();
        fs::write(dir.join("segment"), &content).unwrap();
        fs::hard_link(dir.join("segment"), dir.join("original")).unwrap();
        let mut read = Vec::new();
        Drain::open(&dir.join("segment")).unwrap().read_to_end(&mut read).unwrap();
        assert!(read == content && fs::read(dir.join("original")).unwrap() == content);
    }
}
