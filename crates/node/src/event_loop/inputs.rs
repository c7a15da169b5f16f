//! What comes to the core's task.

use crate::clients::ClientEntry;
use crate::links::Link;
use crate::neighbours::KnownBroker;
use crate::security::admission::BoundUpdate;
use enroute_broker::{
    BrokerId, ClientId, Command, CommandExt, EventFrame, Input, InputExt, Interested, LinkId, Message, Purpose,
    RequestId, StatusExt, Trace,
};
use enroute_filter::{Event, Filter};
use enroute_session::NodeStatus;
use libp2p::PeerId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

/// What must not wait behind events.
pub(crate) enum ControlInput {
    LinkUp(Arc<Link>),
    Message {
        link: LinkId,
        message: Message,
    },
    /// Somebody speaks of a broker that is no member.
    Outsider(BrokerId),
    /// What a broker may publish and get. Comes before what that says.
    Bound(BoundUpdate),
    /// The access rules have been reloaded.
    RulesChanged,
    /// Something has gone to a neighbour and come back.
    RoundTrip {
        neighbour: BrokerId,
        took: Duration,
    },
    /// The addresses to tell others are other ones now.
    Addresses(Vec<String>),
    /// What is known of all brokers.
    KnownBrokers(oneshot::Sender<Vec<KnownBroker>>),
    /// There are links enough without the one to this neighbour.
    DropLink(BrokerId),
    /// The network has put out a peer, be it a broker or a client.
    Evict(PeerId),
    ClientConnected(Arc<ClientEntry>),
    PeersTried,
    /// The status but for the clients' part, which takes long where there are many.
    Status(oneshot::Sender<NodeStatus>),
    StatusExt(oneshot::Sender<StatusExt>),
    /// How many filters an event is matched against.
    FilterCount(oneshot::Sender<u64>),
    /// The next clients, so many at most, behind one.
    Clients {
        after: ClientId,
        limit: usize,
        answer: oneshot::Sender<Vec<Arc<ClientEntry>>>,
    },
    Trace {
        event: Event,
        answer: oneshot::Sender<Trace>,
    },
    Interested {
        event: Event,
        answer: oneshot::Sender<Interested>,
    },
    /// Follow, as long as anybody listens, whether some event that matches the filter is wanted.
    Watch {
        filter: Filter,
        interest: watch::Sender<Interested>,
    },
    /// The log has an answer.
    Storage(Input),
    /// The log has an answer that is an extension input.
    StorageExt(InputExt),
    /// Say when so many other brokers are in reach.
    Joined {
        others: usize,
        joined: oneshot::Sender<()>,
    },
}

/// What links and clients bring, in order. A source goes on when its permit is dropped.
pub(crate) enum Traffic {
    Events { link: LinkId, frames: Vec<EventFrame>, permit: OwnedSemaphorePermit },
    Requests { client: ClientId, requests: Vec<ClientRequest>, permit: OwnedSemaphorePermit },
    Extension { client: ClientId, request: Box<ExtensionRequest>, permit: OwnedSemaphorePermit },
    LinkEnded(LinkId),
    ClientEnded(ClientId),
}

/// A client's extension command, authorized.
pub(crate) struct ExtensionRequest {
    pub(crate) request: RequestId,
    pub(crate) command: CommandExt,
    /// The events that the client may read, or `None` for all.
    pub(crate) readable: Option<Filter>,
}

/// A client's request, checked.
pub(crate) enum ClientRequest {
    Command { request: RequestId, command: Command },
    Publish { request: RequestId, purpose: Purpose, event: Event },
}

impl ClientRequest {
    /// The name and the filter, if it places a plain subscription.
    pub(super) fn subscription(&self) -> Option<(&str, &Filter)> {
        match self {
            ClientRequest::Command { command: Command::Subscribe { name, filter }, .. } => Some((name, filter)),
            ClientRequest::Command { .. } | ClientRequest::Publish { .. } => None,
        }
    }

    #[inline(always)]
    pub(super) fn into_input(self, client: ClientId) -> Input {
        match self {
            ClientRequest::Command { request, command } => Input::Command { client, request, command },
            ClientRequest::Publish { request, purpose, event } => Input::PublishAs { client, request, purpose, event },
        }
    }
}
