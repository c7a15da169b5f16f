//! Stored sessions in a network: one session for each name, which a client at any broker can take over.
//!
//! A session stays at its **home**, whose log stores it. The broker of the client that **holds** it may be another one.
//! Brokers that use sessions are **peers**: core brokers with each other, and each leaf with its parent. All messages
//! travel over a reliable [channel] between peers, so the parts below need no retries. When a channel ends, so does
//! everything that went through it.
//!
//! 1. Each home [announces](places) its sessions upwards and across the core. Nothing is announced downwards, so a leaf
//!    hears only about its own sessions and those of the leaves below it.
//! 2. A [claim](holder) first takes the network's [lock](locks) on the name. That orders concurrent claims, and returns
//!    the sessions that exist. Peers that are unreachable are not asked: their announcements replace them.
//!    While a peer is connected but silent, only a clean start may create a session.
//! 3. The claim resumes the session at its [home], or ends it and creates another. The home notifies the old holder,
//!    waits briefly for its release, and from then on refuses its changes.
//! 4. Holder and home talk over a [circuit](circuits) along the peers between them.
//! 5. Each claim gives the session a **stamp** above all that it has seen. If a partition has let two sessions of one
//!    name arise, the one with the lower stamp is **superseded**: when its home learns of that, it
//!    [transfers](transfer) its subscriptions and its queue to the other, and ends. It is never reported as due.
//! 6. After a restart, no session is reported as due until the former peers have announced their sessions.
//! 7. A replicated broker answers a query, grants a lock and opens a session only behind a fence in its log. During its
//!    failover, it and its peers count each other as silent, so that neither creates a second session.
//! 8. The client ids of a [site] are neither announced nor locked beyond it.
//!
//! A broker sends nothing until a client or a leaf uses sessions. Restricted brokers take no part.

mod aftermath;
mod channel;
mod circuits;
mod holder;
mod home;
mod intake;
mod locks;
mod peers;
mod places;
mod site;
mod transfer;

pub(crate) use peers::PeerKind;

use crate::context::{Context, Timer, Timers};
use crate::envelope::session::{CircuitId, SessionMessage};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, ClientId, Command, Problem, Refusal, Reply, RequestId, Role, SessionNotice, Time};
use circuits::Circuit;
use holder::{Handle, Holders};
use home::Home;
use intake::Intakes;
use locks::Locks;
use peers::Peers;
use places::Absences;
use site::Symptoms;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use transfer::Transfers;

/// A session that has lost its holder in a failure is not due for this long, so that its client can reconnect first.
const RECONNECT_GRACE: Duration = Duration::from_secs(3);
/// The longest time after a restart for which alarms wait for a former peer. That peer is then forgotten. The wait
/// for a leaf is shorter, because leaves are often offline.
const FORMER_PEER_WAIT: Duration = Duration::from_secs(300);
const FORMER_LEAF_WAIT: Duration = Duration::from_secs(40);
/// The most sessions in one report of those that are due.
const MAX_DUE_NAMES: usize = 256;

/// The lower layers.
pub(crate) struct Layers<'a> {
    pub(crate) streams: &'a mut Streams,
    pub(crate) local: &'a mut Recipients,
    pub(crate) net: &'a mut Network,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SessionTimer {
    /// A peer has not answered.
    Probe(BrokerId),
    /// Routes changed this long ago.
    Rerouted(Duration),
    /// An acknowledgement has found no message to travel with.
    Ack(BrokerId),
    /// A claim is tried again, or stops waiting for its lock.
    ClaimStep(Handle),
    ClaimDeadline(Handle),
    /// A lock stops waiting for peers.
    Lock(CircuitId),
    /// An opening stops waiting for the old holders.
    Handover(CircuitId),
    /// A response stops waiting for the log to be stored up to this position.
    Commit(crate::Position, u64),
    /// A response stops waiting for its filters to propagate.
    Propagation(u64),
    /// A session may be due.
    Alarm,
    /// The transfers of superseded sessions are checked.
    Transfers,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// Whether this broker has a use for sessions.
    is_active: bool,
    /// Whether an input has left work for [`Sessions::run`].
    is_touched: bool,
    timers: Timers<SessionTimer>,
    /// The messages to handle, each with the peer that sent it or this broker's id.
    inbox: VecDeque<(BrokerId, SessionMessage)>,
    peers: Peers,
    /// The peers through which each home is reachable. The last one is used.
    routes: BTreeMap<BrokerId, Vec<BrokerId>>,
    /// The same routes, by peer and home.
    routes_by_peer: BTreeMap<(BrokerId, BrokerId), places::Route>,
    absences: Absences,
    circuits: BTreeMap<CircuitId, Circuit>,
    last_circuit: u64,
    locks: Locks,
    holders: Holders,
    home: Home,
    transfers: Transfers,
    intakes: Intakes,
    symptoms: Symptoms,
    /// The clients that wait for sessions to be due.
    watchers: BTreeSet<ClientId>,
    /// After a restart, the peers that have not announced their sessions again, each with the end of the wait.
    former_peers: Timers<BrokerId>,
    /// The earliest time for alarms after a restart, until they have begun.
    alarms_from: Option<Time>,
}

