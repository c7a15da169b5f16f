//! The commands of the swarm task.

use crate::config::peers::ConfiguredPeer;
use enroute_broker::mesh::Member;
use enroute_client_core::{LinkReason, MemberStatus, PeerStatus};
use enroute_types::BrokerId;
use libp2p::{Multiaddr, PeerId};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The capacity of the command channel to the swarm task.
pub(crate) const SWARM_COMMAND_CAPACITY: usize = 256;

/// A command to the swarm task.
pub(crate) enum SwarmCommand {
    /// Keep a link to this address.
    Connect(Multiaddr),
    /// A reload has replaced the configured peers.
    SetPeers(Vec<ConfiguredPeer>),
    /// Replaces the addresses that a leaf dials. With a reason, it also ends the present link.
    SetUplinks { addresses: Vec<Multiaddr>, reason: Option<&'static str> },
    /// A link is up. `target` is present if this broker dialled. Otherwise the dialler may have said that it needs the link.
    LinkUp { peer: PeerId, target: Option<DialTarget>, is_demanded: bool },
    /// A link is down.
    LinkDown { peer: PeerId, reason: String, loss: LinkLoss },
    /// The archive of this leaf's hub has ceased to store, or has resumed.
    HubStorage { hub: PeerId, can_store: bool },
    /// A handshake has failed.
    DialFailed { target: DialTarget, reason: String, failure: DialFailure },
    /// A snapshot from which to choose neighbours. The reply is the text of the address book if that has changed.
    Topology { known: BTreeMap<BrokerId, Member>, remember: oneshot::Sender<Option<String>> },
    /// Asks for this task's part of the status.
    Status(oneshot::Sender<DialStatus>),
}

/// The broker that a dial is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DialTarget {
    /// A configured peer, by its index.
    Peer(usize),
    /// A member that this broker has chosen.
    Member(BrokerId),
}

/// The way in which a handshake failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialFailure {
    /// The next attempt may succeed.
    Transient,
    /// The peer has enough links and is reachable by another path.
    Full,
    /// One of the two brokers does not admit the other, which lasts until an operator acts.
    Refused,
    /// This broker has received a later invitation with the refusal.
    Renewed,
}

/// The swarm task's part of the status.
pub(crate) struct DialStatus {
    pub(crate) peers: Vec<PeerStatus>,
    /// The addresses of the peers that have declined a link because they have enough.
    pub(crate) full_peers: Vec<String>,
    pub(crate) members: Vec<MemberStatus>,
    pub(crate) warning: Option<DialWarning>,
    /// The origin of each link, by peer id.
    pub(crate) reasons: BTreeMap<String, LinkReason>,
}

/// A member that is reachable but cannot be dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DialWarning {
    pub(crate) broker: BrokerId,
    pub(crate) addresses: Vec<Multiaddr>,
    pub(crate) error: String,
    /// The number of further such members.
    pub(crate) others: usize,
}

/// The way in which a link ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkLoss {
    /// It had been up for a while.
    Stable,
    /// It ended soon after the handshake, so the neighbour may have refused it.
    Brief,
    /// This leaf closed it to present new rights.
    Renewed,
    /// The heartbeat timed out, although the connection may look alive.
    Silent,
    /// The neighbour knows a later incarnation of this broker.
    IdentityConflict,
}
