//! A broker's disk. An append is stored after a delay, and a crash leaves the stored entries and a prefix of the write
//! that was in progress.
//!
//! The disk runs one batch at a time. Requests that arrive meanwhile form the next batch.

pub(crate) mod backup;
pub(crate) mod retention;
pub(crate) mod segments;

use crate::oracle::loss::Losses;
use crate::oracle::retention::Audit;
use crate::world::network::link::draw;
use crate::world::storage::retention::{Interruption, Retention};
use crate::world::storage::segments::Segments;
use crate::world::{Host, SimEvent};
use crate::{Random, World, seeded};
use bytes::Bytes;
use enroute_broker::{After, Decoded, Input, LOG_FORMAT, LogEntry, ReadFilter, Recovered, SummaryBuilder};
use enroute_types::{Position, Time};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

/// The range of a batch's duration, in microseconds. It is wide, to add races.
const BATCH_TIME_US: [u64; 2] = [100, 6_000];

/// The number of entries that one summary covers. Small blocks let a filter skip many of them.
const BLOCK_ENTRIES: usize = 4;
/// A read tests the summaries on a sample of so many blocks. All would take most of the time of a large fleet.
const SUMMARIES_PER_READ: usize = 8;

/// The real log's headers for each write and each entry.
const WRITE_HEADER_BYTES: u64 = 68;
const ENTRY_HEADER_BYTES: u64 = 20;
/// A real log stores the appends of about this time in one write.
const WRITE_TIME: Duration = Duration::from_millis(1);

/// A broker must report a write that has taken this long.
const STALL_TIME: Duration = Duration::from_secs(30);

/// A broker's request to its disk.
#[derive(Clone, Debug)]
pub(crate) enum DiskRequest {
    /// `moment` is the oracle's moment of the request.
    Append {
        at: Position,
        entry: Bytes,
        moment: u64,
    },
    Checkpoint(Bytes),
    Fetch {
        read: u64,
        after: After,
        bytes: usize,
        filter: Option<ReadFilter>,
    },
}

/// The circumstances in which an entry was written.
#[derive(Clone, Copy, Debug)]
struct Written {
    moment: u64,
    /// The broker's wall clock, in microseconds since the start of the simulation.
    wall_us: i64,
    /// The time at which the write had ended.
    committed: Time,
}

/// The error of a clock that starts in 1970, in seconds.
pub(crate) const UNSET_CLOCK_S: i32 = -1_700_000_000;

/// Whether a driver can believe a wall clock, which is in microseconds since the start of the simulation.
pub(crate) fn is_clock_set(wall_us: i64) -> bool {
    wall_us > i64::from(UNSET_CLOCK_S / 2) * 1_000_000
}

/// A simulated disk.
#[derive(Debug)]
pub(crate) struct Disk {
    random: Random,
    /// Whether a batch takes [`WRITE_TIME`] and has all requests of its first instant, which predicts better but adds no races.
    pub(crate) is_steady: bool,
    pub(crate) log: Segments,
    /// The bytes that a real log would have taken for all its writes so far, without checkpoints.
    pub(crate) stored_bytes: u64,
    /// The time until which further appends share the header of the last write.
    write_ends: Time,
    pub(crate) losses: Losses,
    pub(crate) retention: Retention,
    pub(crate) audit: Audit,
    interruption: Option<Interruption>,
    /// The error of the machine's wall clock, in microseconds.
    pub(crate) clock_offset_us: i64,
    written: BTreeMap<Position, Written>,
    /// The broker's start, and its running time before that.
    began: (Time, Duration),
    /// The batch in progress, and its start.
    busy: Option<(Vec<DiskRequest>, Time)>,
    waiting: Vec<DiskRequest>,
    /// The number of unfinished requests that a deletion has followed. A node commits those before it deletes.
    committed_requests: usize,
    /// No batch finishes before this time.
    full_until: Time,
    /// Whether the disk refuses writes until the broker restarts.
    has_failed: bool,
    /// Whether it has ever hung, failed or gone back.
    pub(crate) has_had_fault: bool,
    /// The source of the random ids of runs.
    runs: Random,
    /// The ends of the runs that another replica has kept, after a rollback of a replicated broker.
    outvoted: Vec<Position>,
}

impl Disk {
    /// An empty disk. Each has its own generator, so that its activity does not change the delays of the others.
    pub(crate) fn new(seed: u64, host: usize, max_segments: Option<NonZeroUsize>) -> Disk {
        Disk {
            random: seeded(seed, &format!("disk {host}")),
            is_steady: false,
            log: Segments::default(),
            stored_bytes: 0,
            write_ends: Time(0),
            losses: Losses::default(),
            retention: Retention::of_size(max_segments),
            audit: Audit::default(),
            interruption: None,
            clock_offset_us: 0,
            written: BTreeMap::new(),
            began: (Time(0), Duration::ZERO),
            busy: None,
            waiting: Vec::new(),
            committed_requests: 0,
            full_until: Time(0),
            has_failed: false,
            has_had_fault: false,
            runs: seeded(seed, &format!("runs {host}")),
            outvoted: Vec::new(),
        }
    }

