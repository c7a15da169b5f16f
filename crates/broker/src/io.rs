//! What goes into the core and what comes out: two closed enums.

use crate::{
    Bound, BrokerId, ClientId, CloseReason, Command, Delivery, EventFrame, EventId, Gap, LinkId, Message, Position,
    Purpose, Reply, RequestId, Role, Time,
};
use bytes::Bytes;
use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Everything that can happen to a broker.
#[derive(Clone, Debug)]
pub enum Input {
    /// A connection to another broker stands, both hellos are exchanged.
    LinkUp {
        /// The new link.
        link: LinkId,
        /// Who is at the other end.
        neighbour: Neighbour,
    },
    /// A connection has ended.
    LinkDown {
        /// The link that was.
        link: LinkId,
        /// Events given to this link of which no byte has gone to the transport, in order: they find another way.
        unsent: Vec<EventFrame>,
    },
    /// Something has gone to the other end of a link and its answer has come back.
    RoundTrip {
        /// The link; one that is gone does not matter.
        link: LinkId,
        /// How long that took. The shortest of a minute counts, so that it need not have gone undisturbed.
        took: Duration,
    },
    /// The broker can be reached at other addresses than before.
    Addresses(Vec<String>),
    /// A control message has come.
    Message {
        /// Over this link.
        link: LinkId,
        /// The message.
        message: Message,
    },
    /// An event has come from a neighbour.
    Event {
        /// Over this link.
        link: LinkId,
        /// The event.
        frame: EventFrame,
    },
    /// A client's connection stands.
    ClientConnected {
        /// The client.
        client: ClientId,
    },
    /// A client's connection has ended: its subscriptions and advertisements go with it.
    ClientDisconnected {
        /// The client.
        client: ClientId,
    },
    /// A client asks for something.
    Command {
        /// The client.
        client: ClientId,
        /// The number of the request; the reply bears it.
        request: RequestId,
        /// What it asks.
        command: Command,
    },
    /// A client publishes; answered with [`Reply::Published`] when the event is on its way.
    Publish {
        /// The client.
        client: ClientId,
        /// The number of the request; the reply bears it.
        request: RequestId,
        /// The event, checked.
        event: Event,
    },
    /// As [`Input::Publish`], with a promise or as part of a conversation.
    PublishAs {
        /// The client.
        client: ClientId,
        /// The number of the request; the reply bears it.
        request: RequestId,
        /// What the event is.
        purpose: Purpose,
        /// The event, checked.
        event: Event,
    },
    /// The broker has a log, and this is what stands in it. Comes first of all, or never.
    Recovered(Recovered),
    /// All that was to be appended is stored, up to a position.
    Stored {
        /// This one.
        upto: Position,
        /// Whether a [checkpoint](Output::Checkpoint) is wanted, so that the log can begin a new part.
        is_full: bool,
    },
    /// The answer to [`Output::Fetch`].
    Fetched {
        /// The number of the request.
        read: u64,
        /// What stands in the log.
        fetched: Fetched,
    },
    /// Something could not be stored, and nothing more will be in this life.
    StorageFailed {
        /// What the system said.
        reason: String,
    },
    /// Each configured peer has been dialled once, and is linked or failed; for a leaf broker, one of its uplinks is
    /// linked or all have failed once. The broker goes on without this when [`Config::starting`](crate::Config) is
    /// over.
    PeersTried,
    /// A broker of which others speak is no member as far as this one goes: nothing that it says is let in, and nothing
    /// need wait for it.
    Outsider(BrokerId),
    /// Another broker may publish and get only so much, by its invitation for one. That comes before anything that the broker says.
    Bound {
        /// The broker.
        broker: BrokerId,
        /// What it may do; none if all.
        bound: Option<Arc<Bound>>,
    },
    /// The moment that [`Broker::wake_at`](crate::Broker::wake_at) named has come (or just some time has passed).
    Timer,
}

/// What a broker's log has kept of earlier lives.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The last checkpoint; empty if there is none.
    pub checkpoint: Bytes,
    /// What was appended after that.
    pub entries: Vec<LogEntry>,
    /// The position of the last entry.
    pub stored: Position,
    /// For how long the broker had run when that was stored, in all its lives.
    pub ran: Duration,
    /// How long ago that was; better too long than too short.
    pub away: Duration,
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// The position that it was appended with.
    pub at: Position,
    /// For how long the broker had run when it was stored.
    pub ran: Duration,
    /// What was appended.
    pub bytes: Bytes,
}

/// Where to read on in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// Behind this position.
    Position(Position),
    /// With the first entry that was stored when the broker had run for so long.
    Ran(Time),
}

/// What was read.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// The entries, in order.
    pub entries: Vec<LogEntry>,
    /// Whether nothing was behind them.
    pub end: bool,
    /// If the log does not reach back so far: up to where it has forgotten what was asked for.
    pub lost: Option<Position>,
}

