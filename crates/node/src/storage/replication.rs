//! The interface through which `enroute-replicas` replaces a node's log thread and file writer. It is not stable.
//!
//! The node sends [`LogRequest`]s through a [`NodePort`], and the storage answers with the core's inputs. The storage
//! has to keep these rules:
//!
//! 1. Requests are stored in order. [`Input::Stored`] therefore also confirms all earlier incarnations and files.
//! 2. An answer that claims the end of the log has seen all entries that were reported as stored before it.
//! 3. A storage that can no longer store halts the node. It never reports a failure to the core, and a gap only
//!    through [`Losses`].

pub use super::data_dir::{DISCARDED_FILE, MEMBERSHIP_FILE, PEERS_FILE};
pub use super::fetch::{Fetch, align_with_stored};
pub use super::gaps::{FILE as GAPS_FILE, note_detached_tail};
pub use super::recovery::LaterEntries;
pub use super::retention::{Due, Limits};
pub use super::space::{AMPLE_BYTES, file_system};
pub use super::summaries::settings as summary_settings;
pub use super::{LogRequest, entry_of, from_log, to_log};
pub use crate::clock::downtime_between;
pub use crate::config::memory_limit::{memory_limit_bytes, replication_share};
pub use crate::open_files::raise_open_file_limit;
pub use crate::releases::{OLDEST_RELEASE, is_too_old};

use super::file_writer::FileWriter;
use super::gaps::{self, PendingGap};
use super::recovery::Unknown;
use crate::Settings;
use crate::channels::event_loop::{CONTROL_CAPACITY, ControlInput};
use crate::storage::{Recovery, StorageContext};
use bytes::Bytes;
use enroute_broker::{Input, LOG_FORMAT, Recovered};
use enroute_types::Position;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, WeakUnboundedSender};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The storage for one run of a node; see [`NodeBuilder::start_replicated`](crate::NodeBuilder::start_replicated).
pub struct ReplicatedStorage {
    /// The incarnation of this run, which is already stored.
    pub incarnation: u64,
    /// The log's last checkpoint, and the first entries after it.
    pub recovered: Recovered,
    /// The entries that follow those.
    pub later: LaterEntries,
    /// The content of the small files, by name.
    pub files: BTreeMap<String, Bytes>,
    /// The directory that contains the log. The node only measures its size.
    pub dir: PathBuf,
    /// The moment from which both the node and the storage count this run's running time.
    pub(crate) started: Instant,
    requests: UnboundedSender<LogRequest>,
    control: mpsc::Sender<ControlInput>,
    inputs: mpsc::Receiver<ControlInput>,
    halt: CancellationToken,
    log_format: watch::Receiver<u32>,
}

/// The storage's end of the connection to a node.
#[derive(Debug)]
pub struct NodePort {
    /// The node's requests. The channel closes when the node has stopped.
    pub requests: UnboundedReceiver<LogRequest>,
    /// The moment from which the node counts this run's running time.
    pub started: Instant,
    control: mpsc::Sender<ControlInput>,
    log_format: watch::Sender<u32>,
}

impl NodePort {
    /// Passes an input to the core, unless the node has stopped.
    pub async fn send(&self, input: Input) {
        let _ = self.control.send(ControlInput::Storage(input)).await;
    }

    /// Tells the core that the log's last segment has this format from now on.
    pub async fn send_log_format(&self, format: u32) {
        let _ = self.control.send(ControlInput::Storage(Input::LogFormat(format))).await;
        self.log_format.send_replace(format);
    }

    /// Tells the core how many bytes of events it may accept.
    pub async fn send_disk_room(&self, bytes: u64) {
        let _ = self.control.send(ControlInput::Storage(Input::DiskRoom { bytes })).await;
    }

    /// Tells the node whether the prefix of a checkpoint is being stored, which slows imports into filter sets.
    pub async fn send_storing_prefix(&self, is_storing: bool) {
        let _ = self.control.send(ControlInput::StoringPrefix(is_storing)).await;
    }

    /// Asks the core to release the oldest segment. See [`Due::keeping`] for the other arguments.
    pub async fn send_retention_due(&self, due: Due, room: Option<u64>, may_copy: bool) {
        let keeping = due.keeping(room, may_copy);
        self.send(Input::RetentionDue { upto: due.upto, is_over_size: due.is_over_size, keeping }).await;
    }
}

impl ReplicatedStorage {
    /// Creates both ends of the connection. Cancelling `halt` stops the node immediately, without draining its queues.
    /// A node that shuts down waits for `halt`, so cancel it when the last request is stored.
    pub fn new(incarnation: u64, recovered: Recovered, halt: CancellationToken) -> (ReplicatedStorage, NodePort) {
        let (requests, received) = mpsc::unbounded_channel();
        let (control, inputs) = mpsc::channel(CONTROL_CAPACITY);
        let started = Instant::now();
        let port = NodePort { requests: received, started, control: control.clone(), log_format: Default::default() };
        let storage = ReplicatedStorage {
            incarnation,
            recovered,
            later: LaterEntries::default(),
            files: BTreeMap::new(),
            dir: PathBuf::new(),
            started,
            requests,
            control,
            inputs,
            halt,
            log_format: port.log_format.subscribe(),
        };
        (storage, port)
    }

    /// Returns a handle that outlives the start of the node.
    pub fn losses(&self) -> Losses {
        Losses { control: self.control.clone(), files: self.files(), log_format: self.log_format.clone() }
    }

