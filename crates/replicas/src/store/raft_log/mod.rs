//! The Raft log. Entries, votes, truncations and purges are all records that are appended to one [`enroute_log::Log`].
//!
//! A change takes effect in memory at once and is queued for the [`Writer`], which keeps the order. An entry stays in
//! memory at least until it is durable. A record never changes, so a read from the disk needs no lock.

mod index;
mod originals;
mod writer;

pub(super) use writer::Writer;

use super::faults::Faults;
use super::{Disk, encoding};
use crate::Error;
use crate::types::{Entry, LogId, Types, Vote};
use enroute_log::{After, LogFiles, Position, Reader, Settings, Strictness};
use futures::{Stream, TryStreamExt, stream};
use index::{Change, Index};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use writer::{Callback, Request};

const DIRECTORY: &str = "raft";

/// The Raft log of a replica. Clones share it.
#[derive(Clone)]
pub(crate) struct RaftLog(Arc<Shared>);

struct Shared {
    memory: Mutex<Memory>,
    requests: mpsc::UnboundedSender<Request>,
    progress: Arc<Progress>,
    reader: Reader,
    path: PathBuf,
    disk: Disk,
    faults: Faults,
}

/// The state that the writer shares with its callers.
struct Progress {
    /// The last record that is synced.
    durable: AtomicU64,
    /// Tells a writer that waits for free space to give up.
    is_closing: AtomicBool,
}

struct Memory {
    index: Index,
    last_record: u64,
    /// The newest entries, in order.
    cache: VecDeque<Cached>,
    cached_bytes: usize,
    /// The size of all entries that were appended since the log was opened.
    appended_bytes: u64,
}

struct Cached {
    entry: Entry,
    record: u64,
    bytes: usize,
}

/// How a read gets its first entries.
enum Plan {
    Ready(Vec<Entry>),
    Records(Range<u64>),
}

impl RaftLog {
    pub(super) fn files(root: &Path) -> LogFiles {
        LogFiles::new(root.join(DIRECTORY), root.join(DIRECTORY).with_extension("state"))
    }

    /// Creates an empty log, unless there is one.
    pub(super) fn create(disk: &Disk, root: &Path) -> Result<(), Error> {
        let (log, ..) = RaftLog::files(root).open(Settings { segment_bytes: disk.limits.segment_bytes })?;
        Ok(log.close(0, Duration::ZERO)?)
    }

    pub(super) fn open(disk: &Disk, root: &Path, faults: &Faults) -> Result<(RaftLog, Writer), Error> {
        let (path, settings) = (root.join(DIRECTORY), Settings { segment_bytes: disk.limits.segment_bytes });
        let (log, found, _) =
            RaftLog::files(root).open_strict(Strictness::Original, settings, Box::new(disk.clone()))?;
        let mut checkpoint = &found.checkpoint[..];
        let mut index = if checkpoint.is_empty() { Index::default() } else { encoding::take(&mut checkpoint, &path)? };
        for record in found.after_checkpoint {
            let record = record?;
            index.apply(record.position.number, &encoding::take(&mut &record.bytes[..], &path)?);
        }
        if index.first_record().is_some_and(|first| first <= log.oldest().number) {
            return Err(Error::damaged(&path, "its first segment is missing"));
        }
        let last_record = log.newest().number;
        let progress = Arc::new(Progress { durable: last_record.into(), is_closing: false.into() });
        let (sender, requests) = mpsc::unbounded_channel();
        let memory =
            Memory { index: index.clone(), last_record, cache: VecDeque::new(), cached_bytes: 0, appended_bytes: 0 };
        let shared = Shared {
            memory: Mutex::new(memory),
            requests: sender,
            progress: progress.clone(),
            reader: log.reader(),
            path,
            disk: disk.clone(),
            faults: faults.clone(),
        };
        let writer = Writer { log, index, requests, progress, disk: disk.clone(), faults: faults.clone() };
        Ok((RaftLog(Arc::new(shared)), writer))
    }

    /// Whether this replica has ever voted or stored an entry.
    pub(crate) fn has_state(&self) -> bool {
        let index = &self.0.memory.lock().index;
        index.vote.is_some() || index.last.is_some()
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.0.memory.lock().index.purged
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.0.memory.lock().index.last
    }

