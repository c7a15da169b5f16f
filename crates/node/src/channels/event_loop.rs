//! The inputs of the event loop.

use crate::endpoints::client::ClientEntry;
use crate::endpoints::link::Link;
use crate::security::admission::BoundUpdate;
use enroute_broker::mesh::Member;
use enroute_broker::{Input, Interested, Membership, SitePlace, StoredMemory};
use enroute_client_core::NodeStatus;
use enroute_filter::{Event, Filter};
use enroute_types::{
    BrokerId, ClientId, Command, EventFrame, FleetBroker, LinkId, Message, Purpose, Refusal, RequestId, StatusExt,
    Trace,
};
use libp2p::PeerId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

/// The capacity of the control channel, and the most control inputs handled between two batches of traffic.
pub(crate) const CONTROL_CAPACITY: usize = 256;
/// The capacity of the traffic channel, in batches.
pub(crate) const TRAFFIC_CAPACITY: usize = 32;

/// The sending ends of the event loop's channels.
#[derive(Clone)]
pub(crate) struct CoreHandle {
    /// For inputs that must not wait behind events.
    pub(crate) control: mpsc::Sender<ControlInput>,
    /// For events, publications and commands. A source's end follows all of its traffic.
    pub(crate) traffic: mpsc::Sender<Traffic>,
}

impl CoreHandle {
    /// Sends a query to the event loop and waits for the reply. Returns `None` once the node has stopped.
    pub(crate) async fn query<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> ControlInput) -> Option<T> {
        let (sender, reply) = oneshot::channel();
        self.control.send(input(sender)).await.ok()?;
        reply.await.ok()
    }
}

/// An input that must not wait behind events.
pub(crate) enum ControlInput {
    LinkUp(Arc<Link>),
    Message {
        link: LinkId,
        message: Message,
    },
    /// A routing record names a broker that is not admitted.
    Outsider(BrokerId),
    /// A broker's filters have changed. This input precedes the message that carried them.
    Bound(BoundUpdate),
    /// The access rules have been reloaded.
    RulesChanged,
    /// The round-trip time to a neighbour has been measured.
    RoundTrip {
        neighbour: BrokerId,
        took: Duration,
    },
    /// The addresses to announce have changed.
    Addresses(Vec<String>),
    /// Asks for all known core brokers, including this one.
    Members(oneshot::Sender<BTreeMap<BrokerId, Member>>),
    /// The fixed costs of the links to configured peers have changed. They are shared, because two such inputs can swap.
    FixedCosts(Arc<parking_lot::Mutex<BTreeMap<BrokerId, u32>>>),
    /// The link to a neighbour is not needed. The neighbour receives the reason.
    DropLink {
        neighbour: BrokerId,
        reason: &'static str,
    },
    /// The invitation of a broker or client was revoked or has expired.
    Evict(PeerId),
    /// A leaf was admitted, refused, revoked or renewed.
    Membership(Box<Membership>),
    ClientConnected(Arc<ClientEntry>),
    PeersTried,
    /// Asks for the status without the clients, which take long to list when there are many.
    Status(oneshot::Sender<NodeStatus>),
    StatusExt(oneshot::Sender<StatusExt>),
    /// Asks for the number of filters that an event is matched against.
    FilterCount(oneshot::Sender<u64>),
    Memory(oneshot::Sender<CoreMemory>),
    /// Asks how rarely an idle log may record the running time.
    IdleRecordInterval(oneshot::Sender<Option<std::time::Duration>>),
    /// Asks for one page of clients.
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
    /// See [`Broker::sites_to_review`](enroute_broker::Broker::sites_to_review).
    SitesToReview {
        also: Vec<BrokerId>,
        answer: oneshot::Sender<Vec<(BrokerId, FleetBroker)>>,
    },
    LocateSite {
        site: Arc<str>,
        answer: oneshot::Sender<Result<SitePlace, Refusal>>,
    },
    HasBeenHub {
        broker: BrokerId,
        answer: oneshot::Sender<bool>,
    },
    /// Reports whether any subscription overlaps the filter, for as long as the channel has a receiver.
    Watch {
        filter: Filter,
        interest: watch::Sender<Interested>,
    },
    /// A result from the log.
    Storage(Input),
    /// Whether the log is storing the prefix of a checkpoint.
    StoringPrefix(bool),
    /// Asks for a notification when this many other brokers are reachable.
    Joined {
        others: usize,
        joined: oneshot::Sender<()>,
    },
}

/// The part of the memory that only the event loop can see.
pub(crate) struct CoreMemory {
    pub(crate) stored: StoredMemory,
    pub(crate) link_queues: usize,
}

/// The ordered traffic of links and clients. Dropping a batch's permit lets its source send another.
pub(crate) enum Traffic {
    Events {
        link: LinkId,
        frames: Vec<EventFrame>,
        permit: OwnedSemaphorePermit,
    },
    Requests {
        client: ClientId,
        requests: Vec<ClientRequest>,
        permit: OwnedSemaphorePermit,
    },
    Command {
        client: ClientId,
        request: Box<SoleCommand>,
        permit: OwnedSemaphorePermit,
    },
    /// Asks which of these durable subscriptions are filter sets.
    FindSets {
        client: ClientId,
        names: Vec<Arc<str>>,
        reply: oneshot::Sender<Vec<Arc<str>>>,
    },
    LinkEnded(LinkId),
    ClientEnded(ClientId),
}

/// An authorized command that the event loop takes alone, outside a batch.
pub(crate) struct SoleCommand {
    pub(crate) request: RequestId,
    pub(crate) command: Command,
    /// The events that the client may read, or `None` for all.
    pub(crate) readable: Option<Filter>,
    /// The command's durable subscription, if the client may use it only as long as it is not a filter set.
    pub(crate) unless_set: Option<Arc<str>>,
}

/// A client's request, validated and authorized.
pub(crate) enum ClientRequest {
    Command { request: RequestId, command: Command },
    Publish { request: RequestId, purpose: Purpose, event: Event },
}

impl ClientRequest {
    /// Whether this is a publication or an acknowledgement. Other requests may take long, or change the filters.
    pub(crate) fn is_quick(&self) -> bool {
        matches!(
            self,
            ClientRequest::Publish { .. } | ClientRequest::Command { command: Command::Acknowledge { .. }, .. }
        )
    }

    /// The name and the filter, if this request creates a plain subscription.
    pub(crate) fn subscription(&self) -> Option<(&str, &Filter)> {
        match self {
            ClientRequest::Command { command: Command::Subscribe { name, filter }, .. } => Some((name, filter)),
            ClientRequest::Command { .. } | ClientRequest::Publish { .. } => None,
        }
    }

    #[inline(always)]
    pub(crate) fn into_input(self, client: ClientId) -> Input {
        match self {
            ClientRequest::Command { request, command } => Input::Command { client, request, command },
            ClientRequest::Publish { request, purpose, event } => Input::PublishAs { client, request, purpose, event },
        }
    }
}