    /// Sends a request in place of a node, for tests of the storage.
    pub fn send(&self, request: LogRequest) {
        let _ = self.requests.send(request);
    }

    /// Receives the result of a request in place of a node, for tests of the storage. Returns `None` after the halt.
    pub async fn next_input(&mut self) -> Option<Input> {
        loop {
            match self.halt.run_until_cancelled(self.inputs.recv()).await?? {
                ControlInput::Storage(
                    Input::LogFormat(_) | Input::DiskRoom { .. } | Input::RetentionDue { .. } | Input::LogCopy(_),
                ) => {}
                ControlInput::Storage(input) => return Some(input),
                ControlInput::FilterCount(barrier) => _ = barrier.send(0),
                _ => {}
            }
        }
    }

    /// Takes the channel that the event loop has to use for its control inputs.
    pub(crate) fn swap_channel(
        &mut self,
        control: &mut mpsc::Sender<ControlInput>,
        inputs: &mut mpsc::Receiver<ControlInput>,
    ) {
        std::mem::swap(&mut self.control, control);
        std::mem::swap(&mut self.inputs, inputs);
    }

    pub(crate) fn files(&self) -> ReplicatedFiles {
        ReplicatedFiles { at_start: self.files.clone(), requests: self.requests.downgrade() }
    }

    /// The gaps that a converted directory has brought along. A replicated file is cleared by emptying it.
    fn pending_gaps(&self) -> Vec<PendingGap> {
        let file = self.files.get(GAPS_FILE).filter(|content| !content.is_empty());
        file.map_or_else(Vec::new, |content| gaps::parse(&String::from_utf8_lossy(content)))
    }

    /// The first part of the last checkpoint, or of the entries after it, that this release does not know.
    pub(crate) fn unknown(&self) -> Option<Unknown> {
        Unknown::find(&self.recovered).or(self.later.unknown)
    }

    pub(crate) fn has_lost_tail(&self) -> bool {
        self.pending_gaps().iter().any(|gap| gap.until.is_none())
    }

    pub(crate) fn is_restored(&self) -> bool {
        gaps::has_restore(&self.pending_gaps())
    }

    fn report_gaps(&self, context: &StorageContext) {
        let mut pending = self.pending_gaps();
        let files = self.files();
        let Some(handled) = super::report_gaps(&pending, self.incarnation, context) else { return };
        // A successor may have to report the gaps again, and must not extend them over the entries of this run.
        for gap in &mut pending {
            gap.until.get_or_insert(Position { incarnation: self.incarnation, number: 0 });
        }
        drop(files.write(GAPS_FILE, gaps::to_text(&pending)));
        tokio::spawn(async move {
            if handled.await.is_ok() {
                drop(files.write(GAPS_FILE, String::new()));
            }
        });
    }

    /// Connects the storage to a node that is about to run.
    pub(crate) fn start(
        self,
        context: &StorageContext,
        settings: &Settings,
    ) -> (UnboundedSender<LogRequest>, Recovery, FileWriter) {
        self.send(LogRequest::Limits(Limits::new(settings)));
        self.report_gaps(context);
        let halt = self.halt;
        let halt_tasks = context.tasks.halt.clone();
        let stopping = context.tasks.stopping.clone();
        context.tasks.spawn(async move {
            halt.cancelled().await;
            halt_tasks.cancel();
            stopping.cancel();
        });
        (self.requests.clone(), Recovery::new(self.recovered, self.later), FileWriter::Replicated(self.requests))
    }
}

impl fmt::Debug for ReplicatedStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicatedStorage").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

/// Tells a node of entries that its replicated log has lost.
#[derive(Debug)]
pub struct Losses {
    control: mpsc::Sender<ControlInput>,
    files: ReplicatedFiles,
    log_format: watch::Receiver<u32>,
}

impl Losses {
    /// Passes [`Input::LogCopy`] to the core, and waits until the gap is stored. Returns `None` if the node stops.
    pub async fn report_copy(&mut self, ends: Vec<Position>) -> Option<()> {
        self.log_format.wait_for(|format| *format >= LOG_FORMAT).await.ok()?;
        self.control.send(ControlInput::Storage(Input::LogCopy(ends))).await.ok()?;
        // The core handles inputs in order, and the storage stores requests in order.
        let (question, answer) = oneshot::channel();
        self.control.send(ControlInput::FilterCount(question)).await.ok()?;
        answer.await.ok()?;
        self.files.write("barrier", String::new()).await.ok()
    }
}

/// The small files of a replicated node.
#[derive(Clone, Debug)]
pub(crate) struct ReplicatedFiles {
    at_start: BTreeMap<String, Bytes>,
    /// Weak, because the storage waits for the channel to close, and a stopped node's handle may live on.
    requests: WeakUnboundedSender<LogRequest>,
}

impl ReplicatedFiles {
    /// The content of a file when the node started.
    pub(crate) fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.at_start.get(name).map(|content| content.to_vec())
    }

    /// Replaces a file. The receiver is answered when the file is replicated, and fails if the node stops first.
    pub(crate) fn write(&self, name: &'static str, content: String) -> oneshot::Receiver<()> {
        let (stored, receiver) = oneshot::channel();
        if let Some(requests) = self.requests.upgrade() {
            let _ = requests.send(LogRequest::File { name, content, stored: Some(stored) });
        }
        receiver
    }
}
