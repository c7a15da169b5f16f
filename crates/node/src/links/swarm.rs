//! The swarm task: it listens, dials, and starts the handshake on each connection that it has dialled.

use crate::channels::event_loop::ControlInput;
use crate::channels::swarm::{DialFailure, DialStatus, DialTarget, DialWarning, LinkLoss, SwarmCommand};
use crate::config::LinkProfile;
use crate::config::peers::{ConfiguredPeer, with_costs};
use crate::links::handshake::{self, HandshakeError};
use crate::links::transport::{Behaviour, BehaviourEvent, REPLICATED};
use crate::links::{self, LinkContext, storage};
use crate::neighbours::address_book::AddressBook;
use crate::neighbours::peers::{Peers, peer_id_in};
use crate::neighbours::refuge::Search;
use crate::neighbours::{NeighbourSelector, id_of, link_limits};
use crate::run_clock::RunClock;
use crate::status::remote_addresses::RemoteAddresses;
use enroute_broker::mesh::{Action, Member, Purpose};
use enroute_client_core::LinkReason;
use enroute_transport::FailedPeers;
use enroute_types::BrokerId;
use futures::StreamExt;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::ListenerId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, ListenError, SwarmEvent};
use libp2p::{Multiaddr, PeerId, Swarm, identify, ping};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Timers stand still in a suspend, so a long wait for a dial is interrupted at this interval to look for one.
const SUSPEND_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The reasons that a neighbour receives when this broker closes their link.
const SURPLUS_LINK_REASON: &str = "the broker has enough links, and there are other paths";
const REMOVED_PEER_REASON: &str = "this peer has been removed from the broker's configuration";

/// Logs a failed handshake, and records a refusal for the status.
pub(crate) fn report_handshake_error(context: &LinkContext, peer: PeerId, error: &HandshakeError) {
    match error {
        HandshakeError::RefusedLocally(_) | HandshakeError::Protocol(_) => {
            if context.refusals.record(peer.to_string(), error.to_string()) {
                tracing::warn!(%peer, %error, "broker refused");
            }
        }

        // A fleet may have more old sites than the status lists, so that list cannot recognise a repetition.
        HandshakeError::TooOld(broker) => {
            context.refusals.record(peer.to_string(), error.to_string());
            if context.health.record_old_broker(broker.clone()) {
                tracing::warn!(%peer, %error, "broker refused");
            }
        }
        HandshakeError::RefusedByPeer(_) | HandshakeError::NotABroker(_) => {
            if context.refusals.record_remote(peer.to_string(), error.to_string()) {
                tracing::warn!(%peer, %error, "no link");
            }
        }
        HandshakeError::Read(crate::frames::ReadError::Wire(_)) => {
            if context.refusals.record(peer.to_string(), error.to_string()) {
                tracing::warn!(%peer, %error, "peer sent a malformed frame");
            }
        }
        _ => tracing::debug!(%peer, %error, "no link"),
    }
}

/// The state of the swarm task. Unless `MAY_CHOOSE_NEIGHBOURS` is set, the linker omits the code for that.
pub(crate) struct SwarmTask<const MAY_CHOOSE_NEIGHBOURS: bool> {
    context: Arc<LinkContext>,
    remote_addresses: Arc<RemoteAddresses>,
    swarm: Swarm<Behaviour>,
    peers: Peers,
    failed_peers: FailedPeers,
    search: Search,
    /// `None` if this broker does not choose neighbours itself.
    mesh: Option<NeighbourSelector>,
    fixed_costs: Arc<Mutex<BTreeMap<BrokerId, u32>>>,
    /// The peers whose current links this broker has dialled for a configured address.
    dialled_peers: BTreeSet<PeerId>,
    has_reported_tried: bool,
}