    pub(crate) fn draw_run(&mut self) -> u64 {
        rand::Rng::next_u64(&mut self.runs)
    }

    /// The machine's wall clock, in microseconds since the start of the simulation.
    pub(crate) fn wall_us(&self, now: Time) -> i64 {
        (now.0 as i64).saturating_add(self.clock_offset_us)
    }

    /// Sets the machine's clocks back by a time that has just passed.
    pub(crate) fn pause(&mut self, length: Duration) {
        self.clock_offset_us -= length.as_micros() as i64;
        self.began.0 = self.began.0 + length;
        if let Some((_, since)) = &mut self.busy {
            *since = *since + length;
        }
    }

    /// The broker's total running time.
    pub(crate) fn ran(&self, now: Time) -> Duration {
        self.began.1 + now.since(self.began.0)
    }

    /// The oracle's moment at which the broker appended a stored entry.
    pub(crate) fn moment_of(&self, at: Position) -> u64 {
        self.written.get(&at).map_or(0, |written| written.moment)
    }

    /// Whether an entry was on the disk before a time.
    pub(crate) fn was_committed_before(&self, at: Position, time: Time) -> bool {
        self.written.get(&at).is_some_and(|written| written.committed < time)
    }

    /// The state that a starting broker finds.
    fn recover(&mut self, now: Time) -> Recovered {
        let (stored, ran) = (self.log.stored(), self.log.ran());
        self.began = (now, ran);
        self.has_failed = false;
        let stopped = self.written.get(&stored).filter(|written| is_clock_set(written.wall_us));
        let away_us = stopped.map_or(0, |written| self.wall_us(now) - written.wall_us);
        let (checkpoint, entries) = self.log.recovery();
        Recovered { checkpoint, entries, stored, ran, away: Duration::from_micros(away_us.max(0) as u64) }
    }

    /// Whether the wall clock cannot have measured the time since the last write.
    pub(crate) fn is_downtime_unknown(&self, now: Time) -> bool {
        let last = self.written.get(&self.log.stored());
        last.is_some_and(|written| !is_clock_set(written.wall_us) || written.wall_us > self.wall_us(now))
    }

    /// Stores all requests, as a node does before it stops cleanly, unless the disk hangs.
    pub(crate) fn flush(&mut self, now: Time) {
        if self.full_until <= now {
            let mut works = self.busy.take().map(|(works, _)| works).unwrap_or_default();
            works.append(&mut self.waiting);
            self.finish(works, now, now);
        }
    }

    /// Makes the unfinished requests survive a crash, unless the disk hangs.
    fn commit_before_deletion(&mut self, now: Time) {
        if self.full_until <= now {
            self.committed_requests = self.busy.as_ref().map_or(0, |(works, _)| works.len()) + self.waiting.len();
        }
    }

    /// Stores a random prefix of the batch in progress, and drops all other requests that no deletion has followed.
    pub(crate) fn crash(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        if let Some((mut works, since)) = self.busy.take() {
            let written = draw(&mut self.random, [0, works.len() as u64]) as usize;
            works.extend(waiting);
            works.truncate(written.max(self.committed_requests));
            self.finish(works, since, since);
        }
    }

    /// Stops storing. Pending reads still complete.
    fn fail(&mut self) {
        let begun = self.busy.iter().flat_map(|(works, _)| works);
        let reads =
            begun.chain(&self.waiting).filter(|work| matches!(work, DiskRequest::Fetch { .. })).cloned().collect();
        self.crash();
        self.waiting = reads;
        self.has_failed = true;
        self.has_had_fault = true;
    }

    /// Counts the header of the write that an append belongs to.
    fn count_write(&mut self, now: Time) {
        if now >= self.write_ends {
            self.stored_bytes += WRITE_HEADER_BYTES;
            self.write_ends = now + WRITE_TIME;
        }
    }

    /// Starts the next batch, if there is one, and returns its duration.
    fn begin(&mut self, now: Time) -> Option<Duration> {
        if self.busy.is_some() || self.waiting.is_empty() {
            return None;
        }
        self.busy = Some((std::mem::take(&mut self.waiting), now));
        let drawn = Duration::from_micros(draw(&mut self.random, BATCH_TIME_US));
        Some(self.full_until.since(now) + if self.is_steady { WRITE_TIME } else { drawn })
    }

