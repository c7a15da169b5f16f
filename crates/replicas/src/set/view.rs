//! A replica's view of itself and the others, and the probes that refresh it.

use super::file::SetFile;
use super::report::{self, Move, Report, Reports, Request, Stopped};
use super::timers::Timers;
use super::{plan, status};
use crate::latency::Latency;
use crate::machine::ENTRY_FORMAT;
use crate::net::Dialer;
use crate::store::Monitor;
use crate::types::{LogEnd, ReplicaId};
use bytes::Bytes;
use enroute_client_core::{ReplicaRole, ReplicaSetStatus, ReplicaStatus};
use enroute_node::replication::{AMPLE_BYTES, is_too_old};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// A move is abandoned if the operator's command has not repeated its request for this long.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The newest encoding of filters that this release reads.
const FILTER_ENCODING: u8 = 5;

/// A wall clock, in Unix milliseconds.
pub(super) type Clock = Box<dyn Fn() -> u64 + Send + Sync>;

/// The knowledge of one process. It outlives the replica's id.
pub(super) struct View {
    pub(super) set: SetFile,
    pub(super) clock: Clock,
    /// The shortest timers that the operator allows.
    pub(super) configured_timers: Timers,
    disk: Monitor,
    state: Mutex<State>,
    addresses: watch::Sender<Vec<String>>,
}

#[derive(Default)]
struct State {
    own: Report,
    /// The answers of the latest round of probes.
    answers: Reports,
    has_probed: bool,
    /// Counts the calls of [`View::close`], so that a round which began before one is discarded.
    generation: u64,
    /// The address by which a replica has last reached this one.
    dialled: Option<String>,
    relocate: Option<(Move, Instant)>,
    timers: Timers,
    /// The slowest answer of each round of probes.
    round_trips: Latency,
    /// The replicas that have shut down, and have not answered since.
    stopped: BTreeMap<ReplicaId, Stopped>,
    buffered_bytes: usize,
}

impl View {
    pub(super) fn new(set: SetFile, clock: Clock, timers: Timers, disk: Monitor) -> View {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let (listed, process) = (set.addresses.iter().cloned().collect(), rand::random());
        let own = Report { set: set.id, listed, process, version, role: ReplicaRole::Joining, ..Report::default() };
        let addresses = watch::Sender::new(set.addresses.clone());
        let state = Mutex::new(State { own, timers, ..State::default() });
        View { set, clock, configured_timers: timers, disk, addresses, state }
    }

    pub(super) fn own(&self) -> Report {
        let State { own, timers, .. } = &*self.state.lock();
        let disk_wait = self.disk.wait();
        let disk_stalled = disk_wait > self.disk.stall_limit();
        Report {
            clock: (self.clock)(),
            entry_format: ENTRY_FORMAT,
            filter_encoding: FILTER_ENCODING,
            reads_rare_kinds: true,
            reads_bundles: true,
            ready: own.ready && !disk_stalled,
            disk_stalled,
            disk_wait,
            sync_latency: Some(self.disk.sync_latency()),
            room: self.disk.space().map(|space| space.room()).filter(|room| *room < AMPLE_BYTES),
            election_timeout: Some(timers.election),
            ..own.clone()
        }
    }

    pub(super) fn timers(&self) -> Timers {
        self.state.lock().timers
    }

    pub(super) fn set_timers(&self, timers: Timers) {
        self.state.lock().timers = timers;
    }