impl<const MAY_CHOOSE_NEIGHBOURS: bool> SwarmTask<MAY_CHOOSE_NEIGHBOURS> {
    pub(crate) fn new(
        context: Arc<LinkContext>,
        remote_addresses: Arc<RemoteAddresses>,
        failed_peers: FailedPeers,
        remembered: AddressBook,
        swarm: Swarm<Behaviour>,
    ) -> Self {
        let mut peers = if context.local.is_leaf() { Peers::uplinks() } else { Peers::default() };
        let now = Instant::now();
        for address in context.steering.uplinks() {
            peers.add(address, now);
        }
        // The builder has checked the costs.
        let configured = with_costs(&context.local.config.peers, &context.local.settings.peer_costs);
        peers.configure(&configured.unwrap_or_default(), now);
        let mesh = if MAY_CHOOSE_NEIGHBOURS {
            link_limits(&context.local).map(|limits| NeighbourSelector::open(&context.local, remembered, limits, now))
        } else {
            None
        };
        SwarmTask {
            context,
            remote_addresses,
            swarm,
            peers,
            failed_peers,
            search: Search::default(),
            mesh,
            fixed_costs: Arc::default(),
            dialled_peers: BTreeSet::new(),
            has_reported_tried: false,
        }
    }

    /// Runs until `stop` is cancelled. That happens after all other tasks have ended, because their streams need the
    /// swarm. The `listeners` close when the shutdown begins, so that no leaf pays for a handshake that is then refused.
    pub(crate) async fn run(
        mut self,
        mut listeners: Vec<ListenerId>,
        mut commands: mpsc::Receiver<SwarmCommand>,
        stop: CancellationToken,
    ) {
        let clock = RunClock::start();
        let mut suspended = Duration::ZERO;
        loop {
            let before = std::mem::replace(&mut suspended, clock.suspended());
            self.peers.note_suspend(suspended - before, Instant::now());
            if !self.context.tasks.dials_ended.is_cancelled() {
                self.dial_due();
            }
            self.report_when_tried();
            self.report_fixed_costs();
            let check = self.peers.waits_after_refusal().then(|| Instant::now() + SUSPEND_CHECK_INTERVAL);
            let due = self.peers.next_due().into_iter().chain(check).chain(self.search.due()).min();
            let due = due.filter(|_| !self.context.tasks.dials_ended.is_cancelled());
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_event(event),
                Some(command) = commands.recv() => self.on_command(command),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                () = self.context.tasks.stopping.cancelled(), if !listeners.is_empty() => {
                    listeners.drain(..).for_each(|listener| _ = self.swarm.remove_listener(listener));
                }
                () = stop.cancelled() => return,
            }
        }
    }

    /// Dials the peers that are due, each from a new port. Two brokers that dialled each other from their listening
    /// ports would collide in a TCP simultaneous open.
    fn dial_due(&mut self) {
        let now = Instant::now();
        let alternative = self.search.take_due(now, rand::random()).and_then(|(hub, turn)| {
            // A host name is to lead to another of its hubs.
            self.failed_peers.insert(hub);
            self.peers.take_alternative(hub, turn)
        });
        for (entry, address) in self.peers.take_due(now).into_iter().chain(alternative) {
            tracing::debug!(%address, "dialling");
            let peer = peer_id_in(&address);
            if peer == Some(self.context.local.peer) {
                self.on_self_dial(entry);
                continue;
            }
            let options = match (self.peers.replicas_of(entry), peer) {
                (Some((peer, addresses)), _) => dial_options(peer, addresses),
                (None, Some(peer)) => dial_options(peer, vec![address]),
                (None, None) => DialOpts::unknown_peer_id().address(address).allocate_new_port().build(),
            };
            let connection = options.connection_id();
            self.peers.dialling(entry, connection);
            if let Err(error) = self.swarm.dial(options) {
                self.on_dial_error(connection, &error);
            }
        }
    }

    /// Releases the publications that wait at the start. That requires that each configured peer has been tried, and
    /// that there is a link or the whole address book has been tried too.
    fn report_when_tried(&mut self) {
        let joined = !self.peers.linked().is_empty() || self.mesh.as_ref().is_none_or(NeighbourSelector::all_tried);
        if !self.has_reported_tried && joined && self.peers.all_tried() {
            self.has_reported_tried = true;
            self.send_to_core(ControlInput::PeersTried);
        }
    }

    fn report_fixed_costs(&mut self) {
        let mut costs = BTreeMap::new();
        costs.extend(self.peers.fixed_costs().map(|(peer, cost)| (id_of(&peer), cost)));
        if costs != *self.fixed_costs.lock() {
            *self.fixed_costs.lock() = costs;
            self.send_to_core(ControlInput::FixedCosts(self.fixed_costs.clone()));
        }
    }

    /// Applies a reload. Without a mesh, the links that this broker has opened to the removed peers end.
    fn set_peers(&mut self, peers: &[ConfiguredPeer], now: Instant) {
        for peer in self.peers.configure(peers, now) {
            match &mut self.mesh {
                _ if !self.dialled_peers.remove(&peer) => {}
                Some(mesh) => mesh.adopt(&peer),
                None => self.drop_link(id_of(&peer), REMOVED_PEER_REASON),
            }
        }
    }

    fn drop_link(&self, neighbour: BrokerId, reason: &'static str) {
        self.send_to_core(ControlInput::DropLink { neighbour, reason });
    }

    fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                tracing::debug!(peer = %peer_id, %connection_id, address = %endpoint.get_remote_address(), "connection");
                match endpoint {
                    ConnectedPoint::Dialer { .. } => self.on_dialled(connection_id, peer_id),
                    ConnectedPoint::Listener { send_back_addr, .. } => {
                        self.remote_addresses.insert(peer_id, connection_id, &send_back_addr);
                    }
                }
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, .. } => {
                self.remote_addresses.remove(peer_id, connection_id);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, peer_id } => {
                if let (DialError::WrongPeerId { .. }, Some(peer)) = (&error, peer_id) {
                    // Another broker has taken one of the addresses, perhaps the configured one.
                    self.peers.set_replicas(peer, Vec::new());
                }
                self.on_dial_error(connection_id, &error)
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                tracing::info!(%address, "listening");
                self.context.local.add_address(address);
                self.announce_addresses();
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                let address = self.context.local.with_own_id(address);
                tracing::warn!(%address, "no longer listening");
                self.context.local.remove_address(&address);
                self.announce_addresses();
            }
            // When the process is out of file descriptors, this occurs ten times a second.
            SwarmEvent::ListenerError { error, .. } => self.on_accept_error(&error.to_string()),
            SwarmEvent::IncomingConnectionError { error: ListenError::Denied { cause }, .. } => {
                self.on_accept_error(&cause.to_string());
            }
            SwarmEvent::IncomingConnectionError { error, .. } => tracing::debug!(%error, "incoming connection"),
            SwarmEvent::Behaviour(BehaviourEvent::Ping(ping::Event { connection, result: Ok(took), peer })) => {
                self.on_round_trip(connection, peer, took);
            }
            SwarmEvent::Behaviour(BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. })) => {
                let is_replicated = info.agent_version.ends_with(REPLICATED);
                let replicas = if is_replicated { info.listen_addrs } else { Vec::new() };
                self.peers.set_replicas(peer_id, replicas);
            }
            #[cfg(feature = "mdns")]
            SwarmEvent::Behaviour(BehaviourEvent::Mdns(libp2p::mdns::Event::Discovered(found)))
                if !self.context.local.is_leaf() =>
            {
                for (peer, address) in found {
                    if let Ok(address) = address.with_p2p(peer) {
                        self.peers.add_discovered(address, Instant::now());
                    }
                }
            }
            #[cfg(feature = "mdns")]
            SwarmEvent::Behaviour(BehaviourEvent::Mdns(libp2p::mdns::Event::Expired(gone))) => {
                for address in gone.into_iter().filter_map(|(peer, address)| address.with_p2p(peer).ok()) {
                    self.peers.remove_discovered(&address);
                }
            }
            _ => {}
        }
    }

    /// Logs an inbound connection that was rejected before any handshake.
    fn on_accept_error(&self, reason: &str) {
        if self.context.refusals.overload_log.is_due() {
            let established = self.swarm.network_info().connection_counters().num_established_incoming();
            tracing::warn!(reason, connections = established, "cannot accept a connection");
        }
    }

    /// Handles a newly established outbound connection.
    fn on_dialled(&mut self, connection: ConnectionId, peer: PeerId) {
        if let Some(entry) = self.peers.dialled(connection) {
            self.peers.connected(entry, peer);
            self.start_handshake(DialTarget::Peer(entry), peer, connection);
            return;
        }
        if let Some(mesh) = &mut self.mesh {
            mesh.connected(connection);
        }
        // A measurement waits for the ping that every new connection starts with.
        if let Some((member, false)) = self.mesh.as_ref().and_then(|mesh| mesh.dialled(connection)) {
            self.start_handshake(DialTarget::Member(member), peer, connection);
        }
    }

    /// Handles the result of the one ping that every connection starts with.
    fn on_round_trip(&mut self, connection: ConnectionId, peer: PeerId, took: Duration) {
        let linked = self.peers.linked();
        let Some(mesh) = &mut self.mesh else { return };
        if let Some((member, true)) = mesh.dialled(connection) {
            let wanted = mesh.measured(member, took, &linked, Instant::now());
            tracing::debug!(%peer, ?took, wanted, "measured the round trip to a broker");
            if wanted {
                self.start_handshake(DialTarget::Member(member), peer, connection);
            } else {
                self.swarm.close_connection(connection);
            }
        }
    }

    /// Starts the broker handshake on an established connection.
    fn start_handshake(&mut self, target: DialTarget, peer: PeerId, connection: ConnectionId) {
        if self.peers.is_linked(peer) {
            // The peer has been linked in the meantime.
            match (target, &mut self.mesh) {
                (DialTarget::Peer(entry), _) => self.peers.reached(entry, peer, Instant::now()),
                (DialTarget::Member(member), Some(mesh)) => mesh.not_needed(member),
                (DialTarget::Member(_), None) => {}
            }
            return;
        }
        let spare = self.mesh.as_ref().is_some_and(|mesh| mesh.is_spare(&peer, &self.peers.linked(), Instant::now()));
        let connection = self.swarm.behaviour().connections.dialled(connection);
        let context = self.context.clone();
        // A leaf with an uplink dials only in search of a hub that can store.
        let present_hub = self.peers.linked().into_keys().next().filter(|_| context.local.is_leaf());
        self.context.tasks.spawn(async move {
            let dial = async { handshake::dial(&context, connection.ok_or(HandshakeError::Ended)?, spare).await };
            let established = tokio::select! {
                established = dial => established,
                () = context.tasks.dials_ended.cancelled() => return,
            };
            let (reason, failure) = match (established, present_hub) {
                (Ok(established), None) => return links::run(context, established, Some(target)).await,
                (Ok(other), Some(hub)) => match storage::replace_hub(&context, hub, other).await {
                    Some(established) => return links::run(context, established, Some(target)).await,
                    None => (storage::STAYING_REASON.into(), DialFailure::Transient),
                },
                (Err(error), _) => {
                    report_handshake_error(&context, peer, &error);
                    (error.to_string(), error.dial_failure())
                }
            };
            // The swarm task outlives this one.
            let _ = context.swarm.send(SwarmCommand::DialFailed { target, reason, failure }).await;
        });
    }

    /// Records that a dial has become a link.
    fn reached(&mut self, target: DialTarget, peer: PeerId) {
        match (target, &mut self.mesh) {
            (DialTarget::Peer(entry), _) => {
                self.dialled_peers.insert(peer);
                self.peers.reached(entry, peer, Instant::now());
            }
            (DialTarget::Member(member), Some(mesh)) => mesh.reached(member, &self.peers.linked(), Instant::now()),
            (DialTarget::Member(_), None) => {}
        }
    }

    /// Sends an input to the event loop from a new task, because the swarm task must never wait.
    fn send_to_core(&self, input: ControlInput) {
        let context = self.context.clone();
        self.context.tasks.spawn(async move {
            let _ = context.core.control.send(input).await;
        });
    }

    fn announce_addresses(&self) {
        self.send_to_core(ControlInput::Addresses(self.context.local.announced_addresses()));
    }

    /// Opens and closes links as the selector decides. Returns the text of the address book if that has changed.
    fn update_neighbours(&mut self, known: BTreeMap<BrokerId, Member>) -> Option<String> {
        let now = Instant::now();
        let linked = self.peers.linked();
        let mesh = if MAY_CHOOSE_NEIGHBOURS { self.mesh.as_mut()? } else { return None };
        let remember = mesh.update_topology(known, now);
        self.peers.retry_full(|peer| !mesh.reaches(peer), now);
        let actions = mesh.decide(&linked, now);
        self.context.uncounted_links.store(mesh.uncounted_links(), Ordering::Relaxed);
        if let Some(warning) = mesh.take_unlogged_warning(now) {
            self.log_dial_warning(warning);
        }
        for action in actions {
            match action {
                Action::Drop(neighbour) => self.drop_link(neighbour, SURPLUS_LINK_REASON),
                Action::Dial(to, purpose) => {
                    tracing::debug!(%to, ?purpose, "dialling a broker");
                    self.dial_member(to, purpose);
                }
            }
        }
        remember
    }

    /// Logs from a new task, because only the core knows the name of a broker that is no neighbour.
    fn log_dial_warning(&self, warning: DialWarning) {
        let core = self.context.core.clone();
        self.context.tasks.spawn(async move {
            if let Some(extension) = core.query(ControlInput::StatusExt).await {
                tracing::warn!("{}", warning.describe(&extension));
            }
        });
    }

    fn dial_member(&mut self, to: BrokerId, purpose: Purpose) {
        let Some(mesh) = &mut self.mesh else { return };
        let Some((peer, addresses)) = mesh.dial(to, purpose, Instant::now()) else { return };
        let options = dial_options(peer, addresses);
        let connection = options.connection_id();
        mesh.dialling(to, connection);
        if let Err(error) = self.swarm.dial(options) {
            self.on_dial_error(connection, &error);
        }
    }

    fn on_dial_error(&mut self, connection: ConnectionId, error: &DialError) {
        let now = Instant::now();
        let Some(entry) = self.peers.dialled(connection) else {
            let Some(mesh) = &mut self.mesh else { return };
            if let Some((member, _)) = mesh.dialled(connection) {
                let (reason, misleading) = describe_for_member(error);
                mesh.not_connected(member, reason, misleading, now);
            }
            return;
        };
        // libp2p removes its own listen addresses from a dial, which can leave none.
        if matches!(error, DialError::LocalPeerId { .. } | DialError::NoAddresses) {
            self.on_self_dial(entry);
            return;
        }
        let reason = describe(error);
        tracing::debug!(reason, "dialling failed");
        self.peers.failed(entry, reason, now, rand::random());
    }

    fn on_handshake_failed(&mut self, entry: usize, failure: DialFailure, reason: String, now: Instant) {
        let is_metered = self.context.local.settings.link_profile == LinkProfile::Metered;
        // The next dial prefers the other hubs of a host name, so the first refusal by each causes no long wait.
        let hub = self.peers.answered_for_name(entry).filter(|_| failure != DialFailure::Renewed);
        let may_have_others = hub.is_some_and(|hub| self.failed_peers.insert(hub));
        match failure {
            DialFailure::Full => self.peers.full(entry, reason, now, rand::random()),
            DialFailure::Renewed => self.peers.renewed(entry, now),
            DialFailure::Refused if is_metered && !may_have_others => {
                self.peers.refused_on_metered_link(entry, reason, now, rand::random())
            }
            DialFailure::Refused | DialFailure::Transient => self.peers.failed(entry, reason, now, rand::random()),
        }
    }

    fn on_self_dial(&mut self, entry: usize) {
        self.peers.reached_self(entry, self.context.local.peer, Instant::now(), rand::random());
    }

    fn on_command(&mut self, command: SwarmCommand) {
        let now = Instant::now();
        match command {
            SwarmCommand::Connect(address) => self.peers.add(address, now),
            SwarmCommand::SetPeers(peers) => self.set_peers(&peers, now),
            SwarmCommand::SetUplinks { addresses, reason } => {
                self.peers.set_uplinks(addresses, now);
                if let Some((hub, reason)) = self.peers.linked().into_keys().next().zip(reason) {
                    self.drop_link(id_of(&hub), reason);
                }
            }
            SwarmCommand::LinkUp { peer, target, is_demanded } => {
                if let Some(target) = target {
                    self.reached(target, peer);
                }
                self.peers.link_up(peer);
                self.failed_peers.remove(peer);
                if let Some(mesh) = &mut self.mesh {
                    mesh.link_up(&peer, is_demanded);
                }
            }
            SwarmCommand::LinkDown { peer, reason, loss } => {
                if !self.peers.link_down(peer, loss, &reason, now, rand::random()) {
                    return;
                }
                self.search.link_down(peer, now);
                self.dialled_peers.remove(&peer);
                if let Some(mesh) = &mut self.mesh {
                    mesh.link_down(&peer, loss, reason, now);
                }
                if loss == LinkLoss::Silent {
                    // The connection may look alive for minutes, and would keep its socket for that long.
                    let _ = self.swarm.disconnect_peer_id(peer);
                }
            }
            SwarmCommand::HubStorage { hub, can_store: true } => self.search.end(hub),
            SwarmCommand::HubStorage { hub, can_store: false } => {
                tracing::warn!(%hub, "the hub's archive cannot store, so this leaf looks for another hub");
                self.search.begin(hub, now);
            }
            SwarmCommand::DialFailed { target, reason, failure } => match (target, &mut self.mesh) {
                (DialTarget::Peer(entry), _) => self.on_handshake_failed(entry, failure, reason, now),
                (DialTarget::Member(member), Some(mesh)) => {
                    mesh.failed(member, reason, failure == DialFailure::Full, now)
                }
                (DialTarget::Member(_), None) => {}
            },
            // The caller may have stopped waiting for these replies.
            SwarmCommand::Topology { known, remember } => drop(remember.send(self.update_neighbours(known))),
            SwarmCommand::Status(answer) => drop(answer.send(self.status())),
        }
    }

    fn status(&self) -> DialStatus {
        let reason = |(peer, named): (PeerId, bool)| {
            let unchosen = if named { LinkReason::Configured } else { LinkReason::Accepted };
            (peer.to_string(), self.mesh.as_ref().map_or(unchosen, |mesh| mesh.link_reason(&peer, named)))
        };
        DialStatus {
            peers: self.peers.status(),
            full_peers: self.peers.full_addresses(),
            members: self.mesh.as_ref().map(NeighbourSelector::status).unwrap_or_default(),
            warning: self.mesh.as_ref().and_then(|mesh| mesh.dial_warning(Instant::now())),
            reasons: self.peers.linked().into_iter().map(reason).collect(),
        }
    }
}