/// Who is at the other end of a new link, from its hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// Its id.
    pub broker: BrokerId,
    /// What it is on this link.
    pub role: Role,
    /// Its peer id in text form.
    pub peer_id: Arc<str>,
    /// Its incarnation.
    pub incarnation: u64,
    /// Its start nonce.
    pub start_nonce: u64,
    /// Who dialled this connection.
    pub dialled_by: BrokerId,
    /// Counts the dials of the one who dialled; of two connections dialled by one side the later wins.
    pub dial: u64,
    /// The cost of the link, at least 1, until a round trip is measured.
    pub cost: u32,
    /// The own incarnation as our hello on this connection told it ([`Broker::incarnation`](crate::Broker::incarnation)
    /// then).
    pub told_incarnation: u64,
}

/// Everything a broker asks of its driver.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a control message.
    Send {
        /// Over this link.
        link: LinkId,
        /// The message.
        message: Message,
    },
    /// Send an event to a neighbour.
    Forward {
        /// Over this link.
        link: LinkId,
        /// The event.
        frame: EventFrame,
    },
    /// Hand an event to a client.
    Deliver {
        /// The client.
        client: ClientId,
        /// The event and why it is delivered.
        delivery: Delivery,
    },
    /// Hand an event to a client that takes a durable subscription. It must not be dropped: the client gets no more than it
    /// has room for.
    DeliverDurably {
        /// The client.
        client: ClientId,
        /// The event's place in the log, to be acknowledged.
        at: Position,
        /// The event, and the name of the durable subscription.
        delivery: Delivery,
        /// Whether the event is durable, so that a subscription can begin behind it.
        durable: bool,
        /// How long ago it was published, as far as is known here.
        age: Duration,
        /// How often it has been handed over before, to this client or others that share the subscription; perhaps so often, if that was
        /// in an earlier life.
        tries: u8,
    },
    /// Hand a client an answer to its request. Only if very much waits for the client may it be dropped.
    Answer {
        /// The client.
        client: ClientId,
        /// The request.
        to: EventId,
        /// The answer, checked; empty if there will be no more.
        event: Bytes,
    },
    /// Tell a client that somebody else takes its durable subscription, or has ended it.
    TakenOver {
        /// The client.
        client: ClientId,
        /// The durable subscription.
        name: Arc<str>,
    },
    /// Tell a client that a subscription which began in the past has brought all that was published before, as far as it can be had.
    CaughtUp {
        /// The client.
        client: ClientId,
        /// The subscription.
        name: Arc<str>,
    },
    /// Append to the log, in this order; [`Input::Stored`] says when it is stored.
    Append {
        /// The position, which is greater than that of the entry before.
        at: Position,
        /// What to append.
        entry: Bytes,
    },
    /// Begin a new part of the log, behind all that was to be appended so far. It begins with this, and the parts before it need
    /// not be read when the broker starts again.
    Checkpoint(Bytes),
    /// Read some of the log; [`Input::Fetched`] brings it.
    Fetch {
        /// The number of the request.
        read: u64,
        /// From where on.
        after: After,
        /// So many bytes, or a little more.
        bytes: usize,
    },
    /// Tell a client that reliable events which it may have wanted cannot be had any more.
    Gap {
        /// The client.
        client: ClientId,
        /// Which ones.
        gap: Gap,
    },
    /// Answer a request.
    Reply {
        /// The client.
        client: ClientId,
        /// The number of its request.
        request: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Close a link; the driver reports no [`Input::LinkDown`] for it. What was sent on it before still goes out.
    CloseLink {
        /// The link.
        link: LinkId,
        /// Why; told to the other end.
        reason: CloseReason,
    },
    /// Store this incarnation so that the next start exceeds it.
    StoreIncarnation(u64),
    /// Somebody keeps speaking as this broker. It may be a second one with the same key, or a liar, and nothing that is
    /// said tells which. A driver that knows of a second one goes down; any other one goes on, as the core does.
    IdentityInUse,
    /// Something that a person should know.
    Notice(Notice),
}

/// Appends an output that is made in its place. To make it first and move it there takes twice as long, which counts for each event.
#[inline(always)]
pub(crate) fn put(out: &mut Vec<Output>, make: impl FnOnce() -> Output) {
    out.extend(std::iter::once_with(make));
}

/// Whether anybody wants an event; see [`Broker::interested`](crate::Broker::interested).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interested {
    /// Somebody does.
    Yes,
    /// Nobody does.
    No,
    /// Nobody here does, and what others want is not known well enough to say.
    Unknown,
}

/// Something that a person should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Notice {
    /// Somebody else speaks under this broker's name; it has jumped above it.
    #[error("another broker has used this broker's identity; continuing with incarnation {incarnation}")]
    Impersonated {
        /// The incarnation taken.
        incarnation: u64,
    },
    /// Two whole syncs of an interest did not come out right.
    #[error("the subscriptions of broker {broker} do not match their digest after two full syncs; retrying later")]
    DigestMismatch {
        /// Whose interest.
        broker: BrokerId,
    },
    /// A filter or event that cannot be read, from far away.
    #[error("cannot decode data from broker {broker}: {what}")]
    Unreadable {
        /// Who sent it.
        broker: BrokerId,
        /// What it was.
        what: String,
    },
    /// A record clashes with another broker of the same id.
    #[error("broker id {id} belongs to peer {held_by}, so the records of peer {refused} with that id are refused")]
    IdClash {
        /// The id both have.
        id: BrokerId,
        /// The peer that has it already.
        held_by: Arc<str>,
        /// The peer that is refused.
        refused: Arc<str>,
    },
}
