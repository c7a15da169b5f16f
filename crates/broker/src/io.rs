//! The inputs of the core, and the values that inputs and outputs carry.

use crate::{
    Bound, BrokerId, ClientId, Command, EventFrame, EventId, LinkId, Message, Position, Purpose, RequestId, Role, Time,
};
use crate::{DeliveryToken, LinkState, Placement};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The terms on which a broker copies the waiting events out of a part of the log that is due. The default keeps none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keeping {
    /// The bytes that all backlogs together may take before the largest loses events.
    pub budget: u64,
    /// The bytes that the disk can take until the part is deleted.
    pub room: u64,
    /// The size of the part.
    pub segment_bytes: u64,
    /// The bytes by which the log exceeds its size limit.
    pub excess: u64,
    /// The events that are too old to be kept.
    pub erasure: Erasure,
    /// Whether all replicas of the log can read the copies. If not, a part with waiting events stays.
    pub may_copy: bool,
}

/// The events that an age limit deletes even if they wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Erasure {
    /// There is no such limit.
    #[default]
    Nothing,
    /// The copies of the events that were stored before this running time.
    Before(Time),
    /// All events up to the end of the part that is due.
    Everything,
}

/// Something that has happened to a broker.
#[derive(Clone, Debug)]
pub enum Input {
    /// A connection to another broker has completed its handshake.
    LinkUp {
        /// The new link.
        link: LinkId,
        /// The broker at the other end.
        neighbour: Neighbour,
    },
    /// A connection has ended.
    LinkDown {
        /// The closed link.
        link: LinkId,
        /// The events for this link that the transport had not started to send, in order. They are rerouted.
        unsent: Vec<EventFrame>,
    },
    /// The driver has measured a round trip on a link to a core broker, a leaf or a parent.
    RoundTrip {
        /// The link. A closed link is ignored.
        link: LinkId,
        /// The measured time, including any wait behind other traffic. Timeouts follow the recent samples. The cost of
        /// a link follows only the minimum of each minute.
        took: Duration,
    },
    /// The broker's addresses have changed.
    Addresses(Vec<String>),
    /// A control message has arrived.
    Message {
        /// The link on which it arrived.
        link: LinkId,
        /// The message.
        message: Message,
    },
    /// An event has arrived from a neighbour.
    Event {
        /// The link on which it arrived.
        link: LinkId,
        /// The event.
        frame: EventFrame,
    },
    /// A client has connected.
    ClientConnected {
        /// The client.
        client: ClientId,
    },
    /// A client has disconnected, which ends its subscriptions and advertisements.
    ClientDisconnected {
        /// The client.
        client: ClientId,
    },
    /// A client has sent a command.
    Command {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The command.
        command: Command,
    },
    /// As [`Input::Command`], for a client that may not read all events. The broker refuses to attach it to a durable
    /// subscription, or to show it one, whose filter exceeds its right.
    RestrictedCommand {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The command.
        command: Box<Command>,
        /// The events that the client may read.
        readable: Filter,
    },
    /// A client publishes a best-effort event. The reply is [`Published`](crate::Reply::Published) once it is sent.
    Publish {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The validated event.
        event: Event,
    },
    /// As [`Input::Publish`], with a delivery guarantee or as a request or reply.
    PublishAs {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The kind of publication.
        purpose: Purpose,
        /// The validated event.
        event: Event,
    },
    /// The recovered content of the broker's log. It is the first input if there is a log, and absent otherwise.
    Recovered(Recovered),
    /// The appended entries are durable up to a position.
    Stored {
        /// The position of the last durable entry.
        upto: Position,
        /// Whether the log needs a [checkpoint](crate::output::Output::Checkpoint) to start a new segment.
        is_full: bool,
    },
    /// The response to [`Output::Fetch`](crate::output::Output::Fetch).
    Fetched {
        /// The number of the request.
        read: u64,
        /// The entries that were read.
        fetched: Fetched,
    },
    /// A write has failed. The log accepts no more entries until the broker restarts.
    StorageFailed {
        /// The error message.
        reason: String,
    },
    /// Each configured peer has been dialled once, successfully or not. For a leaf, one uplink is connected or all have
    /// failed once. The broker stops waiting for this input after [`Config::starting`](crate::Config::starting).
    PeersTried,
    /// A broker that appears in the link states of others is not admitted here. The driver drops its messages, so the
    /// core does not wait for it.
    Outsider(BrokerId),
    /// Another broker is restricted, for example by its invitation. This input precedes all messages from that broker.
    Bound {
        /// The broker.
        broker: BrokerId,
        /// Its restriction, or `None` to lift it.
        bound: Option<Arc<Bound>>,
    },
    /// The read rights of a leaf broker. Groups choose its members only for events that it may read. The driver sends
    /// this after [`Input::LinkUp`], and again whenever the rights change.
    LeafRights {
        /// The link to the leaf broker.
        link: LinkId,
        /// The filters that an event must all match. An empty list lifts the restriction.
        readable: Vec<Filter>,
    },
    /// Whether a rule or an invitation restricts a leaf broker. Such a leaf keeps its stored sessions apart from those
    /// of the network. The driver sends this together with [`Input::LeafRights`].
    LeafTrust {
        /// The link to the leaf broker.
        link: LinkId,
        /// Whether there is any event that the leaf may not read or may not publish.
        is_restricted: bool,
    },
    /// The filters of a leaf broker's invitation. The leaf may subscribe to more, and is sent nothing for those events.
    LeafBound {
        /// The link to the leaf broker.
        link: LinkId,
        /// The filters, which hold for as long as the link.
        bound: Arc<Bound>,
    },
    /// Makes a leaf broker keep the events that this bound does not let it publish at its site. The driver sends this
    /// before the uplink is up.
    KeepForbiddenLocal(Option<Arc<Bound>>),
    /// The filters of this broker's own invitation. A leaf that has some shows no filter of another broker. The driver
    /// sends this before the uplink is up.
    Confined(Option<Arc<Bound>>),
    /// The oldest part of the log exceeds a retention limit. The driver deletes it when
    /// [`Release`](crate::output::Output::Release) allows that, and repeats this input about once a second until then.
    RetentionDue {
        /// The last position in that part.
        upto: Position,
        /// Whether the log exceeds its size limit, and not only its age limit.
        is_over_size: bool,
        /// The terms on which its waiting events are kept.
        keeping: Keeping,
    },
    /// The disk is nearly full. As [`Input::RetentionDue`], but under either policy the broker releases the oldest part
    /// only if no reader loses an event.
    RoomNeeded {
        /// The end of that part.
        upto: Position,
        /// The terms on which its waiting events are kept.
        keeping: Keeping,
    },
    /// Entries of the log are lost, through damage or a restore from a backup. The driver reports each loss after
    /// [`Input::Recovered`]. The broker records it in the log and ignores repetitions.
    LogGap {
        /// The last position before the loss.
        after: Position,
        /// The last position that may be lost. For a lost tail, that is number 0 of the current incarnation.
        until: Position,
    },
    /// The part of the log that receives new entries has this format from now on. Until a driver reports
    /// [`LOG_FORMAT`](crate::LOG_FORMAT), the broker writes only the entries and checkpoints of format 1. A
    /// driver reports the format after [`Input::Recovered`], and again when it has raised it.
    LogFormat(u32),
    /// The driver is about to close the links, and sends no further input. The broker outputs the reliable events that
    /// it has held back for slow links, warns of those that it cannot send, and says goodbye.
    Stopping,
    /// The room that the disk has for further events, above the driver's reserve. The broker refuses durable events that
    /// do not fit. The driver sends this before the [`Input::Stored`] whose entries it accounts
    /// for, and repeats it about once a second while room is scarce.
    DiskRoom {
        /// The room, in bytes.
        bytes: u64,
    },
    /// Another copy of the log, such as a replica's, has runs that end at these positions, oldest first. The broker treats
    /// them as a reader's trail: it records a gap for whatever its own log lacks, and ignores repetitions. This needs
    /// [`LOG_FORMAT`](crate::LOG_FORMAT).
    LogCopy(Vec<Position>),
    /// A fact for the roster.
    Membership(Box<Membership>),
    /// A message with a link state whose origin has a placement.
    PlacedLinkState {
        /// The link on which it arrived.
        link: LinkId,
        /// The link state.
        record: Arc<LinkState>,
        /// The origin's placement.
        placement: Placement,
    },
    /// Replaces the fixed costs of the links to neighbours.
    FixedCosts(BTreeMap<BrokerId, u32>),
    /// The driver has disconnected the clients and is closing the links to leaves. It sends [`Input::Stopping`] when
    /// the broker has left.
    Leaving,
    /// The driver has time for a slice of the work that the core would otherwise leave to a timer.
    Idle,
    /// The driver is ending the connections of these clients, and reports their disconnection next. The events that
    /// they hold have not failed.
    Dismissed(Vec<ClientId>),
    /// Clients have taken the deliveries of these tokens, or the driver has discarded them.
    Taken(Vec<DeliveryToken>),
    /// A client's full queue has given back all its [durable deliveries](crate::output::Output::FanOutWithAge). The
    /// broker reads them from the log again, and withholds the later events of their sources until then.
    Postponed {
        /// The client.
        client: ClientId,
        /// The id and date of each delivery that the client has not got, in the order of the outputs.
        events: Vec<(EventId, Time)>,
    },
    /// A client with postponed events has room, and has taken all that were [rewound](crate::output::Output::Rewound).
    Reading(ClientId),
    /// Time has passed, typically up to [`Broker::wake_at`](crate::Broker::wake_at).
    Timer,
}