    /// An estimate of the memory that this replica's entries take.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.state.lock().buffered_bytes
    }

    pub(super) fn set_buffered_bytes(&self, bytes: usize) {
        self.state.lock().buffered_bytes = bytes;
    }

    /// The typical round trip to the most distant replica.
    pub(super) fn round_trip(&self) -> Duration {
        self.state.lock().round_trips.median()
    }

    /// Whether the first round of probes is still running, or another replica is still opening its directory.
    pub(super) fn awaits_answers(&self) -> bool {
        let State { own, answers, has_probed, .. } = &*self.state.lock();
        let is_opening = |report: &Report| report.id.is_none() && report.damage.is_none() && !report.stopping;
        !has_probed || answers.values().any(|report| report.process != own.process && is_opening(report))
    }

    /// The latest reports of the other voters, one for each that answers.
    pub(super) fn other_voters(&self) -> Vec<Report> {
        let State { own, answers, .. } = &*self.state.lock();
        let others = own.voters.values().filter(|id| Some(**id) != own.id);
        others.filter_map(|id| answers.values().find(|report| report.id == Some(*id)).cloned()).collect()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.state.lock().own);
    }

    pub(super) fn set_settings(&self, settings: &BTreeMap<String, String>) {
        let checksums = settings.iter().map(|(name, value)| (name.clone(), crc32c::crc32c(value.as_bytes())));
        self.update(|own| own.settings = checksums.collect());
    }

    /// Notes that the replica has left Raft, and forgets the answers, which may count on it.
    pub(super) fn close(&self, damage: Option<String>) {
        let mut state = self.state.lock();
        let Report { set, listed, process, version, settings, voters, stopping, .. } = std::mem::take(&mut state.own);
        let role = if damage.is_some() { ReplicaRole::Damaged } else { ReplicaRole::Joining };
        state.own =
            Report { set, listed, process, version, settings, voters, stopping, role, damage, ..Report::default() };
        state.answers.clear();
        state.has_probed = false;
        state.generation += 1;
    }

    /// The latest reports, including this replica's own if its address is known.
    pub(super) fn reports(&self) -> Reports {
        let own = self.own();
        let state = self.state.lock();
        let mut reports = state.answers.clone();
        for report in reports.values_mut().filter(|report| report.id.is_some() && report.id == own.id) {
            *report = own.clone();
        }
        // Behind NAT, a replica may be unable to reach its own address.
        if reports.values().all(|report| report.process != own.process)
            && let Some(address) = state.dialled.iter().chain(own.voter_address()).find(|at| !reports.contains_key(*at))
        {
            reports.insert(address.clone(), own);
        }
        reports
    }

    /// The current addresses of the set's replicas.
    pub(super) fn watch_addresses(&self) -> watch::Receiver<Vec<String>> {
        self.addresses.subscribe()
    }

    /// If this replica runs on a copy of another's directory, returns the address of the original.
    pub(super) fn original(&self) -> Option<String> {
        let State { own, answers, .. } = &*self.state.lock();
        let address = own.voter_address()?;
        answers
            .get(address)
            .is_some_and(|other| other.id == own.id && other.process != own.process)
            .then(|| address.clone())
    }

    pub(super) fn requested_move(&self) -> Option<Move> {
        let state = self.state.lock();
        state.relocate.as_ref().filter(|(_, asked)| asked.elapsed() < MOVE_TIMEOUT).map(|(wanted, _)| wanted.clone())
    }

    pub(super) fn set_status(&self) -> ReplicaSetStatus {
        status::of_set(&self.set, &self.reports())
    }

    pub(super) fn own_status(&self) -> ReplicaStatus {
        let (own, reports) = (self.own(), self.reports());
        let address = own.voter_address().cloned().or_else(|| self.state.lock().dialled.clone()).unwrap_or_default();
        status::of_replica(&address, Some(&own), report::leader(&reports).map(|(_, leader)| leader))
    }

    /// Answers a [`Request`].
    pub(super) fn answer(&self, request: &[u8]) -> Bytes {
        let request: Request = serde_json::from_slice(request).unwrap_or_default();
        if request.set == self.set.id {
            let mut state = self.state.lock();
            state.dialled = request.dialled.or(state.dialled.take());
            state.relocate = request.relocate.map(|wanted| (wanted, Instant::now())).or(state.relocate.take());
            state.stopped.extend(request.stopped.map(|stopped| (stopped.id, stopped)));
        }
        serde_json::to_vec(&self.own()).unwrap_or_default().into()
    }

    /// Tells the other voters that this replica has shut down. Returns whether they all did so before, with logs that
    /// are no longer than this one.
    pub(super) async fn announce_stop(&self, dialer: &Dialer, id: ReplicaId, log_end: Option<LogEnd>) -> bool {
        let Report { process, mut voters, .. } = self.own();
        voters.retain(|_, voter| *voter != id);
        let stopped = Some(Stopped { id, process, log_end });
        let request = |_: &str| Request { set: self.set.id, stopped, ..Request::default() };
        ask_all(dialer, &voters.keys().cloned().collect(), self.timers().probe(), request).await;
        let stopped = &self.state.lock().stopped;
        !voters.is_empty() && voters.values().all(|id| stopped.get(id).is_some_and(|other| other.log_end <= log_end))
    }

    /// Asks all replicas for their reports, for ever.
    pub(super) async fn probe(&self, dialer: &Dialer) -> Infallible {
        loop {
            let (own, generation) = (self.own(), self.state.lock().generation);
            let reports = self.reports();
            let current = report::current_addresses(&self.set.addresses, reports.values().chain([&own]));
            let mut addresses = BTreeSet::from_iter(current.clone());
            self.addresses.send_if_modified(|known| std::mem::replace(known, current) != *known);
            addresses.extend(self.requested_move().map(|wanted| wanted.new));
            // A missing voter may have moved to an address that only the set file has.
            if own.voters.iter().any(|(address, id)| reports.get(address).is_none_or(|report| report.id != Some(*id))) {
                addresses.extend(self.set.addresses.iter().cloned());
            }
            // Its own address may be unreachable. It is worth asking only if this replica is reached by another.
            let dialled = self.state.lock().dialled.clone();
            addresses.retain(|address| Some(address) != own.voter_address() || Some(address) != dialled.as_ref());
            let request =
                |address: &str| Request { set: self.set.id, dialled: Some(address.into()), ..Request::default() };
            let answers = ask_all(dialer, &addresses, self.timers().probe(), request).await;
            exclude_old_replicas(dialer, &answers);
            {
                let mut state = self.state.lock();
                state.round_trips.record(answers.values().map(|answer| answer.round_trip).max().unwrap_or_default());
                state.stopped.retain(|id, stopped| {
                    answers.values().all(|answer| answer.id != Some(*id) || answer.process == stopped.process)
                });
                if state.generation == generation {
                    (state.answers, state.has_probed) = (answers, true);
                }
            }
            let own = self.own();
            let voters = plan::locate(&own.voters, own.membership_index, &self.reports());
            dialer.set_voters(voters.into_iter().map(|(address, id)| (id, address)).collect());
            tokio::time::sleep(PROBE_INTERVAL).await; // sleep: the others do not announce changes
        }
    }
}

