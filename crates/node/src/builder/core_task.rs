//! The step of a start that creates the core, restores its state and spawns its event loop.

use crate::NodeError;
use crate::channels::event_loop::{CONTROL_CAPACITY, ControlInput, Traffic};
use crate::clock::{is_clock_behind, unix_milliseconds};
use crate::event_loop::EventLoop;
use crate::handles::Handles;
use crate::local::LocalBroker;
use crate::run_clock::RunClock;
use crate::security::macs::{MacKeys, public_key};
use crate::security::signatures::Signer;
use crate::storage::file_writer::FileWriter;
use crate::storage::{LogRequest, LogThread, Recovery};
use crate::tasks::Tasks;
use enroute_broker::{Config, Identity, RunConfig};
use futures::FutureExt;
use libp2p::identity::Keypair;
use std::sync::Arc;
use tokio::sync::mpsc;

/// What distinguishes this run of a broker from its others.
pub(super) struct Run {
    pub(super) incarnation: u64,
    pub(super) start_nonce: u64,
    pub(super) config: RunConfig,
}

impl Run {
    pub(super) fn new(incarnation: u64, start_nonce: u64) -> Run {
        let mut config = RunConfig::default();
        config.random = rand::random();
        config.is_clock_behind = is_clock_behind(incarnation);
        Run { incarnation, start_nonce, config }
    }

    pub(super) fn without_log() -> Run {
        Run::new(unix_milliseconds(), enroute_types::start_nonce(rand::random()))
    }
}

/// Both ends of the channel for the event loop's control inputs.
pub(super) struct ControlChannel {
    pub(super) sender: mpsc::Sender<ControlInput>,
    pub(super) inputs: mpsc::Receiver<ControlInput>,
}

impl ControlChannel {
    pub(super) fn new() -> ControlChannel {
        let (sender, inputs) = mpsc::channel(CONTROL_CAPACITY);
        ControlChannel { sender, inputs }
    }
}

/// The parts that only the core's task gets.
pub(super) struct CoreParts {
    pub(super) config: Config,
    pub(super) run: Run,
    pub(super) keypair: Keypair,
    pub(super) control: mpsc::Receiver<ControlInput>,
    pub(super) traffic: mpsc::Receiver<Traffic>,
}

/// A storage whose writers have started, and the state that it has recovered.
pub(super) struct RunningStorage {
    pub(super) requests: mpsc::UnboundedSender<LogRequest>,
    pub(super) recovered: Recovery,
    pub(super) file_writer: FileWriter,
    /// `None` for a replicated storage.
    pub(super) thread: Option<Arc<LogThread>>,
}

/// An event loop that does not run yet.
pub(super) struct CoreTask {
    event_loop: EventLoop,
    control: mpsc::Receiver<ControlInput>,
    traffic: mpsc::Receiver<Traffic>,
    /// Dropped last, because the thread ends only after the event loop.
    log_thread: Option<Arc<LogThread>>,
}

impl CoreTask {
    /// Call this when the node is listening, because the core announces its addresses.
    pub(super) fn new(parts: CoreParts, handles: &Handles, clock: RunClock) -> CoreTask {
        let CoreParts { config, run, keypair, control, traffic } = parts;
        let local = &handles.local;
        let mac_secret = rand::random();
        let identity = identity_of(local, run.incarnation, &mac_secret);
        let config = Config { run: run.config, ..config };
        let signer = Signer::new(keypair, local.placement.clone());
        let mac_keys = MacKeys::new(local.clone(), mac_secret);
        let event_loop = EventLoop::new(handles.for_event_loop(), signer, mac_keys, identity, config, clock);
        CoreTask { event_loop, control, traffic, log_thread: None }
    }

    pub(super) fn recover(&mut self, storage: RunningStorage) -> Result<(), NodeError> {
        self.log_thread = storage.thread;
        self.event_loop.recover(storage.requests, storage.file_writer, storage.recovered)
    }

    pub(super) fn spawn(self, tasks: &Arc<Tasks>) {
        let CoreTask { mut event_loop, control, traffic, log_thread } = self;
        event_loop.apply_initial_limits();
        // `map` drops the event loop first, also if the task is cancelled.
        let task = event_loop.run(control, traffic).map(move |()| drop(log_thread));
        tasks.spawn_critical("the core's task", task.boxed());
    }
}

fn identity_of(local: &LocalBroker, incarnation: u64, mac_secret: &[u8; 32]) -> Identity {
    Identity {
        id: local.broker,
        peer_id: local.peer.to_string().into(),
        incarnation,
        start_nonce: local.start_nonce,
        addresses: local.announced_addresses(),
        invitation: local.invitation.bytes(),
        letter_key: Some(public_key(mac_secret)),
    }
}