impl Sessions {
    pub(crate) fn on_command(
        &mut self,
        client: ClientId,
        request: RequestId,
        command: Command,
        lower: &mut Layers,
    ) -> Result<(), Refusal> {
        match command {
            Command::Session { handle, command } => {
                self.activate();
                self.on_session_command((client, handle), request, *command, lower.net)?;
            }
            Command::ListSessions { after } => {
                let mut page = lower.streams.journal.session_page(after.as_deref(), &lower.net.cx);
                for session in &mut page.sessions {
                    session.holder = self.home.holder_of(&session.name);
                }
                lower.streams.journal.reply_with_data_fenced(
                    client,
                    request,
                    Reply::SessionPage(page),
                    &mut lower.net.cx,
                );
            }
            _ => {
                self.activate();
                self.watchers.insert(client);
                lower.net.cx.reply(client, request, Reply::Stored);
            }
        }
        Ok(())
    }

    fn activate(&mut self) {
        self.is_touched = true;
        if !std::mem::replace(&mut self.is_active, true) {
            self.on_network_changed();
        }
    }

    pub(crate) fn problems(&self, now: Time) -> impl Iterator<Item = Problem> {
        self.symptoms.problems(now)
    }

    pub(crate) fn on_recovered(&mut self, streams: &mut Streams, net: &mut Network) {
        if site::is_site(&net.cx) {
            site::forget_other_homes(&mut streams.journal, &mut net.cx);
        }
        if streams.journal.has_session_state() {
            for (peer, role) in streams.journal.session_peers() {
                self.await_former_peer(*peer, *role, net);
            }
            self.alarms_from = Some(net.cx.now + RECONNECT_GRACE);
            self.activate();
        }
    }

    fn await_former_peer(&mut self, peer: BrokerId, role: Role, net: &Network) {
        if role != Role::Leaf && site::is_site(&net.cx) {
            return;
        }
        let wait = if role == Role::Leaf { FORMER_LEAF_WAIT } else { FORMER_PEER_WAIT };
        self.former_peers.set(peer, Some(net.cx.started_at + wait));
    }

    pub(crate) fn on_client_disconnected(&mut self, client: ClientId, net: &Network) {
        self.watchers.remove(&client);
        self.drop_handles_of(client, net);
    }

    pub(crate) fn on_timer_due(&mut self) {
        self.is_touched = true;
    }

    /// Whether [`Sessions::run`] may have anything to do.
    #[inline]
    pub(crate) fn may_have_work(&self, streams: &Streams, cx: &Context) -> bool {
        self.is_active && (self.has_work(streams) || !cx.queues.sessions.is_empty())
    }

    fn has_work(&self, streams: &Streams) -> bool {
        self.is_touched
            || !self.inbox.is_empty()
            || streams.durables.has_session_work()
            || self.home.has_commits(&streams.journal)
            || self.locks.has_passed_fence(&streams.journal)
    }