/// Keeps Raft away from the replicas whose releases are too old, until they answer with a later one.
fn exclude_old_replicas(dialer: &Dialer, answers: &Reports) {
    for (address, report) in answers {
        let Some(id) = report.id else { continue };
        if !is_too_old(&report.version) {
            dialer.excluded.remove(id);
        } else if dialer.excluded.insert(id) {
            let problem = status::too_old(address, report);
            tracing::warn!("{}. {}", problem.cause, problem.remedy);
        }
    }
}

/// Sends a request to each address, and returns the answers that come from replicas of the same set.
pub(super) async fn ask_all(
    dialer: &Dialer,
    addresses: &BTreeSet<String>,
    limit: Duration,
    request: impl Fn(&str) -> Request,
) -> Reports {
    let requests: Vec<(&String, Request)> = addresses.iter().map(|address| (address, request(address))).collect();
    let mut asking = Vec::new();
    for (address, request) in &requests {
        asking.push(ask(dialer, address, request, limit));
    }
    let answers = addresses.iter().zip(join_all(asking).await);
    answers.filter_map(|(address, report)| Some((address.clone(), report?))).collect()
}

async fn ask(dialer: &Dialer, address: &str, request: &Request, limit: Duration) -> Option<Report> {
    let asked = Instant::now();
    let answer = dialer.call(address, serde_json::to_vec(request).ok()?.into(), limit).await;
    let answer = answer.inspect_err(|error| tracing::trace!(address, %error, "a replica does not answer")).ok()?;
    let report: Report = serde_json::from_slice(&answer).ok()?;
    (report.set == request.set).then(|| Report {
        received: Some(Instant::now()),
        round_trip: asked.elapsed(),
        ..report
    })
}