/// Dials all addresses together, because each silent one would hold up a later one until its timeout.
fn dial_options(peer: PeerId, addresses: Vec<Multiaddr>) -> DialOpts {
    let options = DialOpts::peer_id(peer).condition(PeerCondition::Always).addresses(addresses);
    options.override_dial_concurrency_factor(NonZeroU8::MAX).allocate_new_port().build()
}

/// Describes a failed dial to a member, and returns the address at which another broker has answered.
fn describe_for_member(error: &DialError) -> (String, Option<&Multiaddr>) {
    const OWN_ADDRESS: &str = "that address leads back to this broker";
    match error {
        // libp2p removes its own listen addresses from a dial, which can leave none.
        DialError::NoAddresses => (OWN_ADDRESS.to_owned(), None),
        DialError::LocalPeerId { address } => (OWN_ADDRESS.to_owned(), Some(address)),
        DialError::WrongPeerId { address, .. } => ("another broker answers there".to_owned(), Some(address)),
        DialError::Transport(errors) => {
            let causes: BTreeSet<String> = errors.iter().map(|(_, error)| root_cause(error)).collect();
            (Vec::from_iter(causes).join("; "), None)
        }
        error => (describe(error), None),
    }
}

/// Describes a dial error without its uninformative outer layers.
fn describe(error: &DialError) -> String {
    match error {
        DialError::Transport(errors) => {
            errors.iter().map(|(_, error)| root_cause(error)).collect::<Vec<_>>().join("; ")
        }
        error => error.to_string(),
    }
}

/// The text of the innermost cause.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