    /// The memory of the entries that are cached or wait for the disk.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.0.memory.lock().cached_bytes
    }

    /// The size of all entries that were appended since the log was opened.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.0.memory.lock().appended_bytes
    }

    /// Drops the durable entries up to an index from memory.
    pub(crate) fn evict(&self, upto: u64) {
        let durable = self.0.progress.durable.load(Ordering::Acquire);
        let Memory { cache, cached_bytes, .. } = &mut *self.0.memory.lock();
        let is_needless = |first: &mut Cached| first.record <= durable && first.entry.log_id.index <= upto;
        while let Some(removed) = cache.pop_front_if(is_needless) {
            *cached_bytes -= removed.bytes;
        }
        cache.shrink_to(4 * cache.len());
    }

    /// The last index that can be purged, in whole segments, while `kept_bytes` stay behind a snapshot at this index.
    pub(super) fn surplus(&self, snapshot: u64, kept_bytes: u64) -> Option<u64> {
        let mut sealed = self.0.reader.extents();
        sealed.pop();
        let index = &self.0.memory.lock().index;
        let mut kept = 0;
        for extent in sealed.iter().rev() {
            let last = index.last_index_in(extent.last.number)?;
            if kept >= kept_bytes && last <= snapshot {
                return Some(last);
            }
            kept += if last <= snapshot { extent.bytes } else { 0 };
        }
        None
    }

    /// Seals the last segment, so that a purge up to here can delete its file.
    pub(super) fn begin_segment(&self) {
        let _ = self.0.requests.send(Request::BeginSegment);
    }

    pub(super) fn scrub(&self, stop: &AtomicBool) -> Result<(), Error> {
        for extent in self.0.reader.extents().iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
            self.0.reader.verify(extent)?;
        }
        Ok(())
    }

    pub(super) async fn close(&self) {
        self.0.progress.is_closing.store(true, Ordering::Relaxed);
        let (done, closed) = oneshot::channel();
        let _ = self.0.requests.send(Request::Close(done));
        let _ = closed.await;
    }

    /// Iterates over the entries from an index on. It blocks.
    pub(super) fn entries_from(&self, mut start: u64) -> impl Iterator<Item = Result<Entry, Error>> {
        let mut ready = Vec::new().into_iter();
        std::iter::from_fn(move || {
            while ready.len() == 0 {
                let entries = match self.plan(start..u64::MAX) {
                    Plan::Ready(entries) if entries.is_empty() => return None,
                    Plan::Ready(entries) => entries,
                    Plan::Records(records) => match self.read_records(records) {
                        Ok(entries) => entries,
                        Err(error) => return Some(Err(error)),
                    },
                };
                start = entries.last().map_or(start, |last| last.log_id.index + 1);
                ready = entries.into_iter();
            }
            ready.next().map(Ok)
        })
    }

    /// Applies a change in memory and queues its record. The lock keeps the queue in the order of the records.
    fn write(&self, change: Change, entry: Option<Entry>) -> io::Result<()> {
        let mut memory = self.0.memory.lock();
        memory.last_record += 1;
        let record = memory.last_record;
        memory.index.apply(record, &change);
        let bytes = entry.as_ref().map_or(0, entry_bytes);
        memory.appended_bytes += bytes as u64;
        let cached = entry.clone().map(|entry| Cached { entry, record, bytes: bytes + size_of::<Cached>() });
        memory.update_cache(cached, self.0.progress.durable.load(Ordering::Acquire), self.0.disk.limits.cached_bytes);
        self.0.requests.send(Request::Write { record, change, entry }).map_err(|_| closed())
    }

    fn confirm(&self, callback: Callback) -> io::Result<()> {
        self.0.requests.send(Request::Confirm(callback)).map_err(|_| closed())
    }

    async fn flush(&self) -> io::Result<()> {
        let (sender, flushed) = oneshot::channel();
        self.confirm(Box::new(move |result| drop(sender.send(result))))?;
        flushed.await.map_err(|_| closed())?
    }

    /// Finds the first entries that the log has in a range.
    fn plan(&self, range: Range<u64>) -> Plan {
        let memory = self.0.memory.lock();
        let first_cached = memory.cache.front().map_or(u64::MAX, |first| first.entry.log_id.index);
        if let Some(records) = memory.index.records(range.start..range.end.min(first_cached)).next() {
            return Plan::Records(records);
        }
        let start = memory.cache.partition_point(|cached| cached.entry.log_id.index < range.start);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for cached in memory.cache.range(start..) {
            if cached.entry.log_id.index >= range.end || bytes >= self.0.disk.limits.read_bytes {
                break;
            }
            entries.push(cached.entry.clone());
            bytes += cached.bytes;
        }
        Plan::Ready(entries)
    }

    /// Reads the first entries of a run from the disk. It returns none if they have been purged meanwhile.
    fn read_records(&self, records: Range<u64>) -> Result<Vec<Entry>, Error> {
        let Shared { reader, path, disk, memory, .. } = &*self.0;
        let found = reader.read(After::Position(position(records.start - 1)), disk.limits.read_bytes)?;
        let (mut entries, mut total) = (Vec::new(), 0);
        for (record, expected) in found.entries.iter().zip(records.clone()) {
            if record.position.number != expected || total >= disk.limits.read_bytes {
                break;
            }
            let mut bytes = &record.bytes[..];
            let Change::Append(log_id) = encoding::take(&mut bytes, path)? else { break };
            entries.push(Entry { log_id, payload: encoding::take(&mut bytes, path)? });
            total += record.bytes.len();
        }
        if entries.is_empty() && memory.lock().index.first_record().is_some_and(|first| first <= records.start) {
            return Err(Error::damaged(path, format!("record {} is missing", records.start)));
        }
        Ok(entries)
    }

    /// Reads the first entries that the log has in a range, up to the limit of one read.
    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        loop {
            let records = match self.plan(range.clone()) {
                Plan::Ready(entries) => return Ok(entries),
                Plan::Records(records) => records,
            };
            let log = self.clone();
            let read = self.0.disk.run(move || log.read_records(records)).await;
            let entries = read.inspect_err(|error| self.0.faults.report(error))?;
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
    }
}

