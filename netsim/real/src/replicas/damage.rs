//! Damages the files of a stopped replica.

use rand::seq::SliceRandom;
use rand::{Rng, RngExt};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// A way to damage a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Method {
    FlipBit,
    Truncate,
}

/// Chooses files so that all kinds of them are damaged equally often.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The number of times that each method was applied to each kind of file.
    pub(super) counts: BTreeMap<(String, Method), u64>,
}

impl Damage {
    /// Damages one file below `directory`, and describes the change.
    pub(super) fn apply(&mut self, directory: &Path, method: Method, random: &mut impl Rng) -> io::Result<String> {
        let mut files = Vec::new();
        list_files(directory, Path::new(""), &mut files)?;
        files.sort();
        files.shuffle(random);
        let key = |file: &Path| (kind_of(file), method);
        let file = files.iter().min_by_key(|file| self.counts.get(&key(file)));
        let file = file.ok_or_else(|| io::Error::other(format!("{} has no files", directory.display())))?;
        *self.counts.entry(key(file)).or_default() += 1;

        let path = directory.join(file);
        let bytes = fs::read(&path)?;
        // The zeros at the end of a segment are reserved space, in which damage would be harmless.
        let used = bytes.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
        let (offset, mut handle) = (random.random_range(0..used), File::options().write(true).open(&path)?);
        match method {
            Method::FlipBit => {
                handle.seek(SeekFrom::Start(offset as u64))?;
                handle.write_all(&[bytes[offset] ^ (1 << random.random_range(0..8))])?;
            }
            Method::Truncate => handle.set_len(offset as u64)?,
        }
        Ok(format!("{} at byte {offset} of {used}", file.display()))
    }
}

/// Lists the files that are not empty, relative to `root`. The file `spare` holds only a deleted segment.
fn list_files(root: &Path, relative: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(relative))? {
        let entry = entry?;
        let (path, metadata) = (relative.join(entry.file_name()), entry.metadata()?);
        if metadata.is_dir() {
            list_files(root, &path, files)?;
        } else if metadata.len() > 0 && entry.file_name() != "spare" {
            files.push(path);
        }
    }
    Ok(())
}

/// Files whose paths differ only in their numbers are of one kind.
fn kind_of(file: &Path) -> String {
    let mut kind = file.to_string_lossy().replace(|character: char| character.is_ascii_digit(), "*");
    while kind.contains("**") {
        kind = kind.replace("**", "*");
    }
    kind
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_netsim::seeded;

    #[test]
    fn each_kind_of_file_is_damaged_in_turn_within_its_used_part() {
        let directory = enroute_testkit::TempDir::new("damage");
        fs::create_dir_all(directory.join("log")).unwrap();
        let (names, content) = (["manifest", "log/01.log", "log/02.log", "log/03.log"], [7, 7, 0, 0, 0, 0, 0, 0]);
        let (mut damage, mut random) = (Damage::default(), seeded(1, "damage"));
        for method in [Method::FlipBit, Method::Truncate].repeat(4) {
            for name in names {
                fs::write(directory.join(name), content).unwrap();
            }
            damage.apply(&directory, method, &mut random).unwrap();
            let after = names.map(|name| fs::read(directory.join(name)).unwrap());
            assert_eq!(after.iter().filter(|bytes| !bytes.starts_with(&[7, 7])).count(), 1);
        }
        assert_eq!(damage.counts.values().collect::<Vec<_>>(), [&2; 4]);
        assert_eq!(damage.counts[&("log/*.log".to_owned(), Method::FlipBit)], 2);
    }
}