    /// Does the work that the last input has caused. Returns whether there was any.
    pub(crate) fn run(&mut self, lower: &mut Layers) -> bool {
        if !self.is_active {
            return false;
        }
        self.take_confirmations(lower);
        if !self.has_work(lower.streams) {
            return false;
        }
        self.check_absences(lower);
        while self.has_work(lower.streams) {
            self.is_touched = false;
            self.refresh_peers(lower);
            while let Some(timer) = self.timers.pop(lower.net.cx.now) {
                self.on_timer(timer, lower);
            }
            while let Some((from, message)) = self.inbox.pop_front() {
                self.on_message(from, message, lower);
            }
            self.start_waiting_locks(lower);
            self.pass_fences(lower);
            self.serve_holders(lower);
            self.run_transfers(lower);
        }
        self.check_absences(lower);
        self.flush(lower.net);
        self.report_due(lower);
        lower.net.cx.timers.set(Timer::Sessions, self.timers.next());
        true
    }

    fn on_timer(&mut self, timer: SessionTimer, lower: &mut Layers) {
        match timer {
            SessionTimer::Probe(peer) => self.peers.probe(peer),
            SessionTimer::Rerouted(_) => self.peers.repeat_probes(),
            SessionTimer::Ack(peer) => self.peers.acknowledge(peer),
            SessionTimer::ClaimStep(handle) => self.on_claim_step_due(handle, lower),
            SessionTimer::ClaimDeadline(handle) => self.on_claim_deadline(handle, lower.net),
            SessionTimer::Lock(circuit) => self.on_lock_due(circuit, lower),
            SessionTimer::Handover(circuit) => self.on_handover_due(circuit, lower),
            SessionTimer::Commit(at, number) => self.on_commit_due(at, number),
            SessionTimer::Propagation(number) => self.end_propagation(number, lower),
            SessionTimer::Alarm => {}
            SessionTimer::Transfers => self.check_transfers(lower),
        }
    }

    fn on_message(&mut self, from: BrokerId, message: SessionMessage, lower: &mut Layers) {
        match message {
            SessionMessage::Listing { home, sessions } => self.on_listing(from, home, sessions, lower),
            SessionMessage::Synced => self.on_synced(from, lower),
            SessionMessage::Announce { home, name, standing } => self.on_announce(from, home, &name, standing, lower),
            SessionMessage::HomeGone { home } => self.on_home_gone(from, home, lower),
            SessionMessage::Supersede { name, .. } if self.crosses_site_border(&name, from, lower.net) => {}
            SessionMessage::Supersede { home, name, floor } => self.supersede(home, &name, floor, lower),
            SessionMessage::Query { name, ticket } => self.on_query_received(from, name, ticket, lower),
            SessionMessage::Answer { name, ticket, places } => self.on_answer(from, &name, ticket, places, lower),
            SessionMessage::Open(circuit, target) => self.on_open(from, circuit, *target, lower),
            SessionMessage::Request(circuit, request) => self.on_request(from, circuit, request, lower),
            SessionMessage::Response(circuit, response) => self.on_response(from, circuit, response, lower),
            SessionMessage::HangUp(circuit) => self.on_hang_up(from, circuit, lower),
            SessionMessage::Close(circuit, reason) => self.on_close(from, circuit, *reason, lower),
        }
    }

    /// Tells a watcher about the sessions that are due, or schedules the next check.
    fn report_due(&mut self, lower: &mut Layers) {
        let (journal, cx) = (&mut lower.streams.journal, &mut lower.net.cx);
        while let Some(peer) = self.former_peers.pop(cx.now) {
            journal.set_session_peer(peer, None, cx);
        }
        let from = self.former_peers.last().max(self.alarms_from).unwrap_or_default();
        self.alarms_from.take_if(|_| cx.now >= from);
        while cx.now >= from
            && lower.streams.durables.sessions.next_alarm(journal, cx) == Some(Duration::ZERO)
            && let Some(client) = self.watchers.pop_first()
        {
            let due = lower.streams.durables.sessions.take_due_sessions(MAX_DUE_NAMES, journal, cx);
            holder::notify(client, SessionNotice::Due(due), cx);
        }
        // The timer has a resolution of a microsecond, and must not expire before the alarm.
        let next = lower
            .streams
            .durables
            .sessions
            .next_alarm(journal, cx)
            .map(|delay| from.max(cx.now + delay + Duration::from_micros(1)));
        self.timers.set(SessionTimer::Alarm, next.filter(|_| !self.watchers.is_empty()));
    }
}
