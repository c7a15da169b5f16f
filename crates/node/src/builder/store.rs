//! The step of a start that opens the log, and later starts the threads and tasks that write to it.

use super::core_task::{ControlChannel, Run, RunningStorage};
use super::plan::Plan;
use crate::NodeError;
use crate::handles::Handles;
use crate::membership::file::Membership;
use crate::run_clock::RunClock;
use crate::storage::data_dir::{DataDir, stored_incarnation};
use crate::storage::file_writer::FileWriter;
use crate::storage::replication::{ReplicatedFiles, ReplicatedStorage};
use crate::storage::{Storage, require_known};

/// The opened storage of a node that is starting.
pub(super) enum Store {
    None,
    /// The log comes first, so that it is closed before the directory is unlocked.
    Local {
        log: Box<Storage>,
        data_dir: DataDir,
    },
    Replicated(Box<ReplicatedStorage>),
}

impl Store {
    /// Opens and verifies the log.
    pub(super) fn open(
        data_dir: Option<DataDir>,
        replicated: Option<Box<ReplicatedStorage>>,
        plan: &Plan,
    ) -> Result<Store, NodeError> {
        if let Some(replicated) = replicated {
            require_known(replicated.unknown(), &replicated.dir)?;
            return Ok(Store::Replicated(replicated));
        }
        let Some(data_dir) = data_dir else { return Ok(Store::None) };
        let log = Storage::open(&data_dir, &plan.settings, plan.core.leaf, plan.shares.map(|shares| shares.limit))?;
        Ok(Store::Local { log: Box::new(log), data_dir })
    }

    /// Describes this run, which follows those that the log has recorded.
    pub(super) fn run(&self) -> Run {
        match self {
            Store::None => Run::without_log(),
            Store::Local { log, .. } => {
                let mut run = Run::new(log.incarnation(), enroute_types::start_nonce(rand::random()));
                run.config.is_downtime_unknown = log.is_downtime_unknown();
                run.config.is_restored = log.has_lost_tail();
                run
            }
            Store::Replicated(storage) => {
                let mut run = Run::new(storage.incarnation, enroute_types::replicated_start_nonce(rand::random()));
                run.config.is_restored = storage.has_lost_tail();
                run
            }
        }
    }

    /// Whether this is the first start from a backup.
    pub(super) fn is_restored(&self) -> bool {
        match self {
            Store::None => false,
            Store::Local { log, .. } => log.is_restored(),
            Store::Replicated(storage) => storage.is_restored(),
        }
    }

    /// Returns the channel for the event loop. Call this once, because a replicated storage gives up its own.
    pub(super) fn channel(&mut self) -> ControlChannel {
        let mut channel = ControlChannel::new();
        if let Store::Replicated(storage) = self {
            storage.swap_channel(&mut channel.sender, &mut channel.inputs);
        }
        channel
    }

    /// Starts to count the running time, unless a replicated storage already does.
    pub(super) fn start_clock(&self) -> RunClock {
        match self {
            Store::None | Store::Local { .. } => RunClock::start(),
            Store::Replicated(storage) => RunClock::of_leader(storage.started),
        }
    }

    /// Starts the writers, and stores the membership of this run.
    pub(super) fn start(
        self,
        handles: &Handles,
        clock: RunClock,
        files: Option<&ReplicatedFiles>,
    ) -> Result<Option<RunningStorage>, NodeError> {
        let local = &handles.local;
        let membership = Membership::of(&local.config, &local.settings)?;
        let running = match self {
            Store::None => return Ok(None),
            Store::Local { log, data_dir } => {
                let incarnation = stored_incarnation(log.incarnation());
                let (requests, recovered, thread) = log.start(&handles.for_storage(), clock)?;
                let file_writer = FileWriter::start(&handles.tasks, data_dir, incarnation);
                RunningStorage { requests, recovered, file_writer, thread: Some(thread) }
            }
            Store::Replicated(storage) => {
                let (requests, recovered, file_writer) = storage.start(&handles.for_storage(), &local.settings);
                RunningStorage { requests, recovered, file_writer, thread: None }
            }
        };
        if let Some(dir) = &local.config.data_dir {
            membership.store(dir, files, &running.file_writer);
        }
        Ok(Some(running))
    }
}