/// The state that a broker's log has from earlier runs.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The last checkpoint. It is empty if there is none.
    pub checkpoint: Bytes,
    /// The entries after that checkpoint.
    pub entries: Vec<LogEntry>,
    /// The position of the last entry.
    pub stored: Position,
    /// The broker's total running time when the last entry was stored.
    pub ran: Duration,
    /// The time since the last entry was stored. If it is uncertain, overestimate it.
    pub away: Duration,
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// Its position.
    pub at: Position,
    /// The broker's total running time when it was stored.
    pub ran: Duration,
    /// Its content.
    pub bytes: Bytes,
}

/// The start of a log read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// After this position.
    Position(Position),
    /// At the first entry that was stored at or after this total running time.
    Ran(Time),
}

/// The result of a log read.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// The entries, in order.
    pub entries: Vec<LogEntry>,
    /// Whether they reach the end of the log.
    pub end: bool,
    /// If retention has deleted the start of the requested range, the last deleted position.
    pub lost: Option<Position>,
}

/// The broker at the other end of a new link, as described by its handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// Its id.
    pub broker: BrokerId,
    /// Its role on this link.
    pub role: Role,
    /// Its peer id in text form.
    pub peer_id: Arc<str>,
    /// Its incarnation.
    pub incarnation: u64,
    /// Its start nonce.
    pub start_nonce: u64,
    /// The broker that dialled this connection.
    pub dialled_by: BrokerId,
    /// The dialler's count of its dials. The later of two connections from the same side wins.
    pub dial: u64,
    /// The cost of the link, at least 1, until a round trip is measured.
    pub cost: u32,
    /// The [incarnation](crate::Broker::incarnation) that this broker sent in its own handshake on this connection.
    pub told_incarnation: u64,
}