    /// Completes a batch that has run since a time, and returns the inputs for the broker.
    fn finish(&mut self, works: Vec<DiskRequest>, since: Time, now: Time) -> Vec<Input> {
        let (mut inputs, mut reads) = (Vec::new(), Vec::new());
        let mut has_appended = false;
        self.committed_requests = self.committed_requests.saturating_sub(works.len());
        for work in works {
            match work {
                DiskRequest::Append { at, entry, moment } => {
                    // The real log stores times in milliseconds.
                    let ran = Duration::from_millis(self.ran(since).as_millis() as u64);
                    self.written.insert(at, Written { moment, wall_us: self.wall_us(since), committed: now });
                    self.stored_bytes += ENTRY_HEADER_BYTES + entry.len() as u64;
                    self.log.append(LogEntry { at, ran, bytes: entry });
                    has_appended = true;
                }
                DiskRequest::Checkpoint(checkpoint) if self.is_segment_full() => self.log.begin_segment(checkpoint),
                DiskRequest::Checkpoint(_) => {}
                DiskRequest::Fetch { read, after, bytes, filter } => reads.push((read, after, bytes, filter)),
            }
        }
        if has_appended {
            inputs.push(Input::Stored { upto: self.log.stored(), is_full: self.is_segment_full() });
        }
        for (read, after, bytes, filter) in reads {
            let mut fetched = self.log.read(after, bytes, filter.as_ref());
            if let Some(filter) = filter {
                omit_unneeded(&mut fetched.entries, &filter);
            }
            inputs.push(Input::Fetched { read, fetched });
        }
        inputs
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether it neither hangs nor has failed.
    pub(crate) fn is_working(&self, now: Time) -> bool {
        !self.has_failed && self.full_until <= now
    }

    fn is_segment_full(&self) -> bool {
        self.log.is_full(self.retention.segment_bytes())
    }

    /// All entries of the log, followed by those that are not stored yet.
    pub(crate) fn appended(&self) -> impl Iterator<Item = LogEntry> {
        let requests = self.busy.iter().flat_map(|(works, _)| works).chain(&self.waiting);
        self.log.entries().cloned().chain(requests.filter_map(|work| match work {
            DiskRequest::Append { at, entry, .. } => {
                Some(LogEntry { at: *at, ran: Duration::ZERO, bytes: entry.clone() })
            }
            _ => None,
        }))
    }
}

/// Omits all entries that a filtered read may omit, by the summaries of blocks and then one by one.
fn omit_unneeded(entries: &mut Vec<LogEntry>, filter: &ReadFilter) {
    let [first, between @ .., last] = &entries[..] else { return };
    let blocks = filter.for_blocks();
    let mut builder = SummaryBuilder::default();
    let mut needed = vec![first.clone()];
    let mut may_need = |block: &[LogEntry]| {
        for entry in block {
            builder.add(&entry.bytes);
        }
        blocks.may_need(&builder.finish())
    };
    for (number, block) in between.chunks(BLOCK_ENTRIES).enumerate() {
        if number >= SUMMARIES_PER_READ || may_need(block) {
            needed.extend(block.iter().filter(|entry| filter.needs(&entry.bytes)).cloned());
        }
    }
    needed.push(last.clone());
    *entries = needed;
}

impl World {
    /// Copies a broker's log to another machine.
    pub(crate) fn copy_disk(&mut self, [from, to]: [usize; 2]) {
        let Disk { log, written, .. } = &self.hosts[from].disk;
        let copy = (log.clone(), written.clone());
        let disk = &mut self.hosts[to].disk;
        (disk.log, disk.written) = copy;
    }

    /// Gives a starting broker its log, and then the gaps that are recorded in it.
    pub(crate) fn recover(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        if machine.profile.no_log {
            machine.runs_without_log.insert(machine.incarnation);
            return;
        }
        let (recovered, gaps) = (machine.disk.recover(self.now), machine.disk.log.gaps(machine.incarnation));
        let mut outputs = Vec::new();
        if let Some(core) = &mut machine.core {
            core.process(Input::Recovered(recovered), self.now, &mut outputs);
            core.process(Input::LogFormat(LOG_FORMAT), self.now, &mut outputs);
            for [after, until] in gaps {
                core.process(Input::LogGap { after, until }, self.now, &mut outputs);
            }
            if !machine.disk.outvoted.is_empty() {
                core.process(Input::LogCopy(machine.disk.outvoted.clone()), self.now, &mut outputs);
            }
        }
        self.resume_audit(host);
        for output in outputs {
            self.trace(host, &Decoded(&output));
            self.perform(host, output);
        }
        self.adopt_restored_subscriptions(host);
        self.begin_retention(host);
    }

    /// Makes a broker's disk hang for a while, as a full one does. It completes its requests afterwards.
    pub fn fill_disk(&mut self, host: usize, span: Duration) {
        self.oracle.disturb();
        let disk = &mut self.hosts[host].disk;
        disk.has_had_fault = true;
        disk.full_until = disk.full_until.max(self.now + span);
    }

