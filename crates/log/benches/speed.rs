//! Measures the log's speed of storing, reading and recovery, and its memory: `cargo bench -p enroute-log`.
//!
//! It writes 5 GiB below the target directory, or below the directory that is given: `cargo bench -p enroute-log --
//! /mnt/disk`.

use enroute_log::{After, Error, Log, Position, Settings};
use enroute_testkit::TempDir;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const RECORD_BYTES: usize = 300;
/// The duration of the measurement for each batch size.
const MEASURE_TIME: Duration = Duration::from_secs(3);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let given = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let parent = given.map_or(PathBuf::from(env!("CARGO_TARGET_TMPDIR")), PathBuf::from);
    std::fs::create_dir_all(&parent)?;
    let dir = TempDir::new_in(parent, "log-speed")?;
    println!("records of {RECORD_BYTES} bytes, one sync a batch, in {}", dir.display());
    println!("a log that grows to 4 GiB:");
    let mut writer = Writer::new(&dir)?;
    writer.measure(1_000, false, |log, _| log.bytes() < 4 << 30)?;
    // Opening takes longest when the last segment is nearly full.
    for _ in 0..190 {
        writer.store(1_000, Duration::ZERO)?;
    }
    drop(writer);
    recover(&dir)?;

    println!("a log that forgets as much as it stores:");
    let mut writer = Writer::new(&dir)?;
    for batch in [1, 10, 100, 1_000, 10_000] {
        writer.measure(batch, true, |_, time| time < MEASURE_TIME)?;
    }
    Ok(())
}

struct Writer {
    log: Log,
    records: Vec<u8>,
    number: u64,
}

impl Writer {
    fn new(dir: &Path) -> Result<Writer, Error> {
        let _ = std::fs::remove_dir_all(dir);
        let records = (0..1u32 << 20).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        Ok(Writer { log: Log::open(dir, Settings::default())?.0, records, number: 0 })
    }

    fn store(&mut self, batch: u64, running: Duration) -> Result<(), Error> {
        for _ in 0..batch {
            self.number += 1;
            let at = self.number as usize * 977 % (self.records.len() - RECORD_BYTES);
            let position = Position { life: 1, number: self.number };
            self.log.append(position, &self.records[at..at + RECORD_BYTES])?;
        }
        self.log.commit(0, running)?;
        Ok(())
    }

    /// Stores batches for as long as `should_continue` returns true.
    fn measure(
        &mut self,
        batch: u64,
        deletes: bool,
        should_continue: impl Fn(&Log, Duration) -> bool,
    ) -> Result<(), Error> {
        let (first, mut times, start) = (self.number, Vec::new(), Instant::now());
        while should_continue(&self.log, start.elapsed()) {
            let before = Instant::now();
            self.store(batch, start.elapsed())?;
            times.push(before.elapsed());
            if self.log.wants_checkpoint() {
                self.log.begin_segment(&[0; 10_000])?;
                if deletes {
                    self.log.delete_before(self.log.newest())?;
                }
            }
        }
        let speed = (self.number - first) as f64 / start.elapsed().as_secs_f64();
        times.sort_unstable();
        let (median, slow) = (times[times.len() / 2], times[times.len() * 99 / 100]);
        println!(
            "  batches of {batch:>6}: {speed:>9.0} records/s; a batch takes {median:.0?}, 1 in 100 over {slow:.0?}"
        );
        Ok(())
    }
}

fn recover(dir: &Path) -> Result<(), Error> {
    let start = Instant::now();
    let (log, recovered) = Log::open(dir, Settings::default())?;
    println!("  a log of {} MiB opens in {:.0?}", log.bytes() >> 20, start.elapsed());
    let start = Instant::now();
    println!("  {} entries behind the checkpoint, read in {:.0?}", recovered.after_checkpoint.count(), start.elapsed());
    let start = Instant::now();
    let count = log.reader().entries(After::Position(Position::default())).count();
    println!("  all entries, read in order: {:.0} records/s", count as f64 / start.elapsed().as_secs_f64());
    if let Ok(status) = std::fs::read_to_string("/proc/self/status") {
        println!("  memory at most: {}", status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or_default());
    }
    Ok(())
}