/// Whether any subscriber wants an event. See [`Broker::interested`](crate::Broker::interested).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interested {
    /// At least one subscription matches.
    Yes,
    /// No subscription matches.
    No,
    /// No local subscription matches, and the view of the remote ones is incomplete.
    Unknown,
}

/// A problem that the operator should know about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Notice {
    /// Another party has used this broker's identity, so the broker has moved to a higher incarnation.
    #[error("another broker has used this broker's identity; continuing with incarnation {incarnation}")]
    Impersonated {
        /// The new incarnation.
        incarnation: u64,
    },
    /// Two consecutive full syncs of an interest have failed their digest.
    #[error("the subscriptions of broker {broker} do not match their digest after two full syncs; retrying later")]
    DigestMismatch {
        /// The broker that sent the interest.
        broker: BrokerId,
    },
    /// Data from a remote broker cannot be decoded or accepted.
    #[error("cannot decode data from broker {broker}: {what}")]
    Unreadable {
        /// The sender.
        broker: BrokerId,
        /// A description of the data.
        what: String,
    },
    /// Two peers have the same broker id.
    #[error("broker id {id} belongs to peer {held_by}, so the records of peer {refused} with that id are refused")]
    IdClash {
        /// That id.
        id: BrokerId,
        /// The peer that has it already.
        held_by: Arc<str>,
        /// The peer that is refused.
        refused: Arc<str>,
    },
}

/// A decision of the driver's admission control. Times are seconds since 1970.
#[derive(Clone, Debug)]
pub enum Membership {
    /// The driver sends this after the [`Input::LinkUp`](crate::Input::LinkUp) of a leaf and before any of its
    /// messages, and again if the leaf gets another invitation. It must drop the events that the invitation forbids.
    Admitted {
        /// The leaf's link.
        link: LinkId,
        /// Its invitation, if it has presented one.
        invitation: Option<LeafInvitation>,
    },
    /// A leaf was refused. The invitation is given only if this network has issued it to that peer.
    Refused {
        /// The leaf's peer id.
        peer_id: String,
        /// The name that it has stated.
        name: String,
        /// Its invitation.
        invitation: Option<LeafInvitation>,
        /// The reason, for an operator.
        reason: String,
    },
    /// A peer's invitations up to this time are revoked. The driver repeats this after each start.
    Revoked {
        /// The peer's id.
        peer_id: String,
        /// The time of the revocation.
        at: u64,
    },
    /// The renewed invitations that the driver now has for leaves, each with its peer id.
    Renewals(Vec<(String, LeafInvitation)>),
    /// A site's health and pending orders. The driver repeats them after each start.
    Reported {
        /// The site.
        leaf: BrokerId,
        /// The hub that the site had when its report was published.
        hub: Option<BrokerId>,
        /// That report.
        report: enroute_types::SiteReport,
        /// Whether a list of hubs waits for the site.
        has_pending_hubs: bool,
    },
}

/// The hub to which a site is connected.
#[derive(Clone, Debug)]
pub enum SitePlace {
    /// This one. The value is the site's id.
    Here(BrokerId),
    /// Another one.
    Elsewhere {
        /// Its name and id.
        name: String,
        /// Its key and addresses.
        hub: enroute_types::Home,
    },
}

/// The invitation of a leaf, with `None` for a filter that permits everything.
#[derive(Clone, Debug, Default)]
pub struct LeafInvitation {
    /// When it was issued.
    pub issued_at: u64,
    /// When it expires.
    pub expires_at: u64,
    /// The leaf's team.
    pub team: Option<String>,
    /// The events that the leaf may publish.
    pub publish: Option<Filter>,
    /// The events that it may receive.
    pub subscribe: Option<Filter>,
}