    /// Checks that the brokers report the disks that hang, and no others.
    pub(crate) fn check_disks(&mut self) {
        for host in self.brokers(true) {
            let now = self.now;
            let Host { name, core: Some(core), disk, .. } = &mut self.hosts[host] else { continue };
            let is_reported = core.status_ext().problems.iter().any(|it| it.kind == "disk_stalled");
            let is_write = |work: &DiskRequest| matches!(work, DiskRequest::Append { .. });
            let write = disk.busy.as_ref().filter(|(works, _)| works.iter().any(is_write));
            let complaint = match is_reported {
                false if write.is_some_and(|(_, since)| *since + STALL_TIME <= now) => "does not report its hung disk",
                true if disk.full_until <= now => "reports a hung disk, although it works",
                _ => continue,
            };
            let complaint = format!("broker {name} {complaint}");
            self.complain(complaint);
        }
    }

    /// Makes a broker's disk fail until the broker restarts, and notifies the broker.
    pub fn fail_disk(&mut self, host: usize) {
        if self.hosts[host].core.is_some() {
            self.oracle.disturb();
            let machine = &mut self.hosts[host];
            machine.disk.fail();
            machine.runs_without_log.insert(machine.incarnation);
            self.lose_gateway_disk(host);
            self.feed(host, Input::StorageFailed { reason: "the disk has failed".into() });
            self.start_disk_batch(host);
        }
    }

    /// Queues a broker's request.
    pub(crate) fn submit_to_disk(&mut self, host: usize, work: DiskRequest) {
        let disk = &mut self.hosts[host].disk;
        if !disk.has_failed || matches!(work, DiskRequest::Fetch { .. }) {
            if let DiskRequest::Append { .. } = work {
                disk.count_write(self.now);
            }
            match &mut disk.busy {
                Some((batch, since)) if disk.is_steady && *since == self.now => batch.push(work),
                _ => disk.waiting.push(work),
            }
            self.start_disk_batch(host);
        }
    }

    fn start_disk_batch(&mut self, host: usize) {
        if let Some(span) = self.hosts[host].disk.begin(self.now) {
            let generation = self.hosts[host].generation;
            self.schedule(self.now + span, SimEvent::Disk { host, generation });
        }
    }

    /// Completes the batch in progress.
    pub(crate) fn on_disk(&mut self, host: usize, generation: u64) {
        if self.hosts[host].generation != generation {
            return;
        }
        let disk = &mut self.hosts[host].disk;
        let Some((works, since)) = disk.busy.take() else { return };
        let inputs = disk.finish(works, since, self.now);
        self.start_disk_batch(host);
        for input in inputs {
            self.feed(host, input);
        }
        self.watch_retention(host, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn position(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn append(numbers: std::ops::Range<u64>) -> Vec<DiskRequest> {
        let entry = Bytes::from_static(b"entry");
        numbers.map(|number| DiskRequest::Append { at: position(number), entry: entry.clone(), moment: 0 }).collect()
    }

    /// A disk with 100 stored entries, and a checkpoint after the first 50.
    fn disk(seed: u64) -> Disk {
        let mut disk = Disk::new(seed, 0, None);
        disk.finish(append(1..51), Time(0), Time(0));
        disk.finish(vec![DiskRequest::Checkpoint(Bytes::from_static(b"50"))], Time(0), Time(0));
        let told = disk.finish(append(51..101), Time(7_900), Time(8_000));
        assert!(matches!(told[..], [Input::Stored { upto, is_full: true }] if upto == position(100)), "{told:?}");
        disk
    }

    #[test]
    fn a_crash_leaves_what_was_stored_and_some_of_what_was_being_written() {
        let mut left = BTreeSet::new();
        for seed in 0..50 {
            let mut disk = disk(seed);
            disk.waiting = append(101..105);
            disk.begin(Time(8_000)).expect("there is something to do");
            disk.waiting = append(105..109);
            disk.crash();
            let recovered = disk.recover(Time(20_000));
            assert_eq!((&recovered.checkpoint[..], recovered.entries[0].at), (&b"50"[..], position(51)));
            assert_eq!(recovered.entries.last().map(|entry| entry.at), Some(recovered.stored));
            left.insert(recovered.stored.number);
        }
        assert_eq!(left, (100..105).collect());
    }

    #[test]
    fn the_measured_downtime_follows_the_wall_clock() {
        let away_us = |clock_offset_us| Disk { clock_offset_us, ..disk(1) }.recover(Time(10_000)).away.as_micros();
        assert_eq!([0, 5_000, -5_000].map(away_us), [2_100, 7_100, 0]);
    }
}
