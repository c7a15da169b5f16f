//! Creates the event loop, configures its core, and restores the core's state.

use super::fan_out::FanOut;
use super::inserter::Inserter;
use super::regions::RegionBytes;
use super::{EventLoop, LoopContext};
use crate::clock::unix_time;
use crate::endpoints::link::PastNeighbours;
use crate::queues::taken::TakenDeliveries;
use crate::run_clock::RunClock;
use crate::security::macs::MacKeys;
use crate::security::signatures::Signer;
use crate::storage::file_writer::FileWriter;
use crate::storage::{LogRequest, Recovery};
use crate::{NodeError, RetainedMessages};
use enroute_broker::{Broker, Config, Identity};
use enroute_types::{Position, Time};
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// A leaf's cache of its latest durable events. Its parent has a cache too, and older events come from the log.
const LEAF_CACHE_BYTES: usize = 2 << 20;

impl EventLoop {
    /// Creates an event loop without storage.
    pub(crate) fn new(
        context: LoopContext,
        signer: Signer,
        mac_keys: MacKeys,
        identity: Identity,
        config: Config,
        clock: RunClock,
    ) -> EventLoop {
        let mut broker = Broker::new(identity, core_config(config, &context, clock), Time(0));
        broker.use_fan_out();
        let mut event_loop = EventLoop {
            signer,
            mac_keys,
            taken: Arc::new(TakenDeliveries::new(context.memory.shares.is_some())),
            context,
            broker,
            file_writer: None,
            log: None,
            clock,
            suspended: Duration::ZERO,
            links: BTreeMap::new(),
            past_neighbours: PastNeighbours::default(),
            closing: BTreeMap::new(),
            clients: BTreeMap::new(),
            fan_out: FanOut::default(),
            watches: BTreeMap::new(),
            joining: Vec::new(),
            outputs: Vec::new(),
            threads: std::thread::available_parallelism().map_or(1, NonZero::get),
            match_time: None,
            match_costs: Default::default(),
            idle_work_delay: Duration::ZERO,
            inserter: Inserter::default(),
            overflowed: Vec::new(),
            backpressure: None,
            nearly_full: None,
            held: VecDeque::new(),
            to_wake: Vec::new(),
            deferred_receipts: Vec::new(),
            last_event: None,
            interrupted: VecDeque::new(),
            disk_deadline: None,
            next_review: Instant::now(),
            stored: Position::default(),
            leaves_until: None,
            region_bytes: RegionBytes::default(),
        };
        event_loop.broker.set_wall_clock(unix_time(), event_loop.now());
        event_loop
    }

    /// Connects the storage, and gives the core the state that was recovered from it.
    pub(crate) fn recover(
        &mut self,
        log: UnboundedSender<LogRequest>,
        file_writer: FileWriter,
        recovered: Recovery,
    ) -> Result<(), NodeError> {
        // Recovery counts the events that a leaf has to upload, which excludes its local ones.
        self.apply_own_rights();
        self.log = Some(log);
        self.file_writer = Some(file_writer);
        let now = self.now();
        recovered.restore(&mut self.broker, now, &mut self.outputs)?;
        self.dispatch_outputs(now);
        Ok(())
    }

    /// Applies the limits of the invitation and of memory. Call this after any recovery, and before the loop runs.
    pub(crate) fn apply_initial_limits(&mut self) {
        self.apply_own_rights();
        self.review_stored_state();
    }
}

/// Completes the core's configuration with the node's settings and shares of memory.
fn core_config(mut config: Config, context: &LoopContext, clock: RunClock) -> Config {
    let LoopContext { local, memory, .. } = context;
    let settings = &local.settings;
    config.retention = settings.retention_policy;
    config.retention_size = Some(settings.log_bytes);
    config.history_age = Some(settings.max_age());
    config.retention_age = settings.retention_age;
    config.keep_unwanted_local = settings.keep_unwanted_local;
    config.declares_reliable = settings.declare_reliable || settings.expects_mqtt;
    config.client_ids = settings.client_ids;
    if settings.archive {
        let archive = config.archive.get_or_insert_default();
        archive.retention_size = settings.log_bytes;
        archive.history_age = settings.max_age();
    }
    config.keep_alive = local.config.keep_alive();
    config.retained.max_messages = settings.max_retained_messages;
    config.retained.max_bytes = settings.max_retained_size;
    config.retained.is_kept_from_start = settings.expects_mqtt;
    config.retained.is_wanted_only = settings.retained == RetainedMessages::Wanted;
    config.boot_clock = crate::platform::boot_clock(clock.elapsed());
    config.name = settings.display_name();
    config.passing_bytes = memory.shares.map(|shares| shares.passing);
    config.tombstone_bytes = memory.shares.map(|shares| shares.tombstones());
    let leaf_cache = local.is_leaf().then_some(LEAF_CACHE_BYTES);
    config.durable_cache_bytes = memory.shares.map(|shares| shares.durable_cache).into_iter().chain(leaf_cache).min();
    config.remote_filter_bytes = memory.shares.map(|shares| shares.remote_filters);
    config.key_bytes = memory.key_limit();
    config.reader_bytes = Some(memory.shares.map_or(usize::MAX, |shares| shares.readers));
    config.placement = local.placement.clone();
    config
}