impl Memory {
    /// Drops the entries that the index no longer has, adds a new one, and evicts durable ones beyond `max_bytes`.
    fn update_cache(&mut self, new: Option<Cached>, durable: u64, max_bytes: usize) {
        let kept = self.index.entries();
        let end = new.as_ref().map_or(kept.end, |new| new.entry.log_id.index);
        while let Some(removed) = self.cache.pop_back_if(|last| last.entry.log_id.index >= end) {
            self.cached_bytes -= removed.bytes;
        }
        self.cached_bytes += new.as_ref().map_or(0, |new| new.bytes);
        self.cache.extend(new);
        while let Some(removed) = self.cache.pop_front_if(|first| {
            first.entry.log_id.index < kept.start || (first.record <= durable && self.cached_bytes > max_bytes)
        }) {
            self.cached_bytes -= removed.bytes;
        }
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let range = half_open(&range);
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let last = entries.last().map(|last| last.log_id);
            let start = last.map_or(range.start, |last| last.index + 1);
            let more = self.read(start..range.end).await?;
            // Reading the last entry again shows whether a truncation or a purge has come between two reads.
            if let Some(last) = last.filter(|_| !more.is_empty())
                && self.read(last.index..start).await?.first().is_none_or(|entry| entry.log_id != last)
            {
                entries.clear();
            } else if more.is_empty() {
                return Ok(entries);
            } else {
                entries.extend(more);
            }
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end).await
    }

    /// Raft collects this stream before it applies any entry, and the entries after a restart may not fit into memory.
    /// It therefore gets them [without their commands](originals).
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let pieces =
            stream::try_unfold((self.clone(), half_open(&range)), |(log, range)| async move {
                let entries = log.read(range.clone()).await?;
                let rest = entries.last().map(|last| last.log_id.index + 1..range.end);
                io::Result::Ok(rest.map(|rest| {
                    (stream::iter(entries.into_iter().map(originals::without_command).map(Ok)), (log, rest))
                }))
            });
        Box::pin(pieces.try_flatten())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.memory.lock().index.vote)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let index = &self.0.memory.lock().index;
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: index.last })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(Change::Vote(*vote), None)?;
        self.flush().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        for entry in entries {
            self.write(Change::Append(entry.log_id), Some(entry))?;
        }
        self.confirm(Box::new(move |result| callback.io_completed(result)))?;
        // A leader whose followers commit without it would otherwise fill its memory.
        let is_behind = self.0.memory.lock().cached_bytes > self.0.disk.limits.backlog_bytes;
        if is_behind { self.flush().await } else { Ok(()) }
    }

    /// Waits for the disk, because a snapshot that contradicts the removed entries may be installed next.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write(Change::TruncateAfter(last), None)?;
        self.flush().await
    }

    /// Does not wait for the disk: if the record is lost, the entries are purged again.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        tracing::info!(index = upto.index, "purged the Raft log");
        self.write(Change::Purge(upto), None)
    }
}

/// The approximate size of an entry, on the disk and on the network.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(command) => command.size(),
        EntryPayload::Membership(membership) => membership.nodes().map(|(_, member)| member.address.len()).sum(),
        EntryPayload::Blank => 0,
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// Records are numbered from 1, whatever their kind.
fn position(record: u64) -> Position {
    Position { life: 0, number: record }
}

fn closed() -> io::Error {
    io::Error::other("the Raft log is closed")
}
