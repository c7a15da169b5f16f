//! The file that notes the lineage as soon as entries are applied, which is before the event log commits them.
//!
//! It is never synced, and all errors are ignored. Without it, a replica only knows of fewer committed entries.

use super::disk::private_file;
use super::encoding;
use crate::lineage::Lineage;
use crc32c::crc32c;
use enroute_log::{Disk as _, RealDisk};
use std::fs::{self, File};
use std::path::Path;

const FILE: &str = "lineage";

pub(crate) struct LineageNote(Option<File>);

impl LineageNote {
    /// Opens the note in the directory of the event log, and returns its content.
    pub(crate) fn open(dir: &Path) -> (LineageNote, Lineage) {
        let path = dir.join(FILE);
        (LineageNote(private_file().open(&path).ok()), read(&path).unwrap_or_default())
    }

    pub(crate) fn write(&self, lineage: &Lineage) {
        let mut bytes = Vec::new();
        encoding::put(&mut bytes, lineage);
        let header = [bytes.len() as u32, crc32c(&bytes)].map(u32::to_le_bytes);
        if let Some(file) = &self.0 {
            let _ = RealDisk.write(file, 0, &[header.as_flattened(), &bytes].concat());
        }
    }
}

fn read(path: &Path) -> Option<Lineage> {
    let bytes = fs::read(path).ok()?;
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let content = rest.get(..u32::from_le_bytes(*length) as usize);
    encoding::take(&mut content.filter(|content| crc32c(content) == u32::from_le_bytes(*checksum))?, path).ok()
}
